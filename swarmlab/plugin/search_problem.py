"""Problems for `LocalSearch`: how many tasks of each group each node gets, under which rules, and at what cost.

Costs have *tiers*, which are minimized lexicographically: a higher tier always outweighs the lower ones. Costs in the
tiers above `OBJECTIVE` are whole numbers.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Literal, NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Counts, Flags, Floats, Ints, ResolvedTerm, Term
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import NodeTable, split_device_request
from swarmlab.plugin.views import ClusterView


class DomainRule(NamedTuple):
    """A hard rule or a cost in each topology domain, computed from two task counters B and C. Provisional.

    For "A avoids X", B counts the tasks of A (`bound`), C counts those of X (`counted`), and the form is "over".
    """

    #: Formula of the value in a domain. "over": B x max(C, 0); "beside": B if C > 0; "few": B if C < 0; "square": C x
    #: C; "together": -C x C.
    form: Literal["over", "beside", "few", "square", "together"]
    #: Domain of each node; None if each node is its own domain.
    domains: Ints | Counts | None
    #: Indices of the groups whose tasks add to B.
    bound: Sequence[int]
    #: Indices of the groups whose tasks add to C.
    counted: Sequence[int]
    #: Initial value of B in each domain, before the problem's tasks are added.
    bound_base: Ints | Counts | int
    #: Initial value of C in each domain, before the problem's tasks are added.
    counted_base: Ints | Counts | int
    #: Cost tier of the rule; None for a hard rule, whose value no step may raise.
    tier: int | None = None
    #: Factor of the cost within its tier.
    weight: float = 1.0


@dataclass
class SearchProblem:
    """Groups of equal tasks and the nodes for them. Matrices of tasks have a row for each node. Provisional."""

    #: The tier that only breaks ties.
    TIES: ClassVar[int] = 0
    #: The tier of `node_cost` and `price`.
    OBJECTIVE: ClassVar[int] = 1

    #: The groups to place.
    groups: Sequence[Group]
    #: What one task of each group needs, with a row for each resource.
    need: Floats
    #: Capacity of each node that is available to the problem's tasks, with a row for each resource.
    free: Floats
    #: Maximum number of tasks of each group on each node.
    limit: Counts
    #: Mask of the groups whose tasks the search must not add, move or remove.
    frozen: Flags
    #: Hard rules and costs per topology domain.
    rules: list[DomainRule] = field(default_factory=list)
    #: Amounts that one task of each group adds to its node, for `node_cost`.
    loads: Sequence[Floats] = ()
    #: `node_cost(nodes, loads, count_tasks)` returns the cost of each candidate node from its summed `loads`.
    #: `count_tasks(slice)` returns the tasks per group of those candidates.
    node_cost: Callable[[Ints, Floats, Callable[[slice], Counts]], Floats] | None = None
    #: {tier: cost of one task of each group on each node}
    linear: dict[int, Floats] = field(default_factory=dict)
    #: {tier: a factor for each group}. A node with n tasks of the group costs factor x n x n.
    squares: dict[int, Floats] = field(default_factory=dict)
    #: Current tasks of each group on each node, if they are already running.
    home: Counts | None = None
    #: Cost of each task that ends up away from `home`.
    price: float = 0.0
    #: The factor of `price` for each group. Since plugin API 1.4.
    price_factors: Floats | float = field(default=1.0, kw_only=True)
    #: Whether a task may only go to a node with fewer tasks of its group.
    keeps_level: bool = False
    #: Two matrices by node and group: the score of a task that stays, and of a task that arrives. No task moves to a
    #: lower score, unless `keeps_level` is set and the move evens out its group.
    scores: tuple[Floats, Floats] | None = None

    @classmethod
    def of_resources(
        cls, groups: Sequence[Group], nodes: NodeTable, limits: Sequence[Ints], held: Counts | None = None
    ) -> SearchProblem:
        """Return a problem whose only constraints are the nodes' resources and the per-node `limits` of each group.

        `held` counts the problem's tasks that `nodes` already includes. Their reservations are added to the free
        capacity.
        """
        wanted = [group.reservation for group in groups]
        rows = [
            ([each.nano_cpus for each in wanted], nodes.cpu_free),
            ([each.memory_bytes for each in wanted], nodes.memory_free),
        ]
        kinds = sorted({kind for each in wanted for kind in each.generic})
        rows += (([each.generic.get(kind, 0) for each in wanted], nodes.generic_free(kind)) for kind in kinds)
        # The devices of a family are summed, so a solution may still not fit on the individual devices.
        for family in sorted({family for each in wanted for family in each.devices}):
            requests = (split_device_request(each.devices.get(family, 0)) for each in wanted)
            rows.append(([width * depth for width, depth in requests], nodes.family_free(family)))
        need, free = (np.array(column, np.float64).clip(0) for column in zip(*rows, strict=True))
        if held is not None:
            free += np.einsum("rg,ng->rn", need, held)
        return cls(groups, need, free, np.array(limits, np.int32).T, np.zeros(len(groups), np.bool_))

    @classmethod
    def of(cls, groups: Sequence[Group], view: ClusterView, *, in_order: bool = False) -> SearchProblem:
        """Return the problem of adding the groups to the view, with ports, limits and hard terms, but without costs.

        A group is frozen if it has a hard term that the problem cannot model: a term with `else`, or affinity to its
        own service. With `in_order`, a task satisfies the affinity of later groups only, as in a `Plan`.
        """
        problem = cls.of_resources(groups, view.nodes, [cls.find_limit(group, view) for group in groups])
        problem.add_hard_rules(view, in_order=in_order)
        return problem

    @staticmethod
    def find_limit(group: Group, view: ClusterView) -> Ints:
        """Return `view.node_capacity(group)`, using the cached `view.capacity` when the two are equal."""
        return view.capacity(group) if view.are_independent([group]) else view.node_capacity(group)

    def add_hard_rules(self, view: ClusterView, *, in_order: bool = False, is_running: bool = False) -> None:
        """Add a `DomainRule` for each limit and hard term. `view` must not contain the problem's tasks.

        With `is_running`, the tasks are being moved, so the affinity of other services to them must also hold.
        """
        self.rules += (*_limit_rules(self.groups, view), *self._term_rules(view, in_order, is_running))

    def list_weighted_rules(self, view: ClusterView) -> Iterator[tuple[int, Term, DomainRule]]:
        """Yield (group index, term, cost rule) for each inter-task affinity term that scores nodes.

        These are the soft terms, and other services' hard terms that require the group. `view` must not contain the
        problem's tasks.
        """
        members, count = self.groups_by_service(), self.count_by_domain
        for at, group in enumerate(self.groups):
            for resolved in view.binding_terms(group):
                term, is_own = resolved.term, resolved.owner == group.service
                if resolved.choices or not term.is_about_tasks or (term.hard and (term.avoid or is_own)):
                    continue
                has_most = bool(term.avoid and term.most)
                aims = resolved.aims if is_own or has_most else (resolved.owner,)
                (domains, there), itself = count(view.nodes, term.domain, aims), int(group.service in aims)
                counted = [other for aim in aims for other in members.get(aim, ())]
                rule = DomainRule(
                    "beside", domains, [at], counted, 0, there - (term.most or itself), self.OBJECTIVE, term.weight
                )
                if not term.avoid:
                    rule = rule._replace(form="few", counted_base=there - 1 - itself)
                elif has_most and (itself or not is_own):
                    applies = 1 if is_own else np.minimum(count(view.nodes, term.domain, [resolved.owner])[1], 1)
                    rule = rule._replace(form="over", bound=[], bound_base=applies)
                yield at, term, rule

    def groups_by_service(self) -> dict[api.ServiceId, list[int]]:
        """Return {service: indices of its groups}."""
        found: dict[api.ServiceId, list[int]] = {}
        for at, group in enumerate(self.groups):
            if group.service:
                found.setdefault(group.service, []).append(at)
        return found

    @staticmethod
    def count_by_domain(nodes: NodeTable, key: str, services: Sequence[api.ServiceId]) -> tuple[Counts | None, Counts]:
        """Return each node's domain for the topology key (None for `node.id`), and the services' tasks per domain."""
        tasks = sum(map(nodes.tasks_of, services), np.zeros(len(nodes), np.int32))
        if key == "node.id":
            return None, tasks
        domains = nodes.domain(key)[0]
        return domains, np.bincount(domains, tasks).astype(np.int32)

    def _term_rules(self, view: ClusterView, in_order: bool, is_running: bool) -> Iterator[DomainRule]:
        members = self.groups_by_service()

        def groups_of(services: Sequence[api.ServiceId]) -> list[int]:
            return [at for service in services for at in members.get(service, ())]

        # Merge the anti-affinity terms of one service and topology key into one rule, if they allow no matching task.
        avoided: dict[tuple[api.ServiceId, str, int, tuple[api.ServiceId, ...]], set[api.ServiceId]] = {}
        outside = {owner for service in members for owner in view.dependents.get(service, ()) if is_running} - {
            *members
        }
        for at, group in enumerate((*self.groups, *map(view.group_of, sorted(outside)))):
            for each in view.binding_terms(group):
                term = each.term
                if not term.hard or not (each.choices or term.is_about_tasks) or (each.choices and is_running):
                    continue
                if is_running and not term.avoid:
                    yield from (
                        [self._to_affinity_rule(view.nodes, each, members)] if each.owner == group.service else ()
                    )
                elif each.choices or not group.service or (not term.avoid and each.owner in each.aims):
                    self.frozen[[at, *groups_of([aim for choice in each.choices for aim in choice.aims])]] = True
                elif term.avoid:
                    key = each.owner, term.domain, each.allowed, each.aims if each.allowed else ()
                    avoided.setdefault(key, set()).update(each.aims)
                elif each.owner == group.service:
                    domains, there = self.count_by_domain(view.nodes, term.domain, each.aims)
                    counted = [other for other in groups_of(each.aims) if other < at or not in_order]
                    yield DomainRule("few", domains, [at], counted, 0, there - 1)
        for (owner, domain, allowed, _), aims in avoided.items():
            domains, there = self.count_by_domain(view.nodes, domain, sorted(aims))
            owners = self.count_by_domain(view.nodes, domain, [owner])[1]
            yield DomainRule("over", domains, groups_of([owner]), groups_of(sorted(aims)), owners, there - allowed)

    def _to_affinity_rule(
        self, nodes: NodeTable, term: ResolvedTerm, members: Mapping[api.ServiceId, list[int]]
    ) -> DomainRule:
        """Return the hard rule that keeps running tasks in a domain with their affinity partners.

        If the term matches only the service's own tasks, the rule keeps those tasks together instead.
        """
        aims, own = [aim for aim in term.aims if aim != term.owner], members.get(term.owner, [])
        (domains, there), (_, owners) = (
            self.count_by_domain(nodes, term.term.domain, each) for each in (aims, [term.owner])
        )
        counted = [at for aim in aims for at in members.get(aim, ())]
        if term.owner in term.aims and not (counted or there.any()):
            return DomainRule("together", domains, [], own, 0, owners)
        return DomainRule("few", domains, own, counted, owners, there - 1)


def _limit_rules(groups: Sequence[Group], view: ClusterView) -> Iterator[DomainRule]:
    """Yield hard rules for plugin limits, and for host ports and replica limits that several groups share."""
    ports: dict[tuple[str, int], list[int]] = {}
    replicas: dict[tuple[api.ServiceId, str], list[int]] = {}
    for at, group in enumerate(groups):
        for domains, room in view.domain_limits(group):
            yield DomainRule("over", domains, [], [at], 1, -room[: domains.max() + 1].clip(0, group.count))
        for port in group.host_ports:
            ports.setdefault(port, []).append(at)
        if group.max_replicas and (group.service or group.job):
            replicas.setdefault((group.service, "" if group.service else group.job), []).append(at)
    yield from (DomainRule("over", None, [], among, 1, -1) for among in ports.values() if len(among) > 1)
    for (service, _), among in replicas.items():
        if len(among) > 1:
            most = max(groups[at].max_replicas for at in among)
            yield DomainRule("over", None, [], among, 1, view.nodes.tasks_of(service) - most)
