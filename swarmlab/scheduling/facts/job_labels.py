"""Labels of jobs: those that users give to a service, and those in which a queue stores the progress of its tasks.

All that a queue has decided is in the labels of tasks, so a new leader and a replay read it from the store.
"""

from collections.abc import Mapping

from swarmlab import api

#: Labels of a service, or of a task without a service: the user, queue and priority of its job.
USER_LABEL, QUEUE_LABEL, PRIORITY_LABEL = "swarmlab.user", "swarmlab.queue", "swarmlab.priority"
#: Label of a task without a service: the unique name of its job.
JOB_LABEL = "swarmlab.job"
#: Label of a replicated job whose tasks are one job.
GANG_LABEL = "swarmlab.gang"

#: Labels of the task of a service, in nanoseconds: its start, and the time that its job ran before it.
STARTED, RAN = "swarmlab.job.started", "swarmlab.job.ran"
#: Node whose room is held for a pending task until the victims there have stopped.
HELD_NODE = "swarmlab.job.held-node"
#: Why the queue stopped this task, or the one before it in its slot: "preempted by urgent.0".
STOPPED = "swarmlab.job.stopped"
#: Instants of the job's latest preemptions, with commas.
PREEMPTED_AT = "swarmlab.job.preempted-at"
#: Of the stopped task of an elastic job: how many tasks replace all, and that only a change of size has stopped it.
NEXT_SIZE, NOT_PREEMPTED = "swarmlab.job.next-size", "swarmlab.job.not-preempted"
#: Status messages of a pending task whose `err` is its place in the queue, and of a victim.
QUEUED, PREEMPTED = "waits in the queue", "task was preempted"
#: Only these places are written. Each start changes all of them, and a queue can be long.
PLACES = (
    *("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth", "tenth"),
    *(f"{number}th" for number in range(11, 21)),
)

_MAX_PRIORITY = 10**9


def parse_priority(labels: Mapping[str, str]) -> int:
    """Return the priority that the labels give; 0 without one. Raises InvalidSpec."""
    text = labels.get(PRIORITY_LABEL, "0")
    digits = text.removeprefix("-")
    if not (digits.isascii() and digits.isdigit() and len(digits) <= 10 and int(digits) <= _MAX_PRIORITY):
        wanted = f"a whole number from -{_MAX_PRIORITY} to {_MAX_PRIORITY}; higher ones come first"
        raise api.InvalidSpec(f"label {PRIORITY_LABEL}: {text!r}, wanted: {wanted}")
    return int(text)


def priority_of(labels: Mapping[str, str]) -> int:
    """Return the priority of a stored service. An invalid one, which other managers may have stored, is 0."""
    try:
        return parse_priority(labels)
    except api.InvalidSpec:
        return 0


def has_slot_number(task: api.Task) -> bool:
    """Return whether a task is named by its slot, and not by its node.

    The slot 0 of a replicated job looks like that of a global one, unless it has no node or a queue has started it.
    """
    if task.slot or task.job_iteration is None:
        return bool(task.slot)
    return not task.node_id or STARTED in task.annotations.labels


def read_number(task: api.Task, label: str) -> int | None:
    """Return the value of `STARTED` or `RAN`; None if the task has no such label."""
    text = task.annotations.labels.get(label)
    return None if text is None else int(text)


def preemption_times(task: api.Task) -> list[int]:
    """Return the value of `PREEMPTED_AT`."""
    return [int(text) for text in task.annotations.labels.get(PREEMPTED_AT, "").split(",") if text]


def successor_labels(task: api.Task, now: api.Instant) -> dict[str, str]:
    """Return the labels that the next task of its slot inherits; none unless a queue has started it."""
    labels = task.annotations.labels
    found = {key: labels[key] for key in (RAN, PREEMPTED_AT) if key in labels}
    started = read_number(task, STARTED)
    if started is not None and task.node_id:
        found[RAN] = str((read_number(task, RAN) or 0) + max(0, now - started))
    return found
