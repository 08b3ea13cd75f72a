"""A scheduler whose store holds nodes and pods of Kubernetes, given as the API server has them."""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from support.kubernetes.builders import node as a_node
from support.kubernetes.builders import pod as a_pod
from swarmlab import api
from swarmlab.formats.kubernetes.objects import KubernetesNode, Pod
from swarmlab.formats.kubernetes.workloads import ClusterKnowledge, to_node, to_service_spec, workload_key
from swarmlab.laboratory.experiment.players.trace_objects import node_of, service_spec
from swarmlab.laboratory.traces.formats.kubernetes import to_trace
from swarmlab.laboratory.traces.trace import is_service
from swarmlab.plugin import Group
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import reservations
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing import SchedulerHarness, a_task

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED, PREFERRED = (f"{word}DuringSchedulingIgnoredDuringExecution" for word in ("required", "preferred"))
#: Highest total of `kube`.
HIGHEST = 1200


def term(key: str = HOST, **labels: str) -> dict[str, Any]:
    """Return a pod affinity term."""
    return {"topologyKey": key, "labelSelector": {"matchLabels": labels}}


def near(*terms: dict[str, Any]) -> dict[str, Any]:
    return {"podAffinity": {REQUIRED: terms}}


def apart(*terms: dict[str, Any]) -> dict[str, Any]:
    return {"podAntiAffinity": {REQUIRED: terms}}


def spread(key: str = ZONE, skew: int = 1, when: str = "DoNotSchedule", **labels: str) -> dict[str, Any]:
    """Return a topology spread constraint."""
    return {**term(key, **labels), "maxSkew": skew, "whenUnsatisfiable": when}


def replicas(name: str, nodes: Iterable[str] | int, **fields: Any) -> list[dict[str, Any]]:
    """Return the pods of a ReplicaSet with the label app=NAME: one on each of `nodes`, or that many without a node."""
    labels = {"app": name, **fields.pop("labels", {})}
    places = [""] * nodes if isinstance(nodes, int) else nodes
    return [owned(a_pod(f"{name}-{n}", labels=labels, nodeName=at, **fields), name) for n, at in enumerate(places)]


def zoned(*names: str) -> list[dict[str, Any]]:
    """Return nodes whose zones are the first letters of their names; those with an x have none."""
    return [a_node(name, 64, "256Gi", {} if name[0] == "x" else {ZONE: name[0]}) for name in names]


def owned(pod: dict[str, Any], name: str, kind: str = "ReplicaSet") -> dict[str, Any]:
    """Return the pod with a controller."""
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": True}
    return {**pod, "metadata": {**pod["metadata"], "ownerReferences": [owner]}}


class _Units:
    """Gives running tasks their generic resources."""

    def __init__(self) -> None:
        self._devices = Counter[tuple[str, str]]()

    def take(self, spec: api.TaskSpec, node: str) -> Iterator[api.GenericResource]:
        for unit in reservations(spec).generic if node else ():
            kind, amount = unit.discrete_resource_spec.kind, unit.discrete_resource_spec.value
            if not kind.endswith("_any"):
                yield unit
                continue
            for _ in range(amount // 1000):
                yield api.generic_amount(f"{kind[:-4]}_{self._devices[node, kind]}", 1000)
                self._devices[node, kind] += 1


class PodCluster(SchedulerHarness):
    """Translates each object by itself, as a live cluster does. A task has the name of its pod."""

    def __init__(
        self, *objects: dict[str, Any], strategy: str | Host = "kube", known: ClusterKnowledge | None = None
    ) -> None:
        super().__init__(host=strategy if isinstance(strategy, Host) else Host.load(strategy, strict=True))
        self._known, self._units = known or ClusterKnowledge(), _Units()
        self._services: dict[bytes, api.Service] = {}
        self._slots, self._names = Counter[str](), Counter[str]()
        self.add(*objects)

    def add(self, *objects: dict[str, Any]) -> None:
        """Commit nodes and pods. The scheduler places the pods without a node."""
        made: list[api.StoreObject] = []
        for item in objects:
            if item["kind"] == "Node":
                made.append(to_node(msgspec.convert(item, KubernetesNode)))
            elif item["kind"] == "Pod":
                pod = msgspec.convert(item, Pod)
                service, node = self._service_of(pod, made), pod.spec.node_name
                self._slots[service.id] += 1
                state = api.TaskState.RUNNING if node else api.TaskState.PENDING
                fields = {"slot": self._slots[service.id], "given": self._units.take(service.spec.task, node)}
                made.append(a_task(pod.metadata.name, service, node=node, state=state, **fields))
        if made:
            self.create(*made)

    def _service_of(self, pod: Pod, made: list[api.StoreObject]) -> api.Service:
        key = workload_key(pod, self._known)
        if key not in self._services:
            spec = to_service_spec(pod, self._known)
            name = spec.annotations.name
            self._names[name] += 1
            name += f"-{self._names[name]}" if self._names[name] > 1 else ""
            spec = replace(spec, annotations=replace(spec.annotations, name=name))
            self._services[key] = api.Service(id=api.ServiceId(name), spec=spec, spec_version=api.Version(1))
            made.append(self._services[key])
        return self._services[key]

    def run(self) -> None:
        """Make the pods that have a node running, and each service as large as its pods are many."""
        for task in self.view.tasks():
            if task.node_id and task.status.state != api.TaskState.RUNNING:
                self.report(task.id, api.TaskState.RUNNING)
        for service in self.view.services():
            replicated = api.ReplicatedService(len(self.view.tasks_of(service.id)))
            self.change(api.Service, service.id, spec=replace(service.spec, replicated=replicated))

    def remove_workload(self, service: api.ServiceId) -> None:
        """Remove a service with its pods."""
        self.propose(
            *(api.Delete(api.Task, task.id) for task in self.view.tasks_of(service)), api.Delete(api.Service, service)
        )
        self._services = {key: each for key, each in self._services.items() if each.id != service}

    def stop(self, pod: str) -> None:
        """Make a pod one that is stopping."""
        self.change(api.Task, pod, desired_state=api.TaskState.SHUTDOWN)

    def group_of(self, pod: dict[str, Any]) -> tuple[Group, SchedulerView]:
        """Return the group of a pod that is not in the store, and the present view."""
        made: list[api.StoreObject] = []
        service = self._service_of(msgspec.convert(pod, Pod), made)
        if made:
            self.create(*made)
        view = self.seen()
        return view.group_of(service.id), view

    def totals(self, pod: dict[str, Any]) -> dict[str, int]:
        """Return {feasible node: total of `kube`} for a pod that is not in the store."""
        return _totals(*self.group_of(pod), self.host)


def _totals(group: Group, view: SchedulerView, host: Host) -> dict[str, int]:
    totals = -host.strategy.rank(group, view) * HIGHEST
    return {view.nodes.ids[place]: round(totals[place]) for place in np.flatnonzero(view.capacity(group))}


def totals_from_file(objects: Iterable[dict[str, Any]], **parameters: str) -> dict[str, int]:
    """Return `PodCluster.totals` of the only pod without a node, by the reader of files. The others keep theirs."""
    trace, units = to_trace(objects, "cluster.json"), _Units()
    made: list[api.StoreObject] = [node_of(machine, api.NodeId(machine.name)) for machine in trace.machines]
    for kind, count in zip(trace.kinds, np.bincount(trace.kind).tolist(), strict=True):
        spec = service_spec(kind, count)
        service = api.Service(id=api.ServiceId(kind.name), spec=spec, spec_version=api.Version(1))
        owner = service if is_service(kind) else None
        made += [owner] if owner else []
        running = list(trace.about["running"][kind.name].elements())
        for slot, node in enumerate(running, 1):
            fields = {"state": api.TaskState.RUNNING, "slot": slot, "given": units.take(spec.task, node)}
            made.append(a_task(f"{kind.name}.{slot}", owner, spec=spec.task, node=node, **fields))
        if len(running) < count:
            waiting = to_group("waiting", a_task("waiting", owner, spec=spec.task), owner, 1)
    host = Host.load("kube", parameters=parameters, strict=True)
    view = SchedulerHarness(made, host=host).seen()
    return _totals(view.register_group(waiting), view, host)


class Comparison(NamedTuple):
    """{feasible node: total} of one decision."""

    pod: str
    #: "objects" or "file".
    way: str
    real: dict[str, int]
    ours: dict[str, int]

    @property
    def has_same_nodes(self) -> bool:
        return self.real.keys() == self.ours.keys()

    @property
    def chooses_best(self) -> bool:
        """Whether each node that `kube` may draw is one of kube-scheduler's best."""
        real, ours = ({node for node in each if each[node] == max(each.values())} for each in (self.real, self.ours))
        return ours <= real and bool(ours) == bool(real)

    @property
    def has_same_totals(self) -> bool:
        """kube-scheduler does not score a single feasible node."""
        return self.has_same_nodes and (len(self.real) < 2 or self.real == self.ours)


def compare_decisions(stored: list[dict[str, Any]], *, with_file: bool = True) -> Iterator[Comparison]:
    """Repeat the decisions of kube-scheduler, from single objects and from a file.

    `stored` has namespaces, nodes and pods in the order of their creation. Each pod that kube-scheduler decided about
    has `real`, {feasible node: total}. An item {"kind": "Stop", "name": POD} says that this pod began to stop; files
    leave such pods out, so later decisions are repeated from single objects alone.
    """
    namespaces = {
        item["metadata"]["name"]: item["metadata"]["labels"] for item in stored if item["kind"] == "Namespace"
    }
    cluster, before = PodCluster(known=ClusterKnowledge(namespaces=namespaces or None)), []
    for item in stored:
        if item["kind"] == "Stop":
            cluster.stop(item["name"])
            with_file = False
            continue
        if "real" in item:
            name, waiting = item["metadata"]["name"], {**item, "spec": {**item["spec"], "nodeName": ""}}
            yield Comparison(name, "objects", item["real"], cluster.totals(waiting))
            if with_file:
                yield Comparison(name, "file", item["real"], totals_from_file([*before, waiting]))
        if item["kind"] != "Pod" or item["spec"].get("nodeName"):
            cluster.add(item)
            before.append(item)
