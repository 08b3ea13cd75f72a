"""Strategy `make-room`: the fewest moves of running tasks after which waiting ones fit."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from swarmlab_strategies.rebalance.refusal_texts import format_count, format_names, shortage
from swarmlab_strategies.spread import Spread

from swarmlab.plugin import SECOND, ClusterView, Duration, Group, Move, Moves, Trigger, UnmovedService, resource_columns

from .proofs import not_searched
from .room_problem import RoomProblem
from .room_search import NEVER, RoomSearch, fixed_refusals, stay_reasons
from .solver_process import Solver, has_solver

#: Units for messages: {resource kind: (divisor, name of the unit)}
UNITS = {"cpu": (10**9, "CPUs"), "memory": (2**20, "MiB of memory")}


class _RoomPlan(NamedTuple):
    """The moves that make room for pending tasks, and how many tasks still do not fit afterwards."""

    moves: tuple[Move, ...]
    #: For each pending group, the number of tasks that still do not fit.
    missing: tuple[int, ...]
    #: Proven lower bound of `cost`.
    least: tuple[int, int]

    @property
    def cost(self) -> tuple[int, int]:
        """(tasks that still do not fit, number of moves). Lower is better."""
        return sum(self.missing), len(self.moves)


class MakeRoom(Spread):
    """Places tasks like `spread`, and moves as few running tasks as possible to make pending tasks fit.

    `swarmlab rebalance make-room SERVICE` and the rebalancer's setting `make-room` use it. It first searches for each
    waiting task the node that needs the fewest moves. Where fewer moves may be enough for all of them together,
    OR-Tools CP-SAT searches too, if it is installed, and proves a lower bound.

    Args:
        effort: Budget of CP-SAT for a plan, in deterministic seconds: each is about three seconds of a processor.
        cells: Maximum number of variables (pairs of service and node) for CP-SAT; larger problems skip it.
        seed: Seed of CP-SAT.
        wait: Maximum time in seconds that a plan of a live cluster waits for CP-SAT.
    """

    name = "make-room"
    aim = "none"
    is_stateless = True
    places_in_order = True

    def __init__(self, effort: float = 0.1, cells: int = 2000, seed: int = 0, wait: float = 5.0) -> None:
        super().__init__()
        self._cells = cells
        self._solver = Solver(self.name, effort, seed, Duration(round(wait * SECOND))) if has_solver() else None

    def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
        """Return moves after which as many as possible of the trigger's pending tasks fit.

        `imbalance_before` and `imbalance_after` are the numbers of pending tasks that do not fit.
        """
        waiting = [view.group_of(service, count) for service, count in trigger.waiting.items()]
        search = RoomSearch(view, trigger, frozenset(view.depended_services))
        plan, again = _search_plan(view, waiting, search), Duration(0)
        is_small = len(search.movable) * len(view.nodes) <= self._cells
        if self._solver is not None and is_small and plan.cost > plan.least:
            problem = RoomProblem(view, waiting, search)
            answer = self._solver.answer(problem.request(search), view)
            if answer is None:
                again = self._solver.retry_after(view.now)
            elif answer["counts"] is not None:
                plan = _better_plan(plan, problem, answer)
        left = [(group, missing) for group, missing in zip(waiting, plan.missing, strict=True) if missing]
        return Moves(
            moves=plan.moves,
            kept=tuple(
                UnmovedService(group.service, _explain(view, search.branch, trigger, group, missing))
                for group, missing in left
            ),
            imbalance_before=sum(group.count for group in waiting),
            imbalance_after=sum(plan.missing),
            bound=min(plan.least[1], len(plan.moves)),
            proof=not_searched("its search has reached its limit") if left and search.is_cut_short else None,
            again=again,
        )


def _search_plan(view: ClusterView, waiting: Sequence[Group], search: RoomSearch) -> _RoomPlan:
    """Return a greedy plan that makes room for one pending task at a time, the largest first."""
    missing, hopeless, bound = dict.fromkeys(range(len(waiting)), 0), 0, 0
    for at in sorted(missing, key=lambda at: (-_size(view, waiting[at]), at)):
        group = view.group_of(waiting[at].service)
        least = search.lower_bound(group, waiting[at].count)
        if least == NEVER:
            missing[at] = waiting[at].count
            hopeless += waiting[at].count
            continue
        bound = max(bound, least)
        for done in range(waiting[at].count):
            if not search.make_room(group):
                missing[at] = waiting[at].count - done
                break
    return _RoomPlan(search.moves, tuple(missing.values()), (hopeless, bound))


def _size(view: ClusterView, group: Group) -> float:
    """Return a task's dominant share: the largest fraction of any cluster resource that it reserves."""
    shares = (need / max(1, int(total.sum())) for _, total, _, need in resource_columns(group, view.nodes))
    return max(shares, default=0.0)


def _better_plan(plan: _RoomPlan, problem: RoomProblem, answer: Mapping[str, Any]) -> _RoomPlan:
    """Return the better of `plan` and the solver's answer, with the lower bound that the solver has proven."""
    missing = problem.missing(answer["counts"])
    goals = answer["goals"]
    if sum(missing) <= sum(plan.missing):
        moves = problem.plan_of(answer["counts"])
        found = None if moves is None else _RoomPlan(moves, missing, plan.least)
        plan = found if found is not None and found.cost < plan.cost else plan
    if len(goals) > 1 and goals[0]["value"] == sum(plan.missing):
        return plan._replace(least=(goals[0]["value"], max(plan.least[1], goals[1]["bound"])))
    return plan


def _explain(view: ClusterView, after: ClusterView, trigger: Trigger, group: Group, missing: int) -> str:
    """Return why `missing` tasks of the group still do not fit. `after`: the cluster after the planned moves."""
    nodes, refused = after.nodes, fixed_refusals(view, group)
    whose = f"{missing} of {format_count(group.count, 'task')}" if group.count > 1 else "the task"
    if refused.all():
        reasons = [shortage(refusal, refused, nodes) for refusal in view.refusals(group) if refusal.is_fixed]
        return f"no node can run it: {'; '.join(filter(None, reasons))}"
    for kind, total, free, need in resource_columns(group, nodes):
        # Shared devices are counted in thousandths.
        divisor, unit = UNITS.get(kind, (1000 if kind in group.reservation.devices else 1, kind))
        largest, rest = int(total[~refused].max()), int(np.maximum(free, 0)[~refused].sum())
        if need > largest:
            return f"no node is large enough: it needs {need / divisor:g} {unit}, the largest has {largest / divisor:g}"
        if need * missing > rest:
            wanted = f"{need * missing / divisor:g} {unit}"
            return f"there is not enough in total for {whose}: {wanted} needed, {rest / divisor:g} free"
    staying = [f"{service} ({why})" for service, why in stay_reasons(view, trigger, ~refused).items()]
    if staying:
        return f"there is enough in total for {whose}, but some tasks stay: {format_names(staying)}"
    return f"there is enough in total for {whose}, but no moves were found that bring it together on one node"
