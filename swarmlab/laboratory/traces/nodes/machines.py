"""Machines of traces: shapes such as `100x16cpu/64GiB/gpu=4@zone=a,rack=r1..r10`, and records from tables."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.label_keys import to_label_key, with_label_keys
from swarmlab.formats.kubernetes.rules import NODE_LABEL
from swarmlab.laboratory.traces.generation.distributions import expected_value
from swarmlab.laboratory.traces.trace import MachineEvent, TraceMachine

#: Maximum number of machines.
MAX_MACHINES = 1_000_000
#: What nearly every node of a real cluster has, by the names of labels in a trace. Machines without it are taken for
#: such nodes, so that tasks of an inventory fit on them.
#: Source: Kubernetes, "Well-Known Labels, Annotations and Taints".
USUAL_LABELS = {
    **{f"{prefix}kubernetes.io.os": "linux" for prefix in ("", "beta.")},
    **{f"{prefix}kubernetes.io.arch": "amd64" for prefix in ("", "beta.")},
    "node.role": "worker",
    "node.platform.os": "linux",
    "node.platform.arch": "x86_64",
}
#: Label of the machines of a Slurm site: its settings and partitions, as JSON.
SLURM_SITE = "slurm.site"
_SHAPE = re.compile(r"([0-9]+)x([^/@]+)cpu/([^/@]+)((?:/[^/@]+)*)(?:@(.+))?", re.IGNORECASE)
_SERIES = re.compile(r"(.*?)([0-9]+)\.\.(.*?)([0-9]+)")
WANTED = "NUMBERxCPUScpu/MEMORY[/KIND=NUMBER...][@LABEL=VALUE,...] such as 100x16cpu/64GiB@rack=r1..r10"


def parse_machines(text: str) -> tuple[TraceMachine, ...]:
    """Parse groups of machines joined by `+`. Their names are node-1, node-2 ..., with leading zeros if needed.

    Raises:
        InvalidSpec: The text is invalid.
    """
    found: list[tuple[api.Resources, dict[str, str]]] = []
    for part in map(str.strip, text.split("+")):
        match = _SHAPE.fullmatch(part)
        if match is None:
            raise api.InvalidSpec(f"{part!r}, wanted: {WANTED}")
        number = int(match[1]) if len(match[1]) < 9 else MAX_MACHINES + 1
        if not 1 <= number <= MAX_MACHINES - len(found):
            raise api.InvalidSpec(f"{part!r}: {match[1]} machines, wanted: from 1 to {MAX_MACHINES} in total")
        try:
            generic = api.parse_generic_resources(match[4][1:].replace("/", ","))
            resources = api.Resources(api.parse_cpus(match[2].strip()), api.parse_bytes(match[3].strip()), generic)
        except api.InvalidSpec as error:
            raise api.InvalidSpec(f"{part!r}, wanted: {expected_value(error)} in {WANTED}") from error
        labels = _labels(match[5] or "", part, number)
        found += [
            (resources, {name: values[place % len(values)] for name, values in labels.items()})
            for place in range(number)
        ]
    return name_machines(found)


def name_machines(found: Sequence[tuple[api.Resources, Mapping[str, str]]]) -> tuple[TraceMachine, ...]:
    """Return machines with these resources and labels, called node-1, node-2 ..., with leading zeros if needed."""
    width = len(str(len(found)))
    return tuple(
        TraceMachine(name=f"node-{place:0{width}}", resources=resources, labels=labels)
        for place, (resources, labels) in enumerate(found, 1)
    )


def is_shape(machines: Sequence[TraceMachine]) -> bool:
    """Return whether the machines have only the names that `name_machines` gives."""
    width = len(str(len(machines)))
    return all(machine.name == f"node-{place:0{width}}" for place, machine in enumerate(machines, 1))


def suits_machine(constraints: Sequence[str], machine: TraceMachine) -> bool:
    """Return whether a machine meets these constraints. Raises InvalidSpec if one is invalid."""
    if not constraints:
        return True
    from swarmlab.scheduling.facts.constraint import Constraints  # Most readers can save this import.

    return Constraints.parse(constraints).match(to_labelled_node(machine))


def read_own_labels(machine: TraceMachine) -> Mapping[str, str]:
    """Return the labels of a machine, each also under its key. A trace stores them as they were written."""
    if not machine.labels or NODE_LABEL in machine.labels:
        return machine.labels  # A node of Kubernetes has keys already. Its remaining slashes belong to images.
    return with_label_keys(machine.labels)


def to_node_labels(machine: TraceMachine) -> dict[str, str]:
    """Return the labels of a machine's node: its own, and the usual ones that it lacks."""
    return {**USUAL_LABELS, **read_own_labels(machine)}


def describe_label_conflicts(machines: Iterable[TraceMachine]) -> list[str]:
    """Return a note for each name of a label whose value yields to that of another name, on its first machine."""
    notes: dict[str, str] = {}
    for machine in machines:
        labels = read_own_labels(machine)
        for name, value in machine.labels.items():
            key = to_label_key(name)
            if labels.get(key, value) != value and name not in notes:
                notes[name] = (
                    f"Machine {machine.name} has two values for one label: {key}={labels[key]} takes precedence over "
                    f"{name}={value}; give the label once"
                )
    return list(notes.values())


def to_labelled_node(machine: TraceMachine) -> api.Node:
    """Return a node with the name and the labels of a machine, for constraints and selectors."""
    spec = api.NodeSpec(annotations=api.Annotations(labels=to_node_labels(machine)))
    return api.Node(spec=spec, description=api.NodeDescription(hostname=machine.name))


def _labels(text: str, part: str, machines: int) -> dict[str, Sequence[str]]:
    """Parse {label: values}. The machines get the values in turn."""
    found: dict[str, Sequence[str]] = {}
    for term in text.split(",") if text else ():
        name, sign, value = (word.strip() for word in term.partition("="))
        if not (name and sign and value) or name in found:
            raise api.InvalidSpec(f"{part!r}: {term!r}, wanted: LABEL=VALUE, each label once")
        series = _SERIES.fullmatch(value)
        if series is None:
            found[name] = [value]
            continue
        before, first, again, last = series.groups()
        if again not in ("", before) or not int(first) <= int(last) <= int(first) + MAX_MACHINES:
            raise api.InvalidSpec(f"{part!r}: {value!r}, wanted: a series such as r1..r10")
        found[name] = [f"{before}{number:0{len(first)}}" for number in range(int(first), int(last) + 1)[:machines]]
    return found


class MachineRecord(NamedTuple):
    """State of a machine at a time, from a table."""

    at: api.Duration
    name: str
    up: bool
    #: None: unchanged.
    resources: api.Resources | None
    labels: Mapping[str, str]


def machines_over_time(records: Iterable[MachineRecord]) -> tuple[list[TraceMachine], list[MachineEvent]]:
    """Return the machines in the order of their first records, and their events.

    The first record determines resources and labels. If it is later than 0, the machine starts then.
    """
    machines: list[TraceMachine] = []
    events: list[MachineEvent] = []
    places: dict[str, int] = {}
    # For each machine: whether it runs, its resources, and its resources in the last event.
    up: list[bool] = []
    resources_now: list[api.Resources] = []
    resources_in_events: list[api.Resources] = []
    for record in sorted(records, key=lambda sighting: sighting.at):
        place = places.setdefault(record.name, len(machines))
        if place == len(machines):
            resources = record.resources or api.Resources()
            machines.append(TraceMachine(name=record.name, resources=resources, labels=record.labels))
            up.append(record.at == 0)
            resources_now.append(resources)
            resources_in_events.append(resources)
        resources_now[place] = record.resources or resources_now[place]
        if record.up != up[place]:
            events.append(MachineEvent(at=record.at, machine=place, event="start" if record.up else "stop"))
            up[place] = record.up
        # A stopped machine gets the event when it starts again.
        if record.up and resources_now[place] != resources_in_events[place]:
            events.append(MachineEvent(at=record.at, machine=place, event="resize", resources=resources_now[place]))
            resources_in_events[place] = resources_now[place]
    # Machines that never run need a stop event: without events a machine counts as running.
    with_events = {event.machine for event in events}
    never = [place for place, running in enumerate(up) if not running and place not in with_events]
    return machines, [MachineEvent(at=api.Duration(0), machine=place, event="stop") for place in never] + events
