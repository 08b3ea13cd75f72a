"""Transforms for classes of tasks: `select` keeps the tasks with a label's value, and `classify` sets a label."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray

from swarmlab import api
from swarmlab.api.quantities import natural_sort_key
from swarmlab.laboratory.traces.generation.distributions import PortableRandom, Setting, suggest_names
from swarmlab.laboratory.traces.task_labels import check_label_key, to_labeled_kind, with_service_labels
from swarmlab.laboratory.traces.trace import NO_JOB, Trace, with_columns
from swarmlab.scheduling.facts.job_labels import JOB_LABEL, PRIORITY_LABEL, QUEUE_LABEL, USER_LABEL

#: Most keys or values that an error lists.
_MAX_LISTED = 20


def _parse_selection(text: str) -> tuple[str, list[str]]:
    key, _, rest = text.partition("=")
    values = [value.strip() for value in rest.split(",")]
    if not key.strip() or not all(values) or any("=" in value for value in values[1:]):
        raise ValueError("one KEY=VALUE, such as qos=LS, or qos=LS,BE for either value")
    return key.strip(), values


def _parse_label(text: str) -> tuple[str, str]:
    key, sign, value = text.partition("=")
    if not sign or "," in value:
        raise ValueError("one KEY=VALUE, such as qos=BE")
    return check_label_key(key.strip()), value.strip()


SELECT_SETTINGS = (Setting("label", _parse_selection, None, "KEY=VALUE such as qos=LS; qos=LS,BE keeps either value"),)
CLASSIFY_SETTINGS = (Setting("label", _parse_label, None, "KEY=VALUE such as qos=BE; qos= removes the label"),)


def select_tasks(trace: Trace, settings: Mapping[str, Any], _: PortableRandom) -> Trace:
    """Keep the tasks whose label has one of the values. Raises InvalidSpec for a key or value that no task has."""
    key, wanted = settings["label"]
    trace = with_service_labels(trace)
    codes, label_sets = _list_all_labels(trace)
    values = {labels[key] for labels in label_sets if key in labels}
    if not values:
        keys = {name for labels in label_sets for name in labels}
        known = f"one of {_list_names(keys)}" if keys else f"a workload with labels, such as from classify:{key}=VALUE"
        hint = suggest_names(key, sorted(keys))
        raise api.InvalidSpec(f"select: no task has the label {key!r}, wanted: {known}{hint}")
    for value in wanted:
        if value not in values:
            raise api.InvalidSpec(f"select: no task has {key}={value}, {_describe_values(values)}")
    is_wanted = np.array([labels.get(key) in wanted for labels in label_sets])
    return with_columns(trace, tasks=is_wanted[codes])


def _describe_values(values: set[str]) -> str:
    """Return which values `select` accepts, and why it accepts no others."""
    with_comma = {value for value in values if "," in value}
    plain = values - with_comma
    wanted = f"wanted: one of {_list_names(plain)}" if plain else "wanted: a label with other values"
    if not with_comma:
        return wanted
    return f"{wanted}; a comma separates values, so rename {min(with_comma)!r} in the input to select it"


def _list_all_labels(trace: Trace) -> tuple[NDArray[np.intp], list[dict[str, str]]]:
    """Return an index for each task, and for each index all labels that a plugin sees: of the kind, task and job."""
    columns = np.stack([trace.kind, trace.label_set, trace.job])
    _, firsts, codes = np.unique(columns, axis=1, return_index=True, return_inverse=True)
    label_sets = []
    for task in firsts.tolist():
        labels = dict(to_labeled_kind(trace, task).labels)
        if trace.job[task] != NO_JOB:
            job = trace.jobs[trace.job[task]]
            own = {JOB_LABEL: job.name, USER_LABEL: job.user, QUEUE_LABEL: job.queue, PRIORITY_LABEL: str(job.priority)}
            labels |= {key: value for key, value in own.items() if value}
        label_sets.append(labels)
    return codes, label_sets


def _list_names(names: set[str]) -> str:
    ordered = sorted(sorted(names), key=natural_sort_key)
    more = f" and {len(ordered) - _MAX_LISTED:,} more" if len(ordered) > _MAX_LISTED else ""
    return ", ".join(ordered[:_MAX_LISTED]) + more


def classify_tasks(trace: Trace, settings: Mapping[str, Any], _: PortableRandom) -> Trace:
    """Give a label to each task that has none with this key. An empty value removes the label from all tasks."""
    key, value = settings["label"]
    if value:
        return with_columns(trace, label_sets=[{key: value, **labels} for labels in trace.label_sets])
    keys = {name for labels in trace.label_sets for name in labels}
    if key not in keys:
        known = f"one of {_list_names(keys)}, or " if keys else ""
        raise api.InvalidSpec(f"classify: no task label {key!r} can be removed, wanted: {known}a value, as in {key}=BE")
    others = [{name: text for name, text in labels.items() if name != key} for labels in trace.label_sets]
    return with_columns(trace, label_sets=others)
