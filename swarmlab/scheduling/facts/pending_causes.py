"""Why a task is pending. Programs read `status.cause`, so the text in `status.err` can change.

A code is one of those below, `EXCLUDED`, or an `api.PendingCode` whose values are the filters that refuse nodes.
"""

import re
from collections.abc import Container, Sequence
from typing import Final

from swarmlab import api
from swarmlab.scheduling.facts.service_health import place_of, slot_name
from swarmlab.scheduling.facts.task_states import is_excluded, waits_for_room

#: The node with its data does not take it.
DATA: Final = "data"
#: The same, and only an operator can change that.
DATA_BLOCKED: Final = "data-blocked"
#: It has left its data, and each node with room has the volume of another replica.
VOLUME_TAKEN: Final = "volume-taken"
#: It is a start-first successor with data, and lacks only the ports or the room of its predecessor.
PREDECESSOR: Final = "predecessor"
#: Its job is in the queue. The value is its place, from 1 on; there is none if it only waits for its victims to stop.
TURN: Final = "turn"
#: Its job would not fit even without other jobs.
NEVER_FITS: Final = "never-fits"
#: A pod has scheduling gates. The values are their names.
GATES: Final = "gates"
_BY_DATA = (DATA, DATA_BLOCKED, VOLUME_TAKEN, PREDECESSOR)

# Up to 0.7.0, only texts were stored. These are theirs, and must not follow the present ones.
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
    """Return whether room on some node would let the task start."""
    return waits_for_room(task) and read_cause(task).code not in _BY_DATA


def describe_blocked(live: Sequence[api.Task], updating: Container[api.ServiceId]) -> dict[api.ServiceId, str]:
    """Return, by service, why a replica waits for its data, or a new task of an update finds no node."""
    running = {(task.service_id, place_of(task)) for task in live if task.status.state is api.TaskState.RUNNING}
    pending = [task for task in live if task.status.state is api.TaskState.PENDING and task.status.err]
    reasons: dict[api.ServiceId, str] = {}
    for task in sorted(pending, key=lambda task: task.slot):
        is_successor = task.service_id in updating and (task.service_id, place_of(task)) in running
        if (is_successor and not is_excluded(task)) or waits_for_data(task):
            reasons.setdefault(task.service_id, f"{slot_name(task)}: {task.status.err}")
    return reasons


def find_queue_place(task: api.Task) -> int:
    """Return the place of a pending task in the queue, from 1 on; 0 if it has none."""
    cause = read_cause(task)
    return int(cause.values[0]) if cause.code == TURN and cause.values else 0
