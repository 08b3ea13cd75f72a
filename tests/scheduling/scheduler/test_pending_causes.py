"""Programs read the stored cause of a pending task. Only for tasks of earlier versions do they read its text."""

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.scheduling.facts.pending_causes import find_queue_place, read_cause, waits_for_any_node, waits_for_data
from swarmlab.testing import SchedulerHarness, a_node, a_task


def pending(**status):
    return replace(a_task("t"), status=api.TaskStatus(state=api.TaskState.PENDING, **status))


@pytest.mark.parametrize(
    ("error", "code", "values"),
    [
        ("it waits for its volume rows on w1, which is down", "data", ()),
        ("it waits for a node without the volume rows of another replica", "volume-taken", ()),
        ("it waits for the place of the task that it replaces", "predecessor", ()),
        ("second in the queue; the room is reserved for big", "turn", ("2",)),
        ("12th in the queue", "turn", ("12",)),
        ("in the queue, after 20 or more", "turn", ("21",)),
        ("starts once its victims have stopped", "turn", ()),
        ("not in the queue, since even without other jobs there is no room", "never-fits", ()),
        ("waits at the scheduling gate a, b", "gates", ("a", "b")),
        ("stuck in the queue", "", ()),
    ],
)
def test_an_earlier_text_and_a_code_with_any_text_mean_the_same(error, code, values):
    cause, by_data = api.PendingCause(code, values), error.startswith("it waits for")
    earlier = pending(err=error, message="waits in the queue" if code in ("turn", "never-fits") else "")
    for task in (earlier, pending(err="it waits for other words", cause=cause)):
        assert (read_cause(task), waits_for_data(task), waits_for_any_node(task)) == (cause, by_data, not by_data)
        assert find_queue_place(task) == (int(*values) if code == "turn" else 0)


def test_the_scheduler_stores_the_filters_until_the_task_has_a_node():
    nodes = [a_node("n1"), a_node("n2", availability=api.Availability.PAUSE)]
    harness = SchedulerHarness(nodes, a_task("t", cpus=9))
    assert harness.task("t").status.cause == api.PendingCause("resources", ("ready", "resources"))
    harness.create(a_node("n3", cpus=9))
    assert harness.task("t").status.cause is None
