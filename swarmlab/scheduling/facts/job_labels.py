"""Labels of jobs: those that users give to a service, and those in which a queue stores the progress of its tasks.

All that a queue has decided is in the labels of tasks, so a new leader and a replay read it from the store.
"""

from collections.abc import Mapping

from swarmlab import api

#: Labels of a service, or of a task without a service: the user, queue and priority of its job.
USER_LABEL, QUEUE_LABEL, PRIORITY_LABEL = "swarmlab.user", "swarmlab.queue", "swarmlab.priority"
#: Label of a task without a service: the unique name of its job.
JOB_LABEL = "swarmlab.job"
#: Label of a replicated job whose tasks form one gang.
GANG_LABEL = "swarmlab.gang"

#: Task labels, in nanoseconds: when the queue started the task, and how long its job had run in earlier tasks.
STARTED, RAN = "swarmlab.job.started", "swarmlab.job.ran"
#: Task label: the node whose capacity is reserved for this pending task until the preempted tasks there have stopped.
HELD_NODE = "swarmlab.job.held-node"
#: Task label: why the queue stopped this task or its predecessor, such as "preempted by urgent.0".
STOPPED = "swarmlab.job.stopped"
#: Task label: the times of the job's latest preemptions, comma-separated.
PREEMPTED_AT = "swarmlab.job.preempted-at"
#: Labels on the stopped tasks of an elastic job: the job's next number of tasks; and a flag that the stop was only a
#: resize, not a preemption.
NEXT_SIZE, NOT_PREEMPTED = "swarmlab.job.next-size", "swarmlab.job.not-preempted"
#: Status messages: of a queued task, whose `err` is its position in the queue; and of a preempted task.
QUEUED, PREEMPTED = "waits in the queue", "task was preempted"
#: Names of the first queue positions. Later positions are not written to tasks, since each job start would rewrite the
#: whole queue.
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
    """Return the priority in the labels of a stored service; 0 if it is invalid, as other managers may store it."""
    try:
        return parse_priority(labels)
    except api.InvalidSpec:
        return 0


def has_slot_number(task: api.Task) -> bool:
    """Return whether a task is identified by its slot number, and not by its node as a global task is.

    Slot 0 of a replicated job looks like a global job's task, unless it has no node or a queue has started it.
    """
    if task.slot or task.job_iteration is None:
        return bool(task.slot)
    return not task.node_id or STARTED in task.annotations.labels


def read_number(task: api.Task, label: str) -> int | None:
    """Return the integer value of a task label such as `STARTED` or `RAN`; None if the task lacks the label."""
    text = task.annotations.labels.get(label)
    return None if text is None else int(text)


def preemption_times(task: api.Task) -> list[int]:
    """Return the times of the latest preemptions of the task's job, in nanoseconds."""
    return [int(text) for text in task.annotations.labels.get(PREEMPTED_AT, "").split(",") if text]


def successor_labels(task: api.Task, now: api.Instant) -> dict[str, str]:
    """Return the queue's labels that the slot's next task inherits: total run time, and preemption times."""
    labels = task.annotations.labels
    found = {key: labels[key] for key in (RAN, PREEMPTED_AT) if key in labels}
    started = read_number(task, STARTED)
    if started is not None and task.node_id:
        found[RAN] = str((read_number(task, RAN) or 0) + max(0, now - started))
    return found
