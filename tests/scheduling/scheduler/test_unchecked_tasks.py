"""Tasks that were placed without a plugin's rule are violations once that rule refuses their node."""

import pytest

from swarmlab import api
from swarmlab.plugin import Limit, Move
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import UNCHECKED
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task
from tests.plugin.hook_builders import a_host

WEB = a_service("web", 5)
AT_MOST_TWO = {"filter": lambda node: node.count("web") < 2}


def read_view(hooks, nodes, label="mine", **fields):
    """Return a cluster with a task on each of these nodes: t0 is the oldest."""
    strict = a_host(**hooks)
    harness = SchedulerHarness([a_node("a"), a_node("b")], WEB, host=Host(strict.strategy, strict.hooks.plugins))
    marked = api.Annotations(labels={UNCHECKED: label} if label else {})
    for at, node in enumerate(nodes):
        harness.create(
            a_task(f"t{at}", WEB, node=node, slot=at + 1, state=api.TaskState.RUNNING, annotations=marked, **fields)
        )
        harness.pass_time(api.SECOND)
    return harness.seen()


def list_violators(view):
    return sorted(each.task_id for each in view.violations())


@pytest.mark.parametrize(
    ("hooks", "violators"),
    [
        (AT_MOST_TWO, ["t2", "t3"]),
        ({"limit": lambda nodes: Limit([0, 1], 2 - nodes.tasks_of("web"), "two on a node")}, ["t2", "t3"]),
        ({"filter": lambda node: node != "a"}, ["t0", "t1", "t2", "t3"]),
        ({"filter": lambda node: True}, []),
    ],
)
def test_only_the_newest_tasks_beyond_a_rule_are_violations(hooks, violators):
    assert list_violators(read_view(hooks, "aaaab")) == violators


@pytest.mark.parametrize(
    ("fields", "violators"),
    [
        ({"label": "other,mine"}, ["t2"]),
        ({"label": "other"}, []),
        ({"label": ""}, []),
        ({"desired": api.TaskState.SHUTDOWN}, []),
    ],
)
def test_only_live_tasks_with_the_name_of_the_plugin_are_checked(fields, violators):
    assert list_violators(read_view(AT_MOST_TWO, "aaa", **fields)) == violators


def test_a_move_ends_the_violation_of_its_task():
    view = read_view({"filter": lambda node: node != "a"}, "aa")
    assert list_violators(view.after(Move("t1", "b", ""))) == ["t0"]
