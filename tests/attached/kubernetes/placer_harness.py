"""The core for Kubernetes in virtual time, with a fake of the API server and of kube-scheduler."""

import copy
import itertools
import json
from collections import Counter, deque

import msgspec

from swarmlab import api
from swarmlab.attached.kubernetes.kubernetes_core import ClusterChanges, KubernetesCore, KubernetesPorts
from swarmlab.attached.kubernetes.messages import ActingChanged, KubernetesAnswer
from swarmlab.control_plane.node import Ports
from swarmlab.formats.kubernetes.objects import KubernetesNode, Pod
from swarmlab.framework.component.virtual_time import EventQueue, Timers
from swarmlab.plugin_host.host import Host

DEADLINE = api.seconds(30)
ACTING = ActingChanged(is_acting=True, opens_gates=True)


def owned(pod, kind, name):
    pod["metadata"]["ownerReferences"] = [{"kind": kind, "name": name, "uid": f"uid-{name}", "controller": True}]
    return pod


def millis(quantity):
    return int(quantity[:-1]) if quantity.endswith("m") else int(quantity) * 1000


class PlacerHarness:
    """Nothing happens by itself: `deliver` is the watch, `answer` the API server, `schedule` kube-scheduler."""

    def __init__(
        self, *objects, strategy="spread", plugins=(), acting=ACTING, keeps_holds=False, default_spread=True, **options
    ):
        self.time = EventQueue()
        self.nodes, self.pods, self.events = {}, {}, []
        #: The requests that were not answered yet, and (kind of write, pod) of all that were.
        self.requests, self.answered = deque(), []
        #: {kind of write: the status with which it fails}
        self.failing = {}
        self.records, self.checks = [], []
        #: {uid: the node of the last hint}; and the pods that kube-scheduler refuses without clearing their hints.
        self.hints, self.refused = {}, set()
        self._changes, self._numbers = ClusterChanges({}, {}), itertools.count(1)
        self._wants_commit = False
        host = Host.load(strategy, ("affinity", "gang", *plugins), preemption_budget=0, **options)
        ports = Ports(
            clock=self.time.clock,
            timers=lambda fire: Timers(self.time, fire),
            send=None,
            record=lambda _, name, fields: self.records.append((name, fields)),
        )
        own = KubernetesPorts(lambda *request: self.requests.append(request), self._request_commit, self.checks.append)
        self.core = KubernetesCore(
            1, host, ports, own, "cluster", DEADLINE, keeps_holds=keeps_holds, default_spread=default_spread
        )
        self.create(*objects)
        first = self._pop_changes()
        self.core.load(first)
        self.core.begin(first)
        self.core.set_acting(acting)

    def _request_commit(self):
        self._wants_commit = True

    def _pop_changes(self):
        changes, self._changes = self._changes, ClusterChanges({}, {})
        waiting = {uid: pod for uid, pod in changes.pods.items() if pod is not None and not pod.spec.node_name}
        hinted = (uid for uid, pod in waiting.items() if pod.status.nominated_node_name == self.hints.get(uid))
        return changes._replace(hinted=frozenset(hinted))

    # The API server

    def create(self, *objects):
        for each in map(copy.deepcopy, objects):
            number = next(self._numbers)
            created = f"2020-01-01T{number // 3600:02}:{number // 60 % 60:02}:{number % 60:02}Z"
            each["metadata"] |= {"uid": f"uid-{number}", "creationTimestamp": created}
            each.setdefault("status", {})
            (self.nodes if each["kind"] == "Node" else self.pods)[each["metadata"]["name"]] = each
            self.touch(each)

    def touch(self, changed):
        """Let the watch report the object."""
        metadata = changed["metadata"]
        metadata["resourceVersion"] = str(next(self._numbers))
        if changed["kind"] == "Node":
            self._changes.nodes[metadata["name"]] = msgspec.convert(copy.deepcopy(changed), KubernetesNode)
        else:
            self._changes.pods[metadata["uid"]] = msgspec.convert(copy.deepcopy(changed), Pod)

    def delete(self, name):
        if name in self.nodes:
            del self.nodes[name]
            self._changes.nodes[name] = None
        else:
            self._changes.pods[self.pods.pop(name)["metadata"]["uid"]] = None

    def bind(self, name, node):
        pod = self.pods[name]
        pod["spec"]["nodeName"] = node
        pod["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}
        self.touch(pod)

    def answer(self, count=None, *, lose=False):
        """Carry out the oldest requests, by default all that are under way. `lose`: the answers do not arrive."""
        for _ in range(len(self.requests) if count is None else count):
            component, request = self.requests.popleft()
            kind = request.tag.split()[0]
            status = self.failing.get(kind) or self._carry_out(request)
            status = 0 if lose else status
            self.answered.append((kind, request.path.split("/")[6:7]))
            error = "" if status == 200 else f"{kind} failed with {status}"
            self.core.answer(component, KubernetesAnswer(request.tag, status, error=error))

    def _carry_out(self, request):
        body, (resource, *rest) = json.loads(request.body), request.path.split("/")[5:]
        if resource == "events":
            self.events.append((body["involvedObject"]["name"], body["reason"], body["message"]))
            return 200
        pod = self.pods.get(rest[0])
        if pod is None:
            return 404
        if any(body["metadata"].get(key, pod["metadata"][key]) != pod["metadata"][key] for key in _PRECONDITIONS):
            return 409
        if rest[1:] == ["binding"]:
            if "nodeName" in pod["spec"] or pod["spec"].get("schedulingGates"):
                return 409
            self.bind(rest[0], body["target"]["name"])
            return 200
        pod["status"] = {key: value for key, value in (pod["status"] | body.get("status", {})).items() if value}
        if "nominatedNodeName" in body.get("status", ()):
            self.hints[pod["metadata"]["uid"]] = body["status"]["nominatedNodeName"]
        annotations = pod["metadata"]["annotations"] | body["metadata"].get("annotations", {})
        pod["metadata"]["annotations"] = {key: value for key, value in annotations.items() if value is not None}
        for gate in body.get("spec", {}).get("schedulingGates", ()):
            pod["spec"]["schedulingGates"] = [
                each for each in pod["spec"]["schedulingGates"] if each["name"] != gate["name"]
            ]
        self.touch(pod)
        return 200

    # kube-scheduler

    def free_cpu(self, node):
        there = (pod for pod in self.pods.values() if pod["spec"].get("nodeName") == node)
        return millis(self.nodes[node]["status"]["allocatable"]["cpu"]) - sum(map(_cpu_of, there))

    def schedule(self):
        """Bind the pods of kube-scheduler: to their nominated nodes, else to the first with room."""
        for name, pod in self.pods.items():
            if not any(map(pod["spec"].get, ("nodeName", "schedulingGates", "schedulerName"))):
                tried = (pod["status"].get("nominatedNodeName"), *self.nodes)
                node = next((node for node in tried if node in self.nodes and self.free_cpu(node) >= _cpu_of(pod)), "")
                if name in self.refused:
                    if "conditions" not in pod["status"]:
                        pod["status"] |= copy.deepcopy(_UNSCHEDULABLE)
                        self.touch(pod)
                elif node:
                    self.bind(name, node)
                elif pod["status"] != _UNSCHEDULABLE:
                    pod["status"] = copy.deepcopy(_UNSCHEDULABLE)
                    self.touch(pod)

    # The process

    def deliver(self):
        self._wants_commit = False
        self.core.follow(self._pop_changes())

    def settle(self, seconds=0, *, schedules=True):
        """Let all happen that can, now and in each of the next seconds."""
        for second in range(seconds + 1):
            self.time.run_until(api.after(self.time.clock(), api.seconds(min(second, 1))))
            for _ in range(10_000):
                if schedules:
                    self.schedule()
                if not (self.requests or self._wants_commit or self._changes.nodes or self._changes.pods):
                    break
                self.deliver()
                self.answer()
            else:
                raise AssertionError("it never ends")

    # Results

    def per_node(self):
        return Counter(pod["spec"].get("nodeName", "") for pod in self.pods.values())

    def gated(self):
        return [name for name, pod in self.pods.items() if pod["spec"].get("schedulingGates")]

    def task(self, name):
        return self.core.view.task(self.pods[name]["metadata"]["uid"])

    def condition(self, name):
        [found] = self.pods[name]["status"]["conditions"]
        return found["reason"], found["message"]

    @property
    def status(self):
        return self.core.with_pod_facts(api.KubernetesStatus())

    def records_of(self, name):
        return [fields for each, fields in self.records if each == name]


_PRECONDITIONS = ("uid", "resourceVersion")
_UNSCHEDULABLE = {
    "conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no"}]
}


def _cpu_of(pod):
    return millis(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"])
