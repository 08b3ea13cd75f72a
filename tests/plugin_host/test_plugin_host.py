"""The host: it calls every hook, validates every result, and contains or raises every fault."""

import ast
import inspect
from collections.abc import Callable, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from plugin_fixtures import WEB, FixedStrategy, PlainStrategy, a_host, a_view, flags, plugin
from swarmlab_strategies.queues import QUEUES

from swarmlab.api import MILLISECOND, Annotations, Duration, Instant, ServiceId, Task
from swarmlab.plugin import (
    ClusterView,
    Decision,
    Group,
    JobNode,
    Limit,
    Moves,
    NodeTable,
    Option,
    PlacedJob,
    Plan,
    PluginError,
    Refusals,
    Sample,
    Samples,
    Scores,
    Strategy,
    TaskStart,
    Term,
    Terms,
    Trigger,
    hookimpl,
    hookspecs,
    merge_scores,
)
from swarmlab.plugin_host.discovery.loading import Catalog, load_installed
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.job_placer import TurnUpdate
from swarmlab.testing import ManualProposer, SchedulerHarness, a_node, a_task, tasks_of

ROOT = Path(__file__).parents[2]


SHIPPED = [
    "balanced",
    "best-fit",
    "binpack",
    "dotproduct",
    "fgd",
    "fgd-evolved",
    "first-fit",
    "gpu-clustering",
    "gpu-packing",
    "kube",
    "lasting",
    "lasting-moves",
    "least-allocated",
    "make-room",
    "nilas",
    "offers",
    "optimal",
    "optimal-moves",
    "random",
    "rebalance",
    "round-robin",
    "spread",
    "usage-aware",
]


# One test for each hook


def test_swarmlab_register_strategies() -> None:
    assert set(load_installed().strategies) == set(SHIPPED)
    names = [info.name for info in Host.load("binpack", strict=True).strategies()]
    assert names == SHIPPED


def test_swarmlab_register_plugins() -> None:
    known = {
        "affinity",
        "calls",
        "cost",
        "decisions",
        "flapping",
        "gang",
        "images",
        "power",
        "prefer",
        "quota",
        "sleep",
        "speed",
        "usage_file",
        "usage_prometheus",
        "zone",
    }
    assert set(load_installed().plugins) == known | {f"queue-{name}" for name in QUEUES}


def test_swarmlab_limit() -> None:
    """Two places, and room for one more task in the second; `test_limits_and_gangs.py` has further cases."""
    host = a_host(
        own=plugin(limit=lambda nodes: Limit(np.array([0, 0, 1]), np.array([0, 1]), "enough", 1, np.array([0, 1])))
    )
    view = a_view(host)
    group = view.group_of(WEB.id, 5)
    [refusal] = view.refusals(group)
    assert (refusal.plugin, refusal.reason, refusal.mask.tolist()) == ("own", "enough", [True, True, False])
    assert refusal.need is not None
    assert refusal.have is not None
    assert (refusal.need.tolist(), refusal.have.tolist()) == ([1, 1, 1], [0, 0, 1])
    assert view.capacity(group).tolist() == [0, 0, 1]


def test_swarmlab_cost() -> None:
    """The costs of plugins are added; `test_goals.py` has the decisions."""
    view = a_view(
        a_host(
            one=plugin(cost=lambda contents: contents.node),
            two=plugin(cost=lambda contents: 2 + contents.tasks_of("none")),
        )
    )
    assert (view.cost_plugins, view.node_costs(view.node_contents()).tolist()) == (("one", "two"), [2, 3, 4])


def test_swarmlab_gang() -> None:
    """The first plugin that returns a name decides."""
    host = a_host(
        one=plugin(gang=lambda: None), two=plugin(gang=lambda group: group.service_name), three=plugin(gang=lambda: "x")
    )
    assert host.gang(a_view(host).group_of(WEB.id)) == "web"
    assert not a_host().hooks.gangs


def test_swarmlab_schedule() -> None:
    """The host returns the timer of the turn."""
    seen = []
    host = a_host(own=plugin(schedule=lambda turn: seen.append((turn.total.cpus, turn.every(10**9)))))
    assert host.schedule(TurnUpdate(now=25, total=(2 * 10**9, 0, 0), free=(0, 0, 0)), None) == 10**9
    assert seen == [(2, False)]


def test_swarmlab_speed() -> None:
    """The speeds of all plugins are multiplied."""
    host = a_host(a=plugin(speed=lambda job: job.priority), b=plugin(speed=lambda: None), c=plugin(speed=lambda: 0.5))
    assert host.speed(PlacedJob(name="1", user="", queue="", priority=3, labels={}, nodes=())) == 1.5


def test_swarmlab_start_delay() -> None:
    """The delays of all plugins are added."""
    host = a_host(a=plugin(start_delay=lambda start: start.seconds), b=plugin(start_delay=lambda: 0.5))
    node = JobNode(name="n1", labels={}, tasks=1)
    assert host.start_delay(TaskStart(service="web", image="", labels={}, node=node, seconds=2)) == 2.5e9


def test_swarmlab_power() -> None:
    """Only one plugin switches machines. Its calls are in tests/laboratory/experiment/test_sleeping_machines.py."""
    with pytest.raises(PluginError, match="switches machines, and so does a"):
        a_host(a=plugin(power=lambda: None), b=plugin(power=lambda: None))


def test_swarmlab_metrics() -> None:
    host = a_host(a=plugin(metrics=lambda jobs: {"count": np.int64(len(jobs))}), b=plugin(metrics=lambda: None))
    assert host.measure((), ()) == [("a", {"count": 0.0})]


def test_swarmlab_measure() -> None:
    """Two plugins cannot share a name. The calls of a run are in tests/laboratory/experiment/test_usage_of_runs.py."""
    host = a_host(a=plugin(measure=lambda: {"heat": (2, "lower")}), b=plugin(measure=lambda: {"heat": 3}))
    with pytest.raises(PluginError, match="gave heat, as a does"):
        host.sample_measures(None)
    assert host.measure_names.directions == {"heat": "lower"}


def test_a_failed_measure_holds_back_no_decision() -> None:
    """A queue preempts nothing while `has_faults` is set."""
    host = Host(PlainStrategy(), {"a": plugin(measure=lambda: {"heat": float("nan")}, usage=lambda: 3)})
    assert (host.sample_measures(None), host.caller.has_faults) == ({}, False)
    assert (host.usage(Instant(0)), host.caller.has_faults) == (None, True)
    assert len(host.caller.pop_faults()) == 2


def test_swarmlab_add_options() -> None:
    own = plugin(add_options=lambda: [Option("size", 3, "how many"), Option("on", False)])
    host = Host(PlainStrategy(), {"own": own}, parameters={"own.size": "7"}, strict=True)
    assert host.hooks.options == {"own.size": 7, "own.on": False}


def test_swarmlab_filter() -> None:
    host = a_host(
        first=plugin(filter=lambda group, nodes: Refusals(flags(1, 0, 0), f"no {group.service_name} here")),
        second=plugin(filter=lambda view: [Refusals(flags(0, 0, 1), "two"), Refusals(flags(0, 0, 0), "nobody")]),
        third=plugin(filter=lambda: None),
    )
    view = a_view(host)
    group = view.group_of(WEB.id)
    assert [(found.plugin, found.reason, found.mask.tolist()) for found in view.refusals(group)] == [
        ("first", "no web here", [True, False, False]),
        ("second", "two", [False, False, True]),
    ]
    assert view.capacity(group).tolist() == [0, 1, 0]


def test_swarmlab_score() -> None:
    host = a_host(
        first=plugin(score=lambda nodes: Scores(np.linspace(0.0, 1.0, len(nodes)), 2.0)),
        second=plugin(score=lambda options: None),
        third=plugin(score=lambda: Scores(np.array([1, 1, 0], np.int32))),
    )
    view = a_view(host)
    group = view.group_of(WEB.id)
    assert [(part.plugin, part.weight) for part in view.score_parts(group)] == [("first", 2.0), ("third", 1.0)]
    assert view.scores(group).tolist() == [1.0, 2.0, 2.0]


def test_swarmlab_affinity() -> None:
    term = Term(service="db", avoid=True)
    host = a_host(own=plugin(affinity=lambda group: Terms((term,)) if group.service_name == "web" else None))
    view = a_view(host)
    assert host.hooks.affinities
    assert host.affinity(view.group_of(WEB.id), view) == (("own", term),)


def test_a_copy_reads_the_usage_once_at_each_instant_of_its_original() -> None:
    reads: list[int] = []
    original, copy = a_host(mine=plugin(usage=lambda: None)), a_host(mine=plugin(usage=lambda now: reads.append(now)))
    copy.follow_usage(original, Instant(0))
    for read_ms, followed_ms in ((100, 200), (100, 300), (1500, 1600), (1500, 2600)):
        original.usage(Instant(read_ms * MILLISECOND))
        copy.follow_usage(original, Instant(followed_ms * MILLISECOND))
    assert reads == [100 * MILLISECOND, 1500 * MILLISECOND]


def test_swarmlab_usage() -> None:
    """Samples of several sources are combined, with the longest interval."""
    first, second = (Sample(at=Instant(1), node="n0", nano_cpus=cpus) for cpus in (1, 2))
    host = a_host(
        first=plugin(usage=lambda now: Samples(samples=(first,), interval=Duration(now))),
        second=plugin(usage=lambda options: Samples(samples=(second,), interval=Duration(9))),
        third=plugin(usage=lambda: None),
    )
    assert host.hooks.usages
    assert host.usage(Instant(5)) == Samples(samples=(first, second), interval=Duration(9))
    assert not a_host(third=plugin(filter=lambda: None)).hooks.usages
    assert a_host(third=plugin(usage=lambda: None)).usage(Instant(5)) is None


def test_swarmlab_scale_down() -> None:
    """A plugin that prefers no replica has no part in the result."""
    host = a_host(
        own=plugin(scale_down=lambda node_indexes: -node_indexes),
        equal=plugin(scale_down=lambda tasks: [1] * len(tasks)),
    )
    view = a_view(host)
    [scores] = host.scale_down(view.group_of(WEB.id), ["a", "b"], np.array([0, 1]), view)
    assert (scores.plugin, scores.values.tolist()) == ("own", [0, -1])


def test_swarmlab_rebalance() -> None:
    seen = []
    host = a_host(
        own=plugin(rebalance=lambda options, nodes, trigger, view: seen.append((options, nodes, trigger, view)))
    )
    view = a_view(host)
    assert host.rebalance(view, Trigger("join")) == Moves()
    assert seen == [({}, view.nodes, Trigger("join"), view)]


def test_swarmlab_observe() -> None:
    decisions: list[tuple[Decision, Mapping[str, Any]]] = []
    own = plugin(
        observe=lambda decision, options: decisions.append((decision, options)), add_options=lambda: [Option("x", 1)]
    )
    harness = SchedulerHarness([a_node("n0", cpus=2)], WEB, host=Host(PlainStrategy(), {"own": own}, strict=True))
    harness.create(*tasks_of(WEB, 3))
    placed, pending = (decision for decision, _ in decisions)
    assert (placed.strategy, placed.group, placed.service, placed.service_name) == ("plain", "web@1", "web", "web")
    assert (placed.version, placed.at, placed.spec_version) == (3, harness.now, 1)
    assert placed.placed == (("web.01", "n0"), ("web.02", "n0"))
    assert (pending.placed, pending.pending) == ((), ("web.03",))
    assert pending.shortages[0].text == "insufficient resources on 1 node"
    assert decisions[0][1] == {"own.x": 1}


def test_observers_receive_no_rejected_decisions() -> None:
    decisions: list[Decision] = []
    proposer = ManualProposer()
    host = a_host(own=plugin(observe=lambda decision: decisions.append(decision)))
    harness = SchedulerHarness([a_node("n0")], host=host, proposer=proposer, debounce=MILLISECOND)
    harness.create(a_task("a"), a_task("b"))
    proposer.at_once = False
    harness.change(Task, "a", annotations=Annotations("renamed"))
    harness.pass_time(MILLISECOND)
    proposer.answer()
    assert decisions == [], "the assignment of b is still under way"
    proposer.answer()
    assert [decision.placed for decision in decisions] == [(("b", "n0"),)]


HOOKS = sorted(name for name in vars(hookspecs) if name.startswith("swarmlab_"))


def test_each_hook_has_a_test_of_its_name() -> None:
    assert [name for name in HOOKS if f"test_{name}" not in globals()] == []


@pytest.mark.parametrize("hook", HOOKS)
def test_the_reference_names_each_hook_with_its_signature(hook: str) -> None:
    """The table omits `options`, which the text introduces for all hooks."""
    arguments = ", ".join(name for name in inspect.signature(getattr(hookspecs, hook)).parameters if name != "options")
    lines = (ROOT / "docs/reference/plugin-api.md").read_text().splitlines()
    [row] = [line for line in lines if line.startswith(f"| `{hook}` |")]
    assert f"`({arguments})`" in row


@pytest.mark.parametrize("hook", HOOKS)
def test_each_hook_has_a_shipped_plugin(hook: str) -> None:
    files = [*(ROOT / "plugins").glob("*.py"), *(ROOT / "strategies").rglob("*.py")]
    files += (ROOT / "examples/plugins").glob("*.py")
    files += (ROOT / "examples/goals").glob("*.py")
    trees = (ast.parse(text) for text in map(Path.read_text, files) if hook in text)
    assert hook in {node.name for tree in trees for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}


# Faults in a live host


def test_a_live_host_holds_the_service_of_a_faulty_filter_and_calls_it_again_later() -> None:
    calls: list[int] = []

    def bad(nodes: NodeTable) -> Refusals:
        calls.append(1)
        if len(calls) == 1:
            raise RuntimeError("not today")
        return Refusals(np.ones(len(nodes), np.bool_), "closed")

    host = a_host(None, strict=False, bad=plugin(filter=bad), good=plugin(filter=lambda: None))
    harness = SchedulerHarness([a_node("n0")], WEB, host=host)
    harness.create(a_task("a", WEB), a_task("b"))
    assert "RuntimeError: not today" in harness.pending()["a"]
    assert harness.pending()["b"] == "no suitable node (closed on 1 node)", "the rule holds for the other group"
    assert {record.name for record in harness.records} == {"plugin-failed", "pending"}
    assert "bad: swarmlab_filter: raised RuntimeError: not today" in harness.records[0].fields["error"]
    harness.create(a_task("c", WEB))
    assert harness.pending() == dict.fromkeys("abc", "no suitable node (closed on 1 node)")


def test_a_live_host_falls_back_when_the_strategy_fails_and_keeps_what_both_agree_on() -> None:
    strategy = FixedStrategy()
    strategy.plan = lambda: [][1]
    host = a_host(strategy, strict=False)
    view = a_view(host)
    plan, by = host.place([view.group_of(WEB.id, 3)], view)
    assert (by.name, sum(placement.total for placement in plan.placements)) == ("plain", 3)
    (fault,) = host.caller.pop_faults()
    assert (fault.plugin, fault.hook) == ("answering", "place")
    assert host.caller.pop_faults() == ()


def test_a_live_host_takes_the_fall_back_when_the_score_of_the_strategy_fails() -> None:
    """Without its scores all nodes looked equal, and all tasks went to the first one."""

    class Blind(Strategy):
        name = "blind"

        def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores | None:
            raise RuntimeError("cannot see")

    host = Host(Blind(), fallback=PlainStrategy())
    view = a_view(host)
    plan, by = host.place([view.group_of(WEB.id, 3)], view)
    assert (by.name, sum(placement.total for placement in plan.placements)) == ("plain", 3)
    assert [(fault.plugin, fault.hook) for fault in host.caller.pop_faults()] == [("blind", "score")]


def test_a_live_host_places_nothing_when_the_fall_back_fails_too() -> None:
    class Worse(FixedStrategy):
        name = "worse"

    first, second = FixedStrategy(), Worse()
    first.plan = second.plan = None
    host = Host(first, fallback=second)
    view = a_view(host)
    assert host.place([view.group_of(WEB.id, 3)], view) == (Plan(), first) or host.caller.pop_faults()
    harness = SchedulerHarness([a_node("n0")], WEB, host=Host(first, fallback=second))
    harness.create(a_task("t", WEB))
    assert harness.pending() == {"t": "no suitable node (strategy answering held it back)"}
    assert [record.fields["plugin"] for record in harness.records if record.name == "plugin-failed"] == [
        "answering",
        "worse",
    ]


def test_a_live_host_moves_nothing_when_the_strategy_fails() -> None:
    strategy = FixedStrategy()
    strategy.moves = 7
    host = a_host(strategy, strict=False)
    assert host.rebalance(a_view(host), Trigger("manual")) == Moves()
    assert [fault.hook for fault in host.caller.pop_faults()] == ["rebalance"]


def test_an_observer_that_fails_changes_nothing_but_is_named() -> None:
    def bad(decision: Decision) -> None:
        raise OSError("disk full")

    harness = SchedulerHarness([a_node("n0")], WEB, host=a_host(None, strict=False, bad=plugin(observe=bad)))
    harness.create(a_task("t", WEB))
    assert harness.task("t").node_id == "n0"
    assert [record.name for record in harness.records] == ["placed", "plugin-failed"]
    strict = SchedulerHarness([a_node("n0")], WEB, host=a_host(bad=plugin(observe=bad)))
    with pytest.raises(PluginError, match="disk full"):
        strict.create(a_task("t", WEB))


def test_a_fault_of_a_hook_under_a_strategy_keeps_the_name_of_the_plugin() -> None:
    """The error of a strict host names the plugin, although the strategy called it."""
    host = a_host(None, strict=True, bad=plugin(score=lambda: 1 / 0))
    view = a_view(host)
    with pytest.raises(PluginError) as caught:
        host.place([view.group_of(WEB.id, 3)], view)
    assert (caught.value.plugin, caught.value.hook) == ("bad", "swarmlab_score")


def test_what_could_not_be_loaded_is_a_fault_of_the_first_round() -> None:
    host = Host(PlainStrategy(), catalog=Catalog(broken={"their = module": "ImportError: gone"}))
    assert [str(fault) for fault in host.caller.pop_faults()] == ["their = module: ImportError: gone"]


# Registration


@pytest.mark.parametrize(
    ("hooks", "message"),
    [
        ({"filter": lambda group, nodez: None}, "is not a valid plugin"),
        ({"fliter": lambda group: None}, "unknown hook 'swarmlab_fliter'"),
        ({"add_options": lambda: ["size"]}, "gave 'size', wanted Option"),
        ({"add_options": lambda: [Option("size", [])]}, "wanted Option"),  # type: ignore[arg-type]
        ({"add_options": lambda: 1 / 0}, "own: swarmlab_add_options: raised ZeroDivisionError"),
    ],
)
def test_a_plugin_that_cannot_be_registered(hooks: dict[str, Callable[..., Any]], message: str) -> None:
    with pytest.raises(PluginError) as caught:
        Host(PlainStrategy(), {"own": plugin(**hooks)})
    assert message in str(caught.value)


def test_coroutines_and_wrappers_are_refused() -> None:
    async def slow(nodes: NodeTable) -> None: ...

    with pytest.raises(
        PluginError, match=r"own: swarmlab_score: is a coroutine .*; write it as a plain function, without 'async'"
    ):
        Host(PlainStrategy(), {"own": plugin(score=slow)})

    def around(nodes: NodeTable) -> Any:
        return (yield)

    wrapper = SimpleNamespace(swarmlab_score=hookimpl(wrapper=True)(around))
    with pytest.raises(PluginError, match="own: swarmlab_score: is a hook wrapper"):
        Host(PlainStrategy(), {"own": wrapper})


def test_an_observer_that_gives_an_awaitable_is_a_fault() -> None:
    async def later() -> None: ...

    kept: list[Any] = []

    def observe(decision: Decision) -> Any:
        kept.append(later())
        return kept[-1]

    harness = SchedulerHarness([a_node("n0")], host=a_host(own=plugin(observe=observe)))
    with pytest.raises(PluginError, match="own: swarmlab_observe: gave an awaitable"):
        harness.create(a_task("t"))
    kept[0].close()


def test_parameters_of_the_plugins_in_use_alone() -> None:
    own = plugin(add_options=lambda: [Option("size", 3)])
    for parameters, message in [
        ({"own.size": "many"}, "own.size is 'many', wanted int such as 3"),
        ({"own.siez": 1}, "has no option own.siez; there are: own.size"),
        ({"other.size": 1}, "other.size is set, but that plugin is not in use; in use: own"),
    ]:
        with pytest.raises(PluginError) as caught:
            Host(PlainStrategy(), {"own": own}, parameters=parameters)
        assert message in str(caught.value)


def test_plugins_are_called_in_the_order_of_their_names_in_load() -> None:
    decisions: list[str] = []

    def noting(name: str) -> Any:
        return plugin(filter=lambda: decisions.append(name))

    host = a_host(b=noting("b"), a=noting("a"), c=noting("c"))
    view = a_view(host)
    view.refusals(view.group_of(WEB.id))
    assert decisions == ["b", "a", "c"]


def test_merged_scores_without_parts_are_zeros() -> None:
    assert merge_scores([], 3).tolist() == [0.0, 0.0, 0.0]


def test_a_service_that_is_not_there_has_no_group() -> None:
    from swarmlab.plugin import NotFound

    with pytest.raises(NotFound, match="service nobody not found"):
        a_view(a_host()).group_of(ServiceId("nobody"))
