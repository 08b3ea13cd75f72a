"""Counts broken rules in a placement. It shares no code with the scheduler that it checks."""

from collections import Counter
from collections.abc import Iterable, Mapping

from swarmlab.studies.bench.kubernetes.manifests import ANTI_AFFINITY, SPREAD, ZONE, Manifest

_UNITS = {"m": 1, "Mi": 1000 << 20, "Gi": 1000 << 30, "": 1000}


def count_broken_rules(
    nodes: Iterable[Manifest], pods: Iterable[Manifest], node_of: Mapping[str, str], rule: str
) -> int:
    """Return the overfull nodes, plus the workloads that break `rule`. `node_of` is {pod: node} of the bound pods."""
    by_name = {node["metadata"]["name"]: node for node in nodes}
    used: dict[str, Counter[str]] = {name: Counter() for name in by_name}
    places: dict[str, list[str]] = {}
    for pod in pods:
        if node := node_of.get(pod["metadata"]["name"]):
            requests = {"pods": "1", **pod["spec"]["containers"][0]["resources"]["requests"]}
            used[node].update({name: _to_thousandths(amount) for name, amount in requests.items()})
            places.setdefault(pod["metadata"].get("labels", {}).get("app", ""), []).append(node)
    broken = sum(not _has_room(by_name[name], amounts) for name, amounts in used.items())
    if rule == ANTI_AFFINITY:
        broken += sum(len(set(names)) < len(names) for names in places.values())
    if rule == SPREAD:
        zone_of = {name: node["metadata"]["labels"][ZONE] for name, node in by_name.items()}
        for names in places.values():
            counts = Counter(zone_of[name] for name in names)
            broken += max(counts.values()) - min(counts[zone] for zone in zone_of.values()) > 1
    return broken


def _has_room(node: Manifest, used: Mapping[str, int]) -> bool:
    room = node["status"]["allocatable"]
    return all(amount <= _to_thousandths(room.get(name, "0")) for name, amount in used.items())


def _to_thousandths(amount: str) -> int:
    unit = amount.lstrip("0123456789")
    return int(amount.removesuffix(unit)) * _UNITS[unit]
