"""Reads CPU, memory and generic resources by their names."""

from swarmlab.plugin import Group, Ints, NodeTable


def list_other_kinds(nodes: NodeTable) -> tuple[str, ...]:
    """Return the resources other than memory that count as load: CPU, and the generic kinds that are not devices."""
    devices = {kind for kinds in nodes.device_families.values() for kind in kinds}
    return ("cpu", *(kind for kind in nodes.generic_kinds if kind not in devices))


def needed_resources(group: Group) -> dict[str, int]:
    """Return what a task reserves of "cpu", "memory" and each generic kind."""
    return {"cpu": group.reservation.nano_cpus, "memory": group.reservation.memory_bytes, **group.reservation.generic}


def total_resources(nodes: NodeTable, kind: str) -> Ints:
    """Return the nodes' totals of "cpu", "memory" or a generic kind."""
    totals = {"cpu": nodes.cpu_total, "memory": nodes.memory_total}
    return totals[kind] if kind in totals else nodes.generic_total(kind)


def free_resources(nodes: NodeTable, kind: str) -> Ints:
    """Return what is free of "cpu", "memory" or a generic kind on each node."""
    free = {"cpu": nodes.cpu_free, "memory": nodes.memory_free}
    return free[kind] if kind in free else nodes.generic_free(kind)
