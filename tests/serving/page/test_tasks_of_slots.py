"""What a scene says about the tasks of a slot: what they reserve, which one is held, and which one takes over."""

import pytest
from msgspec.structs import replace
from serving.page.test_recorded_facts import State, a_recorder, at, commit, update

from swarmlab import api
from swarmlab.testing import a_service, a_task

WEB = a_service("web", cpus=1)
RUNNING = a_task("old", WEB, node="w1", state=State.RUNNING)


def list_others(recorder):
    return [(other.node, other.is_next) for other in recorder.history.places["web.1"].others]


@pytest.mark.parametrize(
    ("desired", "held"), [(State.READY, "waiting for the restart delay of its service"), (State.RUNNING, "")]
)
def test_a_task_with_a_node_is_held_until_it_may_start(desired, held):
    recorder = a_recorder(WEB, a_task("new", WEB, node="w1", state=State.ASSIGNED, desired=desired))
    [panel] = recorder.scene("", at(1)).panels
    assert recorder.history.places["web.1"].held == held
    assert [change.held for change in panel.changes] == ([held] if held else [])


def test_a_failed_task_reserves_nothing():
    recorder = a_recorder(WEB, RUNNING)
    assert recorder.history.places["web.1"].reserved[0] == 10**9
    update(recorder, 1, api.Task, "old", status=api.TaskStatus(state=State.FAILED), desired_state=State.SHUTDOWN)
    assert [(change.state, change.cpus) for change in recorder.changes] == [("failed", 0)]


def test_a_second_task_counts_from_its_assignment_and_is_next_only_while_it_is_the_newer_one():
    recorder = a_recorder(WEB, RUNNING)
    commit(recorder, 1, api.Create(a_task("new", WEB)))
    assert list_others(recorder) == []
    update(recorder, 2, api.Task, "new", node_id="w2", status=api.TaskStatus(state=State.ASSIGNED))
    assert list_others(recorder) == [("w2", True)]
    update(recorder, 3, api.Task, "new", status=api.TaskStatus(state=State.RUNNING))
    assert list_others(recorder) == [("w1", False)]


def test_a_task_on_a_lost_node_reserves_nothing():
    recorder = a_recorder(WEB, RUNNING)
    commit(recorder, 1, api.Create(a_task("new", WEB, node="w2", state=State.RUNNING)))
    update(recorder, 2, api.Node, "w1", status=api.NodeStatus(state=api.NodeState.DOWN))
    assert list_others(recorder) == []


def test_a_successor_on_the_same_node_starts_once_the_old_task_has_ended():
    recorder = a_recorder(WEB, RUNNING)
    stopping = replace(recorder.history.view.task("old"), desired_state=State.SHUTDOWN)
    successor = a_task("new", WEB, node="w1", state=State.ASSIGNED, desired=State.READY)
    commit(recorder, 1, api.Update(stopping), api.Create(successor))
    update(recorder, 2, api.Task, "old", status=api.TaskStatus(state=State.SHUTDOWN))
    assert [(change.at, change.state) for change in recorder.changes] == [(1, "stopping"), (2, "starting")]


def test_a_scene_that_begins_during_a_move_has_both_tasks():
    recorder = a_recorder(WEB, RUNNING, a_task("new", WEB, node="w2", state=State.ASSIGNED))
    [panel] = recorder.scene("", at(1)).panels
    assert [(change.to, other.node) for change in panel.changes for other in change.others] == [("w1", "w2")]
