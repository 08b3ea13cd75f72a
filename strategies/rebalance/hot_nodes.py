"""Relief of hot nodes: those whose measured CPU or memory lies far above the mean.

The replicas of a service use different amounts, so this step chooses single tasks. All other steps count equal ones.
"""

from collections.abc import Iterator
from functools import cached_property

import numpy as np

from swarmlab.plugin import WINDOW, Duration, Flags, Floats, Move, Moves, Placement, TaskId, TaskView

from .misplaced_tasks import RestoringPlan

#: Usage is the median of so many samples, or of `WINDOW` if that has more. A spike of half that time has no effect.
SAMPLES, MEDIAN = 12, 0.5
#: A task with fewer samples makes no node hot: many programs are busy while they start.
FEWEST_SAMPLES = 3
#: Shares of a node: the least distance of a hot one from the mean; how far a target must stay below the former share of
#: the source, so that noise moves nothing back; and the least relief that is worth a restart, unless all are tiny.
LEAST_EXCESS, MARGIN, LEAST_RELIEF = 0.05, 0.03, 0.01
#: Number of the least busy replicas that are tried for an exchange.
MOST_PARTNERS = 8
_RESOURCES = ("CPU", "memory")


class HotNodeRelief:
    """Moves tasks from the hottest node to cooler ones, as long as each service stays as level as it is.

    Args:
        plan: A plan without moves. It gets the reasons why tasks stay.
        slack: Allowed distance from the mean, as a share of it.
        min_age: Younger tasks do not move.
    """

    def __init__(self, plan: RestoringPlan, slack: float, min_age: int) -> None:
        self._plan, self._min_age = plan, min_age
        view = self._view = self._branch = plan.view
        nodes = self._nodes = view.nodes
        self._window = Duration(max(WINDOW, SAMPLES * view.usage_interval))
        usage = view.usage(None, MEDIAN, self._window)
        self._is_usable = usage.known & nodes.ready & (nodes.cpu_total > 0) & (nodes.memory_total > 0)
        #: A row for each node, and a column for each resource.
        self._total = np.array([nodes.cpu_total, nodes.memory_total], np.float64).T.clip(1)
        self._shares = np.array([usage.nano_cpus, usage.memory_bytes]).T / self._total
        weights = self._total * self._is_usable[:, None]
        mean = (self._shares * weights).sum(axis=0) / weights.sum(axis=0).clip(1)
        # In a full cluster, the limit stays below the size of a node.
        self._limit = np.minimum(mean + np.maximum(slack * mean, LEAST_EXCESS), np.maximum((1 + mean) / 2, mean))
        self._moves: dict[TaskId, Move] = {}

    @property
    def excess(self) -> float:
        """Sum of the nodes' shares above the limit."""
        return float((self._shares - self._limit)[self._is_usable].clip(0).sum())

    def find_moves(self) -> tuple[Move, ...]:
        """Return the moves, until no hot node has one."""
        is_open = np.repeat(self._is_usable[:, None], len(_RESOURCES), axis=1)
        while (excess := (self._shares - self._limit) * is_open).max(initial=0) > 0:
            source, resource = divmod(int(excess.argmax()), len(_RESOURCES))
            is_open[source, resource] = self._relieve(source, resource)
        return tuple(self._moves.values())

    @cached_property
    def _tasks(self) -> dict[str, list[TaskView]]:
        found: dict[str, list[TaskView]] = {}
        for task in self._view.all_tasks():
            found.setdefault(task.node_id, []).append(task)
        return found

    def _size_of(self, task: TaskView) -> Floats:
        own = self._view.task_usage(MEDIAN, self._window)[task.id]
        return np.array([own.nano_cpus, own.memory_bytes], np.float64)

    def _is_measured(self, task: TaskView) -> bool:
        """Return whether the task has enough samples. A plugin measures nodes, and may have none of tasks."""
        view = self._view
        return view.usage_source == "plugin" or view.task_usage(MEDIAN, self._window)[task.id].samples >= FEWEST_SAMPLES

    def _relieve(self, source: int, resource: int) -> bool:
        """Make the best move from a node, or else an exchange of two replicas. Return whether there is any."""
        tasks = [task for task in self._tasks.get(self._nodes.ids[source], ()) if task.id not in self._moves]
        unsure = sum(self._size_of(task)[resource] for task in tasks if not (task.active and self._is_measured(task)))
        share = self._shares[source, resource] - unsure / self._total[source, resource]
        if share <= self._limit[resource]:
            return False
        why = f"{self._nodes.hostnames[source]} uses {share:.0%} of its {_RESOURCES[resource]}"
        for task, target, other in self._list_steps(tasks, source, resource):
            self._move(task, source, target, why)
            if other is not None:
                self._move(other, target, source, f"changes places with a busier replica: {why}")
            return True
        return False

    def _list_steps(
        self, tasks: list[TaskView], source: int, resource: int
    ) -> Iterator[tuple[TaskView, int, TaskView | None]]:
        """Yield a task, its target, and the replica that comes from there, if any; the best first."""
        tasks = [task for task in tasks if task.service in self._view.services]
        gains = {task.id: self._compute_gains(self._size_of(task), source, resource) for task in tasks}
        tasks.sort(key=lambda task: -gains[task.id].max())
        for task in tasks:
            counts = self._branch.nodes.tasks_of(task.service)
            own = gains[task.id] * (counts < counts[source])
            if own.any() and (own := own * self._find_targets(task, source)).any():
                yield task, int(own.argmax()), None
        for task in tasks:
            others = [one for one in self._view.tasks_of(task.service) if one.node_id != task.node_id]
            for other in sorted(others, key=lambda one: self._size_of(one)[resource])[:MOST_PARTNERS]:
                target = self._nodes.index(other.node_id)
                if (
                    target is not None
                    and self._compute_gains(self._size_of(task) - self._size_of(other), source, resource)[target]
                    and self._find_targets(task, source)[target]
                    and self._find_targets(other, target)[source]
                ):
                    yield task, target, other

    def _compute_gains(self, size: Floats, source: int, resource: int) -> Floats:
        """Return for each target how much the squared shares fall if it takes this usage; 0 if it should not."""
        before, relief = self._shares[source], size / self._total[source]
        after, other = self._shares + size / self._total, 1 - resource
        is_good = self._is_usable & (after[:, resource] <= before[resource] - MARGIN)
        is_good &= after[:, other] <= np.maximum(self._limit[other], self._shares[:, other])
        is_good &= before[other] - relief[other] <= max(self._limit[other], before[other])
        is_good &= relief[resource] >= min(LEAST_RELIEF, before[resource] / (1 + self._nodes.tasks[source]))
        gains: Floats = relief[resource] * ((2 * before - relief) - (self._shares + after))[:, resource]
        gains[~is_good | (gains < 0)] = 0
        return gains.round(9)

    def _find_targets(self, task: TaskView, source: int) -> Flags:
        """Return the nodes to which the task may move, and which its preferences, choices and scores rank no lower."""
        view, service, nowhere = self._branch, self._view.services[task.service], np.zeros(len(self._nodes), np.bool_)
        if task.id in self._moves or task.age < self._min_age or not (task.active and self._is_measured(task)):
            return nowhere
        if why := self._plan.objection(service) or view.move_rules.task_exclusion(task, service):
            self._plan.unmoved.setdefault(service.id, why)
            return nowhere
        group = view.group_of(service.id)
        rest = view.after(Placement.of(group.id, -(np.arange(len(nowhere)) == source).astype(np.int64)))
        ranks, scores = view.ranks(group), rest.scores(group)
        targets: Flags = view.move_targets(task) & (ranks == ranks[source]) & (scores >= scores[source])
        for key in view.spread_preferences(group) if service.replicas > 1 else ():
            domains = self._nodes.domain(key)[0]
            targets &= domains == domains[source]
        return targets

    def _move(self, task: TaskView, source: int, target: int, why: str) -> None:
        move = self._moves[task.id] = Move(task.id, self._nodes.ids[target], why)
        self._branch = self._branch.after(Moves(moves=(move,)))
        self._shares[source] -= self._size_of(task) / self._total[source]
        self._shares[target] += self._size_of(task) / self._total[target]
