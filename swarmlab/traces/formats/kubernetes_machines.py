"""Converts nodes of Kubernetes to machines, whose labels also stand for taints, images and conditions of pods.

Constraints of swarmlab compare a label with one value. Where a condition of a pod says more, the machines that do not
meet it get a label of their own.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from swarmlab import api
from swarmlab.kubernetes.objects import KubernetesNode, NodeSelectorTerm, Pod, Taint, parse_quantity
from swarmlab.traces.trace import TraceMachine

ZONE = "topology.kubernetes.io/zone"
#: Stands for an empty value, which a constraint cannot name. No label of Kubernetes has this value.
EMPTY = "-"
#: Taint of cordoned nodes.
CORDONED = Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
#: Beginning of the names that Alibaba's cluster of 2023 uses for GPUs.
ALIBABA = "alibabacloud.com/gpu-"
#: Units of one GPU.
GPU = 1000


class Machines:
    """The machines of a cluster.

    Args:
        nodes: The nodes.
        pods: One pod of each workload.
        number: Number of all pods.
    """

    def __init__(self, nodes: Sequence[KubernetesNode], pods: Sequence[Pod], number: int) -> None:
        self._nodes = nodes
        #: {label of Kubernetes: name of the label here}
        self._names = {ZONE: "zone"}
        for key in sorted({key for node in nodes for key in node.metadata.labels} - {ZONE}):
            name = key.replace("/", ".")
            while name in self._names.values():
                name += "_"
            self._names[key] = name
        self._labels = [
            {self._names[key]: value or EMPTY for key, value in node.metadata.labels.items()} for node in nodes
        ]
        #: All taints of the nodes, sorted.
        self.taints = self._read_taints()
        #: Images that pods use and a node has.
        self.images: set[str] = set()
        self._read_images({full_image_name(container.image) for pod in pods for container in pod.spec.all_containers})
        #: {names of the machines that meet a condition: label of the others}
        self._exclusions: dict[frozenset[str], str] = {}
        #: {resource of Kubernetes: generic kind}
        self._kinds = _generic_kinds(nodes, pods)
        if any(number > parse_quantity(node.status.allocatable.get("pods", number), "pods") for node in nodes):
            # Nodes may reach their limit.
            self._kinds["pods"] = "pods"

    def __len__(self) -> int:
        return len(self._nodes)

    def convert(self) -> list[TraceMachine]:
        """Return the machines. Conditions that are read later have no labels there."""
        return [
            TraceMachine(name=node.metadata.name, resources=self._resources(node), labels=labels)
            for node, labels in zip(self._nodes, self._labels, strict=True)
        ]

    def _resources(self, node: KubernetesNode) -> api.Resources:
        allocatable = node.status.allocatable
        amounts = {
            name: parse_quantity(amount, f"{node.metadata.name}: {name}") for name, amount in allocatable.items()
        }
        generic: list[api.GenericResource] = []
        for name, kind in self._kinds.items():
            number = int(amounts.get(name, 0))
            if is_gpu(name):
                generic += [api.generic_amount(f"{kind}_{index}", GPU) for index in range(number)]
            elif number:
                generic.append(api.generic_amount(kind, number))
        cpus, memory = amounts.get("cpu", 0), amounts.get("memory", 0)
        return api.Resources(int(cpus * 10**9), int(memory), tuple(generic))

    def requests(self, pod: Pod) -> tuple[api.GenericResource, ...]:
        """Return what a pod requests beside CPU and memory."""
        found = []
        for name, kind in self._kinds.items():
            amount = 1 if name == "pods" else int(pod.spec.request(name))
            if name == f"{ALIBABA}count":
                amount = int(pod.metadata.annotations.get(name, 0))
            if amount and is_gpu(name):
                share = int(pod.metadata.annotations.get(f"{ALIBABA}milli", GPU))
                found.append(api.generic_amount(f"{kind}_any", amount * share))
            elif amount:
                found.append(api.generic_amount(kind, amount))
        return tuple(found)

    def _read_taints(self) -> list[Taint]:
        taints = set()
        for node, labels in zip(self._nodes, self._labels, strict=True):
            for taint in (*node.spec.taints, *((CORDONED,) if node.spec.unschedulable else ())):
                taints.add(taint)
                labels[_taint_label(taint)] = taint.value or EMPTY
        return sorted(taints, key=lambda taint: (taint.effect, taint.key, taint.value))

    def _read_images(self, used: set[str]) -> None:
        for node, labels in zip(self._nodes, self._labels, strict=True):
            for image in node.status.images:
                for name in used & set(map(full_image_name, image.names)):
                    labels[f"image.{name}"] = str(image.size_bytes)
                    self.images.add(name)

    # --- constraints

    def label(self, name: str) -> str:
        """Return the name that a label of Kubernetes has here."""
        return self._names.get(name) or name.replace("/", ".")

    def without_taint(self, taint: Taint) -> str:
        """Return the constraint that a machine does not have the taint."""
        return f"node.labels.{_taint_label(taint)}!={taint.value or EMPTY}"

    def with_label(self, label: str, value: str) -> str:
        """Return the constraint that a machine has the label."""
        return f"node.labels.{self.label(label)}=={value or EMPTY}"

    def matching(self, terms: Sequence[NodeSelectorTerm]) -> str:
        """Return the constraint that a machine meets one of the terms."""
        if len(terms) == 1 and len(terms[0].match_expressions) == 1 and not terms[0].match_fields:
            expression = terms[0].match_expressions[0]
            if expression.operator == "In" and len(expression.values) == 1:
                return self.with_label(expression.key, expression.values[0])
        return self.one_of(node.metadata.name for node in self._nodes if any(term.accepts(node) for term in terms))

    def one_of(self, names: Iterable[str]) -> str:
        """Return the constraint that a machine has one of the names. Machines of other clusters meet it, too."""
        chosen = frozenset(names)
        if chosen not in self._exclusions:
            label = self._exclusions[chosen] = f"excluded-{len(self._exclusions) + 1}"
            for node, labels in zip(self._nodes, self._labels, strict=True):
                if node.metadata.name not in chosen:
                    labels[label] = "yes"
        return f"node.labels.{self._exclusions[chosen]}!=yes"


def _taint_label(taint: Taint) -> str:
    return f"taint.{taint.effect}.{taint.key.replace('/', '.')}"


def full_image_name(name: str) -> str:
    """Return the name of an image with its tag."""
    return name if not name or ":" in name.rpartition("/")[2] else f"{name}:latest"


def is_gpu(resource: str) -> bool:
    """Return whether the units of a resource are GPUs."""
    return resource.endswith("/gpu") or resource == f"{ALIBABA}count"


def _generic_kinds(nodes: Sequence[KubernetesNode], pods: Sequence[Pod]) -> dict[str, str]:
    """Return {resource of Kubernetes: generic kind} for devices, and for all else that pods request."""
    names = {name for node in nodes for name in node.status.allocatable if "/" in name}
    names |= {name for pod in pods for container in pod.spec.all_containers for name in container.resources.requests}
    names -= {"cpu", "memory", f"{ALIBABA}milli"}
    short = {name: "gpu" if is_gpu(name) else name.rpartition("/")[2] for name in sorted(names)}
    uses = Counter(short.values())
    return {name: kind if uses[kind] == 1 else name.replace("/", ".") for name, kind in short.items()}
