"""Finds the node of each measured container, and so the node on which each task is at the end of the samples."""

import os
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations, product
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import plain_name
from swarmlab.laboratory.traces.nodes.node_names import list_phrases, match_names, resolve_aliases, split_words
from swarmlab.laboratory.traces.trace import ENDLESS, NO_JOB, NO_NODE, SkippedRows, Trace, TraceStart, join_names
from swarmlab.laboratory.traces.usage.owners import derive_owner
from swarmlab.laboratory.traces.usage.samples import SeriesName, UsageSamples
from swarmlab.laboratory.traces.usage.series import TASK_NAME
from swarmlab.laboratory.traces.usage_curves import UNCHANGED

#: In the name of a log that is rotated each day or hour.
_DATE = re.compile(r"[0-9]{4}-?[0-9]{2}-?[0-9]{2}(?:[T_-][0-9:-]+)?")


class Sighting(NamedTuple):
    """The last sample of a container on one node."""

    at: int
    #: Its first sample. `rate` continues a series for minutes after its end, so the newer container decides a tie.
    since: int
    name: SeriesName
    #: What sets its replica apart from the others of the service.
    replica: str


def name_nodes(files: Sequence[UsageSamples]) -> list[UsageSamples]:
    """Return the files, in which each log of one Docker Engine has the name of its file as its node."""
    logs = [
        place
        for place, file in enumerate(files)
        if file.is_of_one_engine and not file.node and not _is_named_after_containers(file)
    ]
    names = dict(zip(logs, _name_files([files[place].table.path for place in logs]), strict=True))
    for group in _group_logs({place: _LogContent.of(files[place]) for place in logs}):
        names |= dict.fromkeys(group, names[min(group)])
    files = [file.on_node(names[place]) if place in names else file for place, file in enumerate(files)]
    # Only one of the files of CPU and memory may have the nodes.
    nodes: dict[SeriesName, set[str]] = {}
    for name in (name for file in files for name in file.names if name.node):
        nodes.setdefault(name._replace(node=""), set()).add(name.node)
    known = {name: name._replace(node=min(own)) for name, own in nodes.items() if len(own) == 1}
    return [file._replace(names=[known.get(name, name) for name in file.names]) for file in files]


def _group_logs(logs: Mapping[int, _LogContent]) -> Iterable[list[int]]:
    """Return the keys of the logs of each node. The most similar ones join first, and two nodes at one time never."""
    groups = {place: [place] for place in logs}
    alike = {(one, other) for one, other in combinations(logs, 2) if logs[one].is_same_node(logs[other])}
    for one, other in sorted(alike, key=lambda pair: (-logs[pair[0]].compare(logs[pair[1]]), pair)):
        pairs = ((min(pair), max(pair)) for pair in product(groups[one], groups[other]))
        if groups[one] is not groups[other] and all(
            pair in alike or logs[pair[0]].takes_turns(logs[pair[1]]) for pair in pairs
        ):
            joined = groups[one] + groups[other]
            groups |= dict.fromkeys(joined, joined)
    return [group for place, group in groups.items() if place == group[0]]


def _name_files(paths: Sequence[Path]) -> list[str]:
    """Return the names of the files, with their folders if several have the same."""
    if len({Path(plain_name(path)).stem for path in paths}) == len(paths):
        return [path.name for path in paths]
    common = os.path.commonpath([path.absolute().parent for path in paths])
    return [str(path.absolute().relative_to(common)) for path in paths]


def _is_named_after_containers(file: UsageSamples) -> bool:
    """Return whether the file is that of one service or stack, as `web.txt` with the containers of `shop_web`."""
    words = split_words(Path(plain_name(file.table.path)).stem)
    phrases = {phrase for phrase in list_phrases(words) if len("".join(phrase)) > 1 and not phrase[0].isdecimal()}
    if len(words) > 1 and words[-1].isdecimal():  # worker2.txt is a node, also if only the service worker runs there.
        return False
    services = {derive_owner(name).service for name in file.names}
    return bool(services) and all(phrases.intersection(list_phrases(split_words(name))) for name in services)


class _LogContent(NamedTuple):
    """What a log has measured, and when."""

    #: Its path without a date.
    path: str
    #: The containers; and the same without the ids of tasks, which change with each deployment.
    names: frozenset[str]
    slots: frozenset[str]
    first: int
    last: int
    resources: frozenset[int]

    @classmethod
    def of(cls, file: UsageSamples) -> _LogContent:
        """Return the content of a log."""
        first, last = (int(file.rounds[0]), int(file.rounds[-1])) if len(file.rounds) else (0, 0)
        resources = frozenset(np.flatnonzero((file.amounts != UNCHANGED).any(axis=1)).tolist())
        names = frozenset(name.name for name in file.names)
        slots = frozenset(name.rpartition(".")[0] if TASK_NAME.fullmatch(name) else name for name in names)
        return cls(_DATE.sub("", str(file.table.path)), names, slots, first, last, resources)

    def takes_turns(self, other: _LogContent) -> bool:
        """Return whether one ends before the other begins."""
        return self.last < other.first or other.last < self.first

    def compare(self, other: _LogContent) -> float:
        """Return how similar both are: 2 for one path, else the share of their containers that both have."""
        return 2.0 if self.path == other.path else len(self.slots & other.slots) / len(self.slots | other.slots)

    def is_same_node(self, other: _LogContent) -> bool:
        """Return whether both have mostly the same containers, and these cannot be namesakes on two nodes."""
        take_turns = self.takes_turns(other)
        if take_turns and self.path == other.path:
            return True
        shared = self.slots & other.slots if take_turns else self.names & other.names
        if 2 * len(shared) <= min(len(self.slots), len(other.slots)):
            return False
        if self.resources.isdisjoint(other.resources):
            return True
        if not take_turns:
            return any(map(TASK_NAME.fullmatch, shared))
        has_tasks = self.slots != self.names or other.slots != other.names
        return not has_tasks or not shared <= self.names


def list_sightings(file: UsageSamples) -> Iterable[tuple[int, int, SeriesName]]:
    """Yield the times of the last and the first valid sample of each series, and its name."""
    good, lasts = file.table.good, np.full(len(file.names), np.iinfo(np.int64).min)
    np.maximum.at(lasts, file.series[good], file.at[good])
    firsts = np.full(len(file.names), np.iinfo(np.int64).max)
    np.minimum.at(firsts, file.series[good], file.at[good])
    for place in np.unique(file.series[good]).tolist():
        yield int(lasts[place]), int(firsts[place]), file.names[place]


def with_start(
    trace: Trace, files: Sequence[UsageSamples], sightings: Mapping[int, Sequence[Sighting]], report: SkippedRows
) -> tuple[Trace, dict[str, int]]:
    """Return the trace whose tasks have their last nodes, and {node in the files: its place in `start.names`}.

    `sightings` is {task: those of its containers}. The nodes of an inventory stay.
    """
    nodes = {file.node for file in files} | {name.node for file in files for name in file.names}
    names = sorted(nodes - {""}, key=api.natural_sort_key)
    if trace.start and trace.start.containers:
        return _with_inventory(trace, replace(trace.start, others=(), node_ids=_find_ids(files)), names, sightings)
    if not names:
        return replace(trace, start=trace.start and replace(trace.start, others=())), {}
    places = {name: place for place, name in enumerate(names)}
    column, moved, crowded = np.full(len(trace), NO_NODE, np.int32), list[str](), list[str]()
    is_there = (trace.at <= api.SECOND) & (trace.lifetime == ENDLESS) & (trace.job == NO_JOB)
    for task, own in sightings.items():
        if is_there[task] and (own := sorted(one for one in own if one.name.node)):
            column[task] = places[own[-1].name.node]
            if elsewhere := [one for one in own if one.name.node != own[-1].name.node]:
                is_other_replica = own[-1].replica.isdecimal() and any(
                    one.replica != own[-1].replica and _runs_to_the_end(one, files) for one in elsewhere
                )
                (crowded if is_other_replica else moved).append(trace.kinds[trace.kind[task]].name)
    if moved:
        report.note(f"Tasks that changed their node have the last one: {len(moved):,} of {join_names(moved)}")
    doubt = f"More containers of {join_names(crowded)} run than the workload has replicas; give it as many"
    source = "the logs" if any(file.node for file in files) else "the labels of the samples"
    start = TraceStart(names=tuple(names), source=source, node_ids=_find_ids(files), doubt=doubt if crowded else "")
    return replace(trace, start=start, node=column), places


def _find_ids(files: Sequence[UsageSamples]) -> dict[str, str]:
    """Return `TraceStart.node_ids`, without the addresses that several nodes have had."""
    pairs = sorted({pair for file in files for pair in file.table.about.get("node_ids", ()) if all(pair)})
    uses = Counter(name for name, _ in pairs)
    return {name: node_id for name, node_id in pairs if uses[name] == 1}


def _runs_to_the_end(sighting: Sighting, files: Sequence[UsageSamples]) -> bool:
    own = [file.rounds for file in files if file.node in ("", sighting.name.node) and len(file.rounds)]
    return sighting.at >= max(int(rounds[-2:][0]) for rounds in own)


def _with_inventory(
    trace: Trace, start: TraceStart, nodes: Sequence[str], sightings: Mapping[int, Sequence[Sighting]]
) -> tuple[Trace, dict[str, int]]:
    """Exchange the nodes among the tasks of each kind, so that the usage of a container is on the node that has it."""
    names = list(dict.fromkeys([*start.names, *(machine.name for machine in trace.machines)]))
    places = {name: place for place, name in enumerate(names)}

    def find_node(series: SeriesName) -> int:
        name = series.name.lstrip("/")
        keys = f"{series.namespace}/{name}", name, name.rpartition(".")[0]
        return next((places[start.containers[key]] for key in keys if key in start.containers), NO_NODE)

    # The containers that both have show which node an address is.
    votes = Counter((one.name.node, find_node(one.name)) for own in sightings.values() for one in own if one.name.node)
    of_files = {node: place for (node, place), _ in reversed(votes.most_common()) if place != NO_NODE}
    matches = match_names(resolve_aliases(nodes, trace.machines, start.node_ids), names)
    of_files |= {node: place for node, place in zip(nodes, matches, strict=True) if place != NO_NODE}
    column, free = np.full(len(trace), NO_NODE, np.int32), dict[int, Counter[int]]()
    kinds, others = trace.kind.tolist(), []
    for kind, node in zip(kinds, trace.node.tolist(), strict=True):
        free.setdefault(kind, Counter())[node] += 1
    for task, kind in enumerate(kinds):
        latest = [one.name for one in sorted(sightings.get(task, ()), reverse=True)]
        wanted = [*map(find_node, latest), *(of_files.get(name.node, NO_NODE) for name in latest)]
        node = next((node for node in wanted if node != NO_NODE and free[kind][node]), NO_NODE)
        if node == NO_NODE:
            others.append(task)
        else:
            column[task] = node
            free[kind][node] -= 1
    left = {kind: own.elements() for kind, own in free.items()}
    for task in others:
        column[task] = next(left[kinds[task]])
    return replace(trace, start=replace(start, names=tuple(names)), node=column), of_files
