"""Resources of nodes and pods: what a node offers, and what kube-scheduler counts for a pod.

Source: `k8s.io/component-helpers/resource`, and the defaults that the API server sets.
"""

import math
import re
from collections.abc import Collection, Mapping
from fractions import Fraction

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.kubernetes.objects import (
    Container,
    ContainerResources,
    KubernetesNode,
    Pod,
    PodSpec,
    Quantity,
    Requirements,
    parse_quantity,
)

#: Beginning of the names that Alibaba's cluster of 2023 uses for GPUs.
ALIBABA = "alibabacloud.com/gpu-"
#: Units of one GPU.
GPU = 1000
#: Most GPUs of one kind that count on a node. Each is a column of the scheduler.
MAX_GPUS = 1024
#: Largest request; the sum of 8,000 fits into 64 bits. A node offers at most half of it, so such a pod never fits.
MAX_AMOUNT = 2**50
#: Requests that the scores of kube-scheduler assume for a container without one.
ASSUMED = {"cpu": "100m", "memory": "200Mi"}
_MAX_OFFER = MAX_AMOUNT // 2
_NANO_PER_MILLI = 10**6


def is_gpu(resource: str) -> bool:
    """Return whether the units of a resource are GPUs."""
    return resource.endswith("/gpu") or resource == f"{ALIBABA}count"


def to_kind(resource: str) -> str:
    """Return the generic kind of a resource of Kubernetes; for GPUs, the family of the devices."""
    if resource == "nvidia.com/gpu":
        return "gpu"
    kind = resource.replace("/", ".")
    # Such endings would make it a device.
    return f"{kind}_" if re.search(r"_([0-9]+|any)$", kind) else kind


def node_resources(node: KubernetesNode, kinds: Mapping[str, str] | None = None) -> api.Resources:
    """Return what a node offers. `kinds`: {resource: generic kind} of those that count; by default all.

    Raises:
        InvalidSpec: A quantity is invalid.
    """
    try:
        amounts = {name: parse_quantity(amount, name) for name, amount in sorted(node.status.allocatable.items())}
    except api.InvalidSpec as error:
        raise api.InvalidSpec(f"{node.metadata.name}: {error}") from error
    cpu, memory = amounts.pop("cpu", Fraction(0)), amounts.pop("memory", Fraction(0))
    generic: list[api.GenericResource] = []
    for name, amount in amounts.items():
        kind = to_kind(name) if kinds is None else kinds.get(name)
        if kind and is_gpu(name):
            generic += [api.generic_amount(f"{kind}_{index}", GPU) for index in range(min(int(amount), MAX_GPUS))]
        elif kind and amount:
            generic.append(api.generic_amount(kind, _whole(amount, _MAX_OFFER)))
    return api.Resources(_nano_cpus(cpu, _MAX_OFFER), _whole(memory, _MAX_OFFER), tuple(generic))


def pod_resources(pod: Pod, kinds: Mapping[str, str] | None = None) -> api.Resources:
    """Return what a pod reserves, with one unit of `pods`. `kinds`: as for `node_resources`.

    Raises:
        InvalidSpec: A quantity is invalid.
    """
    spec = resized_spec(pod)
    amounts = {name: request(spec, name) for name in requested_names(spec) if name not in ASSUMED}
    amounts["pods"] = Fraction(1)
    count, share = f"{ALIBABA}count", f"{ALIBABA}milli"
    amounts[count] = _annotated(pod, count, amounts.get(count, Fraction(0)))
    amounts.pop(share, None)
    generic = []
    for name, amount in sorted(amounts.items()):
        kind = to_kind(name) if kinds is None else kinds.get(name)
        if kind and amount and is_gpu(name):
            units = min(int(_annotated(pod, share, Fraction(GPU))), GPU) if name == count and amount == 1 else GPU
            generic.append(api.generic_amount(f"{kind}_any", min(math.ceil(amount), MAX_GPUS + 1) * units))
        elif kind and amount:
            generic.append(api.generic_amount(kind, _whole(amount)))
    return api.Resources(_nano_cpus(request(spec, "cpu")), _whole(request(spec, "memory")), tuple(generic))


def _annotated(pod: Pod, key: str, default: Fraction) -> Fraction:
    """Return the number in an annotation. Kubernetes does not check those, so another text is no error."""
    text = str(pod.metadata.annotations.get(key, ""))
    return Fraction(text) if re.fullmatch(r"[0-9]{1,9}", text) else default


def scored_requests(pod: Pod) -> tuple[int, int]:
    """Return the thousandths of a core and the bytes that NodeResourcesFit scores for a pod without a node.

    It reads the containers alone, also if the pod has requests of its own.
    """
    spec = replace(resized_spec(pod), resources=Requirements())
    cpu, memory = (request(spec, name, missing) for name, missing in ASSUMED.items())
    return _nano_cpus(cpu) // _NANO_PER_MILLI, _whole(memory)


def placed_requests(pod: Pod) -> tuple[int, int] | None:
    """Return the same for a pod on a node, if it has requests of its own; else None, since they stay the same."""
    if not (pod.spec.resources.requests or pod.spec.resources.limits):
        return None
    spec = resized_spec(pod)
    named = requested_names(spec)
    cpu, memory = (request(spec, name, 0 if name in named else missing) for name, missing in ASSUMED.items())
    return _nano_cpus(cpu) // _NANO_PER_MILLI, _whole(memory)


def requested_names(spec: PodSpec) -> list[str]:
    """Return the resources that a pod names anywhere, sorted."""
    parts = (spec.resources, *(container.resources for container in spec.all_containers))
    return sorted({name for part in parts for name in (*part.requests, *part.limits)}.union(spec.overhead))


def find_unlisted(pod: Pod, allocatable: Collection[str]) -> dict[str, str]:
    """Return {extended resource of the pod that no node lists: what is not modeled about it}."""
    names = (name for name in requested_names(pod.spec) if "/" in name and name not in allocatable)
    return {key: f"{key} if a DeviceClass provides it (no node lists it)" for key in names if request(pod.spec, key)}


def request(spec: PodSpec, resource: str, missing: Quantity = 0) -> Fraction:
    """Return the request of a pod for a resource. Containers without one request `missing`.

    A limit stands for a missing request. Requests of the pod itself replace those of its containers.
    """
    own = spec.resources.requests.get(resource)
    if own is None and all(_request_of(container, resource) is None for container in spec.all_containers):
        own = spec.resources.limits.get(resource)
    total = _containers_request(spec, resource, missing) if own is None else parse_quantity(own, resource)
    return total + parse_quantity(spec.overhead.get(resource, 0), resource)


def _containers_request(spec: PodSpec, resource: str, missing: Quantity) -> Fraction:
    """Return the peak: init containers run one after the other before the containers, beside the earlier sidecars."""

    def wanted(container: Container) -> Fraction:
        amount = _request_of(container, resource)
        return parse_quantity(missing if amount is None else amount, resource)

    sidecars = peak = Fraction(0)
    for container in spec.init_containers:
        peak = max(peak, sidecars + wanted(container))
        if container.restart_policy == "Always":
            sidecars += wanted(container)
    return max(sum(map(wanted, spec.containers), sidecars), peak)


def _request_of(container: Container, resource: str) -> Quantity | None:
    return container.resources.requests.get(resource, container.resources.limits.get(resource))


def resized_spec(pod: Pod) -> PodSpec:
    """Return the spec with the requests that count: a container that is resized in place holds the larger amounts."""
    spec, status = pod.spec, pod.status
    held = {each.name: each for each in (*status.init_container_statuses, *status.container_statuses) if each.resources}
    if not held:
        return spec
    is_refused = any(each.type == "PodResizePending" and each.reason == "Infeasible" for each in status.conditions)
    containers, init_containers = (
        tuple(_resized(each, held[each.name], is_refused=is_refused) if each.name in held else each for each in some)
        for some in (spec.containers, spec.init_containers)
    )
    return replace(spec, containers=containers, init_containers=init_containers)


def _resized(container: Container, held: ContainerResources, *, is_refused: bool) -> Container:
    requests = {} if is_refused else dict(container.resources.requests)
    for amounts in ((held.resources or Requirements()).requests, held.allocated_resources or {}):
        for name, amount in amounts.items():
            before = requests.setdefault(name, amount)
            if before != amount and parse_quantity(amount, name) > parse_quantity(before, name):
                requests[name] = amount
    if requests == container.resources.requests:
        return container
    return replace(container, resources=replace(container.resources, requests=requests))


def _whole(amount: Fraction, most: int = MAX_AMOUNT) -> int:
    return min(math.ceil(amount), most)


def _nano_cpus(cores: Fraction, most: int = MAX_AMOUNT) -> int:
    """Return nano-CPUs. Kubernetes rounds up to thousandths of a core."""
    return min(math.ceil(cores * 1000), most // _NANO_PER_MILLI) * _NANO_PER_MILLI
