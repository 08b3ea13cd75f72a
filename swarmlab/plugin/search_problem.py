"""Problems for `LocalSearch`: how many tasks of each group each node holds, under which rules, and at what cost.

Costs have *tiers*. A higher tier is minimised without regard to lower ones. Those above `OBJECTIVE` are whole numbers.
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
    """A rule or cost in each domain, from two counters: B of bound tasks, and C of counted ones. Provisional."""

    #: "over": B x max(C, 0); "beside": B if C > 0; "few": B if C < 0; "square": C x C; "together": -C x C.
    form: Literal["over", "beside", "few", "square", "together"]
    #: Domain of each node; None: each node is one.
    domains: Ints | Counts | None
    #: Indices of the groups whose tasks add to B.
    bound: Sequence[int]
    #: Indices of the groups whose tasks add to C.
    counted: Sequence[int]
    #: B of each domain without the tasks of the problem.
    bound_base: Ints | Counts | int
    #: C of each domain without the tasks of the problem.
    counted_base: Ints | Counts | int
    #: None: a hard rule, whose value no step may raise.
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
    #: What each node has for all of these tasks, with a row for each resource.
    free: Floats
    #: Most tasks of each group on each node.
    limit: Counts
    #: Groups whose tasks stay as they are.
    frozen: Flags
    #: Hard rules and costs per topology domain.
    rules: list[DomainRule] = field(default_factory=list)
    #: Amounts that one task of each group adds to its node, for `node_cost`.
    loads: Sequence[Floats] = ()
    #: Returns the costs of candidates from their nodes, their sums of `loads`, and a function for their tasks.
    node_cost: Callable[[Ints, Floats, Callable[[slice], Counts]], Floats] | None = None
    #: {tier: cost of one task of each group on each node}
    linear: dict[int, Floats] = field(default_factory=dict)
    #: {tier: factor of each group's squared tasks on a node}
    squares: dict[int, Floats] = field(default_factory=dict)
    #: Where the tasks run now.
    home: Counts | None = None
    #: Cost of each task that ends up away from `home`.
    price: float = 0.0
    #: The factor of `price` for each group. Since plugin API 1.4.
    price_factors: Floats | float = field(default=1.0, kw_only=True)
    #: Whether a task may only go to a node with fewer tasks of its group.
    keeps_level: bool = False
    #: Scores of each group's task that stays on a node, and of one that arrives. No task goes to a lower one, unless
    #: that levels its group under `keeps_level`.
    scores: tuple[Floats, Floats] | None = None

    @classmethod
    def of_resources(
        cls, groups: Sequence[Group], nodes: NodeTable, limits: Sequence[Ints], held: Counts | None = None
    ) -> SearchProblem:
        """Return a problem with the resources as its only rule. `held`: those of its tasks that `nodes` includes."""
        wanted = [group.reservation for group in groups]
        rows = [
            ([each.nano_cpus for each in wanted], nodes.cpu_free),
            ([each.memory_bytes for each in wanted], nodes.memory_free),
        ]
        kinds = sorted({kind for each in wanted for kind in each.generic})
        rows += (([each.generic.get(kind, 0) for each in wanted], nodes.generic_free(kind)) for kind in kinds)
        # The devices of a family count as one amount, so a plan may still fail on a single device.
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

        Groups with other hard terms are frozen: ranked choices, and affinity to their own service. `in_order`: tasks
        count for the affinity of later groups only, as in a plan of placements.
        """
        problem = cls.of_resources(groups, view.nodes, [cls.find_limit(group, view) for group in groups])
        problem.add_hard_rules(view, in_order=in_order)
        return problem

    @staticmethod
    def find_limit(group: Group, view: ClusterView) -> Ints:
        """Return `view.node_capacity(group)`, from the cache of `view.capacity` if both are the same."""
        return view.capacity(group) if view.are_independent([group]) else view.node_capacity(group)

    def add_hard_rules(self, view: ClusterView, *, in_order: bool = False, is_running: bool = False) -> None:
        """Add the limits and hard terms on a view without the tasks. `is_running`: other tasks may depend on them."""
        self.rules += (*_limit_rules(self.groups, view), *self._term_rules(view, in_order, is_running))

    def list_weighted_rules(self, view: ClusterView) -> Iterator[tuple[int, Term, DomainRule]]:
        """Yield (group, term, cost) for each term about tasks that scores, on a view without the tasks of the problem.

        These are the weighted terms, and hard ones of other services to be with the group.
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
        """Return `DomainRule.domains` for a term's domain, and the tasks of the services in each one."""
        tasks = sum(map(nodes.tasks_of, services), np.zeros(len(nodes), np.int32))
        if key == "node.id":
            return None, tasks
        domains = nodes.domain(key)[0]
        return domains, np.bincount(domains, tasks).astype(np.int32)

    def _term_rules(self, view: ClusterView, in_order: bool, is_running: bool) -> Iterator[DomainRule]:
        members = self.groups_by_service()

        def groups_of(services: Sequence[api.ServiceId]) -> list[int]:
            return [at for service in services for at in members.get(service, ())]

        # All terms of a service that allow no task in a domain are one rule.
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
                    yield from [self._to_tie(view.nodes, each, members)] if each.owner == group.service else ()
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

    def _to_tie(self, nodes: NodeTable, term: ResolvedTerm, members: Mapping[api.ServiceId, list[int]]) -> DomainRule:
        """Return the rule that keeps running tasks with their partners; or together, if they are their only ones."""
        aims, own = [aim for aim in term.aims if aim != term.owner], members.get(term.owner, [])
        (domains, there), (_, owners) = (
            self.count_by_domain(nodes, term.term.domain, each) for each in (aims, [term.owner])
        )
        counted = [at for aim in aims for at in members.get(aim, ())]
        if term.owner in term.aims and not (counted or there.any()):
            return DomainRule("together", domains, [], own, 0, owners)
        return DomainRule("few", domains, own, counted, owners, there - 1)


def _limit_rules(groups: Sequence[Group], view: ClusterView) -> Iterator[DomainRule]:
    """Yield the limits of plugins, and those that several groups share: host ports, and replicas on a node."""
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
