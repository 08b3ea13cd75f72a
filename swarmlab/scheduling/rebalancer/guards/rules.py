"""The rules that keep a move from doing harm. They are the same for every mover.

| harm | rule | where |
|---|---|---|
| data stays behind | a task with local data stays, also with a volume of its image | `MoveRules.check_task` |
| data may stay behind unnoticed | a task whose image cannot be read stays | `check_task` |
| another version starts | on a Docker Swarm, a task whose image has no digest stays | `check_task` |
| clients lose the address | a task whose address belongs to its node stays | `check_task` |
| two writers | a task with a writable mount stops first | `order_of` |
| work is lost | a job stays | `check_service`, `check_task` |
| the mover cannot keep the order | the task stays | `check_service` |
| the mover's writes stop other tasks | the task stays | `check_task`, `check_target` |
| a failure is repeated | the node takes no further move of the service | `closed_nodes` |
| the new task fails as others did | no move goes to a node where the service's tasks keep failing | `closed_nodes` |

`PlanExecutor` enforces the rest: the `delay` and `monitor` of a service, and its running replicas. The budgets, which
limit the number of moves, are in `state.py` beside the moves that they count.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from difflib import get_close_matches
from functools import cached_property, lru_cache, partial
from itertools import pairwise
from types import MappingProxyType
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import is_pinned
from swarmlab.api.quantities import format_duration
from swarmlab.formats.kubernetes.rules import pod_rules
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Group, Move, MoveRules, NodeTable, Refusals, ServiceView, TaskView, Trigger
from swarmlab.plugin.decisions import RefusalKind
from swarmlab.plugin.move_rules import (
    JOBS,
    NODE_ADDRESS,
    NOT_REPLICATED,
    ONE_REPLICA,
    ONLY_REPLICA,
    UNKNOWN_IMAGE,
    UNPINNED_IMAGE,
    VOLUMES,
    split_list,
)
from swarmlab.scheduling.allocator.carriers import count_engines
from swarmlab.scheduling.facts.mounts import find_engine_socket, find_local_volumes, find_shared_writes
from swarmlab.scheduling.facts.node_availability import read_traits
from swarmlab.scheduling.facts.task_states import SlotKey, created_at, ended_at, has_stopped, tasks_at
from swarmlab.scheduling.moves import (
    MAX_UNAVAILABLE,
    ORDER,
    START_FIRST,
    STOP_FIRST,
    MovePromise,
    load_promise,
    promise_id,
    running_since,
    update_order,
)
from swarmlab.scheduling.rebalancer.guards.bystanders import (
    explain_node_write,
    explain_pause,
    find_bystander,
    find_changed_overlay,
    find_displaced,
    find_misplaced_sibling,
    has_siblings,
    needs_mark,
)
from swarmlab.scheduling.rebalancer.guards.carried_checks import carry_by_node, carry_by_service
from swarmlab.scheduling.rebalancer.state import MoveRecord, RebalancerState
from swarmlab.scheduling.scheduler.columns.derived_facts import DerivedFacts
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.views.object_views import to_service_view, to_task_view
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns

#: A service that waits this long before each restart is a periodic job.
JOB_RESTART_DELAY = api.Duration(15 * api.MINUTE)
#: A task that is restarted only after a failure counts as a server once it has run for this long.
SERVER_AGE = api.Duration(24 * api.HOUR)
#: Label of the services that swarm-cronjob starts.
_CRON_LABEL = "swarm.cronjob.enable"
#: Prefixes of the labels that make a reverse proxy route requests to a service.
_PROXY_LABELS = ("traefik.", "caddy")
#: Network drivers that tie a task's address to its node: it is the node's own, or allocated by that node.
NODE_NETWORKS = ("host", "macvlan", "ipvlan")
#: {service label that controls moves: its valid values; empty: not checked against a list}
_LABELS = {
    MoveRules.POLICY: (),
    MoveRules.STATEFUL: (),
    MoveRules.SHARED: (),
    MoveRules.ALLOW: (ONE_REPLICA, VOLUMES, JOBS, UNKNOWN_IMAGE, UNPINNED_IMAGE, NODE_ADDRESS),
    ORDER: (START_FIRST, STOP_FIRST),
    MAX_UNAVAILABLE: (),
    f"{MoveRules.POLICY}.return": (),
}
_JOB_REMEDY = f"{MoveRules.ALLOW}={JOBS} lets it move, and begin again"

#: An automatic plan waits at most this long for the `delay` or `monitor` of one service while others could move.
LONG_WAIT = api.Duration(10 * api.SECOND)

#: Automatic plans refuse moves whose `delay` or `monitor` would separate tasks from their affinity partners this long.
MAX_SEPARATION = api.Duration(10 * api.MINUTE)

RESTING = api.Reason("recent", "its service waits for the delay or monitor of an earlier move")
IN_TURN = api.Reason("recent", "it is the only replica, and waits while nodes are restarting in turn")
JUST_DEPLOYED = api.Reason(
    "recent", "it is the only replica, and no node has changed since Docker placed it; 'rebalance apply' moves it"
)
UNREADABLE_IMAGE = api.Reason(
    "volume",
    "its image cannot be read, and may declare a volume, so it stays; pull the image on the manager of a Docker Swarm, "
    f"or accept the risk with --allow {UNKNOWN_IMAGE} or the label {MoveRules.ALLOW}={UNKNOWN_IMAGE}",
)
NO_DIGEST = api.Reason(
    "policy",
    "its image has no digest, so another node may have another version under that tag; "
    f"--allow {UNPINNED_IMAGE} or the label {MoveRules.ALLOW}={UNPINNED_IMAGE} lets it move",
)


class VettingContext(NamedTuple):
    """What moves are vetted against, besides the strategy's view."""

    snapshot: Snapshot
    state: RebalancerState
    trigger: Trigger
    #: Flapping nodes.
    flapping: Collection[api.NodeId]
    now: api.Instant
    #: Nodes that have joined or returned less than `return-wait` ago.
    arrived: Collection[api.NodeId] = ()
    #: Recent failures of tasks and losses of nodes, for `NodeTable.failures_of` and `NodeTable.suspect`.
    history: FailureHistory = FailureHistory()
    #: The only services whose tasks may move; empty: all.
    services: Collection[api.ServiceId] = ()
    #: Nodes that the plan empties.
    emptied: Collection[api.NodeId] = ()
    #: The plan only finds spare nodes. It assumes that all owners have opted in.
    finds_spare: bool = False
    #: Node columns and caches that earlier plans have built; None: compute everything anew.
    columns: SchedulerColumns | None = None
    #: When a node, a setting or the leader last changed. A single replica that Docker placed later is not stopped for
    #: an automatic move. None: that rule is off, since usage or a timer may have caused the plan.
    since: api.Instant | None = None

    @property
    def is_emptying(self) -> bool:
        """Whether the plan empties nodes or finds spare nodes. Cool-downs and preferences do not apply then."""
        return bool(self.emptied) or self.finds_spare


#: {task that must not move: reason}
ExcludedTasks = Mapping[api.TaskId, api.Reason]


class _ServiceChecks(NamedTuple):
    """Cached check results for one service, which do not depend on the time."""

    promise: MovePromise
    #: The service as it is stored. A plugin may also pass a modified copy, whose results are not cached.
    service: ServiceView | None
    #: {whether the plan is manual: result of `check_service`}
    objections: dict[bool, api.Reason | None]
    #: {slot: (task, its node)}, for the last task of each slot that has passed `_check_spec`.
    harmless: dict[int, tuple[api.Task, api.Node]]


class _NodeChecks(NamedTuple):
    """Cached check results for one node, which do not depend on other nodes or their tasks."""

    #: Which task Docker would stop if the node were updated (`find_bystander`); empty if none.
    bystander: str
    #: Whether a task on the node has local data. If not, `find_displaced` can be skipped.
    has_data: bool


class SlotRules(MoveRules):
    """Decides which tasks may move at one instant, by labels, specs, the mover's promise, and the slots' past moves."""

    def __init__(self, context: VettingContext, excluded: ExcludedTasks = MappingProxyType({})) -> None:
        state = context.state
        self._snapshot, self._settings, self._now = context.snapshot, state.settings, context.now
        self._excluded, self._context = excluded, context
        self.trigger = context.trigger
        self._is_requested = context.trigger.kind in self.ON_DEMAND
        self.allowed, self.shared = split_list(state.settings.allow), split_list(state.settings.shared)
        #: The earliest time at which a task that was refused temporarily may move; None if there was no such task.
        self.next_movable: api.Instant | None = None
        #: The last move of each (service, slot); and its last move away from each node.
        self._last: dict[tuple[api.ServiceId, int], MoveRecord] = {}
        self._last_from: dict[tuple[api.ServiceId, int], dict[api.NodeId, MoveRecord]] = {}
        self._delay_ends: dict[api.ServiceId, list[api.Instant]] = {}
        self._made: dict[api.ServiceId, list[MoveRecord]] = {}
        for move in () if context.is_emptying else state.made:
            self._made.setdefault(move.service, []).append(move)
            if move.rests_until > context.now + LONG_WAIT:
                self._delay_ends.setdefault(move.service, []).append(move.rests_until)
            self._last[move.service, move.slot] = move
            if not (move.undone or move.may_return):
                self._last_from.setdefault((move.service, move.slot), {})[move.source] = move
        #: {service: {target node, or "" for all nodes: why a move there has failed}}
        self._failures: dict[api.ServiceId, dict[api.NodeId, str]] = {}
        for failure in state.failures:
            self._failures.setdefault(failure.service, {})[failure.target] = failure.why
        #: {service: {node where its tasks have failed repeatedly: until when the scheduler avoids that node}}
        self._faulty = context.history.find_faulty(context.snapshot, context.now)
        self._arrived = () if self._is_requested else context.arrived
        self._facts = context.columns.facts if context.columns else DerivedFacts()
        #: Cache key: all inputs of the service checks besides the store.
        self._scope = state.settings, state.failures, context.services, context.emptied, context.finds_spare
        view = context.snapshot
        self._shares_images = self._facts.get("shares images", partial(_shares_images, view), view.table(api.Node))
        self._services: dict[api.ServiceId, _ServiceChecks] = carry_by_service(
            self._facts, "service checks", view, self._scope
        )
        #: Caches of the tasks that Docker would disturb if the mover updated a node, paused a node, or moved a service
        #: off a node.
        self._nodes: dict[api.NodeId, _NodeChecks] = carry_by_node(self._facts, "node checks", view)
        self._displaced: dict[api.NodeId, set[api.ServiceId]] = self._facts.get("displaced", dict, view)
        self._effects: dict[tuple[api.ServiceId, api.NodeId], api.Reason | None] = {}

    # --- services

    def _checks_of(self, service: api.ServiceId) -> _ServiceChecks:
        """Return the cached check results for the service. An earlier plan's results are reused if no input changed."""
        if service not in self._services:
            view, context = self._snapshot, self._context
            facts, stored = self._facts.of(view, api.Service, service), view.get(api.Resource, promise_id(service))
            promise = facts.get("promise", partial(load_promise, view, service), stored)
            promise = (context.finds_spare and promise.if_opted_in) or promise
            # Only the refusal of an order reads the tasks, to name a volume.
            tasks = view.tasks_of(service) if promise.refused_orders else ()
            found = view.service(service)
            if not self._shares_images and _has_tag_only(found):
                promise = replace(promise, has_unpinned_image=True)

            def create() -> _ServiceChecks:
                return _ServiceChecks(promise, to_service_view(found) if found else None, {}, {})

            self._services[service] = facts.get("checks", create, found, promise, tasks, self._scope)
        return self._services[service]

    def promise_of(self, service: api.ServiceId) -> MovePromise:
        """Return the mover's promise for the service."""
        return self._checks_of(service).promise

    def view_of(self, service: api.Service) -> ServiceView:
        """Return the cached `ServiceView` of a service of the snapshot."""
        view = self._checks_of(service.id).service
        assert view is not None, f"the snapshot has no service {service.id}"
        return view

    def allows(self, service: ServiceView, what: str) -> bool:
        """Return whether a label or setting gives the service the allowance `what`, such as "one-replica".

        When nodes are emptied, a single replica may move without it, unless the mover would stop that replica first.
        """
        stored = self._snapshot.service(service.id) if what == ONE_REPLICA and self._context.is_emptying else None
        if stored and (self.order_of(stored) == START_FIRST or STOP_FIRST in self.promise_of(stored.id).refused_orders):
            return True
        return super().allows(service, what)

    def check_service(self, service: ServiceView, trigger: Trigger) -> api.Reason | None:
        _, stored, objections, _ = self._checks_of(service.id)
        if service != stored:
            return self._check_service(service, trigger)
        is_requested = trigger.kind in self.ON_DEMAND
        if is_requested not in objections:
            objections[is_requested] = self._check_service(service, trigger)
        return objections[is_requested]

    def _check_service(self, service: ServiceView, trigger: Trigger) -> api.Reason | None:
        if self._context.services and service.id not in self._context.services:
            return api.Reason("policy", "the plan is for other services")
        why, found = super().check_service(service, trigger), self._snapshot.service(service.id)
        if why == NOT_REPLICATED and (objection := self.promise_of(service.id).objection):
            return api.Reason("policy", "{}", (objection,))
        if why not in (None, ONLY_REPLICA) or found is None:
            return why
        is_requested, promise = trigger.kind in self.ON_DEMAND, self.promise_of(service.id)
        if mistake := _find_label_mistake(found):
            return api.Reason("policy", "{}", (mistake,))
        if not self.allows(service, JOBS) and (sign := _find_job_sign(found)):
            return api.Reason("policy", "it is a job: {}; {}", (sign, _JOB_REMEDY))
        if promise.objection:
            return api.Reason("policy", "{}", (promise.objection,))
        refusal = promise.refused_orders.get(self.order_of(found)) if promise.refused_orders else None
        if why and not (refusal and promise.edits_placement):
            return why
        if refusal:
            refusal += f"; as the only replica, it also needs --allow {ONE_REPLICA}" if why else ""
            return self._find_local_data(service) or api.Reason("policy", "{}", (refusal,))
        if failure := self._failures.get(service.id, {}).get(api.NodeId("")):
            return api.Reason("policy", "a move has failed: {}; 'swarmlab rebalance resume' allows another", (failure,))
        if self._settings.only_labelled and not is_requested and self.POLICY not in service.labels:
            return api.Reason("policy", "only services with the label {}=auto move by themselves", (self.POLICY,))
        if promise.only_on_request and not is_requested:
            return api.Reason("recent", "{}", (promise.only_on_request,))
        return None

    def check_pace(self, service: api.Service) -> api.Reason | None:
        """Return `RESTING` if an automatic plan would wait over `LONG_WAIT` for the service's `delay` or `monitor`."""
        ends = () if self._is_requested else sorted(self._delay_ends.get(service.id, ()))
        if not (ends and 0 < (most := move_parallelism(service, self._snapshot)) <= len(ends)):
            return None
        self._postpone(ends[-most])
        return RESTING

    def may_postpone_move(self, service: api.ServiceId) -> bool:
        """Return whether checking the service's moves may set `next_movable`, due to a delay or a failing node."""
        return service in self._delay_ends or service in self._faulty

    def check_parting(self, service_id: api.ServiceId, earlier: int) -> api.Reason | None:
        """Return a refusal if one more move of a service with affinity partners would separate them for too long.

        `earlier` is the number of the service's moves that the plan already has. Only automatic plans are limited.
        """
        service = self._snapshot.service(service_id)
        if service is None or self._is_requested or not (most := move_parallelism(service, self._snapshot)):
            return None
        update = api.update_config(service.spec)
        if earlier // most * max(update.delay, update.monitor or 0) < MAX_SEPARATION:
            return None
        text = "its delay or monitor could part tied tasks for {}; more parallelism or 'rebalance apply' moves it"
        return api.Reason("policy", text, (format_duration(MAX_SEPARATION),))

    def _find_local_data(self, service: ServiceView) -> api.Reason | None:
        """Return the refusal for a task of the service that has a node-local volume; None if no task has one."""
        tasks = (to_task_view(task, self._now) for task in self._snapshot.tasks_of(service.id) if task.node_id)
        reasons = (MoveRules.check_task(self, task, service) for task in tasks)
        return next((why for why in reasons if why and why.code == "volume"), None)

    def order_of(self, service: api.Service) -> str:
        """Return the order of the service's moves: "start-first" or "stop-first".

        The order label decides, and then an update order of start-first. Otherwise a task stops first if old and new
        task might write to the same storage, or if it is the only replica and the service's own label does not allow
        "one-replica".
        """
        spec, labels = service.spec, service.spec.annotations.labels
        if labels.get(ORDER) in (START_FIRST, STOP_FIRST):
            return labels[ORDER]
        if api.update_config(spec).order == api.UpdateOrder.START_FIRST:
            return START_FIRST
        is_single = spec.replicated is not None and spec.replicated.replicas < 2
        is_single = is_single and not self.promise_of(service.id).surges
        if find_shared_writes(spec.task) or (is_single and ONE_REPLICA not in split_list(labels.get(self.ALLOW, ""))):
            return STOP_FIRST
        return self.promise_of(service.id).default_order or update_order(service)

    # --- tasks

    def check_task(self, task: TaskView, service: ServiceView) -> api.Reason | None:
        why = super().check_task(task, service) or self._excluded.get(task.id) or self._check_harm(task, service)
        if why or self._context.is_emptying:
            return why
        if service.replicas < 2 and (why := self._check_interruption(task)):
            return why
        settings, last = self._settings, self._last.get((task.service, task.slot))
        moved_at = None if last is None or last.undone else last.at
        if moved_at is None and task.age >= settings.min_age:
            return None
        grown = api.after(api.Instant(self._now - task.age), settings.min_age)
        free = grown if moved_at is None else max(grown, api.after(moved_at, settings.cooldown))
        if free <= self._now:
            return None
        self._postpone(free)
        if moved_at is None or self._now < grown:
            return api.Reason("recent", "it is younger than min-age ({})", (format_duration(settings.min_age),))
        times = self._ago(moved_at), format_duration(settings.cooldown)
        return api.Reason("recent", "its slot was moved {}, and stays for {}", times)

    def _carry_task_checks[T](self) -> dict[api.ServiceId, T]:
        """Return a cache for the results of `check_task` by service, which is kept from plan to plan.

        An entry is valid only while `_list_task_inputs` of its service stays the same.
        """
        context = self._context
        timing = self._is_requested, bool(context.trigger.waiting), context.state.turns_end, context.since
        return carry_by_service(self._facts, "task checks", self._snapshot, timing, self._scope)

    def _list_task_inputs(self, service: api.ServiceId) -> tuple[object, ...]:
        """Return the cache key for the service's task checks: its past moves, and the store version if that matters.

        The key does not cover the time or the excluded tasks.
        """
        view = self._snapshot
        # Whether a move has to update a fragile node depends on the tasks of all services, so any commit invalidates.
        fragile = self._fragile_nodes if self._checks_of(service).promise.edits_placement else ()
        is_on_fragile = fragile and any(task.node_id in fragile for task in view.tasks_of(service))
        return self._made.get(service), view.version if is_on_fragile else None

    @cached_property
    def _fragile_nodes(self) -> frozenset[api.NodeId]:
        """The nodes on which Docker would stop or displace a task if the mover updated or paused them."""
        ids = (node.id for node in self._snapshot.nodes())
        return frozenset(node for node in ids if self._find_bystander(node) or self._find_displaced(node))

    def _check_interruption(self, task: TaskView) -> api.Reason | None:
        """Return why an automatic balancing plan must not interrupt this single replica now; None if it may.

        The reasons are a rolling restart of nodes, and a fresh deployment by Docker.
        """
        context, service = self._context, self._snapshot.service(task.service)
        if self._is_requested or context.trigger.waiting or service is None:
            return None
        if self._now < context.state.turns_end:
            self._postpone(context.state.turns_end)
            return IN_TURN
        is_deployed = context.since is not None and self._now - task.age > context.since
        if is_deployed and self.is_moved_by_docker(service.id) and self.order_of(service) == STOP_FIRST:
            return JUST_DEPLOYED
        return None

    def _postpone(self, until: api.Instant) -> None:
        self.next_movable = until if self.next_movable is None else min(until, self.next_movable)

    def _check_harm(self, view: TaskView, service: ServiceView) -> api.Reason | None:
        """Return how a move would harm the task (by its spec) or other tasks (by Docker's side effects); else None."""
        promise, stored, _, harmless = self._checks_of(service.id)
        harmless = harmless if service == stored else {}
        task = self._snapshot.task(view.id)
        node = self._snapshot.node(task.node_id) if task is not None else None
        if task is None or node is None:
            return None
        if harmless.get(view.slot) != (task, node) and (owner := self._snapshot.service(service.id)):
            if why := self._check_spec(view, service, task, owner, node):
                return why
            if not _may_be_job(owner, task):  # For a possible job, the result depends on the time and on earlier tasks.
                harmless[view.slot] = task, node
        return self._check_writes(service.id, node.id) if promise.edits_placement else None

    def _check_spec(
        self, view: TaskView, service: ServiceView, task: api.Task, owner: api.Service, node: api.Node
    ) -> api.Reason | None:
        promise = self.promise_of(service.id)
        if why := promise.staying_tasks.get(task.id):
            return api.Reason("policy", "{}", (why,))
        is_young = view.run_time < SERVER_AGE and _may_be_job(owner, task) and not self.allows(service, JOBS)
        if is_young and not _has_served(task, self._snapshot):
            self._postpone(api.Instant(self._now + SERVER_AGE - view.run_time))
            text = "it may be a job: it is restarted only after a failure, and has no port or health check; {}"
            return api.Reason("policy", text, (_JOB_REMEDY,))
        if not self.allows(service, NODE_ADDRESS) and (address := _find_node_address(owner, task)):
            text = "its address belongs to its node: {}; {}={} moves it to another address"
            return api.Reason("policy", text, (address, self.ALLOW, NODE_ADDRESS))
        if node.role == api.NodeRole.MANAGER and find_engine_socket(task.spec) and not _has_role_constraint(owner):
            text = "it has the Docker socket of a manager; with a constraint on node.role, it may move"
            return api.Reason("policy", text)
        if self.waits_for_image(task, service):
            return UNREADABLE_IMAGE
        return NO_DIGEST if self.waits_for_digest(service) else None

    def is_moved_by_docker(self, service: api.ServiceId) -> bool:
        """Return whether the managers of a Docker Swarm replace the tasks of the service."""
        return self.promise_of(service).edits_placement

    def _read_node(self, node: api.NodeId) -> _NodeChecks:
        if node not in self._nodes:
            has_data = any(map(find_local_volumes, self._snapshot.tasks_on(node)))
            self._nodes[node] = _NodeChecks(find_bystander(self._snapshot, node), has_data)
        return self._nodes[node]

    def _find_bystander(self, node: api.NodeId) -> str:
        return self._read_node(node).bystander

    def _find_displaced(self, node: api.NodeId) -> set[api.ServiceId]:
        if node not in self._displaced:
            self._displaced[node] = find_displaced(self._snapshot, node) if self._read_node(node).has_data else set()
        return self._displaced[node]

    def _check_writes(self, service_id: api.ServiceId, node: api.NodeId) -> api.Reason | None:
        """Return a refusal if moving a task of the service off the node would make Docker stop another task."""
        view, key = self._snapshot, (service_id, node)
        if key not in self._effects and (service := view.service(service_id)):
            why = find_misplaced_sibling(view, service, node)
            effect, displaced = self._find_bystander(node), self._find_displaced(node) - {service.id}
            if why is None and (effect or displaced):
                if needs_mark(view, service.id, node, self.order_of(service)):
                    why = explain_node_write(view, node, effect) if effect else explain_pause(view, node, displaced)
                elif effect and not has_siblings(view, service.id, node):
                    overlay = find_changed_overlay(view, service.id, node, (service.id,))
                    why = explain_node_write(view, node, effect, overlay) if overlay else None
            self._effects[key] = why
        return self._effects.get(key)

    def waits_for_image(self, task: api.Task, service: ServiceView) -> bool:
        """Return whether the task must stay because its image's volumes are unknown, and no allowance is set."""
        is_unknown = runs_containers(self._snapshot.node(task.node_id)) and find_image(task) is None
        return is_unknown and not self.allows(service, UNKNOWN_IMAGE) and not self.allows(service, VOLUMES)

    def waits_for_digest(self, service: ServiceView) -> bool:
        """Return whether the service must stay because its image has no digest, and no allowance accepts that."""
        return self.promise_of(service.id).has_unpinned_image and not self.allows(service, UNPINNED_IMAGE)

    # --- targets

    def left_nodes(self, service: api.ServiceId, slot: int) -> Collection[api.NodeId]:
        """Return the nodes that the slot was recently moved away from, which `no-return` may still block."""
        return self._last_from.get((service, slot), ())

    def check_return(self, move: Move) -> api.Reason | None:
        """Return why the slot must not go back to the node `move.to` yet; None if it may."""
        last = self._last_from.get((move.service, move.slot), {}).get(move.to)
        if last is None or self._now >= api.after(last.at, self._settings.no_return):
            return None
        self._postpone(api.after(last.at, self._settings.no_return))
        return api.Reason("recent", "its slot was moved away from there {}", (self._ago(last.at),))

    def check_target(self, service: api.ServiceId, node: api.Node) -> api.Reason | None:
        """Return why the node takes no move of the service; None if it does."""
        if why := why_closed(node):
            return api.Reason("target", "the target has {}", (why,))
        if node.id in self._context.emptied:
            return api.Reason("target", "the target is being emptied")
        if node.id in self._arrived:
            return api.Reason("target", "the target has just joined or returned")
        if failure := self._failures.get(service, {}).get(node.id):
            return api.Reason("target", "a move there has failed: {}", (failure,))
        return self._check_arrival(service, node.id)

    def _check_arrival(self, service: api.ServiceId, node: api.NodeId) -> api.Reason | None:
        """Return why no task of the service may move to the node: its tasks fail there, or Docker would stop a task."""
        if until := self._faulty.get(service, {}).get(node):
            self._postpone(until)
            return api.Reason("target", "its tasks have failed there repeatedly")
        effect = self._find_bystander(node) if self.is_moved_by_docker(service) else ""
        overlay = find_changed_overlay(self._snapshot, service, node) if effect else ""
        return explain_node_write(self._snapshot, node, effect, overlay) if overlay else None

    def closed_nodes(self, nodes: NodeTable) -> ClosedNodes | None:
        """Return a filter for the strategy's view that excludes the nodes which take no moves; None if all do."""
        table = self._snapshot.table(api.Node)
        closed = self._facts.get("closed nodes", lambda: [*filter(why_closed, table.rows())], table)
        is_docker = any(self.is_moved_by_docker(service.id) for service in self._snapshot.services())
        fragile = [node.id for node in self._snapshot.nodes() if self._find_bystander(node.id)] if is_docker else []
        if not (closed or self._arrived or self._failures or self._faulty or fragile):
            return None

        def check_arrivals(service: api.ServiceId) -> dict[api.NodeId, api.Reason]:
            return {
                node: why
                for node in (*fragile, *self._faulty.get(service, ()))
                if (why := self._check_arrival(service, node))
            }

        return ClosedNodes(nodes, closed, self._arrived, self._failures, check_arrivals)

    def _ago(self, at: api.Instant) -> str:
        elapsed = api.between(at, self._now)
        return f"{format_duration(api.Duration(elapsed - elapsed % api.SECOND))} ago"


class ClosedNodes:
    """Filter of the nodes that take no moves."""

    def __init__(
        self,
        nodes: NodeTable,
        closed: Collection[api.Node],
        arrived: Collection[api.NodeId],
        failures: Mapping[api.ServiceId, Collection[api.NodeId]],
        check_arrivals: Callable[[api.ServiceId], Mapping[api.NodeId, api.Reason]],
    ) -> None:
        self._nodes, self._failures, self._check_arrivals = nodes, failures, check_arrivals
        self._for_all = self._refuse(arrived, "return-wait is not over")
        for why in dict.fromkeys(map(why_closed, closed)):
            self._for_all += self._refuse([node.id for node in closed if why_closed(node) == why], why, "node")

    def __call__(self, group: Group) -> list[Refusals]:
        reason = "a move has failed ('swarmlab rebalance resume' allows another)"
        refusals = [*self._for_all, *self._refuse(self._failures.get(group.service, ()), reason)]
        for node, why in self._check_arrivals(group.service).items():
            refusals += self._refuse((node,), str(why))
        return refusals

    def _refuse(self, ids: Collection[api.NodeId], reason: str, kind: RefusalKind = "closed") -> list[Refusals]:
        places = [place for node in ids if (place := self._nodes.index(node)) is not None]
        if not places:
            return []
        mask = np.zeros(len(self._nodes), np.bool_)
        mask[places] = True
        return [Refusals(mask, reason, plugin="moves" if kind == "closed" else "no-moves", kind=kind)]


def move_parallelism(service: api.Service, view: Snapshot) -> int:
    """Return how many moves of the service may be under way, or in their `delay` and `monitor`; 0: any number."""
    if load_promise(view, service.id).picks_task:
        return 1
    update = service.spec.update
    return 0 if update is None else update.parallelism or int(bool(update.delay))


def why_closed(node: api.Node) -> str:
    """Return why the node takes no moves at all, whatever a pod tolerates, such as "a cordon"; else an empty string."""
    if node.spec.annotations.labels.get(MoveRules.POLICY) == "never":
        return f"the label {MoveRules.POLICY}=never"
    traits = read_traits(node)
    if traits.removal_taint:
        return f"the taint {traits.removal_taint}"
    if traits.is_deleted:
        return "a deletion timestamp"
    return "a cordon" if traits.is_cordoned else ""


def runs_containers(node: api.Node | None) -> bool:
    """Return whether the node is a Docker Engine, whose images may declare volumes with lasting data.

    Processes and simulated tasks have no images. On Kubernetes, such a volume is new at each start of a container.
    """
    engine = node.description.engine if node is not None and node.description is not None else None
    version = engine.engine_version if engine is not None else ""
    return version not in ("", "sim") and not version.startswith(api.PROCESS_ENGINE)


def _shares_images(view: Snapshot) -> bool:
    """Return whether the cluster has at most one Docker Engine, so that a tag names the same image on all nodes."""
    return count_engines(filter(runs_containers, view.nodes())) <= 1


def _has_tag_only(service: api.Service | None) -> bool:
    """Return whether the service has an image, and names it neither by a digest nor by its id."""
    container = service.spec.task.container if service else None
    return container is not None and not is_pinned(container.image)


def find_image(task: api.Task) -> api.ImageFacts | None:
    """Return the facts of the task's image; None if they are unknown."""
    return task.status.container.image if task.status.container is not None else None


def list_movable_images(services: Iterable[api.Service], allowed: Collection[str] = ()) -> set[str]:
    """Return the images to inspect for volumes: those of services that might move. `allowed` is the setting `allow`."""
    images = set()
    for service in services:
        view = to_service_view(service)
        # With "unknown-image", only a known volume blocks a move, so inspect the image even if the service cannot move
        # yet.
        moves_unread = UNKNOWN_IMAGE in allowed or MoveRules().allows(view, UNKNOWN_IMAGE)
        if (container := service.spec.task.container) and (moves_unread or _can_move(service, view)):
            images.add(container.image)
    return images


def _can_move(service: api.Service, view: ServiceView) -> bool:
    """Return whether the service's spec and labels let its tasks move, given suitable `--allow` flags."""
    rules = MoveRules()
    if not view.replicas or rules.check_service(view, Trigger("manual")) not in (None, ONLY_REPLICA):
        return False
    if _find_job_sign(service) and not rules.allows(view, JOBS):
        return False
    return not _find_node_address(service, api.Task()) or rules.allows(view, NODE_ADDRESS)


def has_health_check(task: api.Task) -> bool:
    """Return whether the task counts as running only once it is healthy, by its spec or by its image."""
    check = task.spec.container.healthcheck if task.spec.container is not None else None
    if check is not None and check.test:
        return check.test[0] != "NONE"
    image = find_image(task)
    return image is not None and image.has_health_check


def _find_label_mistake(service: api.Service) -> str:
    """Return an error message for a misspelled, misplaced or invalid rebalance label; empty if there is none.

    Such a service does not move, since its owner may have meant to forbid moves.
    """
    labels, container = service.spec.annotations.labels, service.spec.task.container
    for key in container.labels if container is not None else ():
        if key in _LABELS and key not in labels:
            return f"{key} is a label of its containers, wanted: one of the service (deploy.labels in a stack file)"
    for key, text in labels.items():
        if wanted := _LABELS.get(key):
            if not set(split_list(text) if key == MoveRules.ALLOW else [text]) <= set(wanted):
                return f"the service says {key}={text}, wanted: {', '.join(wanted[:-1])} or {wanted[-1]}"
        elif key == MAX_UNAVAILABLE and not (text.isascii() and text.isdigit()):
            return f"the service says {key}={text}, wanted: a whole number"
        elif key not in _LABELS and key.startswith("swarm") and (near := _find_near_labels(key)):
            return f"there is no label {key}{api.did_you_mean(near)}"
    return ""


@lru_cache(1024)
def _find_near_labels(key: str) -> tuple[str, ...]:
    """Return the known label that `key` may be a typo of, if any. Cached, since the search is slow and keys repeat."""
    return tuple(get_close_matches(key, _LABELS, 1, 0.92))


def is_server(service: api.Service, task: api.Task) -> bool:
    """Return whether the task is meant to keep running, so that even its exit with code 0 is a failure."""
    if _find_job_sign(service) or _may_be_job(service, task):
        return False
    restarts = api.restart_policy(task.spec).condition == api.RestartCondition.ANY
    return restarts or JOBS not in split_list(service.spec.annotations.labels.get(MoveRules.ALLOW, ""))


def _find_job_sign(service: api.Service) -> str:
    """Return the evidence that a replicated service is really a job, as a phrase; empty if there is none."""
    policy = api.restart_policy(service.spec.task)
    if service.spec.annotations.labels.get(_CRON_LABEL, "false").lower() not in ("false", "0"):
        return f"it has the label {_CRON_LABEL}"
    if policy.condition == api.RestartCondition.NONE:
        return "its restart condition is none"
    if (policy.delay or 0) >= JOB_RESTART_DELAY:
        return f"its restart delay is {format_duration(JOB_RESTART_DELAY)} or more"
    return ""


def _may_be_job(service: api.Service, task: api.Task) -> bool:
    """Return whether the task restarts only on failure, and has no port, proxy route or health check, like a job."""
    if api.restart_policy(task.spec).condition != api.RestartCondition.ON_FAILURE:
        return False
    labels = service.spec.annotations.labels
    has_ports = service.spec.endpoint is not None and bool(service.spec.endpoint.ports)
    has_route = any(key.startswith(_PROXY_LABELS) and text != "false" for key, text in labels.items())
    return not (has_ports or has_route or has_health_check(task))


def _has_served(task: api.Task, view: Snapshot) -> bool:
    """Return whether an earlier task of the slot ran for `SERVER_AGE`, and none has completed since, like a server."""
    has_served = False
    for earlier, later in pairwise(tasks_at(view, SlotKey(task.service_id, task.slot))):
        if earlier.status.state == api.TaskState.COMPLETE:
            has_served = False
        elif api.TaskState.RUNNING <= earlier.status.state != api.TaskState.REJECTED:
            # A task on a lost node has reported no end.
            end = min(ended_at(earlier), created_at(later)) if has_stopped(earlier) else created_at(later)
            has_served |= end - (running_since(earlier) or created_at(earlier)) >= SERVER_AGE
    return has_served


def _find_node_address(service: api.Service, task: api.Task) -> str:
    """Return a phrase that names the host port or node-bound network that ties the task to its node; empty if none.

    A host port that the node picks at random does not count, since no client can rely on it.
    """
    ports = service.spec.endpoint.ports if service.spec.endpoint is not None else ()
    numbers = [port.published_port for port in ports if port.publish_mode == api.PublishMode.HOST]
    with suppress(api.InvalidSpec):  # The scheduler reports an invalid label.
        pod = pod_rules(service.spec.annotations.labels)
        numbers += (port.port for port in pod.ports) if pod is not None else ()
    if number := next(filter(None, numbers), 0):
        return f"it has the port {number} of the host"
    for network in (each.network for each in task.networks if each.network is not None):
        driver = network.driver_state or network.spec.driver_config
        if driver is not None and driver.name in NODE_NETWORKS:
            return f"it is on the {driver.name} network {api.name_of(network)}".removesuffix(" host")
    return ""


def _has_role_constraint(service: api.Service) -> bool:
    placement = service.spec.task.placement
    return placement is not None and any(each.strip().lower().startswith("node.role") for each in placement.constraints)
