"""A deterministic model of the parts of Kubernetes that a move meets, in virtual time.

It has the API server's patches and evictions, the controllers of Deployments, ReplicaSets and disruption budgets, the
garbage collector, a quota, kubelets, and a scheduler that counts CPUs, follows and reserves hints, and preempts.
Controllers read the present objects; only the watches of swarmlab lag. kubernetes_moves.py and kubernetes_search.py in
tests/interop run the same cases on the real programs.
"""

import json
import math
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple
from zlib import crc32

from support.kubernetes.builders import is_ready

from swarmlab import api
from swarmlab.attached.kubernetes.messages import KubernetesAnswer, KubernetesRequest

Json = dict[str, Any]
HASH, REVISION = "pod-template-hash", "deployment.kubernetes.io/revision"
COST = "controller.kubernetes.io/pod-deletion-cost"
START = api.seconds(1_800_000_000)
#: How long a pod takes to become ready, and to stop.
POD_TIME = api.seconds(2)
#: Its pods never get ready.
BROKEN_IMAGE = "app:broken"
#: {list of a strategic merge patch: the key of its items}
_MERGE_KEYS = {"ownerReferences": "uid", "schedulingGates": "name"}


class WatchEvent(NamedTuple):
    kind: str
    is_gone: bool
    raw: bytes


def merge(old: Json, patch: Json) -> Json:
    """Return the object after a strategic merge patch."""
    new = dict(old)
    for key, value in patch.items():
        if value is None:
            new.pop(key, None)
        elif isinstance(value, dict):
            new[key] = merge(old.get(key, {}), value)
        elif key in _MERGE_KEYS:
            items = {item[_MERGE_KEYS[key]]: item for item in old.get(key, ())}
            for item in value:
                name = item[_MERGE_KEYS[key]]
                items[name] = items.get(name, {}) | item
            new[key] = [item for item in items.values() if "$patch" not in item]
        else:
            new[key] = value
    return new


def name_of(found: Json) -> str:
    return found["metadata"]["name"]


def controller_of(found: Json) -> str:
    return next((each["uid"] for each in found["metadata"].get("ownerReferences", ()) if each.get("controller")), "")


def node_of(pod: Json) -> str:
    return pod["spec"].get("nodeName", "")


def is_active(pod: Json) -> bool:
    return "deletionTimestamp" not in pod["metadata"] and pod["status"]["phase"] != "Failed"


def selects(selector: Json, pod: Json) -> bool:
    return selector["matchLabels"].items() <= pod["metadata"]["labels"].items()


def to_unready_status(pod: Json) -> Json:
    """Return the patch of a kubelet for a running pod whose probe fails, dated one shortest period after its start."""
    time = datetime.fromisoformat(pod["status"]["startTime"]) + timedelta(seconds=1)
    return {"conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": f"{time:%Y-%m-%dT%H:%M:%SZ}"}]}


def _owned_by(owner: Json) -> Json:
    metadata = owner["metadata"]
    reference = {"apiVersion": "apps/v1", "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"]}
    return reference | {"controller": True, "blockOwnerDeletion": True}


class KubernetesModel:
    """The objects of one namespace. `step` does one thing that a controller has to do."""

    def __init__(self) -> None:
        self.now = api.Instant(START)
        #: {kind: {name: object}}
        self.objects: dict[str, dict[str, Json]] = {
            kind: {} for kind in ("Node", "Pod", "ReplicaSet", "Deployment", "Service", "PodDisruptionBudget")
        }
        self.events: list[WatchEvent] = []
        #: The most pods; nodes that the scheduler refuses for a reason that swarmlab does not know; nodes on which no
        #: pod gets ready; programs that do not run; {subresource or "": the status that requests for it get}.
        self.quota = 1000
        self.refusing: set[str] = set()
        self.broken: set[str] = set()
        self.stopped: set[str] = set()
        #: {node: how long its containers run}. After a crash the pod stays, and is never ready again.
        self.crashing: dict[str, api.Duration] = {}
        self.denied: dict[str, int] = {}
        self.denial_text = ""
        #: As the admission plugin OwnerReferencesPermissionEnforcement.
        self.denies_blocking = False
        #: (who, pod) of each deletion that has left fewer serving pods than the Deployment wants.
        self.harms: list[tuple[str, str]] = []
        self.evicted: list[str] = []
        self.created_events: list[Json] = []
        self._count = 0
        #: {pod: when its kubelet does the next step}
        self._due: dict[str, api.Instant] = {}

    # --- the API server

    def all(self, kind: str) -> list[Json]:
        return list(self.objects[kind].values())

    def create(self, *objects: Json) -> None:
        for found in objects:
            self._count += 1
            fields = {"uid": f"uid-{self._count}", "creationTimestamp": self._time(), "generation": 1}
            status = {"phase": "Pending"} if found["kind"] == "Pod" else {}
            self._put(merge({"status": status, "metadata": {"labels": {}, **fields}}, found))

    def patch(self, kind: str, name: str, patch: Json) -> bool:
        """Change an object. Return whether it differs."""
        old = self.objects[kind][name]
        new = merge(old, patch)
        if new["spec"] != old["spec"]:
            new = merge(new, {"metadata": {"generation": old["metadata"]["generation"] + 1}})
        if new != old:
            self._put(new)
        return new != old

    def delete(self, kind: str, name: str, by: str = "") -> None:
        """Delete an object. A bound pod first stops. `by`: who must keep the wanted replicas."""
        found = self.objects[kind][name]
        was_serving = kind == "Pod" and self.serves(found)
        if kind == "Pod" and node_of(found):
            self._due[name] = api.after(self.now, POD_TIME)
            self.patch(kind, name, {"metadata": {"deletionTimestamp": self._time()}})
        else:
            self._remove(kind, name)
        owner = self.objects["Deployment"].get(found["metadata"]["labels"].get("app")) if by and was_serving else None
        if owner is not None and self.serving(name_of(owner)).total() < owner["spec"]["replicas"]:
            self.harms.append((by, name))

    def handle(self, request: KubernetesRequest) -> KubernetesAnswer:
        """Carry out a request of swarmlab. It may only be about pods, or create an event."""
        if request.path == "/api/v1/namespaces/default/events":
            self.created_events.append(json.loads(request.body or b"{}"))
            return KubernetesAnswer(request.tag, 200)
        prefix, _, rest = request.path.partition("/pods/")
        assert prefix == "/api/v1/namespaces/default", request
        name, _, subresource = rest.partition("/")
        status = self.denied.get(subresource) or self._handle(name, subresource, json.loads(request.body or b"{}"))
        error = "" if status == 200 else f"status {status} for {rest}{self.denial_text}"
        return KubernetesAnswer(request.tag, status, error=error)

    def _handle(self, name: str, subresource: str, body: Json) -> int:
        pod = self.objects["Pod"].get(name)
        if pod is None:
            return 404
        expected = body["deleteOptions"]["preconditions"] if subresource == "eviction" else body["metadata"]
        if any(expected.get(key, pod["metadata"][key]) != pod["metadata"][key] for key in ("uid", "resourceVersion")):
            return 409
        if subresource == "eviction":
            return self._evict(pod)
        owners = merge(pod, body)["metadata"].get("ownerReferences", ())
        assert sum(each.get("controller", False) for each in owners) <= 1, "a pod has one controller"
        if self.denies_blocking and any(each.get("blockOwnerDeletion") for each in expected.get("ownerReferences", ())):
            return 403
        if body.get("status", {}).get("nominatedNodeName"):
            entry = {"manager": "swarmlab", "fieldsV1": {"f:status": {"f:nominatedNodeName": {}}}}
            body = merge(body, {"metadata": {"managedFields": [entry]}})
        self.patch("Pod", name, body)
        return 200

    def _evict(self, pod: Json) -> int:
        budgets = [each for each in self.all("PodDisruptionBudget") if selects(each["spec"]["selector"], pod)]
        if len(budgets) > 1:
            return 500
        for budget in budgets if is_active(pod) else ():
            allowed = budget["status"].get("disruptionsAllowed", 0)
            if not is_ready(pod) and budget["status"]["currentHealthy"] >= budget["status"]["desiredHealthy"]:
                continue  # The default of `unhealthyPodEvictionPolicy`.
            if allowed < 1:
                return 429
            self.patch("PodDisruptionBudget", name_of(budget), {"status": {"disruptionsAllowed": allowed - 1}})
        self.evicted.append(name_of(pod))
        self.delete("Pod", name_of(pod), "eviction")
        return 200

    def _put(self, found: Json) -> None:
        found = merge(found, {"metadata": {"resourceVersion": str(len(self.events) + 1)}})
        self.objects[found["kind"]][name_of(found)] = found
        self.events.append(WatchEvent(found["kind"], False, json.dumps(found).encode()))

    def _remove(self, kind: str, name: str) -> None:
        last = merge(self.objects[kind].pop(name), {"metadata": {"deletionTimestamp": self._time()}})
        self.events.append(WatchEvent(kind, True, json.dumps(last).encode()))

    def _time(self) -> str:
        return datetime.fromtimestamp(self.now // api.SECOND, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    # --- facts

    def serves(self, pod: Json) -> bool:
        node = self.objects["Node"].get(node_of(pod))
        return is_active(pod) and is_ready(pod) and node is not None and is_ready(node)

    def serving(self, app: str = "web") -> Counter[str]:
        """Return {node: pods of the Deployment that take requests}."""
        pods = (pod for pod in self.all("Pod") if pod["metadata"]["labels"].get("app") == app)
        return Counter(node_of(pod) for pod in pods if self.serves(pod))

    @property
    def next_time(self) -> api.Instant | None:
        """When a kubelet has something to do."""
        return min((at for at in self._due.values() if at > self.now), default=None)

    def set_node_ready(self, name: str, ready: bool) -> None:
        self.patch("Node", name, {"status": {"conditions": [{"type": "Ready", "status": str(ready)}]}})

    # --- controllers

    def step(self, first: int = 0) -> bool:
        """Make one change, by the first program from number `first` on that has one. Return whether there was one."""
        programs: list[tuple[str, Callable[[], Iterator[bool]]]] = [
            ("controllers", self._sync_replica_sets),
            ("controllers", self._sync_deployments),
            ("controllers", self._sync_budgets),
            ("controllers", self._collect_garbage),
            ("scheduler", self._schedule),
            ("kubelets", self._run_pods),
        ]
        first %= len(programs)
        return any(any(run()) for name, run in programs[first:] + programs[:first] if name not in self.stopped)

    def _pods_of(self, replica_set: Json) -> list[Json]:
        return [
            pod for pod in self.all("Pod") if controller_of(pod) == replica_set["metadata"]["uid"] and is_active(pod)
        ]

    def _sync_replica_sets(self) -> Iterator[bool]:
        for replica_set in self.all("ReplicaSet"):
            name, spec, pods = name_of(replica_set), replica_set["spec"], self._pods_of(replica_set)
            assert all(selects(spec["selector"], pod) for pod in pods), "a release also changes the controller"
            is_refused = len(pods) < spec["replicas"] and sum(map(is_active, self.all("Pod"))) >= self.quota
            if len(pods) > spec["replicas"]:
                crowds = Counter(map(node_of, pods))
                self.delete("Pod", name_of(min(pods, key=lambda pod: _rank(pod, crowds))), "ReplicaSet")
                yield True
            elif len(pods) < spec["replicas"] and not is_refused:
                metadata = {"name": f"{name}-{self._count:05}", "namespace": "default"}
                metadata |= {"ownerReferences": [_owned_by(replica_set)]}
                self.create(merge(spec["template"], {"kind": "Pod", "metadata": metadata}))
                yield True
            failure = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota: pods"}
            yield self.patch("ReplicaSet", name, {"status": {"conditions": [failure] * is_refused}})

    def _sync_deployments(self) -> Iterator[bool]:
        """Roll out with maxSurge 1 and maxUnavailable 0."""
        for deployment in self.all("Deployment"):
            name, spec = name_of(deployment), deployment["spec"]
            sets = [each for each in self.all("ReplicaSet") if controller_of(each) == deployment["metadata"]["uid"]]
            label = f"{crc32(json.dumps(spec['template']).encode()):08x}"
            new = self.objects["ReplicaSet"].get(f"{name}-{label}")
            older = [each for each in sets if each is not new and each["spec"]["replicas"]]
            left = sum(each["spec"]["replicas"] for each in older)
            wanted = max(0, min(spec["replicas"], spec["replicas"] + 1 - left))
            last = max((int(each["metadata"]["annotations"][REVISION]) for each in sets if each is not new), default=0)
            revision = {"annotations": {REVISION: str(last + 1)}}
            if new is None:
                metadata = {"name": f"{name}-{label}", "ownerReferences": [_owned_by(deployment)], **revision}
                own = {"selector": {"matchLabels": {HASH: label}}, "template": {"metadata": {"labels": {HASH: label}}}}
                self.create(
                    {"kind": "ReplicaSet", "metadata": metadata, "spec": merge(spec, {**own, "replicas": wanted})}
                )
                self.patch("Deployment", name, {"metadata": revision})
                yield True
                return
            if int(new["metadata"]["annotations"][REVISION]) < last:  # a rollback
                self.patch("ReplicaSet", name_of(new), {"metadata": revision})
                yield self.patch("Deployment", name, {"metadata": revision})
            yield self.patch("ReplicaSet", name_of(new), {"spec": {"replicas": wanted}})
            for old in older:
                if left + sum(map(is_ready, self._pods_of(new))) > spec["replicas"]:
                    yield self.patch("ReplicaSet", name_of(old), {"spec": {"replicas": old["spec"]["replicas"] - 1}})
            available = sum(is_ready(pod) for each in sets for pod in self._pods_of(each))
            status = {"observedGeneration": deployment["metadata"]["generation"], "availableReplicas": available}
            yield self.patch("Deployment", name, {"status": status})

    def _sync_budgets(self) -> Iterator[bool]:
        for budget in self.all("PodDisruptionBudget"):
            spec = budget["spec"]
            pods = [pod for pod in self.all("Pod") if selects(spec["selector"], pod)]
            owners = {pod["metadata"]["labels"]["app"] for pod in pods if controller_of(pod)}
            expected = sum(each["spec"]["replicas"] for each in self.all("Deployment") if name_of(each) in owners)
            limit = spec.get("minAvailable", spec.get("maxUnavailable"))
            number = math.ceil(int(limit[:-1]) * expected / 100) if isinstance(limit, str) else limit
            desired = number if "minAvailable" in spec else expected - number
            healthy = sum(is_active(pod) and is_ready(pod) for pod in pods)
            status = {"currentHealthy": healthy, "desiredHealthy": desired}
            status |= {
                "disruptionsAllowed": max(0, healthy - desired),
                "observedGeneration": budget["metadata"]["generation"],
            }
            yield self.patch("PodDisruptionBudget", name_of(budget), {"status": status})

    def _collect_garbage(self) -> Iterator[bool]:
        owners = {each["metadata"]["uid"] for kind in ("Deployment", "ReplicaSet") for each in self.all(kind)}
        for found in (*self.all("ReplicaSet"), *filter(is_active, self.all("Pod"))):
            references = found["metadata"].get("ownerReferences", ())
            known = [each for each in references if each["kind"] in ("Deployment", "ReplicaSet")]
            if known and not any(each["uid"] in owners for each in known):
                self.delete(found["kind"], name_of(found))
                yield True

    def _schedule(self) -> Iterator[bool]:
        for pod in self.all("Pod"):
            if node_of(pod) or pod["spec"].get("schedulingGates"):
                continue
            name, hint = name_of(pod), pod["status"].get("nominatedNodeName")
            refusal = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3 nodes"}
            if {"claimName": "missing"} in (
                each.get("persistentVolumeClaim") for each in pod["spec"].get("volumes", ())
            ):
                yield self.patch("Pod", name, {"status": {"conditions": [refusal]}})  # It keeps its hint.
                continue
            crowds, selector = (
                Counter(map(node_of, self.all("Pod"))),
                {"matchLabels": pod["spec"].get("nodeSelector", {})},
            )
            usable = (each for each in self.all("Node") if is_ready(each) and not any(each["spec"].values()))
            nodes = sorted({name_of(each) for each in usable if selects(selector, each)} - self.refusing)
            nodes.sort(key=lambda each: (each != hint, crowds[each]))
            if node := next((each for each in nodes if self._has_room(pod, each, [])), None):
                self._due[name] = api.after(self.now, POD_TIME)
            status = {
                "nominatedNodeName": None if node else self._preempt(pod, nodes),
                "conditions": [] if node else [refusal],
            }
            metadata = {} if status["nominatedNodeName"] == hint else {"managedFields": None}
            yield self.patch("Pod", name, {"metadata": metadata, "spec": {"nodeName": node}, "status": status})

    def _has_room(self, pod: Json, node: str, victims: list[Json]) -> bool:
        """A nominated pod holds its room against those without a higher priority."""
        used = sum(
            _cpu_of(each)
            for each in self.all("Pod")
            if each is not pod and each not in victims and each["status"]["phase"] != "Failed"
            if node
            == (node_of(each) or (_priority_of(each) >= _priority_of(pod) and each["status"].get("nominatedNodeName")))
        )
        return used + _cpu_of(pod) <= _to_millis(self.objects["Node"][node]["status"]["allocatable"]["cpu"])

    def _preempt(self, pod: Json, nodes: list[str]) -> str | None:
        """Stop the lower pods of the first node where that makes room, and return it."""
        for node in nodes:
            victims = [
                each for each in self.all("Pod") if node_of(each) == node and _priority_of(each) < _priority_of(pod)
            ]
            if self._has_room(pod, node, victims):
                mark = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}
                for victim in filter(is_active, victims):
                    conditions = [*victim["status"].get("conditions", ()), mark]
                    self.patch("Pod", name_of(victim), {"status": {"conditions": conditions}})
                    self.delete("Pod", name_of(victim))
                return node
        return None

    def _run_pods(self) -> Iterator[bool]:
        for name, pod in self.objects["Pod"].items():
            if self._due.get(name, math.inf) > self.now:
                continue
            if "deletionTimestamp" in pod["metadata"]:
                del self._due[name]
                self._remove("Pod", name)
                yield True
            elif pod["status"]["phase"] == "Running":
                del self._due[name]
                yield self.patch("Pod", name, {"status": to_unready_status(pod)})
            elif pod["spec"]["containers"][0].get("image") == BROKEN_IMAGE:
                continue
            elif node_of(pod) not in self.broken and is_ready(self.objects["Node"][node_of(pod)]):
                del self._due[name]
                if node_of(pod) in self.crashing:
                    self._due[name] = api.after(self.now, self.crashing[node_of(pod)])
                ready = {"type": "Ready", "status": "True", "lastTransitionTime": self._time()}
                yield is_active(pod) and self.patch(
                    "Pod", name, {"status": {"phase": "Running", "startTime": self._time(), "conditions": [ready]}}
                )


def _to_millis(cpu: str) -> int:
    return int(cpu[:-1]) if cpu.endswith("m") else round(1000 * float(cpu))


def _cpu_of(pod: Json) -> int:
    requests = (each.get("resources", {}).get("requests", {}) for each in pod["spec"]["containers"])
    return sum(_to_millis(str(each.get("cpu", 0))) for each in requests)


def _priority_of(pod: Json) -> int:
    return pod["spec"].get("priority", 0)


def _rank(pod: Json, crowds: Counter[str]) -> tuple[object, ...]:
    """Return the order in which a ReplicaSet deletes pods. Source: `ActivePodsWithRanks` of Kubernetes."""
    cost = int(pod["metadata"].get("annotations", {}).get(COST, 0))
    is_running = pod["status"]["phase"] == "Running"
    return bool(node_of(pod)), is_running, is_ready(pod), cost, -crowds[node_of(pod)], -int(name_of(pod)[-5:])
