"""Why a task is pending. Programs read `status.cause`, so the text in `status.err` can change.

A code is one of those below, `EXCLUDED`, or an `api.PendingCode` whose values are the filters that refuse nodes.
"""

import re
from collections.abc import Container, Sequence
from typing import Final

from swarmlab import api
from swarmlab.scheduling.facts.service_health import place_of, slot_name
from swarmlab.scheduling.facts.task_states import is_excluded, waits_for_room

#: The task waits for the node with its data, which does not take it now.
DATA: Final = "data"
#: The node with the task's data does not take the task, and only an operator can change that.
DATA_BLOCKED: Final = "data-blocked"
#: The replica has given up its data, and each node with free capacity holds another replica's volume of that name.
VOLUME_TAKEN: Final = "volume-taken"
#: The task has local data and replaces another start-first, but needs the ports or resources of that old task.
PREDECESSOR: Final = "predecessor"
#: The task's job is queued. The value is its 1-based position; there is none while it waits for preempted tasks to
#: stop.
TURN: Final = "turn"
#: The task's job would not fit even in an otherwise empty cluster.
NEVER_FITS: Final = "never-fits"
#: A pod has scheduling gates. The values are their names.
GATES: Final = "gates"
_BY_DATA = (DATA, DATA_BLOCKED, VOLUME_TAKEN, PREDECESSOR)

# Versions up to 0.7.0 stored only messages, without a code. These are the old messages: do not update them.
_EARLIER_ERRORS = {
    "it waits for a node without the ": VOLUME_TAKEN,
    "it waits for the place of the task that it replaces": PREDECESSOR,
    "it waits for ": DATA,
    "not in the queue": NEVER_FITS,
}
_EARLIER_GATES, _EARLIER_QUEUED = "waits at the scheduling gate ", "waits in the queue"
_EARLIER_PLACE = re.compile(r"(\w*) ?in the queue")
_EARLIER_PLACES = (
    *("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth", "tenth"),
    *(f"{number}th" for number in range(11, 21)),
    "",
)


def read_cause(task: api.Task) -> api.PendingCause:
    """Return why a pending task waits, also if an earlier version has stored it. The code may be empty."""
    status = task.status
    if status.cause is not None:
        return status.cause
    for start, code in _EARLIER_ERRORS.items():
        if status.err.startswith(start):
            return api.PendingCause(code)
    if status.err.startswith(_EARLIER_GATES):
        return api.PendingCause(GATES, tuple(status.err.removeprefix(_EARLIER_GATES).split(", ")))
    if (place := _EARLIER_PLACE.match(status.err)) and place[1] in _EARLIER_PLACES:
        return api.PendingCause(TURN, (str(_EARLIER_PLACES.index(place[1]) + 1),))
    return api.PendingCause(TURN if status.message == _EARLIER_QUEUED else "")


def waits_for_data(task: api.Task) -> bool:
    """Return whether the scheduler has left the task pending because of local data."""
    return waits_for_room(task) and read_cause(task).code in _BY_DATA


def waits_for_any_node(task: api.Task) -> bool:
    """Return whether the task is pending for lack of a feasible node, and is not pinned to a node by its data."""
    return waits_for_room(task) and read_cause(task).code not in _BY_DATA


def describe_blocked(live: Sequence[api.Task], updating: Container[api.ServiceId]) -> dict[api.ServiceId, str]:
    """Return {service: why it is stuck}, where a replica waits for its data or an update's new task finds no node."""
    running = {(task.service_id, place_of(task)) for task in live if task.status.state is api.TaskState.RUNNING}
    pending = [task for task in live if task.status.state is api.TaskState.PENDING and task.status.err]
    reasons: dict[api.ServiceId, str] = {}
    for task in sorted(pending, key=lambda task: task.slot):
        is_successor = task.service_id in updating and (task.service_id, place_of(task)) in running
        if (is_successor and not is_excluded(task)) or waits_for_data(task):
            reasons.setdefault(task.service_id, f"{slot_name(task)}: {task.status.err}")
    return reasons


def find_queue_place(task: api.Task) -> int:
    """Return the 1-based position of a pending task's job in the queue; 0 if it has none."""
    cause = read_cause(task)
    return int(cause.values[0]) if cause.code == TURN and cause.values else 0
