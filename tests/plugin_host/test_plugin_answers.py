"""Invalid results: each is refused with the name of its plugin."""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import pytest
from plugin_fixtures import WEB, FixedStrategy, a_host, a_view, flags, ints, plugin

from swarmlab.api import Duration, TaskState
from swarmlab.plugin import (
    ClusterView,
    DeferredGroups,
    Group,
    Moves,
    Placement,
    Plan,
    PluginError,
    Refusals,
    Scores,
    Strategy,
    Term,
    Terms,
    Trigger,
)
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (lambda: 7, "bad: swarmlab_filter: gave of the type int, wanted Refusals"),
        (lambda: Refusals(np.zeros(2, np.bool_), "x"), "its mask has the shape (2,), wanted (3,)"),
        (lambda: Refusals(np.zeros(3), "x"), "its mask has the type float64, wanted bool"),
        (lambda: Refusals(True, "x"), "its mask is of the type bool, wanted an array"),  # type: ignore[arg-type]
        (lambda: Refusals(flags(1, 0, 0), " "), "gave no reason for its refusals"),
        (lambda: Refusals(flags(1, 0, 0), "x", need=np.zeros(3)), "its column 'need' has the type float64"),  # type: ignore[arg-type]
        (lambda: Refusals(flags(1, 0, 0), "x", have=np.zeros(1, np.int64)), "its have has the shape (1,)"),
        (lambda: {}["x"], "bad: swarmlab_filter: raised KeyError: 'x' (test_plugin_answers.py, line"),
        (lambda nodes: nodes.cpu_free.__setitem__(0, 1), "ValueError: assignment destination is read-only"),
    ],
)
def test_bad_refusals(answer: Callable[..., Any], message: str) -> None:
    view = a_view(a_host(bad=plugin(filter=answer)))
    with pytest.raises(PluginError) as caught:
        view.refusals(view.group_of(WEB.id))
    assert message in str(caught.value)
    assert (caught.value.plugin, caught.value.hook) == ("bad", "swarmlab_filter")


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (lambda: 0.5, "gave of the type float, wanted Scores"),
        (lambda: Scores(np.ones(4)), "its scores has the shape (4,), wanted (3,): one entry per node"),
        (lambda: Scores(np.array([0.5, np.nan, 1.0])), "its score of node 1 of 3 is nan, wanted 0.0 to 1.0"),
        (lambda: Scores(np.array([0.5, 0.5, 1.5])), "its score of node 2 of 3 is 1.5, wanted 0.0 to 1.0"),
        (lambda: Scores(np.array([-0.5, 0.5, 1.0])), "its score of node 0 of 3 is -0.5"),
        (lambda: Scores(np.array(["a", "b", "c"])), "its scores have the type <U1, wanted floats"),  # type: ignore[arg-type]
        (lambda: Scores(np.ones(3), -1.0), "its weight is -1.0, wanted a number >= 0"),
        (lambda: Scores(np.ones(3), float("nan")), "its weight is nan"),
        (lambda: Scores(np.ones(3), "2"), "its weight is '2'"),  # type: ignore[arg-type]
        (lambda: 1 / 0, "raised ZeroDivisionError: division by zero"),
    ],
)
def test_bad_scores(answer: Callable[..., Any], message: str) -> None:
    view = a_view(a_host(bad=plugin(score=answer)))
    with pytest.raises(PluginError) as caught:
        view.scores(view.group_of(WEB.id))
    assert message in str(caught.value)
    assert (caught.value.plugin, caught.value.hook) == ("bad", "swarmlab_score")


def test_a_weight_may_be_a_number_of_numpy() -> None:
    view = a_view(a_host(good=plugin(score=lambda: Scores(np.ones(3), np.int64(2)))))  # type: ignore[arg-type]
    assert view.scores(view.group_of(WEB.id)).tolist() == [2.0, 2.0, 2.0]


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (lambda: 7, "has a term that is of the type int, wanted Term"),
        (lambda: Terms(("x",)), "has a term that is of the type str, wanted Term"),  # type: ignore[arg-type]
        (lambda: Terms((Term(service="x", avoid=True, hard=False, weight=-1.0),)), "the weight of a term is -1.0"),
        (lambda: Terms((Term(service="x", node="y", avoid=True),)), "a term with service and node, wanted one of them"),
        (lambda: Terms((Term(node="node.role = worker", avoid=False),)), "character 19: expected == or !="),
        (lambda: Terms((Term(node='disk == "ssd"', avoid=False),)), """the value '"ssd"' is not valid"""),
        (lambda: Terms((Term(node="disk ==", avoid=False),)), "character 20: expected a value"),
        (
            lambda: Terms((Term(service="x", avoid=False, most=2),)),
            "a term with most=2, wanted 1 or more in a term that avoids tasks",
        ),
        (
            lambda: Terms((Term(service="x", avoid=True, otherwise=("y",)),)),  # type: ignore[arg-type]
            "has a term that is of the type str, wanted Term",
        ),
    ],
)
def test_bad_terms(answer: Callable[..., Any], message: str) -> None:
    with pytest.raises(PluginError, match="bad: swarmlab_affinity") as caught:
        a_view(a_host(bad=plugin(affinity=answer)))
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("plan", "message"),
    [
        (None, "answering: place: gave None, wanted Plan"),
        (Plan((7,)), "has a placement that is of the type int"),  # type: ignore[arg-type]
        (Plan((Placement("other@1", ints(0), ints(1)),)), "places the group 'other@1', which it was not given"),
        (Plan((Placement("web@1", ints(3), ints(1)),)), "nodes that are not ascending numbers from 0 to 2"),
        (Plan((Placement("web@1", ints(-1), ints(1)),)), "nodes that are not ascending numbers"),
        (Plan((Placement("web@1", ints(1, 1), ints(1, 1)),)), "nodes that are not ascending numbers"),
        (Plan((Placement("web@1", ints(0, 1), ints(1)),)), "has 2 nodes and 1 counts"),
        (Plan((Placement("web@1", ints(0), ints(0)),)), "gives 0 tasks to a node, wanted 1 or more"),
        (Plan((Placement("web@1", np.array([0.0]), ints(1)),)), "nodes that are an array of float64"),  # type: ignore[arg-type]
        (Plan((Placement("web@1", ints(0), ints(4)),)), "places 1 tasks too many of the group web@1"),
        (
            Plan((Placement("web@1", ints(0), ints(2)), Placement("big@1", ints(0), ints(1)))),
            "its plan does not fit: 1 tasks of the group big@1 on node n0, which can take 0",
        ),
        (lambda: [][1], "raised IndexError: list index out of range"),
    ],
)
def test_bad_plans(plan: Any, message: str) -> None:
    strategy = FixedStrategy()
    strategy.plan = plan
    host = a_host(strategy)
    big = a_service("big", cpus=3)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(3)], [WEB, big], host=host, lead=False)
    harness.columns.reset(harness.view)
    view = harness.seen()
    groups = [view.group_of(WEB.id, 3), view.group_of(big.id, 1)]
    with pytest.raises(PluginError) as caught:
        host.place(groups, view)
    assert message in str(caught.value)
    assert (caught.value.plugin, caught.value.hook) == ("answering", "place")


def test_a_placement_of_nothing_is_no_fault() -> None:
    strategy = FixedStrategy()
    strategy.plan = Plan((Placement("web@1", ints(), ints()),))
    host = a_host(strategy)
    view = a_view(host)
    assert host.place([view.group_of(WEB.id, 3)], view)[0].placements[0].total == 0


@pytest.mark.parametrize(
    ("thinking", "message"),
    [
        (7, "hasty: think: gave of the type int, wanted DeferredGroups"),
        (DeferredGroups(("other@1",)), "defers the group 'other@1', which it was not given"),
        (DeferredGroups(("web@1",), Duration(-1)), "defers groups by -1, wanted nanoseconds >= 0"),
    ],
)
def test_bad_deferred_groups(thinking: Any, message: str) -> None:
    class Hasty(Strategy):
        """Returns the given value."""

        name = "hasty"

        def plan_in_background(self, groups: Sequence[Group], view: ClusterView) -> Any:
            return thinking

    host = a_host(Hasty())
    harness = SchedulerHarness([a_node("n0")], WEB, host=host, lead=False)
    harness.columns.reset(harness.view)
    view = harness.seen()
    with pytest.raises(PluginError) as caught:
        host.think([view.group_of(WEB.id, 3)], view)
    assert message in str(caught.value)


def test_moves_with_a_time_that_is_past_are_refused() -> None:
    strategy = FixedStrategy()
    strategy.moves = Moves(again=Duration(-1))
    with pytest.raises(PluginError, match="again is -1, wanted nanoseconds >= 0"):
        a_host(strategy).rebalance(a_view(a_host(strategy)), Trigger("manual"))


def test_bad_moves() -> None:
    from swarmlab.plugin import Move

    strategy = FixedStrategy()
    host = a_host(strategy)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], WEB, host=host, lead=False)
    harness.create(a_task("t", WEB, node="n0", state=TaskState.RUNNING), a_task("new", WEB, state=TaskState.NEW))
    harness.columns.reset(harness.view)
    view = harness.seen()
    trigger = Trigger("manual")
    fine = Moves(moves=(Move("t", "n1", "why not"),), bound=1)  # type: ignore[arg-type]
    strategy.moves = fine
    assert host.rebalance(view, trigger) == fine
    for bad, message in [
        (7, "gave of the type int, wanted Moves"),
        (Moves(moves=(Move("new", "n1", ""),)), "moves the task 'new', which is on no node"),  # type: ignore[arg-type]
        (Moves(moves=(Move("gone", "n1", ""),)), "moves the task 'gone'"),  # type: ignore[arg-type]
        (Moves(moves=(Move("t", "n7", ""),)), "to 'n7', which is no node"),  # type: ignore[arg-type]
        (Moves(moves=(Move("t", "n1", ""), Move("t", "n0", ""))), "moves the task t twice"),  # type: ignore[arg-type]
        (Moves(imbalance_after=float("nan")), "imbalance_after is nan"),
    ]:
        strategy.moves = bad
        with pytest.raises(PluginError) as caught:
            host.rebalance(view, trigger)
        assert message in str(caught.value)
        assert (caught.value.plugin, caught.value.hook) == ("answering", "rebalance")


def test_a_bad_standing_costs_the_explanation_alone() -> None:
    strategy = FixedStrategy()
    strategy.stands = np.array([np.nan, 1.0, 2.0])
    strict, live = a_host(strategy), a_host(strategy, strict=False)
    view = a_view(strict)
    group = view.group_of(WEB.id)
    with pytest.raises(PluginError, match="has entries that are no numbers"):
        strict.standing(strategy, group, view)
    assert live.standing(strategy, group, view) is None
    assert live.standing(strategy, group, view) is None
    assert [fault.hook for fault in live.caller.pop_faults()] == ["standing"]
