"""Task labels: the class of a task, such as its QoS. Unlike the labels of a kind, they make no task a replica.

They are a column of the trace and no part of `TaskKind`. So they change no kind, and no metric that is based on kinds.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from swarmlab.laboratory.traces.trace import NO_JOB, TaskKind, Trace, factorize, is_service, with_note

#: The (key, value) pairs of a task's labels.
type LabelPairs = tuple[tuple[str, str], ...]

#: Label that the tasks of a job get from its `JobDetails.qos`.
QOS = "qos"
#: Beginning of the labels that change how swarmlab schedules a service or job.
_RESERVED = "swarmlab."


def check_label_key(key: str) -> str:
    """Return the key of a task label. Raises ValueError with the expected form."""
    if not key or key.startswith(_RESERVED):
        raise ValueError(f"a key that is not empty and does not begin with {_RESERVED!r}")
    return key


def labels_of(trace: Trace, task: int) -> Mapping[str, str]:
    """Return the task labels of the task with this index, with the QOS of its job. Labels of its kind replace them."""
    own, job = trace.label_sets[trace.label_set.item(task)], trace.job.item(task)
    qos = "" if job == NO_JOB else trace.jobs[job].details.qos
    labels = {QOS: qos, **own} if qos else own
    if labels and (of_kind := trace.kinds[trace.kind.item(task)].labels):
        return {key: value for key, value in labels.items() if key not in of_kind}
    return labels


def list_label_keys(trace: Trace) -> list[str]:
    """Return the keys of all task labels, sorted."""
    keys = {key for labels in trace.label_sets for key in labels}
    if any(job.details.qos for job in trace.jobs):
        keys.add(QOS)
    return sorted(keys)


def to_labeled_kind(trace: Trace, task: int) -> TaskKind:
    """Return the kind of the task with this index, with its task labels among the kind's labels."""
    kind, labels = trace.kinds[trace.kind.item(task)], labels_of(trace, task)
    return replace(kind, labels={**kind.labels, **labels}) if labels else kind


def to_label_fields(labels: Iterable[LabelPairs], rows: NDArray[Any] | slice) -> dict[str, Any]:
    """Return the fields `label_sets` and `label_set` of a trace.

    `labels` has the (key, value) pairs of each row of a table, and `rows` selects the row of each task.
    """
    codes, different = factorize(labels)
    return {"label_sets": tuple(map(dict, different)) or ({},), "label_set": codes[rows]}


def to_label_pairs(columns: Mapping[str, Sequence[str]]) -> list[LabelPairs]:
    """Return the labels of each row, from {key: cells}. An empty cell gives no label."""
    codes, different = factorize(zip(*columns.values(), strict=True))
    pairs = [tuple((key, cell) for key, cell in zip(columns, cells, strict=True) if cell) for cells in different]
    return [pairs[code] for code in codes.tolist()]


def join_label_fields(one: Trace, other: Trace) -> dict[str, Any]:
    """Return the fields `label_sets` and `label_set` of a trace with the tasks of both."""
    codes = np.concatenate([one.label_set, other.label_set + len(one.label_sets)])
    return {"label_sets": (*one.label_sets, *other.label_sets), "label_set": codes}


def with_service_labels(trace: Trace) -> Trace:
    """Return the trace in which all replicas have the task labels of their service's first one, with a note.

    The orchestrator creates replicas from one spec, so they cannot differ.
    """
    if len(trace.label_sets) == 1:
        return trace
    replicas = np.flatnonzero(np.array([*map(is_service, trace.kinds)])[trace.kind] & (trace.job == NO_JOB))
    _, first, service = np.unique(trace.kind[replicas], return_index=True, return_inverse=True)
    codes = trace.label_set.copy()
    codes[replicas] = codes[replicas[first]][service]
    if not (changed := np.count_nonzero(codes != trace.label_set)):
        return trace
    note = f"replicas that get the task labels of their service's first replica instead of their own: {changed:,}"
    return with_note(replace(trace, label_set=codes), note)
