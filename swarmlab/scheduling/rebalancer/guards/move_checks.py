"""Checks of single moves. The planner runs them, and the executor repeats them before a move begins."""

from collections import Counter
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move
from swarmlab.plugin.move_rules import ONE_REPLICA, ONLY_REPLICA
from swarmlab.scheduling.facts.constraint import unmet_constraints
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, is_live, tasks_at
from swarmlab.scheduling.moves import ORDER, START_FIRST, STOP_FIRST, TASK_GONE, max_unavailable
from swarmlab.scheduling.orchestrator.slot_reconciler import blocking_reason
from swarmlab.scheduling.orchestrator.slots import ServiceContexts
from swarmlab.scheduling.rebalancer.guards.bystanders import constraints_of
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules, VettingContext
from swarmlab.scheduling.scheduler.views.object_views import to_task_view

_NONE_UNAVAILABLE = api.Reason("policy", "it would have to stop first, but the service allows no unavailable replica")
ASLEEP = api.Reason("target", "the target has to boot first")
LEAVES_GAP = api.Reason(
    "policy",
    f"its only replica would stop first; the label {ORDER}={START_FIRST} says that two may run together, and "
    f"--allow {ONE_REPLICA} accepts the gap",
)


class MoveChecks:
    """Checks of single moves that do not depend on free resources. Valid for one snapshot and instant."""

    def __init__(self, context: VettingContext) -> None:
        self._snapshot, self._trigger, self._now = context.snapshot, context.trigger, context.now
        self._flapping, self._emptied = context.flapping, context.emptied
        self.rules = SlotRules(context)
        replicated = [service.id for service in self._snapshot.services() if service.spec.replicated is not None]
        self._service_contexts = ServiceContexts(self._snapshot, frozenset(replicated), context.now)

    def with_task(self, move: Move) -> Move:
        """Return the move with its service, slot, source node and order filled in, and its state reset."""
        task = self._snapshot.task(move.task)
        assert task is not None, f"task {move.task} is gone in the middle of a plan"
        service = self._snapshot.service(task.service_id)
        return replace(
            move,
            order=self.rules.order_of(service) if service is not None else "",
            service=task.service_id,
            slot=task.slot,
            source=task.node_id,
            round=1,
            releases=False,
            goes_ahead=False,
            outcome="waits",
            why="",
        )

    def permanent_objection(self, move: Move) -> api.Reason | None:
        """Return a refusal due to the task's state, its service or the target; None if there is none.

        Unlike after `temporary_objection`, no other task is tried in its place.
        """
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

    def check_departure(self, move: Move, *, has_passed: bool = False) -> api.Reason | None:
        """Return why the task must stay, whatever the target; None if it may leave. `move.to` is empty.

        `has_passed`: the task has already passed `check_task`, so that check is skipped.
        """
        task, service = self._snapshot.task(move.task), self._snapshot.service(move.service)
        if task is None or not is_live(task):
            return api.Reason("other", "it is still stopping")
        if service is None:
            return api.Reason("policy", "it belongs to no service, so nothing would replace it")
        why = self._check_service(service)
        if why in (None, ONLY_REPLICA):
            for_now = self.rules.check_pace(service) if has_passed else self.temporary_objection(move)
            why = for_now or (why and LEAVES_GAP)
        if not why and move.order == STOP_FIRST and max_unavailable(service) < 1:
            why = _NONE_UNAVAILABLE
        why = why or self.permanent_objection(move)
        return why if why and why.code != "target" else None

    def _check_service(self, service: api.Service) -> api.Reason | None:
        return self.rules.check_service(self.rules.view_of(service), self._trigger)

    def _check_target(self, service: api.ServiceId, node: api.Node) -> api.Reason | None:
        if node.id in self._flapping:
            return api.Reason("target", "the target is flapping")
        return self.rules.check_target(service, node)

    def check_rivals(
        self, move: Move, earlier: Iterable[Move] = (), excluded: Collection[api.NodeId] = ()
    ) -> api.Reason | None:
        """Return a refusal if Docker might put the new task on a forbidden node instead of the target; else None.

        Docker takes a node with the fewest tasks of the service. A temporary constraint cannot exclude a node that has
        such a task, since Docker would replace that task.

        `earlier`: moves that are made before this one. `excluded`: nodes that swarmlab's own hard rules forbid, which
        Docker does not enforce.
        """
        view = self._snapshot
        service = view.service(move.service)
        if service is None or not self.rules.is_moved_by_docker(move.service):
            return None
        count = Counter(task.node_id for task in view.tasks_of(move.service) if is_live(task))
        for each in (each for each in earlier if each.service == move.service):
            count.update({each.source: -1, each.to: 1})
        for node in filter(None, map(view.node, sorted(+count))):
            if (
                node.id not in (move.to, move.source)
                and count[node.id] <= count[move.to]
                and api.node_takes_tasks(node)
                and (node.id in excluded or self._check_target(move.service, node))
                and not unmet_constraints(constraints_of(service.spec.task), node)
            ):
                if node.id in excluded:
                    return api.Reason("rule", "Docker might choose {} instead, against a rule", (api.node_name(node),))
                text = "Docker might choose {} instead, which takes no moves; "
                text += "'docker node update --availability pause {}' prevents that"
                return api.Reason("target", text, (api.node_name(node),) * 2)
        return None

    def temporary_objection(self, move: Move) -> api.Reason | None:
        """Return a refusal that concerns this very task or ends with time, such as a cool-down; else None."""
        task = self._snapshot.task(move.task)
        service = self._snapshot.service(move.service)
        if task is None or service is None:
            return TASK_GONE
        why = self.rules.check_task(to_task_view(task, self._now), self.rules.view_of(service))
        return why or self.rules.check_return(move) or self.rules.check_pace(service)

    def find_substitute(self, move: Move, planned: Collection[api.TaskId]) -> Move | None:
        """Return the move with another task of the same service and source node; None if no such task may move.

        The newest task that is not in `planned` and passes all checks is chosen.
        """
        tasks = [task for task in self._snapshot.tasks_of(move.service) if task.node_id == move.source]
        for task in sorted(tasks, key=lambda task: (-created_at(task), task.id)):
            other = replace(move, task=task.id, slot=task.slot)
            if task.id not in planned and not (self.permanent_objection(other) or self.temporary_objection(other)):
                return other
        return None
