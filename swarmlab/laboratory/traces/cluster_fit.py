"""Completes and checks a workload once its machines are known."""

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.laboratory.traces.machines import USUAL_LABELS
from swarmlab.laboratory.traces.trace import (
    ENDLESS,
    STACK_SERVICES,
    SkippedRows,
    TaskKind,
    Trace,
    TraceMachine,
    amounts,
    is_global,
    with_columns,
)
from swarmlab.scheduling.facts.constraint import Constraints

_ROLE = "node.role"


def fit_to_machines(trace: Trace, report: SkippedRows) -> Trace:
    """Return the trace with a manager if a stack needs one, and the tasks of its global services. Check its usage."""
    if trace.machines and any(kind.rules for kind in trace.kinds):
        trace = _with_global_tasks(_with_manager(trace, report))
    if trace.usage:
        from swarmlab.laboratory.traces.usage.checks import check_amounts  # Most runs can save this import.

        check_amounts(trace, report)
    return trace


def describe_missing_load(trace: Trace) -> str:
    """Return a clause if the workload lacks what could overload a machine; else nothing."""
    if trace.usage:
        return "" if (trace.usage.amounts[0] > 0).any() else "the workload has no usage of CPU"
    if STACK_SERVICES in trace.about and not any(any(amounts(kind.resources).values()) for kind in trace.kinds):
        return "the stack has neither usage nor reservations"
    return ""


def _with_manager(trace: Trace, report: SkippedRows) -> Trace:
    """Every swarm has a manager, so the first machine becomes one unless some machine has a role."""
    wanted = (f"{_ROLE} == manager", f"{_ROLE} != worker")
    of_stacks = (kind for kind in trace.kinds if STACK_LABEL in kind.labels)
    names = [kind.name for kind in of_stacks if any(text.lower().endswith(wanted) for text in kind.constraints)]
    if not names or any(_ROLE in machine.labels for machine in trace.machines):
        return trace
    first, *others = trace.machines
    report.note(f"{first.name} is the manager that {names[0]} needs; the label {_ROLE}=manager chooses others")
    return replace(trace, machines=(replace(first, labels={**first.labels, _ROLE: "manager"}), *others))


def _with_global_tasks(trace: Trace) -> Trace:
    """Give each global service a task for each machine that suits it. Without any, one task remains to be reported."""
    places = [place for place, kind in enumerate(trace.kinds) if is_global(kind)]
    if not places:
        return trace
    tasks, at, lifetime = [np.flatnonzero(~np.isin(trace.kind, places))], trace.at.copy(), trace.lifetime.copy()
    for place in places:
        own = np.flatnonzero(trace.kind == place)
        at[own], lifetime[own] = at[own[0]], ENDLESS
        tasks.append(np.resize(own, sum(_suits(trace.kinds[place], machine) for machine in trace.machines) or 1))
    return with_columns(replace(trace, at=at, lifetime=lifetime), tasks=np.concatenate(tasks))


def _suits(kind: TaskKind, machine: TraceMachine) -> bool:
    spec = api.NodeSpec(annotations=api.Annotations(labels={**USUAL_LABELS, **machine.labels}))
    node = api.Node(spec=spec, description=api.NodeDescription(hostname=machine.name))
    return Constraints.parse(kind.constraints).match(node)
