"""The judge of the search for progress finds useful moves, and demands none that is forbidden or has a loss."""

from collections import Counter

import pytest
from progress_judge import ProgressJudge

EVENS = ["web from n1 to n2 evens a service"]
OTHER_ZONE = {"zone": "b"}


def tasks(first, second, **rules):
    return rules | {"counts": {"n1": first, "n2": second}}


def fixed(first, second, **rules):
    return tasks(first, second, is_fixed=True, **rules)


def find_missed(n2=None, goal=None, evens_first=True, **services):
    placement = Counter({(name, node): n for name, each in services.items() for node, n in each["counts"].items()})
    return ProgressJudge({"n1": {}, "n2": n2 or {}}, services, goal, evens_first).find_missed_moves(placement)


def test_a_difference_of_two_is_uneven():
    assert find_missed(web=tasks(3, 1)) == EVENS
    assert not find_missed(web=tasks(2, 1))


@pytest.mark.parametrize("rule", [{"max_per_zone": 4}, {"has_zone_plugin": True}])
def test_a_task_may_move_within_a_full_zone(rule):
    assert find_missed(web=tasks(3, 1, **rule)) == EVENS


@pytest.mark.parametrize(
    "rule",
    [
        {"refused": ("n2",)},
        {"max_per_node": 1},
        {"max_per_zone": 1},
        {"reserves": (5, 0)},
        {"node_with": "db"},
        {"zone_with": "db"},
    ],
)
def test_a_hard_rule_forbids_a_move(rule):
    assert not find_missed(OTHER_ZONE, web=tasks(3, 1, **rule), db=fixed(1, 0))


def test_tied_tasks_move_together():
    found = find_missed(web=tasks(1, 0, node_with="db"), db=tasks(1, 0), other=tasks(4, 0, refused=("n2",)))
    assert found == ["db+web from n1 to n2 fills an empty node"]


def test_a_zone_preference_comes_before_even_nodes():
    judge = ProgressJudge({"n1": {}, "n2": {}, "n3": OTHER_ZONE}, {"web": {"prefers_zones": True}})
    assert not judge.find_missed_moves(Counter({("web", "n1"): 2, ("web", "n2"): 2, ("web", "n3"): 4}))


@pytest.mark.parametrize("rule", [{"rather_with": "db"}, {"prefers_free_memory": True}])
def test_a_lower_score_is_a_loss_unless_even_services_come_first(rule):
    services = {"web": tasks(2, 0, **rule), "db": fixed(1, 0), "large": fixed(0, 1, reserves=(0, 8))}
    assert find_missed(**services) == EVENS
    assert not find_missed(evens_first=False, **services)


def test_a_small_target_must_not_end_fuller():
    assert find_missed({"size": (2, 4)}, web=tasks(5, 0)) == EVENS
    assert not find_missed({"size": (2, 4)}, web=tasks(4, 0))


def test_the_measured_use_of_the_target_has_two_limits():
    web, db = tasks(2, 0, uses=(1, 0)), {"uses": (0.5, 0)}
    assert find_missed(web=web, db=fixed(0, 9, **db)) == EVENS
    assert not find_missed(web=web, db=fixed(0, 10, **db))
    assert find_missed(web=web, db=fixed(13, 12, **db)) == ["web from n1 to n2 ends an overload"]
    assert not find_missed(web=web, db=fixed(13, 13, **db))


@pytest.mark.parametrize(("price", "found"), [(1, []), (3, ["web from n2 to n1 lowers the cost by 2"])])
def test_under_a_goal_only_its_cost_and_the_moves_count(price, found):
    assert find_missed(goal=lambda _, held: price * (held["web"] > 0), web=tasks(3, 1)) == found
