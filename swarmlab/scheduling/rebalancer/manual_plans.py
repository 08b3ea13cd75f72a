"""Manual plans: made on request, shown to the operator, and begun only if the cluster still gives the same plan."""

from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Move, ServiceView, Trigger
from swarmlab.plugin.move_rules import ONE_REPLICA, ONLY_REPLICA
from swarmlab.plugin_host.calls.caller import GROUP_HOOKS
from swarmlab.plugin_host.discovery.registry import MoveProposer
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.undone_calls import undo_calls
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.moves import is_healthy, load_promise
from swarmlab.scheduling.rebalancer.empty_nodes import (
    format_pause,
    is_open,
    plan_emptying,
    plan_spare,
    write_paused_note,
)
from swarmlab.scheduling.rebalancer.guards.mount_order import write_mount_order_note
from swarmlab.scheduling.rebalancer.guards.rules import UNREADABLE_IMAGE, SlotRules, why_closed
from swarmlab.scheduling.rebalancer.plan_execution import FAILED, MOVED, PlanExecution
from swarmlab.scheduling.rebalancer.planner import QUICK_STRATEGY, join_names, plan_moves
from swarmlab.scheduling.rebalancer.rebalancer import Rebalancer
from swarmlab.scheduling.rebalancer.room import MAKE_ROOM, find_waiting, plan_room
from swarmlab.scheduling.rebalancer.settings import AUTO, show_settings
from swarmlab.scheduling.rebalancer.short_nodes import MAX_TASKS
from swarmlab.scheduling.rebalancer.state import MoveBudget, PlanRecord
from swarmlab.scheduling.rebalancer.vetted_plan import PlanScope, VettedPlan
from swarmlab.scheduling.scheduler.views.object_views import to_service_view, to_task_view

#: Maximum number of check indices (store versions) for which the shown plans are kept.
MAX_SHOWN_PLANS = 32
#: Maximum number of differences that the error about a stale plan lists.
MAX_LISTED_DIFFERENCES = 5


class _ShownPlan(NamedTuple):
    """A plan that was returned to an operator: its request, and its moves as (task, target)."""

    strategy: str
    scope: PlanScope
    moves: tuple[tuple[api.TaskId, api.NodeId], ...]


class ManualPlans(Struct, eq=False):
    """Makes plans on request and validates orders to begin them.

    It belongs to one leader. The plans that it has shown are lost when the leader changes.
    """

    #: The strategies.
    host: Host
    #: The component whose state is read.
    rebalancer: Rebalancer
    #: {check index, which is the store version: the plans shown at that version}, oldest first.
    shown: OrderedDict[int, list[_ShownPlan]] = field(default_factory=OrderedDict)

    def plan(self, view: Snapshot, now: api.Instant, order: api.RebalanceOrder) -> api.RebalancePlan:
        """Return the plan for the cluster as it is now. It is a dry run, so the same cluster gives the same plan.

        Raises:
            NotFound: The service, node or strategy does not exist.
            Precondition: The strategy plans no moves, or contradicts the one that places tasks.
            PluginError: The strategy or a plugin failed.
        """
        scope = _scope(view, order)
        if scope.empty or scope.spare:  # No strategy proposes these moves.
            return self._show_plan(view, now, order, scope)
        proposers = self._find_proposers(order.strategy) if order.strategy else self.host.registry.proposers
        with undo_calls(self.host, proposers):
            return self._show_plan(view, now, order, scope)

    def _show_plan(
        self, view: Snapshot, now: api.Instant, order: api.RebalanceOrder, scope: PlanScope
    ) -> api.RebalancePlan:
        plan = self._make_plan(view, now, order.strategy, scope)
        if scope.spare:
            return to_api_plan(plan)
        seen = _ShownPlan(order.strategy, scope, _pairs(plan))
        known = self.shown.setdefault(plan.version, [])
        if seen in known:
            known.remove(seen)
        known.append(seen)
        while len(self.shown) > MAX_SHOWN_PLANS:
            self.shown.popitem(last=False)
        paused = () if scope.empty or scope.repair or scope.room_for else write_paused_note(view)
        gains = (*self._find_gains(view, now, plan), *self._find_usage_gains(view, now, plan))
        notes = (*plan.notes, *gains, *paused, *_write_update_note(view, plan))
        return to_api_plan(plan._replace(notes=notes))

    def validate_order(self, view: Snapshot, now: api.Instant, order: api.RebalanceOrder) -> VettedPlan:
        """Make the ordered plan again, and return it if it may begin now.

        If the order has a check index or lists its moves, the new plan must have the same moves.

        Raises:
            OutOfSequence: The cluster now leads to another plan. The message lists the differences.
            Precondition: The rebalancer is paused, halted or busy; or as for `plan`.
            NotFound, PluginError: As for `plan`.
        """
        term = self.rebalancer.term
        if term.state.blocking_reason:
            halted = "paused" if term.state.paused else "halted"
            raise api.Precondition(
                f"the rebalancer is {halted}: {term.state.blocking_reason}; 'swarmlab rebalance resume' ends that"
            )
        if term.executor.execution is not None:
            number = term.executor.execution.number
            raise api.Precondition(f"plan {number} is under way; 'swarmlab rebalance status' shows how far it is")
        if not term.executor.can_begin(now):
            raise api.Precondition("moves of an earlier leader's plan are under way; they end by themselves")
        strategy, scope = order.strategy, _scope(view, order)
        wanted: tuple[tuple[api.TaskId, api.NodeId], ...] | None = None
        if order.check_index:
            known = [each for each in self.shown.get(order.check_index, []) if scope.empty in ((), each.scope.empty)]
            if not known and not order.given:
                raise api.OutOfSequence(
                    f"check index {order.check_index}: this leader has no plan with it; "
                    "make a new plan, or send the moves of the plan"
                )
            if known:
                # Plans with other flags may have the same check index.
                strategy, scope, wanted = next((each for each in known[::-1] if each.scope == scope), known[-1])
        if order.given:
            wanted = tuple((move.task, move.target) for move in order.moves)
        plan = self._make_plan(view, now, strategy, scope)
        if wanted is not None and wanted != _pairs(plan):
            why = "; ".join(_differences(wanted, plan, view))
            raise api.OutOfSequence(f"the plan is stale, and nothing was done: {why}")
        for node in filter(None, map(view.node, scope.empty if plan.moves and term.mode == AUTO else ())):
            if is_open(node) and not why_closed(node):
                name, remedy = api.node_name(node), format_pause(view, node)
                raise api.Precondition(f"automatic moves would fill {name} again; type {remedy} first")
        return plan

    def status(self, now: api.Instant) -> api.RebalanceStatus:
        """Return the status of the rebalancer."""
        term = self.rebalancer.term
        state, nodes = term.state, term.triggers.arrivals
        executions = {
            execution.number: execution
            for execution in (*term.executor.executions, *term.executor.aside, term.executor.execution)
            if execution is not None
        }
        strategy, conflict = "", ""
        try:
            strategy = join_names(self.host.registry.find_proposers())
        except api.PluginError as error:
            conflict = str(error)
        advice = self.rebalancer.automatic.read_advice(now)
        return api.RebalanceStatus(
            mode=term.mode,
            strategy=strategy,
            conflict=conflict,
            paused=state.paused,
            holders=tuple(state.pauses.held),
            halted=state.halted,
            settings=show_settings(state.settings),
            budgets=MoveBudget(state.made, state.settings, now).usage(),
            suspects=nodes.flapping,
            flapping=tuple(api.FlappingNode(node, nodes.released_at(node)) for node in nodes.flapping),
            under_way=max((number for number, execution in executions.items() if execution.is_active), default=0),
            pending=self.rebalancer.automatic.has_pending_plan,
            plans=tuple(
                _report(record, executions.get(record.number)) for record in _all_records(state.plans, executions)
            ),
            failures=state.failures,
            moving=term.executor.is_busy,
            unknown_images=self._find_unknown_images(now),
            turns_end=state.turns_end if now < state.turns_end else None,
            arrived=nodes.arrived if term.is_automatic else {},
            advice=str(advice or ""),
            advice_note=advice,
        )

    def _find_unknown_images(self, now: api.Instant) -> tuple[api.ServiceId, ...]:
        """Return the services that cannot move only because their image cannot be inspected for volumes."""
        term = self.rebalancer.term
        context = term.vetting_context(Trigger("drift" if term.is_automatic else "manual"), now)
        view, rules = context.snapshot, SlotRules(context)

        def is_held(service: ServiceView) -> bool:
            task = next((task for task in view.tasks_of(service.id) if is_healthy(view, task)), None)
            why = rules.check_task(to_task_view(task, now), service) if task is not None else None
            return why == UNREADABLE_IMAGE and not rules.check_service(service, context.trigger)

        return tuple(service.id for service in view.services() if is_held(to_service_view(service)))

    def _find_gains(self, view: Snapshot, now: api.Instant, plan: VettedPlan) -> Iterator[str]:
        """Yield a note on how far the imbalance would fall if single-replica services were allowed to move, too."""
        if plan.strategy == QUICK_STRATEGY and any(str(ONLY_REPLICA) in each.reason for each in plan.kept):
            wider = self._make_plan(
                view, now, plan.strategy, plan.scope._replace(allow=(*plan.scope.allow, ONE_REPLICA))
            )
            if wider.after < plan.after:
                moves = count_of(len(wider.moves), "move")
                yield f"with --allow {ONE_REPLICA}, {moves} would lower the imbalance to {wider.after:.3g}"

    def _find_usage_gains(self, view: Snapshot, now: api.Instant, plan: VettedPlan) -> Iterator[str]:
        """Yield a note if `usage=on` would plan more moves. `usage=auto` reads usage only in simulations."""
        host, scope = self.host, plan.scope
        has_samples = host.hooks.usages or (host.usage_history and host.usage_history.source == "workers")
        if plan.strategy != QUICK_STRATEGY or scope.repair or scope.room_for or not has_samples:
            return
        # A user's strategy or plugin may have the built-in's name, but lack this method.
        measuring = getattr(self._find_proposers(plan.strategy)[0].source, "with_live_usage", lambda: None)()
        if measuring is None or sum(map(is_live, view.tasks())) > MAX_TASKS:
            return
        context = self.rebalancer.term.vetting_context(Trigger("manual", scope.nodes), now)
        moves = len(plan_moves(context, host, measuring, scope, explains_nodes=False).moves)
        if moves > len(plan.moves):
            yield (
                "usage=auto balances utilization only in simulations; started with "
                f"'--strategy {plan.strategy} --set usage=on', swarmlab would plan {count_of(moves, 'move')} here"
            )

    def _make_plan(self, view: Snapshot, now: api.Instant, name: str, scope: PlanScope) -> VettedPlan:
        context = self.rebalancer.term.vetting_context(
            Trigger("repair" if scope.repair else "manual", scope.nodes), now
        )
        if scope.empty or scope.spare:
            plan = (plan_spare if scope.spare else plan_emptying)(context, self.host, scope)
            if plan.faults:
                raise plan.faults[0]
            return plan
        proposers = self._find_proposers(name or (MAKE_ROOM if scope.room_for else ""))
        if scope.room_for or join_names(proposers) == MAKE_ROOM:
            waiting = find_waiting(view, self.host, scope.room_for)
            if not waiting:
                return VettedPlan(join_names(proposers), view.version)
            plan = plan_room(waiting[0], context, self.host, proposers, scope)
        else:
            plan = plan_moves(context, self.host, proposers, scope)
            if plan.strategy == join_names(self.host.registry.proposers):
                self.rebalancer.automatic.faults = plan.faults
        for fault in plan.faults:
            # A plugin error for one service is not raised if the plan has moves, or is limited to some services.
            if fault.hook not in GROUP_HOOKS or not (plan.moves or scope.services):
                raise fault
        for breaker in self.host.caller.breakers:
            if breaker.state == "open" and any(
                (one.name, one.hook) == (breaker.plugin, breaker.hook) for one in proposers
            ):
                kind = "strategy" if breaker.hook == "rebalance" else "plugin"
                raise api.Precondition(f"{kind} {breaker.plugin} is suspended after errors: {breaker.error}")
        return plan

    def _find_proposers(self, name: str) -> Sequence[MoveProposer]:
        registry = self.host.registry
        try:
            # A saved plan has the joined names of all configured proposers, such as "a+b". "" selects those proposers.
            return registry.find_proposers("" if name == join_names(registry.proposers) else name)
        except api.UnknownPlugin as error:
            raise api.NotFound(str(error)) from error
        except api.PluginError as error:
            raise api.Precondition(str(error)) from error


def _scope(view: Snapshot, order: api.RebalanceOrder) -> PlanScope:
    for service in (*order.services, *order.room_for):
        if view.service(service) is None:
            raise api.NotFound(f"service {service} not found")
    for node in (*order.nodes, *order.empty):
        if view.node(node) is None:
            raise api.NotFound(f"node {node} not found")
    services, nodes = tuple(sorted(set(order.services))), tuple(sorted(set(order.nodes)))
    empty = tuple(sorted(set(order.empty)))
    has_other_aim = services or nodes or order.repair or order.room_for or order.strategy not in ("", api.EMPTY_NODES)
    if bool(empty) + order.spare + bool(has_other_aim) > 1:
        raise api.InvalidSpec(
            "empty and spare cannot be combined with each other, or with any option except allow and shared"
        )
    return PlanScope(services, nodes, order.repair, order.room_for, order.allow, order.shared, empty, order.spare)


def _pairs(plan: VettedPlan) -> tuple[tuple[api.TaskId, api.NodeId], ...]:
    return tuple((move.task, move.to) for move in plan.moves)


def to_api_plan(plan: VettedPlan) -> api.RebalancePlan:
    """Convert the plan to its API message."""
    moves = [
        api.RebalanceMove(**_move_fields(move), gain=move.gain, cost=move.cost, order=move.order) for move in plan.moves
    ]
    kept = [api.RebalanceKept(service=each.service, reason=each.reason) for each in plan.kept]
    kept += [
        api.RebalanceKept(service=move.service, task=move.task, target=move.to, reason=str(move.why))
        for move in plan.refused
    ]
    return api.RebalancePlan(
        strategy=plan.strategy,
        check_index=plan.version,
        moves=tuple(moves),
        kept=tuple(kept),
        lower_bound=plan.bound,
        imbalance_before=plan.before,
        imbalance_after=plan.after,
        searching=plan.again > 0,
        notes=plan.notes,
        nodes=plan.nodes,
    )


def _write_update_note(view: Snapshot, plan: VettedPlan) -> Iterator[str]:
    """Yield a warning if following the plan's advice with `docker service update` would restart a service's tasks."""
    reasons = [(each.service, each.reason) for each in plan.kept] + [(each.service, each.why) for each in plan.refused]
    advice = " ".join(f"{api.name_of(service)} {why}" for key, why in reasons if (service := view.service(key)))
    services = (each for each in view.services() if load_promise(view, each.id).edits_placement)
    return write_mount_order_note(services if advice else (), advice)


def _differences(wanted: Sequence[tuple[api.TaskId, api.NodeId]], plan: VettedPlan, view: Snapshot) -> Iterable[str]:
    """Describe the first differences between the requested and the current plan."""
    planned = _pairs(plan)
    refusals = {move.task: move.why for move in plan.refused}
    refusals |= {each.task: each.reason for node in plan.nodes for each in node.kept}
    found = []
    for task, to in wanted:
        if (task, to) in planned:
            continue
        name = _name(task, view)
        other = next((target for each, target in planned if each == task), None)
        current = view.task(task)
        if current is None:
            found.append(f"task {task} is gone")
        elif not is_live(current):
            found.append(f"{name} is being stopped; its state is {current.status.state.name}")
        elif view.node(to) is None or not api.node_takes_tasks(view.node(to)):
            found.append(f"node {_node(to, view)} no longer takes tasks")
        elif current.node_id == to:
            found.append(f"{name} is on {_node(to, view)} already")
        elif other is not None:
            found.append(f"{name} now goes to {_node(other, view)}, not to {_node(to, view)}")
        else:
            found.append(
                f"{name} no longer goes to {_node(to, view)}: {refusals.get(task, 'the strategy does not move it')}"
            )
    requested = {task for task, _ in wanted}
    found += [f"{_name(task, view)} now goes to {_node(to, view)}" for task, to in planned if task not in requested]
    if not found:
        found = ["the order of its moves is different"]
    more = len(found) - MAX_LISTED_DIFFERENCES
    return [*found[:MAX_LISTED_DIFFERENCES], *([f"and {more} more differences"] if more > 0 else [])]


def _name(task_id: api.TaskId, view: Snapshot) -> str:
    task = view.task(task_id)
    if task is None:
        return f"task {task_id}"
    return f"{task.service_annotations.name}.{task.slot} ({task_id})"


def _node(node_id: api.NodeId, view: Snapshot) -> str:
    node: api.Node | None = view.node(node_id)
    return api.name_of(node) or node_id if node is not None else node_id


def _all_records(records: Iterable[PlanRecord], executions: dict[int, PlanExecution]) -> Sequence[PlanRecord]:
    """Return the records of all plans by number, including plans that are not saved yet."""
    known = {record.number: record for record in records}
    return [known[number] if number in known else executions[number].record for number in sorted({*known, *executions})]


def _report(record: PlanRecord, execution: PlanExecution | None) -> api.RebalanceReport:
    if execution is None:
        return api.RebalanceReport(**asdict(record))
    if execution.is_active:
        record = execution.record
    record = replace(record, moved=execution.count(MOVED), failed=execution.count(FAILED))
    results = tuple(
        api.RebalanceResult(
            **_move_fields(move),
            slot=move.slot,
            outcome=move.outcome,
            why=str(move.why),
            new_task=execution.new_tasks.get(place, api.TaskId("")),
        )
        for place, move in enumerate(execution.moves)
    )
    return api.RebalanceReport(**asdict(record), results=results)


def _move_fields(move: Move) -> dict[str, Any]:
    """Return the fields that all messages about a move have."""
    return {
        "task": move.task,
        "service": move.service,
        "source": move.source,
        "target": move.to,
        "reason": move.reason,
    }
