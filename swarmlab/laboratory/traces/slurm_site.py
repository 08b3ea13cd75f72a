"""Binds the jobs of a trace to a Slurm site: under every queue, a job runs only where and how Slurm would run it.

The scheduler has no partitions, features or exclusive jobs. So each set of nodes that jobs request becomes a label of
these nodes and a constraint of those jobs. An exclusive job reserves all CPUs of the smallest node that suits it. If it
may get a larger one, `NODE_SHARES` keeps all other jobs off that.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.job_details import NODE_SHARES
from swarmlab.laboratory.traces.formats.slurm_conf import FEATURES, GPU_KINDS, PARTITIONS
from swarmlab.laboratory.traces.formats.slurm_conf_text import expand_hosts
from swarmlab.laboratory.traces.job_shapes import NodeOffer, shape_jobs, to_size_row
from swarmlab.laboratory.traces.jobs import MAX_JOB_TASKS
from swarmlab.laboratory.traces.nodes.machines import SLURM_SITE
from swarmlab.laboratory.traces.notes import (
    Note,
    NoteCode,
    to_notes,
)
from swarmlab.laboratory.traces.trace import (
    NO_JOB,
    TaskKind,
    Trace,
    TraceJob,
    TraceMachine,
    deduplicate_names,
    factorize,
    job_bounds,
    join_names,
)

_ANY_MEMORY = 1 << 60
_ASSUMED = "Settings that the site does not state, and that are assumed"


class NodeRequest(NamedTuple):
    """All that determines the nodes which a job may use."""

    partitions: tuple[str, ...]
    features: str
    gpu_kind: str
    is_exclusive: bool
    #: The machines on which it ran at the beginning of the log.
    recorded: tuple[int, ...]
    #: Bytes that a node must have, if the job reserves none.
    least_memory: int = 0


def bind_to_site(trace: Trace, notes: Sequence[Note]) -> tuple[Trace, list[Note]]:
    """Return the trace with a constraint for each job and labels for these on its machines, and the updated notes."""
    machines, binding = trace.machines, SiteBinding(trace.machines)
    to_offer = cache(binding.to_offer)
    trace = shape_jobs(trace, lambda job: to_offer(binding.to_request(job)._replace(recorded=())))
    request_of_job, requests = factorize(map(binding.to_request, trace.jobs))
    request_of_task = np.where(trace.job == NO_JOB, NO_JOB, request_of_job[trace.job])
    kind_of_task, pairs = factorize(zip(trace.kind.tolist(), request_of_task.tolist(), strict=True))
    kinds = deduplicate_names(
        trace.kinds[kind] if request == NO_JOB else binding.bind(trace.kinds[kind], requests[request])
        for kind, request in pairs
    )
    bound = [replace(machine, labels=labels) for machine, labels in zip(machines, binding.labels, strict=True)]
    notes = [note for note in notes if note.code != NoteCode.WITHOUT_SITE_NODES]
    notes += to_notes(NoteCode.INPUT, binding.list_notes())
    if any(one.resources.generic for one in machines) and not any(kind.resources.generic for kind in kinds):
        text = "The site has GPUs, but no job has any; sacct shows them if AccountingStorageTRES has gres/gpu"
        notes.append(Note(NoteCode.INPUT, text))
    trace = replace(trace, kinds=tuple(kinds), kind=kind_of_task)
    if binding.needs_shares:
        is_exclusive = [request != NO_JOB and requests[request].is_exclusive for _, request in pairs]
        trace = _with_exclusive_tasks(trace, is_exclusive)
        bound = [replace(machine, resources=_with_shares(machine.resources)) for machine in bound]
    return replace(trace, machines=tuple(bound)), notes


def _with_exclusive_tasks(trace: Trace, is_exclusive: Sequence[bool]) -> Trace:
    """Return the trace with `NODE_SHARES`. The argument has a flag for each kind."""
    kinds = (
        replace(kind, resources=_with_shares(kind.resources, MAX_JOB_TASKS if is_whole else 1))
        for kind, is_whole in zip(trace.kinds, is_exclusive, strict=True)
    )
    jobs = (
        replace(job, details=replace(job.details, exclusive=is_exclusive[kind]))
        for job, kind in zip(trace.jobs, trace.kind[job_bounds(trace)[0]].tolist(), strict=True)
    )
    events = (replace(one, resources=one.resources and _with_shares(one.resources)) for one in trace.events)
    return replace(trace, kinds=tuple(kinds), jobs=tuple(jobs), events=tuple(events))


def _with_shares(resources: api.Resources, shares: int = MAX_JOB_TASKS) -> api.Resources:
    return replace(resources, generic=(*resources.generic, api.generic_amount(NODE_SHARES, shares)))


def list_unmodelled(machines: Sequence[TraceMachine]) -> list[str]:
    """Return the keys and kinds of Gres that the reader of the site has ignored."""
    return list(json.loads(machines[0].labels[SLURM_SITE]).get("unmodelled", ()))


def _count_gpus(resources: api.Resources) -> int:
    return sum(one.discrete_resource_spec.value for one in resources.generic if one.discrete_resource_spec)


class SiteBinding:
    """Gives each set of nodes that jobs request a label, since a constraint cannot express "or"."""

    def __init__(self, machines: Sequence[TraceMachine]) -> None:
        site = json.loads(machines[0].labels[SLURM_SITE])
        self._machines, self._partitions = machines, site["partitions"]
        self._is_linear = "linear" in site["settings"].get("selecttype", "").lower()
        self._parameters = site["settings"].get("selecttypeparameters", "CR_Core_Memory")
        self._default = [name for name, one in self._partitions.items() if one.get("default", "").lower() == "yes"][-1:]
        self._indexes = {machine.name: index for index, machine in enumerate(machines)}
        #: Whether an exclusive job may get a node with more CPUs than it reserves.
        self.needs_shares = False
        #: The labels of each machine.
        self.labels = [dict(machine.labels) for machine in machines]
        #: {(label, an item of its list): machines}
        self._having: dict[tuple[str, str], set[int]] = defaultdict(set)
        for index, labels in enumerate(self.labels):
            for label in (PARTITIONS, FEATURES, GPU_KINDS):
                for item in labels.get(label, "").split(","):
                    self._having[label, item].add(index)
        #: {request: its label, and the different resources of its machines}
        self._sets: dict[NodeRequest, tuple[str, list[tuple[int, int]]]] = {}
        #: {note: the names that it lists}
        self._notes: dict[str, set[str]] = defaultdict(set)
        if "selecttype" not in site["settings"]:
            self._notes[_ASSUMED].add("SelectType=select/cons_tres (older versions of Slurm give a job whole nodes)")
        if "selecttypeparameters" not in site["settings"] and not self._is_linear:
            self._notes[_ASSUMED].add(f"SelectTypeParameters={self._parameters}")

    def to_request(self, job: TraceJob) -> NodeRequest:
        """Return the request of a job."""
        details = job.details
        names = [name for name in details.queues or job.queue.split(",") if name in self._partitions]
        if not names and job.queue:
            where = f"in {self._default[0]}" if self._default else "on all nodes"
            self._notes[f"Partitions that the site does not have, whose jobs run {where}"].add(job.queue)
        recorded: tuple[int, ...] = ()
        if details.node_list:
            with suppress(ValueError, KeyError):  # The site has changed, or the list is cut off: any nodes will do.
                recorded = tuple(self._indexes[name] for name in expand_hosts(details.node_list))
        partitions = tuple(names or self._default)
        values = self._partitions[partitions[0]] if partitions else {}
        is_exclusive = (
            details.exclusive
            or self._is_linear
            or values.get("oversubscribe", "").lower() == "exclusive"
            or values.get("exclusive", "").lower() in ("node", "topo")
        )
        return NodeRequest(partitions, details.features, details.gpu_kind.lower(), is_exclusive, recorded)

    def to_offer(self, request: NodeRequest) -> NodeOffer:
        """Return the nodes for a request."""
        rows = [to_size_row(self._machines[node].resources) for node in sorted(self._find_nodes(request))]
        sizes = np.array(rows, np.int64).reshape(-1, 3)
        if not self._counts_memory(request, sizes[:, 1].tolist()):
            sizes[:, 1] = _ANY_MEMORY
        has_limit = any(self._partitions[name].get("maxcpuspernode", "").isdecimal() for name in request.partitions)
        return NodeOffer(sizes, request.is_exclusive, allows_any_split=not has_limit)

    def _counts_memory(self, request: NodeRequest, of_nodes: Iterable[int]) -> bool:
        own = self._partitions.get(next(iter(request.partitions), ""), {}).get("selecttypeparameters", "none").lower()
        # Without RealMemory, a node has 1 MB.
        return "memory" in (self._parameters.lower() if own == "none" else own) and max(of_nodes, default=0) > 1 << 20

    def bind(self, kind: TaskKind, request: NodeRequest) -> TaskKind:
        """Return the kind with the constraint of the request, and with the resources that Slurm would reserve."""
        label, sizes = self._sets.get(request) or self._add_set(request)
        name, resources = next(iter(request.partitions), ""), kind.resources
        if resources.memory_bytes and not self._counts_memory(request, (memory for _, memory in sizes)):
            why = "SelectTypeParameters has no Memory, or the nodes have no RealMemory"
            self._notes[f"Partitions whose jobs reserve no memory, since {why}"].add(name or "all")
            # It still excludes smaller nodes. But a job without a request may show all the memory of its node.
            least = min((memory for _, memory in sizes if memory >= resources.memory_bytes), default=0)
            if least > resources.memory_bytes and not request.recorded and any(memory < least for _, memory in sizes):
                return self.bind(kind, request._replace(least_memory=least))
            resources = replace(resources, memory_bytes=0)
        gpus = _count_gpus(resources)
        if any(
            own.nano_cpus < resources.nano_cpus or own.memory_bytes < resources.memory_bytes or _count_gpus(own) < gpus
            for own in (self._machines[node].resources for node in request.recorded)
        ):
            return self.bind(kind, request._replace(recorded=()))
        if request.is_exclusive:
            enough = {
                cpus for cpus, memory in sizes if cpus >= resources.nano_cpus and memory >= resources.memory_bytes
            }
            resources = replace(resources, nano_cpus=min(enough, default=resources.nano_cpus))
            self.needs_shares |= len(enough) > 1
        return replace(kind, resources=resources, constraints=(*kind.constraints, f"node.labels.{label} == true"))

    def list_notes(self) -> list[str]:
        """Return what was assumed."""
        return [f"{note}: {join_names(sorted(names))}" for note, names in self._notes.items()]

    def _find_nodes(self, request: NodeRequest) -> set[int]:
        members = [self._having[PARTITIONS, name] for name in request.partitions]
        nodes = set[int]().union(*members) if members else set(range(len(self._machines)))
        for text, matching in (
            (request.features, self._match_features(request.features)),
            (request.gpu_kind, self._having[GPU_KINDS, request.gpu_kind]),
        ):
            if text and nodes & matching:
                nodes &= matching
            elif text:
                why = "they count nodes or no node of the partition has them"
                self._notes[f"Features and kinds of GPUs that are ignored, since {why}"].add(text)
        if request.recorded and nodes.issuperset(request.recorded):
            nodes = set(request.recorded)
        return {node for node in nodes if self._machines[node].resources.memory_bytes >= request.least_memory}

    def _add_set(self, request: NodeRequest) -> tuple[str, list[tuple[int, int]]]:
        nodes = self._find_nodes(request)
        words = re.findall("[A-Za-z0-9_]+", " ".join([*request.partitions, request.features, request.gpu_kind]))
        label = ".".join([f"slurm.set{len(self._sets) + 1}", *words])
        for node in nodes:
            self.labels[node][label] = "true"
        resources = (self._machines[node].resources for node in nodes)
        self._sets[request] = label, sorted({(one.nano_cpus, one.memory_bytes) for one in resources})
        return self._sets[request]

    def _match_features(self, expression: str) -> set[int]:
        """Return the machines that satisfy `a&(b|c)`. Slurm evaluates from left to right."""
        nodes, operator = set[int](), "|"
        outer: list[tuple[set[int], str]] = []
        for word in re.findall(r"[&|,()\[\]]|[^&|,()\[\]]+", expression):
            if word in "&|,":
                operator = word
            elif word in "([":
                outer.append((nodes, operator))
                nodes, operator = set(), "|"
            else:
                operand = self._having[FEATURES, word]
                if word in ")]" and outer:
                    operand, (nodes, operator) = nodes, outer.pop()
                nodes = nodes | operand if operator == "|" else nodes & operand
        return nodes
