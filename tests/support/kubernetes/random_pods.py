"""Random clusters of Kubernetes, with every field that kube-scheduler's default profile reads, except for volumes."""

import random
from typing import Any

from support.kubernetes.builders import node as a_node
from support.kubernetes.pod_cluster import HOST, PREFERRED, REQUIRED, ZONE, owned

#: {namespace: its labels}
NAMESPACES = {"default": {"team": "x"}, "red": {"team": "x", "stage": "test"}, "blue": {"team": "y"}}
#: Each cluster has about half of them, so that many of its pods find a node.
FEATURES = (
    *("selector", "node affinity", "preferred nodes", "taints", "cordons", "missing labels", "shared hostnames"),
    *("affinity", "anti-affinity", "preferred pods", "hard spread", "soft spread", "label keys", "namespaces"),
    *("ports", "init", "limits", "no requests", "pod resources", "extended", "images", "stopping", "bound"),
)
_CORDON = "node.kubernetes.io/unschedulable"
_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_EXTENDED = {
    "nvidia.com/gpu": (("1", "2"), ("2", "8")),
    "amd.com/gpu": (("1",), ("1", "4")),
    "example.com/dongle_1": (("1", "3"), ("4", "7")),
    "ephemeral-storage": (("1Gi", "7G"), ("10Gi", "30Gi")),
    "hugepages-2Mi": (("64Mi", "512Mi"), ("512Mi", "2Gi")),
}


class RandomPods:
    """Namespaces, ReplicaSets, nodes and pods of one seed. `without`: features that it must not have."""

    def __init__(self, seed: int, without: tuple[str, ...] = ()) -> None:
        self._rng = rng = random.Random(seed)
        self._pick = rng.choice
        self._features = {name for name in FEATURES if rng.random() < 0.55} - set(without)
        self.namespaces = [
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}
            for name, labels in NAMESPACES.items()
        ]
        count = rng.randint(20, 90) if rng.random() < 0.1 else rng.randint(3, 12)
        self._names = [f"n{number:02}" for number in range(count)]
        self.nodes = [self._node(name) for name in self._names]
        self.replica_sets: list[dict[str, Any]] = []
        self.pods = [pod for number in range(rng.randint(3, 7)) for pod in self._workload(number)]
        rng.shuffle(self.pods)
        #: Pods that begin to stop as soon as they have a node.
        self.stopping = {pod["metadata"]["name"] for pod in self.pods if self._has("stopping", 0.15)}

    def _has(self, feature: str, share: float = 0.3) -> bool:
        return self._rng.random() < share and feature in self._features

    def _some(self, make: Any, *arguments: Any) -> list[Any]:
        return [make(*arguments) for _ in range(self._pick((1, 1, 2)))]

    def _node(self, name: str) -> dict[str, Any]:
        pick = self._pick
        labels = {"size": pick(("1", "2", "03", "12", "big")), **pick(({}, *({"disk": v} for v in ("ssd", "SSD", ""))))}
        labels |= pick(({}, {"a.b/c": "1"}, {"a.b.c": "1"}, {"zone": "a"}))
        for key, values in ((ZONE, "abc"), ("rack", ("r1", "r2", "r3", "r4", ""))):
            labels |= {} if self._has("missing labels", 0.2) else {key: pick(values)}
        labels |= {HOST: "shared"} if self._has("shared hostnames", 0.15) else {}
        taints = [
            {"key": key, "value": pick(("", "1", "2")), "effect": pick(_EFFECTS)}
            for key in ("t", "u")
            if self._has("taints", 0.25)
        ]
        more = {name: pick(sizes) for name, (_, sizes) in _EXTENDED.items() if self._has("extended", 0.7)}
        more["pods"] = pick(("110",) * 5 + ("3",))
        cpu, memory = pick(("1930m", "4", "7910m", "16", "32")), pick(("3700Mi", "8Gi", "15G", "64Gi"))
        node = a_node(name, cpu, memory, labels, more, taints=taints, unschedulable=self._has("cordons", 0.15))
        for key in (HOST, "kubernetes.io/os"):
            if self._has("missing labels", 0.1):
                del node["metadata"]["labels"][key]
        images = (("app:1", 900), ("tool:latest", 300), ("plain", 700), ("example.com/big@sha256:0f", 2500))
        node["status"]["images"] = [
            {"names": [image], "sizeBytes": size * 10**6} for image, size in images if self._has("images", 0.4)
        ]
        return node

    def _workload(self, number: int) -> list[dict[str, Any]]:
        pick, name = self._pick, f"w{number}"
        namespace = pick(list(NAMESPACES)) if self._has("namespaces", 0.6) else "default"
        labels, spec = {"app": name, "tier": pick("xy")}, self._spec(number)
        has_owner = self._rng.random() < 0.8
        if has_owner:
            template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "c"}]}}
            self.replica_sets.append(
                {
                    "apiVersion": "apps/v1",
                    "kind": "ReplicaSet",
                    "metadata": {"name": name, "namespace": namespace},
                    "spec": {"selector": {"matchLabels": labels}, "template": template},
                }
            )
        pods = []
        for index in range(self._rng.randint(1, 7)):
            own = {**labels, "track": pick("pq")} if self._has("label keys", 0.8) else labels
            bound = {"nodeName": pick(self._names)} if self._has("bound", 0.1) and _is_small(spec) else {}
            metadata = {"name": f"{name}-{index}", "namespace": namespace, "labels": own}
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec | bound}
            pods.append(owned(pod, name) if has_owner else pod)
        return pods

    def _spec(self, number: int) -> dict[str, Any]:
        pick = self._pick
        spec: dict[str, Any] = {"containers": [self._container(f"c{index}") for index in range(pick((1, 1, 2)))]}
        if self._has("init"):
            kinds = ({}, {"restartPolicy": "Always"})
            spec["initContainers"] = [self._container(f"i{index}") | pick(kinds) for index in range(pick((1, 2, 3)))]
        containers = [*spec["containers"], *spec.get("initContainers", ())]
        if self._has("pod resources"):
            # They may not be below those of the containers.
            for container in containers:
                small = {"cpu": "100m", "memory": "100Mi"}
                container["resources"] = {"requests": {key: small[key] for key in small if pick((0, 0, 1))}}
            amounts = pick(({"cpu": "900m"}, {"memory": "1500Mi"}, {"cpu": "1200m", "memory": "1Gi"}))
            spec["resources"] = {pick(("requests", "limits")): amounts}
        if self._has("ports", 0.45):
            port = {"containerPort": pick((80, 81)), "protocol": pick(("TCP", "TCP", "UDP"))}
            port |= pick(({}, {}, *({"hostIP": address} for address in ("0.0.0.0", "10.0.0.1", "10.0.0.2"))))
            spec["hostNetwork"] = pick((True, False, False))
            pick(containers)["ports"] = [port if spec["hostNetwork"] else {**port, "hostPort": pick((80, 81))}]
        if self._has("selector"):
            selectors = ({"disk": "ssd"}, {"disk": ""}, {ZONE: pick("abc")}, {"a.b/c": "1"}, {"zone": "a"})
            spec["nodeSelector"] = pick((*selectors, {"kubernetes.io/os": "linux"}))
        if self._has("taints", 0.5) or self._has("cordons"):
            spec["tolerations"] = self._some(self._toleration)
        rules = [
            self._spread(number, key, when)
            for feature, when in (("hard spread", "DoNotSchedule"), ("soft spread", "ScheduleAnyway"))
            for key in (HOST, ZONE, "rack")
            if self._has(feature, 0.22)
        ]
        return spec | {"affinity": self._affinity(number), "topologySpreadConstraints": rules}

    def _container(self, name: str) -> dict[str, Any]:
        pick = self._pick
        amounts = {
            "cpu": pick(("0", "50m", "0.1", "250m", "700m", "1", "1500m")),
            "memory": f"{self._rng.randint(32, 2500)}Mi",
        }
        amounts = {key: value for key, value in amounts.items() if not self._has("no requests", 0.4)}
        resources = {"limits" if self._has("limits") else "requests": amounts}
        if amounts and self._has("extended", 0.25):
            resource = pick(list(_EXTENDED))
            resources["limits"] = {**resources.get("limits", {}), resource: pick(_EXTENDED[resource][0])}
        image = pick(("app:1", "app:2", "tool", "plain", "example.com/big@sha256:0f"))
        return {"name": name, "image": image, "resources": resources}

    def _toleration(self) -> dict[str, str]:
        pick = self._pick
        kinds = (
            {"key": pick("tu"), "value": pick(("", "1", "2"))},
            {"key": pick("tu"), "operator": "Exists"},
            {"key": _CORDON, "operator": "Exists"},
            {"operator": "Exists"},
        )
        return pick(kinds) | pick(({}, {"effect": pick(_EFFECTS)}))

    def _affinity(self, number: int) -> dict[str, Any]:
        def weighted(key: str, make: Any, *arguments: Any) -> list[dict[str, Any]]:
            return [{"weight": self._rng.randint(1, 100), key: each} for each in self._some(make, *arguments)]

        found: dict[str, Any] = {"nodeAffinity": {}, "podAffinity": {}, "podAntiAffinity": {}}
        if self._has("node affinity"):
            found["nodeAffinity"][REQUIRED] = {"nodeSelectorTerms": self._some(self._node_term)}
        if self._has("preferred nodes"):
            found["nodeAffinity"][PREFERRED] = weighted("preference", self._node_term)
        for feature, key in (("affinity", "podAffinity"), ("anti-affinity", "podAntiAffinity")):
            if self._has(feature, 0.25):
                found[key][REQUIRED] = self._some(self._pod_term, number)
            if self._has("preferred pods"):
                found[key][PREFERRED] = weighted("podAffinityTerm", self._pod_term, number)
        return found

    def _node_term(self) -> dict[str, Any]:
        pick = self._pick

        def expression() -> dict[str, Any]:
            zones = self._rng.sample("abc", pick((1, 2)))
            key, operator, values = pick(
                (
                    (ZONE, pick(("In", "NotIn")), zones),
                    ("disk", pick(("In", "NotIn")), [pick(("ssd", ""))]),
                    (pick(("disk", "rack")), pick(("Exists", "DoesNotExist")), []),
                    ("size", pick(("Gt", "Lt")), [pick("1234")]),
                )
            )
            return {"key": key, "operator": operator, "values": values}

        field = {"key": "metadata.name", "operator": pick(("In", "NotIn", "NotIn")), "values": [pick(self._names)]}
        labels, fields = {"matchExpressions": self._some(expression)}, {"matchFields": [field]}
        return pick((labels, labels, labels, labels, fields, labels | fields, {}))

    def _selector(self, number: int) -> dict[str, Any]:
        """Return the fields of a term that select pods by their labels."""
        pick = self._pick
        apps = [f"w{number}", f"w{self._rng.randint(0, 3)}"]
        expressions = (
            {"key": "app", "operator": pick(("In", "NotIn")), "values": apps},
            {"key": pick(("tier", "canary")), "operator": pick(("Exists", "DoesNotExist"))},
        )
        own, others = {"matchLabels": {"app": apps[0]}}, ({"app": apps[1]}, {"tier": pick("xy")})
        selector = pick(
            (own, own, own, *({"matchLabels": each} for each in others), {"matchExpressions": [pick(expressions)]})
        )
        if self._rng.random() < 0.08:
            return pick(({}, {"labelSelector": {}}))
        return {"labelSelector": selector} | ({"matchLabelKeys": ["track"]} if self._has("label keys") else {})

    def _pod_term(self, number: int) -> dict[str, Any]:
        pick = self._pick
        found = {"topologyKey": pick((HOST, ZONE, "rack")), **self._selector(number)}
        if "matchLabelKeys" in found and pick((True, False)):
            found["mismatchLabelKeys"] = found.pop("matchLabelKeys")
        if self._has("namespaces"):
            found["namespaces"] = self._rng.sample(list(NAMESPACES), pick((1, 2)))
        if self._has("namespaces"):
            by_name = {"matchLabels": {"kubernetes.io/metadata.name": pick(list(NAMESPACES))}}
            unstaged = {"matchExpressions": [{"key": "stage", "operator": "DoesNotExist"}]}
            found["namespaceSelector"] = pick(({}, {"matchLabels": {"team": pick("xy")}}, by_name, unstaged))
        return found

    def _spread(self, number: int, key: str, when: str) -> dict[str, Any]:
        pick = self._pick
        found = {"topologyKey": key, "maxSkew": pick((1, 1, 2, 3)), "whenUnsatisfiable": when, **self._selector(number)}
        for policy in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            found |= pick(({}, {policy: "Honor"}, {policy: "Ignore"}))
        return found | (pick(({}, {}, {"minDomains": pick((2, 3, 5))})) if when == "DoNotSchedule" else {})


def _is_small(spec: dict[str, Any]) -> bool:
    """Return whether a pod needs no GPU, so that it can be on any node without a scheduler."""
    containers = (*spec["containers"], *spec.get("initContainers", ()))
    return not any(name.endswith("/gpu") for each in containers for name in each["resources"].get("limits", ()))
