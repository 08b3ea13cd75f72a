"""`LocalSearch` on a `SearchProblem`, as the author of a strategy uses them."""

import numpy as np
import pytest
from support.suite.size_limits import SAMPLES, with_tiny

from swarmlab.plugin import DomainRule, LocalSearch, SearchProblem
from swarmlab.plugin.search_state import RuleCounters
from swarmlab.testing import SchedulerHarness, a_node, a_service


@pytest.mark.parametrize("order", [1, -1], ids=["small tasks first", "large task first"])
@pytest.mark.parametrize(("cpus", "wanted"), [(5, [[1, 1], [1, 0]]), (4, [[2, 0], [0, 1]])], ids=["room", "no room"])
def test_a_swap_must_fit_on_both_nodes(cpus, wanted, order):
    """Each task costs less on the other node. No single move fits, and a swap needs 5 CPUs on the larger node."""
    nodes = [a_node(f"n{at}", cpus=each) for at, each in enumerate([cpus, 3][::order])]
    view = SchedulerHarness(nodes, a_service("small", 2, cpus=2), a_service("large", 1, cpus=3)).seen()
    problem = SearchProblem.of([view.group_of("small", 2), view.group_of("large", 1)], view)
    start = np.array([[2, 0], [0, 1]][::order], np.int32)
    problem.linear[SearchProblem.OBJECTIVE] = (start > 0).astype(np.float64)
    search = LocalSearch(problem, start, steps=100)
    search.finish(search.descend())
    assert search.best.tolist() == wanted[::order]


@pytest.mark.search(6)
@with_tiny(SAMPLES)
def test_a_callback_always_gets_a_task_to_send(seed):
    """Two nodes have nothing to give, and the third has all tasks. Any load is even at three tasks."""
    services = [a_service(f"s{at}", 1) for at in range(30)]
    view = SchedulerHarness([a_node(f"n{at:02}") for at in range(12)], services).seen()
    problem, fixed = SearchProblem.of([*map(view.group_of, view.services)], view), np.array([50, 50] + [0] * 10)
    problem.loads, problem.node_cost = [np.ones(30)], lambda nodes, load, _: (fixed[nodes] + load[0] - 3) ** 2
    start = np.zeros((12, 30), np.int32)
    start[2] = 1
    search = LocalSearch(problem, start, steps=1000, seed=seed)

    def accepts(source, sent, target, returned):
        assert search.state.counts[source, :-1][sent] == 1
        return True

    search.finish(search.descend(accepts, heights=lambda load: fixed + load[0] - 3))
    assert search.best.sum(axis=1).tolist() == [0, 0] + [3] * 10


def test_a_descent_checks_hard_rules_only_for_swaps_that_gain(monkeypatch):
    """The task on n0 costs least on n1, which a hard rule forbids. Of the other nodes, only n2 is a gain."""
    view = SchedulerHarness([a_node(f"n{at}") for at in range(6)], a_service("web", 1)).seen()
    problem = SearchProblem.of([view.group_of("web", 1)], view)
    problem.linear[SearchProblem.OBJECTIVE] = np.array([[3.0], [1.0], [2.0], [4.0], [4.0], [4.0]])
    problem.rules.append(DomainRule("over", None, [], [0], 1, np.array([-1, 0, -1, -1, -1, -1])))
    search = LocalSearch(problem, np.eye(6, 1, dtype=np.int32), steps=100)
    price_swaps, checked = search.state.rules.price_swaps, set()

    def record(swaps, *, checks_hard_rules=True):
        sums = price_swaps(swaps, checks_hard_rules=checks_hard_rules)
        if checks_hard_rules:
            checked.update(swaps.target.tolist())
        else:
            assert np.isfinite(sums).all()
        return sums

    monkeypatch.setattr(search.state.rules, "price_swaps", record)
    search.finish(search.descend())
    assert search.best[:, 0].tolist() == [0, 0, 1, 0, 0, 0]
    assert checked == {1, 2}


def test_a_rule_with_an_unknown_form_is_refused():
    with pytest.raises(ValueError, match="the form 'squared', wanted one of over, beside, few, square, together"):
        RuleCounters([DomainRule("squared", None, [], [0], 0, 0)], nodes=2, width=2)
