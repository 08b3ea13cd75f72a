"""Turns the further columns of a table of nodes into labels, if the rules of the workload name them."""

import re

from msgspec.structs import replace

from swarmlab.api.label_keys import KUBERNETES_ZONE, to_label_key, with_label_keys
from swarmlab.formats.kubernetes.rules import POD_LABEL
from swarmlab.laboratory.traces.nodes.machines import read_own_labels
from swarmlab.laboratory.traces.trace import TaskKind, Trace, TraceMachine

#: The label that a constraint, a spread preference or an affinity term names.
_LABEL = re.compile(r"\bnode\.labels\.([\w./-]+)")
#: A key in the rules of a pod, which a label of its kind has as JSON.
_POD_KEY = re.compile(r'"key":"([^"]+)"')


def with_named_columns(trace: Trace) -> Trace:
    """Return the trace in which machines have a label for each such column. Their own labels take precedence."""
    if not any(machine.columns for machine in trace.machines):
        return trace
    keys = sorted({key for kind in trace.kinds for key in _list_keys(kind)})
    machines = []
    for machine in trace.machines:
        own = read_own_labels(machine)
        labels = {}
        for key in keys:
            if to_label_key(key) not in own and (cell := _find_cell(machine, key)):
                labels[to_label_key(key)] = cell
        machines.append(replace(machine, labels={**labels, **machine.labels}))
    return replace(trace, machines=tuple(machines))


def find_label(machine: TraceMachine, name: str) -> str | None:
    """Return the value of a machine's label by any of its names, or else that of such a column."""
    value = read_own_labels(machine).get(to_label_key(name))
    return _find_cell(machine, name) if value is None else value


def _find_cell(machine: TraceMachine, name: str) -> str | None:
    """Return the machine's cell in the column that has any name of this label, in any case."""
    cells = with_label_keys({header.lower(): cell for header, cell in machine.columns.items() if cell})
    # A trace has the labels of an Engine among those of its node.
    for header in (name, to_label_key(name), name.removeprefix("engine.labels.")):
        if cell := cells.get(header.lower()):
            return cell
    return None


def _list_keys(kind: TaskKind) -> list[str]:
    """Return the node labels that the constraints and preferences of a kind name."""
    texts = [*kind.constraints, *kind.labels.values()]
    if placement := kind.rules and kind.rules.task.placement:
        texts += [one.spread.spread_descriptor for one in placement.preferences if one.spread]
    keys = [key for text in texts for pattern in (_LABEL, _POD_KEY) for key in pattern.findall(text)]
    if POD_LABEL in kind.labels:  # Pods are spread by zone by default.
        keys.append(KUBERNETES_ZONE)
    return keys
