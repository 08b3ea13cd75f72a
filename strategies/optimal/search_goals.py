"""The goals of `optimal` as costs of a `SearchProblem`, for both placing and moving tasks."""

from collections.abc import Callable, Mapping, Sequence

import numpy as np

from swarmlab.plugin import (
    FAILURES,
    ClusterView,
    Counts,
    DomainRule,
    Floats,
    Ints,
    NodeContents,
    SearchProblem,
    ServiceId,
    StandaloneTasks,
)

from .label_spread import LabelSpread
from .objectives import COST, UNEVENNESS, BatchObjective

#: Maximum size (nodes x services) of the task count matrix that one call of `swarmlab_cost` receives.
MAX_COUNTS = 250_000
_OBJECTIVE = SearchProblem.OBJECTIVE
_LEVEL = _OBJECTIVE + 1


class SearchGoals:
    """Adds the goals of an objective to a local search problem, as tiers of costs. A higher tier takes precedence.

    Args:
        problem: A problem without costs.
        view: The cluster without the tasks of the problem.
        objective: The objective for the problem's groups.
    """

    def __init__(self, problem: SearchProblem, view: ClusterView, objective: BatchObjective) -> None:
        self._problem, self._view, self._nodes = problem, view, view.nodes
        self._members = problem.groups_by_service()
        #: {tier: name of its goal}, and {tier: the constant part of its value, which no placement changes}.
        self.names = {_OBJECTIVE: objective.name, _LEVEL: UNEVENNESS}
        self.constants = dict.fromkeys((problem.TIES, _OBJECTIVE, _LEVEL), 0.0)
        #: For each group, whether scores or weighted affinity terms apply to it.
        self.is_weighted = np.array([np.count_nonzero(each) > 0 for each in objective.scores])
        if self.is_weighted.any():
            problem.linear[_OBJECTIVE] = -np.array(objective.scores).T
        for at, _, rule in problem.list_weighted_rules(view):  # Matches the solver's `AffinityModel.costs`.
            problem.rules.append(rule)
            self.is_weighted[at] = True
        self._add_label_spreads(objective.label_spreads)
        failing = np.array([self._nodes.failures_of(group) >= FAILURES for group in problem.groups]).T
        if failing.any() and problem.home is None:  # Only for placing: moves never target such nodes anyway.
            self.names[tier := max(self.names) + 1] = "tasks on nodes where they fail"
            problem.linear[tier] = failing.astype(np.float64)
        if objective.name == COST:
            self._add_cost()
        elif objective.name == "pack":
            self._add_pack()
        else:
            problem.loads = list(objective.squares.loads)
            problem.node_cost = lambda nodes, load, _: objective.squares.find_costs(nodes, load)
            self._add_service_squares(_OBJECTIVE, objective.services)
        if objective.settings.levels_first:
            self._add_service_squares(_LEVEL, objective.leveled)

    def _add_label_spreads(self, spreads: Sequence[LabelSpread]) -> None:
        top = _LEVEL + 1 + max((spread.depth for spread in spreads), default=0)
        for spread in spreads:
            tier = top - spread.depth
            self._problem.rules.append(DomainRule("square", spread.domains, [], spread.among, 0, spread.running, tier))
            self.names[tier] = spread.goal

    def _add_service_squares(self, tier: int, services: Mapping[ServiceId, list[int]]) -> None:
        """Add the sum over services and nodes of (tasks of the service)^2."""
        problem = self._problem
        factors = problem.squares[tier] = np.zeros(len(problem.groups))
        for service, among in services.items():
            own = self._nodes.tasks_of(service).astype(np.int64)
            if len(among) > 1:
                problem.rules.append(DomainRule("square", None, [], among, 0, own, tier))
                continue
            factors[among[0]] = 1.0
            if np.count_nonzero(own):
                problem.linear.setdefault(tier, np.zeros(problem.limit.shape))[:, among[0]] += 2 * own
                self.constants[tier] += int(own @ own)

    def _add_pack(self) -> None:
        tasks = self._nodes.guests
        self._problem.loads = [np.ones(len(self._problem.groups))]
        self._problem.node_cost = lambda nodes, load, _: np.minimum(tasks[nodes] + load[0], 1.0)

    def _add_cost(self) -> None:
        view, problem = self._view, self._problem
        wanted = [(1, group.reservation.nano_cpus, group.reservation.memory_bytes) for group in problem.groups]
        problem.loads = list(np.array(wanted, np.float64).T)
        before = NodeContents.of(self._nodes, {})
        base = np.array([before.tasks, before.cpu, before.memory], np.float64)
        now = view.node_contents()
        # Row i of the counts belongs to group i, and other services follow. If a service has several groups, their
        # tasks are summed in the row of its first group.
        own = {problem.groups[among[0]].service_name: among[0] for among in self._members.values()}
        others = [name for name in now.rows if name not in own]
        rows = own | {name: at for at, name in enumerate(others, len(problem.groups))}
        held = np.zeros((len(self._nodes), len(problem.groups) + len(others) + 1), np.int32)
        held[:, list(rows.values())] = now.tasks_of(list(rows)).T
        further = [(among[0], at) for among in self._members.values() for at in among[1:]]
        totals = held.sum(axis=0)
        for among in self._members.values():
            totals[among[0]] += sum(problem.groups[at].count for at in among)
        size = max(1, MAX_COUNTS // held.shape[1])
        alone = [at for at, group in enumerate(problem.groups) if not group.service]
        standalone = now.standalone
        if alone:
            standalone = (standalone or StandaloneTasks.of(())).with_groups([problem.groups[at] for at in alone])

        def node_cost(nodes: Ints, load: Floats, count_tasks: Callable[[slice], Counts]) -> Floats:
            costs = []
            for part in (slice(first, first + size) for first in range(0, len(nodes), size)):
                counts, (tasks, cpu, memory) = held[nodes[part]], base[:, nodes[part]] + load[:, part]
                added = count_tasks(part)
                counts[:, : len(problem.groups)] += added
                for first, at in further:
                    counts[:, first] += counts[:, at]
                contents = NodeContents(
                    node=nodes[part],
                    tasks=tasks,
                    cpu=cpu,
                    memory=memory,
                    rows=rows,
                    counts=counts.T,
                    totals=totals,
                    full_names=now.full_names,
                    standalone=standalone and standalone.select(nodes[part], added[:, alone]),
                )
                costs.append(view.node_costs(contents))
            return np.concatenate(costs)

        problem.node_cost = node_cost
        if problem.home is None:
            self._add_service_squares(problem.TIES, self._members)
