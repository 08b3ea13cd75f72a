"""The sets of tasks that a search moves as one: which they are, what they cost, and the work of pricing them."""

from collections import Counter

import numpy as np
import pytest

from swarmlab.plugin import DomainRule, Group, LocalSearch, LocalSearchState, SearchProblem, TiedTasks, local_search

OBJECTIVE = SearchProblem.OBJECTIVE
NODES, GROUPS = 6, 4


def create_problem(start, rules):
    """Return a problem for these tasks, in which all of them fit on one node."""
    groups = [Group(id=f"g{at}", count=count) for at, count in enumerate(start.sum(axis=0).tolist())]
    need, free = np.ones((1, len(groups))), np.full((1, len(start)), float(start.sum()))
    limit = np.full(start.shape, start.sum(), np.int32)
    return SearchProblem(groups, need, free, limit, np.zeros(len(groups), np.bool_), rules)


def follow(follower, partner, domains=None, tier=None):
    """Return the rule that each task of one group needs a task of another group in its domain."""
    return DomainRule("few", domains, [follower], [partner], 0, -1, tier)


def list_sets(state, tied=None):
    """Return each set as a list of (node, group)."""
    sets = (tied or TiedTasks(state)).list_sets(np.zeros(len(state.nodes)))
    return sorted([divmod(cell, state.width) for cell in cells] for cells in sets)


# --- which sets


def test_a_follower_takes_the_partner_on_its_node_and_the_last_partner_takes_all_followers():
    start = np.array([[0, 1], [1, 1], [2, 0], [0, 1]], np.int32)
    state = LocalSearchState(create_problem(start, [follow(0, 1, np.array([0, 0, 1, 1]))]), start)
    assert list_sets(state) == [[(1, 0), (1, 1)], [(2, 0), (2, 0), (3, 1)]]


def test_a_partner_that_must_stay_is_not_taken_along():
    start = np.array([[0, 1], [1, 1]], np.int32)
    state = LocalSearchState(create_problem(start, [follow(0, 1, np.array([0, 0]))]), start)
    state.floor[1, 1] = 1
    assert list_sets(state) == [[(0, 1), (1, 0)]]


def test_tasks_that_must_be_together_are_one_set_in_each_domain():
    start = np.array([[2], [1], [1], [1]], np.int32)
    together = DomainRule("together", np.array([0, 0, 1, 1]), [], [0], 0, 0)
    state = LocalSearchState(create_problem(start, [together]), start)
    assert list_sets(state) == [[(0, 0), (0, 0), (1, 0)], [(2, 0), (3, 0)]]


def test_the_sets_follow_the_moves():
    start = np.array([[1, 1], [0, 0]], np.int32)
    state = LocalSearchState(create_problem(start, [follow(0, 1, np.array([0, 0]))]), start)
    tied = TiedTasks(state)
    assert list_sets(state, tied) == [[(0, 0), (0, 1)]]
    state.move(1, 0, 1)
    assert list_sets(state, tied) == [[(0, 0), (1, 1)]]


# --- their prices


def draw_state(rng):
    """Return a state with all kinds of rules and costs, on unequal nodes in three zones."""
    shape, zones = (NODES, GROUPS), np.arange(NODES) % 3
    start = (rng.integers(1, 4, shape) * (rng.random(shape) < 0.4)).astype(np.int32)
    start[0] += 1
    rules = [follow(at, (at + 1) % GROUPS, zones, OBJECTIVE) for at in range(GROUPS)]
    for form in "over", "beside", "few", "square", "together":
        bound, counted = (rng.permutation(GROUPS)[: rng.integers(1, 3)].tolist() for _ in range(2))
        domains, tier = [None, zones][rng.integers(2)], [None, OBJECTIVE, OBJECTIVE, OBJECTIVE + 1][rng.integers(4)]
        rules.append(DomainRule(form, domains, bound, counted, 0, -1, tier, float(rng.integers(1, 4))))

    problem = create_problem(start, rules)
    problem.need = rng.integers(1, 4, (2, GROUPS)).astype(np.float64)
    problem.free = problem.need @ start.T + rng.integers(0, 20, (2, NODES))
    problem.limit = (start + rng.integers(1, 5, shape)).astype(np.int32)
    problem.linear = {OBJECTIVE: rng.random(shape), OBJECTIVE + 1: rng.integers(3, size=shape).astype(np.float64)}
    problem.squares = {OBJECTIVE: rng.random(GROUPS)}
    problem.home, problem.price, problem.price_factors = rng.permutation(start), 0.5, rng.random(GROUPS)
    problem.loads, sizes = [rng.random(GROUPS)], 1 + rng.random(NODES)
    problem.node_cost = lambda nodes, load, count: (load[0] / sizes[nodes]) ** 2 + count(slice(None)).max(axis=1)
    problem.keeps_level = bool(rng.integers(2))
    if rng.integers(2):
        problem.scores = -rng.integers(1, 4, shape).astype(np.float64), -rng.integers(0, 4, shape).astype(np.float64)
    state = LocalSearchState(problem, start)
    state.floor[:, :-1] = start * (rng.random(shape) < 0.1)
    return state


def is_allowed(state, tasks, target, after):
    """Return whether the tasks, as (node, group), may go to the target. `after` has the tasks of each node then."""
    problem, before = state.problem, state.counts[:, :-1]
    if any(node == target for node, _ in tasks) or (problem.need @ after.T > problem.free).any():
        return False
    if (after > problem.limit).any() or (after < state.floor[:, :-1]).any():
        return False
    for node, group in tasks:
        squares = (after[:, group] ** 2).sum() - (before[:, group] ** 2).sum()
        if problem.keeps_level and squares > 0:
            return False
        is_worse = problem.scores and problem.scores[1][target, group] < problem.scores[0][node, group]
        if is_worse and not (problem.keeps_level and squares < 0):
            return False
    hard, moved = [at for at, rule in enumerate(problem.rules) if rule.tier is None], LocalSearchState(problem, after)
    return all(moved.rules.measure(at, None).sum() <= state.rules.measure(at, None).sum() for at in hard)


def test_the_price_of_a_set_is_the_change_of_the_cost_after_its_move():
    answers = Counter()
    for seed in range(12):
        rng = np.random.default_rng(seed)
        state = draw_state(rng)
        cells = state.cells[state.cells % state.width != state.none]
        sets = [sorted(rng.permutation(cells)[: rng.integers(2, 4)].tolist()) for _ in range(8)]
        prices, before = state.price_sets(sets), state.measure()
        for target, at in np.ndindex(NODES, len(sets)):
            tasks, after = [divmod(cell, state.width) for cell in sets[at]], state.counts[:, :-1].copy()
            for node, group in tasks:
                after[node, group] -= 1
                after[target, group] += 1
            allowed = is_allowed(state, tasks, target, after)
            answers[allowed] += 1
            assert np.isfinite(prices[0, target, at]) == allowed
            if allowed:
                _, above, objective, _ = (LocalSearchState(state.problem, after).measure() - before)[0]
                assert prices[:, target, at] == pytest.approx([above, objective], abs=1e-6)
    assert min(answers[True], answers[False]) > 50


# --- the work


def create_pairs(pairs, nodes):
    """Return a search with pairs of tied tasks that are spread evenly."""
    start = np.zeros((nodes, 2 * pairs), np.int32)
    start[np.arange(2 * pairs) // 2 % nodes, np.arange(2 * pairs)] = 1
    problem = create_problem(start, [follow(at, at + 1) for at in range(0, 2 * pairs, 2)])
    problem.loads, problem.node_cost = [np.ones(2 * pairs)], lambda _, load, __: load[0] ** 2
    return LocalSearch(problem, start, steps=10_000)


@pytest.mark.parametrize(("most", "wanted"), [(local_search.MAX_SAMPLE, [100, 20]), (4 * 59, [60, 40, 20])])
def test_a_turn_prices_its_sets_at_once_unless_they_are_too_many_candidates(monkeypatch, most, wanted):
    monkeypatch.setattr(local_search, "MAX_SAMPLE", most)
    search, batches = create_pairs(120, nodes=4), []
    price_sets = search.state.price_sets
    search.state.price_sets = lambda sets: batches.append(len(sets)) or price_sets(sets)
    search.finish(search.descend())
    assert batches == wanted


def test_a_listing_counts_the_tasks_of_a_rule_once_in_each_domain(monkeypatch):
    start = np.ones((30, 2), np.int32)
    state = LocalSearchState(create_problem(start, [follow(0, 1, np.arange(30) % 3)]), start)
    count_tasks, calls = TiedTasks._count_tasks, []
    monkeypatch.setattr(TiedTasks, "_count_tasks", lambda *given: calls.append(given) or count_tasks(*given))
    assert len(list_sets(state)) == 30
    assert len(calls) == 2 * 3
