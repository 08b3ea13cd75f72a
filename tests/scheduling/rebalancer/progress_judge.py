"""Finds the moves that a converged cluster has missed. It states the rules again, and imports nothing of swarmlab.

A *placement* is a Counter {(service, node): running tasks}. All nodes are ready. Amounts are (CPUs, GiB).
"""

from collections import Counter
from itertools import permutations
from math import ceil, inf

NODE_DEFAULTS = {"zone": "a", "size": (8, 16)}
SERVICE_DEFAULTS = {
    "replicas": 0,  # 0: as many as run
    "reserves": (0, 0),
    "uses": (0, 0),
    "is_fixed": False,
    "is_global": False,
    # Hard rules. Quotas and gangs are not among them, since a move adds no task.
    "refused": (),
    "max_per_node": inf,
    "max_per_zone": inf,
    "has_zone_plugin": False,
    "node_with": "",
    "zone_with": "",
    # Preferences.
    "prefers_zones": False,
    "prefers_free_memory": False,
    "rather_with": "",
}
#: Highest measured share of the target after a move for balance, and after one that ends an overload.
BALANCE_LIMIT, RELIEF_LIMIT = 0.7, 0.9
#: A task without a memory reservation counts as this share of a mean node.
UNKNOWN_SHARE = 0.01
#: A node is clearly fuller if it still has so many times the tasks and shares of the target after the move.
CLEARLY = 2
ROUNDING = 1e-9


class ProgressJudge:
    """Tries each move of one task, and of tasks that must be together.

    Args:
        nodes: {name: what differs from `NODE_DEFAULTS`}
        services: {name: what differs from `SERVICE_DEFAULTS`}
        goal: Returns the cost of a node from its name and {service: tasks}.
        evens_first: An even service counts more than scores and weighted terms.
    """

    def __init__(self, nodes, services, goal=None, evens_first=True):
        self.nodes = {name: NODE_DEFAULTS | node for name, node in nodes.items()}
        self.services = {name: SERVICE_DEFAULTS | service for name, service in services.items()}
        self.zones = {node["zone"] for node in self.nodes.values()}
        self.goal, self.evens_first = goal, evens_first

    def find_violations(self, placement):
        """Return {(rule, service, node or zone): tasks that break it}."""
        found = Counter()
        for name, service in self.services.items():
            for node in self.nodes:
                count = placement[name, node]
                found["refused", name, node] = count * (node in service["refused"])
                found["max per node", name, node] = count - service["max_per_node"]
                if count and max(self._compute_shares(placement, node, "reserves")) > 1 + ROUNDING:
                    found["room", name, node] = count
                if service["node_with"] and not placement[service["node_with"], node]:
                    found["tie", name, node] = count
            in_zones = self._count_by_zone(placement, name)
            for zone, count in in_zones.items():
                found["max per zone", name, zone] = count - service["max_per_zone"]
                if service["has_zone_plugin"]:
                    replicas = service["replicas"] or in_zones.total()
                    found["zone plugin", name, zone] = count - ceil(replicas / len(self.zones))
                if service["zone_with"] and not self._count_by_zone(placement, service["zone_with"])[zone]:
                    found["tie", name, zone] = count
        return +found

    def find_missed_moves(self, placement):
        """Return a text for each allowed move that has a gain and no other loss."""
        found = []
        for source, target in permutations(self.nodes, 2):
            for tasks in self._list_movable(placement, source, target):
                gain = self._describe_gain(placement, tasks, source, target)
                if gain and self._is_allowed(placement, tasks, source, target):
                    found.append(f"{'+'.join(tasks)} from {source} to {target} {gain}")
        return found

    def _list_movable(self, placement, source, target):
        """Yield each task alone, and a partner with one or all of the tasks that cannot move without it."""
        names = [name for name, each in self.services.items() if placement[name, source] and not each["is_fixed"]]
        for name in names:
            yield (name,)
            partner = self.services[name]["node_with"] or self.services[name]["zone_with"]
            if partner in names and not self._is_allowed(placement, (name,), source, target):
                yield partner, name
                if placement[name, source] > 1 and not self._is_allowed(placement, (partner,), source, target):
                    yield partner, *[name] * placement[name, source]

    def _is_allowed(self, placement, tasks, source, target):
        after = self.find_violations(with_move(placement, tasks, source, target))
        is_refused = any(name in tasks and where in (target, self.nodes[target]["zone"]) for _, name, where in after)
        return not is_refused and after <= self.find_violations(placement)

    def _describe_gain(self, before, tasks, source, target):
        """Return the gain of the move; empty if it has none, or also a loss."""
        after = with_move(before, tasks, source, target)
        skews = [(self._compute_skew(before, name), self._compute_skew(after, name)) for name in tasks]
        is_less_preferred = self._is_less_preferred(before, tasks, source, target)
        if self.goal:
            gain = self._compute_cost(before) - self._compute_cost(after) - len(tasks)
            has_loss = is_less_preferred or any(new[0] > old[0] for old, new in skews)
            return f"lowers the cost by {gain:g}" if gain > ROUNDING and not has_loss else ""

        is_unequal = len({node["size"] for node in self.nodes.values()}) > 1
        if any(new > old for old, new in skews) or (is_unequal and self._is_fuller(after, target, source, "load")):
            return ""
        was_used, is_used = (max(self._compute_shares(each, source, "uses")) for each in (before, after))
        target_use = max(self._compute_shares(after, target, "uses"))
        if was_used > 1 + ROUNDING >= is_used and target_use <= RELIEF_LIMIT and not is_less_preferred:
            return "ends an overload"
        if target_use > BALANCE_LIMIT:
            return ""
        # A service that prefers zones is even if the zones are, and the nodes within each of them.
        is_within = self.nodes[source]["zone"] == self.nodes[target]["zone"]
        evens = any(new < old if is_within or not old[0] else new[0] < old[0] for old, new in skews)
        # `optimal-moves` weighs the evenness of a service in a weighted term against the loads.
        weighted = {
            one for name, each in self.services.items() if each["rather_with"] for one in (name, each["rather_with"])
        }
        costs_load = not weighted.isdisjoint(tasks) and self._is_fuller(after, target, source, "load")
        if evens and (self.evens_first or not (is_less_preferred or costs_load)):
            return "evens a service"
        is_clear = self._count_movable(after, source) >= CLEARLY * len(tasks) and not any(
            self._is_fuller(after, target, source, kind, CLEARLY) for kind in ("load", "uses")
        )
        is_empty = not any(before[name, target] for name, each in self.services.items() if not each["is_global"])
        return "fills an empty node" if is_empty and is_clear and not is_less_preferred else ""

    def _is_less_preferred(self, before, tasks, source, target):
        """Return whether the move breaks a weighted term, or the target scores less without the moving tasks."""
        after, others = with_move(before, tasks, source, target), before - Counter((name, source) for name in tasks)
        for name, service in self.services.items():
            if partner := service["rather_with"]:
                old, new = (sum(at[name, n] for n in self.nodes if not at[partner, n]) for at in (before, after))
                # Each of the two services scores a node by the tasks of the other.
                pairs = permutations((name, partner))
                if new > old or any(one in tasks and others[two, target] < others[two, source] for one, two in pairs):
                    return True
        old, new = (self._compute_shares(others, node, "reserves")[1] for node in (source, target))
        return new > old + ROUNDING and any(self.services[name]["prefers_free_memory"] for name in tasks)

    def _compute_skew(self, placement, name):
        """Return the sums of squares over the zones, if the service prefers them, and over the nodes."""
        zones = self._count_by_zone(placement, name).values() if self.services[name]["prefers_zones"] else ()
        return sum(count**2 for count in zones), sum(placement[name, node] ** 2 for node in self.nodes)

    def _compute_cost(self, placement):
        return sum(self.goal(node, {name: placement[name, node] for name in self.services}) for node in self.nodes)

    def _compute_shares(self, placement, node, kind):
        """Return the shares of CPU and memory by "uses", "reserves", or "load": reservations with `UNKNOWN_SHARE`."""
        unknown = UNKNOWN_SHARE * sum(each["size"][1] for each in self.nodes.values()) / len(self.nodes)
        cpus = gib = 0
        for name, service in self.services.items():
            amounts = service["uses" if kind == "uses" else "reserves"]
            cpus += placement[name, node] * amounts[0]
            gib += placement[name, node] * (amounts[1] or unknown * (kind == "load"))
        return cpus / self.nodes[node]["size"][0], gib / self.nodes[node]["size"][1]

    def _is_fuller(self, placement, node, other, kind, factor=1):
        """Return whether `factor` times the node's share of any resource exceeds that of the other node."""
        shares = (self._compute_shares(placement, each, kind) for each in (node, other))
        return any(factor * own > others + ROUNDING for own, others in zip(*shares, strict=True))

    def _count_movable(self, placement, node):
        return sum(placement[name, node] for name, service in self.services.items() if not service["is_fixed"])

    def _count_by_zone(self, placement, name):
        return Counter(each["zone"] for node, each in self.nodes.items() for _ in range(placement[name, node]))


def with_move(placement, tasks, source, target):
    return placement - Counter((name, source) for name in tasks) + Counter((name, target) for name in tasks)
