"""Makes a plan: tells the strategy what may move, checks its moves, and arranges them in rounds."""

import random
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from types import MappingProxyType
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.manager.bystanders import constraints_of
from swarmlab.manager.constraint import unmet_constraints
from swarmlab.manager.moves import ORDER, START_FIRST, STOP_FIRST, TASK_GONE, max_unavailable, takes_service_down
from swarmlab.manager.node_losses import NodeLosses
from swarmlab.manager.orchestrator.slot_reconciler import blocking_reason
from swarmlab.manager.orchestrator.slots import ServiceContexts
from swarmlab.manager.rebalancer.notes import write_notes, write_shared_note, write_usage_note
from swarmlab.manager.rebalancer.preference_guard import PreferenceGuard
from swarmlab.manager.rebalancer.rules import ExcludedTasks, SlotRules, VettingContext
from swarmlab.manager.rebalancer.settings import with_settings
from swarmlab.manager.rebalancer.state import MoveBudget
from swarmlab.manager.scheduler.object_views import to_service_view, to_task_view
from swarmlab.manager.scheduler.pod_violations import find_pod_violations
from swarmlab.manager.scheduler.scheduler import SchedulerColumns
from swarmlab.manager.scheduler.view import SchedulerView
from swarmlab.manager.task_states import SlotKey, created_at, is_live, tasks_at
from swarmlab.plugin import (
    Host,
    Move,
    Moves,
    Placement,
    Strategy,
    UnmovedService,
)
from swarmlab.plugin.move_rules import ONE_REPLICA, ONLY_REPLICA
from swarmlab.store import Snapshot, apply

#: The most third nodes that are tried for one plan.
DETOURS = 32
#: Why moves that wait for each other are refused.
CIRCLE = api.Reason(
    "room",
    "the target cannot take it now: tasks that must leave first wait for this one, no third node has room, and none of "
    "their services may stop a task first",
)
_NONE_UNAVAILABLE = api.Reason("policy", "it would have to stop first, but the service allows no unavailable replica")
LEAVES_GAP = api.Reason(
    "policy",
    f"its only replica would stop first; the label {ORDER}={START_FIRST} says that two may run together, and "
    f"--allow {ONE_REPLICA} accepts the gap",
)


class PlanScope(NamedTuple):
    """The services and nodes that a plan may touch; if empty, all."""

    #: Move only tasks of these services.
    services: tuple[api.ServiceId, ...] = ()
    #: Move tasks only to or from these nodes.
    nodes: tuple[api.NodeId, ...] = ()
    #: Only repair violations of constraints.
    repair: bool = False
    #: Only make room for the waiting tasks of these services.
    room_for: tuple[api.ServiceId, ...] = ()
    #: In addition to the settings of these names.
    allow: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()
    #: Only empty these nodes; or only find the nodes that could go.
    empty: tuple[api.NodeId, ...] = ()
    spare: bool = False

    def widen(self, context: VettingContext) -> VettingContext:
        """Return the context with the rules of this scope. Raises `InvalidSpec` for a wrong `allow` or `shared`."""
        context = context._replace(emptied=frozenset(self.empty), finds_spare=self.spare)
        if not self.allow and not self.shared:
            return context
        before = context.state.settings
        more = {"allow": ",".join((before.allow, *self.allow)), "shared": ",".join((before.shared, *self.shared))}
        return context._replace(state=replace(context.state, settings=with_settings(before, more)))


EVERYTHING = PlanScope()


class VettedPlan(NamedTuple):
    """The plan of a strategy after all checks, with the moves and services left out. Nothing of it has begun."""

    strategy: str
    version: int
    #: In the order in which they begin.
    moves: tuple[Move, ...] = ()
    #: Services that the strategy leaves unbalanced.
    kept: tuple[UnmovedService, ...] = ()
    #: Moves of the strategy that are not made, with the reason.
    refused: tuple[Move, ...] = ()
    #: The least number of moves that leads to the same number of tasks on each node.
    bound: int = 0
    #: The imbalance before and after the moves, in the strategy's own unit.
    before: float = 0.0
    after: float = 0.0
    #: When the first task that had to stay for now may move; None if there is none.
    next_movable: api.Instant | None = None
    #: Errors of plugins and of the strategy.
    faults: tuple[api.PluginError, ...] = ()
    #: If more than 0, the strategy is still computing: request the plan again after this time.
    again: api.Duration = api.Duration(0)
    scope: PlanScope = EVERYTHING
    #: What a user has to know before the moves are made.
    notes: tuple[str, ...] = ()
    #: Of a plan that empties nodes, or finds spare ones.
    nodes: tuple[api.RebalanceNode, ...] = ()


class MoveChecks:
    """Checks of single moves that do not depend on free resources. Valid for one snapshot and instant."""

    def __init__(self, context: VettingContext) -> None:
        self._snapshot, self._trigger, self._now = context.snapshot, context.trigger, context.now
        self._flapping, self._emptied = context.flapping, context.emptied
        self._service_objections: dict[api.ServiceId, api.Reason | None] = {}
        self.rules = SlotRules(context)
        replicated = [service.id for service in self._snapshot.services() if service.spec.replicated is not None]
        self._service_contexts = ServiceContexts(self._snapshot, frozenset(replicated), context.now)

    def permanent_objection(self, move: Move) -> api.Reason | None:
        """Return why neither this task nor an equal one may make the move; None if one may."""
        snapshot = self._snapshot
        task = snapshot.task(move.task)
        service = snapshot.service(task.service_id) if task is not None else None
        slot = tasks_at(snapshot, SlotKey(task.service_id, task.slot)) if task is not None else ()
        service_context = self._service_contexts.get(service.id) if service is not None else None
        why = blocking_reason(move, slot, service_context, snapshot)
        if why or service is None:
            return why or TASK_GONE
        why = self._check_service(service)
        if not why and (target := snapshot.node(move.to)) is not None:
            why = self._check_target(service.id, target)
        if not why and move.order == STOP_FIRST and max_unavailable(service) < 1:
            why = _NONE_UNAVAILABLE
        return why

    def check_departure(self, move: Move) -> api.Reason | None:
        """Return why the task must stay, whatever the target; None if it may leave. `move.to` is empty."""
        task, service = self._snapshot.task(move.task), self._snapshot.service(move.service)
        if task is None or not is_live(task):
            return api.Reason("other", "it is still stopping")
        if service is None:
            return api.Reason("policy", "it belongs to no service, so nothing would replace it")
        why = self._check_service(service)
        if why in (None, ONLY_REPLICA):
            why = self.temporary_objection(move) or (why and LEAVES_GAP)
        if not why and move.order == STOP_FIRST and max_unavailable(service) < 1:
            why = _NONE_UNAVAILABLE
        why = why or self.permanent_objection(move)
        return why if why and why.code != "target" else None

    def _check_service(self, service: api.Service) -> api.Reason | None:
        if service.id not in self._service_objections:
            self._service_objections[service.id] = self.rules.check_service(to_service_view(service), self._trigger)
        return self._service_objections[service.id]

    def _check_target(self, service: api.ServiceId, node: api.Node) -> api.Reason | None:
        if node.id in self._flapping:
            return api.Reason("target", "the target is flapping")
        return self.rules.check_target(service, node)

    def check_rivals(self, move: Move, earlier: Iterable[Move] = ()) -> api.Reason | None:
        """Return which node that takes no moves Docker might choose in place of the target; None if there is none.

        Docker takes a node with the fewest tasks of the service. A temporary placement cannot exclude one that has
        such a task, since that task would be replaced. `earlier`: moves that are made before this one.
        """
        view, promise = self._snapshot, self.rules.promise_of(move.service)
        service = view.service(move.service)
        if service is None or not (promise.edits_placement or promise.removes_task):
            return None
        count = Counter(task.node_id for task in view.tasks_of(move.service) if is_live(task))
        for each in (each for each in earlier if each.service == move.service):
            count.update({each.source: -1, each.to: 1})
        # A removal does not exclude the source. In other plans, that has more tasks than the target.
        may_return = promise.removes_task and move.source in self._emptied
        count[move.source] -= 1
        for node in view.nodes() if promise.removes_task else filter(None, map(view.node, sorted(+count))):
            if (
                node.id != move.to
                and (may_return or node.id != move.source)
                and count[node.id] <= count[move.to]
                and api.node_takes_tasks(node)
                and self._check_target(move.service, node)
                and not unmet_constraints(constraints_of(service.spec.task), node)
            ):
                text = "Docker might choose {} instead, which takes no moves; "
                text += "'docker node update --availability pause {}' prevents that"
                return api.Reason("target", text, (api.node_name(node),) * 2)
        return None

    def temporary_objection(self, move: Move) -> api.Reason | None:
        """Return why this task must not make the move yet; None if it may."""
        task = self._snapshot.task(move.task)
        service = self._snapshot.service(move.service)
        if task is None or service is None:
            return TASK_GONE
        why = self.rules.check_task(to_task_view(task, self._now), to_service_view(service))
        return why or self.rules.check_return(move)

    def find_substitute(self, move: Move, planned: Collection[api.TaskId]) -> Move | None:
        """Return the same move with the newest equal task of the node that may make it; None if there is none."""
        tasks = [task for task in self._snapshot.tasks_of(move.service) if task.node_id == move.source]
        for task in sorted(tasks, key=lambda task: (-created_at(task), task.id)):
            other = replace(move, task=task.id, slot=task.slot)
            if task.id not in planned and not (self.permanent_objection(other) or self.temporary_objection(other)):
                return other
        return None


def plan_moves(
    context: VettingContext,
    host: Host,
    strategy: Strategy,
    scope: PlanScope = EVERYTHING,
    excluded: ExcludedTasks = MappingProxyType({}),
) -> VettedPlan:
    """Request moves from the strategy, check each, and arrange them. The same cluster gives the same plan."""
    snapshot, context = context.snapshot, scope.widen(context)
    checks, rules = MoveChecks(context), SlotRules(context, excluded)
    view = create_view(context, host, scope, rules)
    wanted = host.rebalance(view, context.trigger, strategy)
    moves = [with_task(move, snapshot, rules) for move in wanted.moves]
    within = [move for move in moves if not scope.nodes or {move.to, move.source} & set(scope.nodes)]
    # A strategy that places and moves tasks with a declared aim does not undo its own moves.
    # It cannot undo moves that make room either: the waiting tasks take that room.
    agrees = host.strategy.aim == "none" or (host.strategy is strategy and strategy.aim) or context.trigger.waiting
    placing = None if agrees else host.strategy
    vetting = MoveVetting(context, checks, view, host, placing)
    vetting.vet(within)
    # Detours have no effect on the result.
    whole = not vetting.refused and len(within) == len(moves)
    return VettedPlan(
        strategy=strategy.name,
        version=snapshot.version,
        moves=vetting.moves,
        kept=(*wanted.kept, *_find_unreplicated(scope, wanted, snapshot, rules)),
        refused=tuple(vetting.refused),
        bound=wanted.bound if whole else _bound(vetting.moves, view),
        before=wanted.imbalance_before,
        after=wanted.imbalance_after
        if whole
        else _imbalance_after(wanted, vetting.moves, context, host, strategy, scope),
        next_movable=min((at for at in (rules.next_movable, vetting.next_movable) if at is not None), default=None),
        faults=host.caller.pop_faults(),
        again=wanted.again,
        scope=scope,
        notes=(
            *write_notes(vetting.moves, snapshot, rules, context.now),
            *write_shared_note(snapshot, rules),
            *write_usage_note(view),
        ),
    )


def _find_unreplicated(
    scope: PlanScope, wanted: Moves, snapshot: Snapshot, rules: SlotRules
) -> Iterator[UnmovedService]:
    """Yield the mover's objection to each global service or job that the scope names. Strategies pass over these."""
    listed = {each.service for each in wanted.kept}
    for service in filter(None, map(snapshot.service, scope.services)):
        if (
            service.spec.replicated is None
            and service.id not in listed
            and (why := rules.promise_of(service.id).objection)
        ):
            yield UnmovedService(service.id, why)


def create_view(context: VettingContext, host: Host, scope: PlanScope, rules: SlotRules) -> SchedulerView:
    """Return the cluster with what may move: flapping nodes are `on_hold`, and `move_rules` has all rules."""
    columns = SchedulerColumns()
    columns.reset(context.snapshot)
    columns.losses, columns.on_hold = NodeLosses(context.losses), context.flapping
    # The version of the view is the seed: a plan that was shown is made again when it is requested.
    rng = random.Random(context.snapshot.version)
    view = columns.cluster_view(context.snapshot, context.now, rng, host, scope.services or None)
    view.move_rules = rules
    closed = rules.closed_nodes(view.nodes)
    if view.table.base.pod_services and not context.is_emptying:
        guard = PreferenceGuard(view)
        view.close_nodes(lambda group: [*(closed(group) if closed is not None else ()), *guard.refusals(group)])
    elif closed is not None:
        view.close_nodes(closed)
    return view


def with_task(move: Move, snapshot: Snapshot, rules: SlotRules) -> Move:
    """Return the move with the service, slot and node of its task, and with its order."""
    task = snapshot.task(move.task)
    assert task is not None, f"task {move.task} is gone in the middle of a plan"
    service = snapshot.service(task.service_id)
    return replace(
        move,
        order=rules.order_of(service) if service is not None else "",
        service=task.service_id,
        slot=task.slot,
        source=task.node_id,
        round=1,
        releases=False,
        outcome="waits",
        why="",
    )


class _Arrangement(NamedTuple):
    """Moves in rounds, and the cluster after them."""

    moves: tuple[Move, ...]
    view: SchedulerView
    #: Moves without room, with the reason.
    left: tuple[Move, ...] = ()


class MoveVetting:
    """Checks the moves of one plan, and arranges them."""

    def __init__(
        self, context: VettingContext, checks: MoveChecks, view: SchedulerView, host: Host, placing: Strategy | None
    ) -> None:
        self._context, self._checks, self._view, self._host = context, checks, view, host
        #: The strategy that places tasks, if it may undo the moves.
        self._placing = placing
        self._guard = PreferenceGuard(view)
        self._detours = 0
        #: {task that makes a detour or follows it: the move that was wanted}
        self._wanted: dict[api.TaskId, Move] = {}
        #: The moves of the plan, in their order.
        self.moves: tuple[Move, ...] = ()
        self.refused: list[Move] = []
        #: When the first refused move may be possible without any other change.
        self.next_movable: api.Instant | None = None

    def vet(self, wanted: Sequence[Move]) -> None:
        """Set `moves` and `refused`. If a task must stay for now, an equal task of its node moves in its place."""
        planned = {move.task for move in wanted}
        waiting: list[Move] = []
        state = self._context.state
        budget = MoveBudget(state.made, state.settings, self._context.now)
        done, has_pods = self._view, bool(self._view.table.base.pod_services)
        for move in wanted:
            why, outcome = self._checks.permanent_objection(move), "refused"
            if not why:
                why, outcome = self._checks.temporary_objection(move), "later"
                other = self._checks.find_substitute(move, planned) if why else None
                if other is not None:
                    planned.add(other.task)
                    move, why = other, None
            why = why or budget.exceeded_budget(move.service, move.source, move.to)
            why = why or self._checks.check_rivals(move, waiting)
            why = why or find_broken_rule(self._view, waiting, move)
            why = why or (None if self._context.is_emptying else self._guard.check(done, move))
            if why:
                self.refused.append(replace(move, outcome=outcome, why=why))
            else:
                budget.count_move(move.service, move.source, move.to)
                waiting.append(move)
                done = done.after(Moves(moves=(move,))) if has_pods else done
        if any(move.outcome == "later" for move in self.refused):
            frees_at = budget.frees_at or api.after(self._context.now, state.settings.window)
            self.next_movable = min(frees_at, self._checks.rules.next_movable or frees_at)
        while True:
            self._detours = 0
            found = self._arrange(tuple(waiting), self._view, 1, budget)
            undone = self._undone_by_placement(found)
            if not undone:
                break
            refused: dict[api.TaskId, Move] = {}
            for move in found.moves:
                if move.task in undone:
                    original = self._wanted.get(move.task, move)
                    refused[original.task] = replace(original, outcome="refused", why=undone[move.task])
            self.refused += refused.values()
            # Others may have counted on the room that these moves would have made.
            waiting = [move for move in waiting if move.task not in refused]
        self.moves = found.moves
        self.refused += found.left

    def _arrange(self, waiting: Sequence[Move], done: SchedulerView, number: int, budget: MoveBudget) -> _Arrangement:
        """Arrange moves in rounds. All new tasks of a round fit while the old ones still run.

        The next round uses the room that they leave. Limits on the number of tasks do not count a task that moves,
        unless the mover says so. If all moves wait for each other, one of them is made over a third node, or stops
        first.

        Args:
            waiting: The moves.
            done: The cluster after the earlier rounds.
            number: Number of the next round.
            budget: The budgets without the moves.
        """
        made: list[Move] = []
        while waiting:
            begun, left = list[Move](), list[Move]()
            branch = done
            for move in waiting:
                replaced = branch.with_replaced(move.task)
                why = _lack(replaced, move) or find_broken_rule(done, begun, move)
                if why:
                    left.append(replace(move, outcome="refused", why=why))
                else:
                    branch = replaced.after(_single_placement(replaced, move))
                    begun.append(replace(move, round=number))
            if not begun:
                found = self._find_detour(left, done, number, budget)
                return _Arrangement((*made, *found.moves), found.view, found.left)
            made += begun
            done = done.after(Moves(moves=tuple(begun)))
            waiting, number = [replace(move, outcome="waits", why="") for move in left], number + 1
        return _Arrangement(tuple(made), done)

    def _find_detour(
        self, waiting: Sequence[Move], done: SchedulerView, number: int, budget: MoveBudget
    ) -> _Arrangement:
        """Arrange moves that wait for each other, over a third node.

        One task goes to a node with room instead. Once there is room at its target, an equal task goes there from that
        node. So no task moves twice, but there is one move more.
        """
        nodes, planned = done.nodes, {*done.moved_tasks, *(move.task for move in waiting)}
        names = nodes.hostnames
        for move in waiting:
            room = done.capacity(done.group_of(move.service)) > 0
            target = _index(done, move.to)
            for third in np.flatnonzero(room & nodes.ready & ~nodes.on_hold).tolist():
                if self._detours == DETOURS or nodes.ids[third] in (move.source, move.to):
                    continue
                self._detours += 1
                there = (
                    f"makes room: {names[target]} has none until others have left, and {names[third]} can wait for it"
                )
                after = f"follows the equal task that came to {names[third]} while {names[target]} had no room"
                first = replace(move, to=nodes.ids[third], reason=there, outcome="waits", why="")
                second = self._checks.find_substitute(
                    replace(first, source=first.to, to=move.to, reason=after), planned
                )
                if (
                    second is None
                    or self._checks.permanent_objection(first)
                    or self._checks.temporary_objection(first)
                    or budget.exceeded_budget(second.service, second.source, second.to)
                    or self._guard.check(done, first)
                    or self._guard.check(done.after(Moves(moves=(first,))), second)
                ):
                    continue
                self._wanted[first.task] = self._wanted[second.task] = self._wanted.get(move.task, move)
                others = [replace(each, outcome="waits", why="") for each in waiting if each is not move]
                begun = replace(first, round=number)
                found = self._arrange((*others, second), done.after(Moves(moves=(begun,))), number + 1, budget)
                if any(each.task == second.task for each in found.moves):
                    return found._replace(moves=(begun, *found.moves))
        return self._find_release(waiting, done, number, budget)

    def _find_release(
        self, waiting: Sequence[Move], done: SchedulerView, number: int, budget: MoveBudget
    ) -> _Arrangement:
        """Arrange moves that wait for each other by stopping one task first, if its service allows that.

        The others use its room. Its new task starts once they have left the target. If its service is down until then,
        no other one may be.
        """
        for move in waiting:
            if self._detours == DETOURS or move.order != STOP_FIRST:
                continue
            self._detours += 1
            reason = f"{move.reason}; it stops first, since no node has room to wait"
            first = replace(move, round=number, releases=True, reason=reason, outcome="waits", why="")
            others = [replace(each, outcome="waits", why="") for each in waiting if each is not move]
            # The target counts the task from now on, so that no other move takes its place.
            found = self._arrange(others, done.after(Moves(moves=(first,))), number + 1, budget)
            down = [takes_service_down(each, self._context.snapshot) for each in (first, *found.moves)]
            if not (down[0] and any(down[1:])) and not _lack(found.view.without_tasks((move.task,)), move):
                return found._replace(moves=(first, *found.moves))
        sources = {move.source for move in waiting}
        return _Arrangement(
            (), done, tuple(replace(move, why=CIRCLE) if move.to in sources else move for move in waiting)
        )

    def _undone_by_placement(self, found: _Arrangement) -> dict[api.TaskId, api.Reason]:
        """Return {task: reason} of the moves that the placement strategy would undo.

        For each service, it places the moved tasks as if they were new, after all other moves. It must not put them
        back on the nodes that they come from. A strategy that spreads tasks has no aim for the only one of a service.
        """
        undone: dict[api.TaskId, api.Reason] = {}
        if self._placing is None:
            return undone
        for service in sorted({move.service for move in found.moves}):
            if self._placing.aim == "spread" and self._view.services[service].replicas < 2:
                continue
            own = [move for move in found.moves if move.service == service]
            branch = found.view.without_tasks(move.task for move in own)
            plan = self._host.would_place([branch.group_of(service, len(own))], branch)
            if plan is not None:
                undone |= _disputed(own, self._view, plan.placements, self._placing.name)
        return undone


def _disputed(
    moves: Sequence[Move], view: SchedulerView, placements: Iterable[Placement], strategy: str
) -> dict[api.TaskId, api.Reason]:
    """Return {task: reason} of the moves of one service that the placement strategy would not make."""
    nodes = view.nodes
    there = np.zeros(len(nodes), np.int64)
    for placement in placements:
        there[placement.nodes] += placement.counts
    planned = np.zeros(len(nodes), np.int64)
    sources = np.zeros(len(nodes), np.bool_)
    for move in moves:
        planned[_index(view, move.to)] += 1
        sources[_index(view, move.source)] = True
    back = np.where(sources, np.maximum(there - planned, 0), 0)
    excess = int(back.sum()) + len(moves) - int(there.sum())
    found: dict[api.TaskId, api.Reason] = {}
    for move in reversed(moves):
        if not excess:
            break
        at = _index(view, move.to)
        if there[at] < planned[at]:
            planned[at] -= 1
            excess -= 1
            kept = int(np.flatnonzero(back)[0]) if back.any() else None
            where = f"put it on {nodes.hostnames[kept]}" if kept is not None else "not place it at all"
            found[move.task] = api.Reason("placement", "{}, which places tasks, would {} itself", (strategy, where))
    return found


def _index(view: SchedulerView, node: api.NodeId) -> int:
    at = view.nodes.index(node)
    assert at is not None, f"node {node} is gone in the middle of a plan"
    return at


def _lack(branch: SchedulerView, move: Move) -> api.Reason | None:
    """Return why the target cannot take the task now; None if it can."""
    group, at = branch.group_of(move.service), _index(branch, move.to)
    if branch.capacity(group)[at] > 0:
        return None
    reasons = dict.fromkeys(refusal.reason for refusal in branch.refusals(group) if refusal.mask[at])
    return api.Reason("room", "the target cannot take it now: {}", (", ".join(reasons) or "no room",))


def find_broken_rule(done: SchedulerView, begun: Sequence[Move], move: Move) -> api.Reason | None:
    """Return which rule of another pod the move would break, after those that have begun; None if it breaks none."""
    if move.service not in done.depended_services:
        return None
    before = done.after(Moves(moves=tuple(begun)))
    branches = before, before.after(Moves(moves=(move,)))
    old, new = ([*find_pod_violations(each.table, each.node_of, move.service)] for each in branches)
    if len(new) <= len(old):
        return None
    broken = next(each for each in new if each not in old)
    return api.Reason("room", "it would break a rule of {}: {}", (broken.service_name, broken.reason))


def _single_placement(view: SchedulerView, move: Move) -> Placement:
    group, at = view.group_of(move.service), _index(view, move.to)
    return Placement(group.id, np.array([at], np.int64), np.array([1], np.int64))


def _imbalance_after(
    wanted: Moves, moves: Sequence[Move], context: VettingContext, host: Host, strategy: Strategy, scope: PlanScope
) -> float:
    """Return the imbalance that the strategy finds after the accepted moves alone."""
    if not moves:
        return wanted.imbalance_before
    snapshot = context.snapshot
    tasks = [(snapshot.task(move.task), move.to) for move in moves]
    groups = [(api.Update(replace(task, node_id=to)),) for task, to in tasks if task is not None]
    moved = context._replace(snapshot=apply(snapshot, groups, context.now, snapshot.version + 1).snapshot)
    rules = SlotRules(moved)
    return host.rebalance(create_view(moved, host, scope, rules), context.trigger, strategy).imbalance_before


def _bound(moves: Iterable[Move], view: SchedulerView) -> int:
    """Return how many tasks must leave their node for the same number of tasks per service and node."""
    changes: dict[tuple[api.ServiceId, int], int] = {}
    for move in moves:
        for node, count in ((move.source, -1), (move.to, 1)):
            key = move.service, _index(view, node)
            changes[key] = changes.get(key, 0) + count
    return sum(max(0, -change) for change in changes.values())
