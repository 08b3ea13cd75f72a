"""Services and their slots: which tasks fill a slot, which are outdated, and when an ended task is replaced.

As in SwarmKit, a task with an outdated spec is *dirty*, and any other is *clean*. All decisions follow from the tasks
in the store, so they survive a change of leader.
"""

import random
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Literal, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.defaults import may_finish
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import spread_keys
from swarmlab.scheduling.facts.comparable_specs import to_comparable
from swarmlab.scheduling.facts.constraint import Constraints, canonical_key, node_attribute
from swarmlab.scheduling.facts.data_nodes import follows_docker, is_attached
from swarmlab.scheduling.facts.service_data import ServiceData
from swarmlab.scheduling.facts.task_states import (
    SlotKey,
    age_key,
    created_at,
    ended_at,
    has_stopped,
    host_ports,
    is_live,
    is_unschedulable,
    may_be_running,
    newest_task,
    node_is_lost,
    tasks_at,
)
from swarmlab.scheduling.moves import (
    MOVE_TIMEOUT,
    MOVE_TO,
    REPLACES,
    REPLACES_ORDER,
    STOP_FIRST,
    is_move,
    is_stop_first,
    predecessor_of,
)
from swarmlab.scheduling.orchestrator.one_shot import OneShotEvidence

#: How long a replacement waits for the old task to stop. Source: SwarmKit `restart.go`.
OLD_TASK_TIMEOUT = api.MINUTE


#: Final states that a task reaches by itself, without being shut down.
_WITHOUT_SHUTDOWN = (api.TaskState.COMPLETE, api.TaskState.FAILED, api.TaskState.REJECTED)


def node_keeps_tasks(node: api.Node | None) -> bool:
    """Return whether the node may keep its tasks: it exists and is neither DOWN nor DRAIN."""
    return (
        node is not None
        and node.status.state != api.NodeState.DOWN
        and node.spec.availability != api.Availability.DRAIN
    )


def may_suit_other_tasks(node: api.Node, old: api.Node) -> bool:
    """Return whether the change of a node may affect which tasks meet its constraints and resources."""
    return (
        node.spec != old.spec
        or node.role != old.role
        or node.description != old.description
        or node.status.addr != old.status.addr
    )


def must_leave_node(view: Snapshot, task: api.Task) -> bool:
    """Return whether the task is assigned to a node that is removed, DOWN or drained."""
    return bool(task.node_id) and not node_keeps_tasks(view.node(task.node_id))


def mode_if_any(service: api.Service) -> api.Mode | None:
    """Return the mode of the service; None if its spec has none, or more than one."""
    try:
        return api.mode_of(service.spec)
    except api.InvalidSpec:
        return None


def ended_without_shutdown(task: api.Task, successor: api.Task | None = None) -> bool:
    """Return whether the task exited, failed or was rejected by itself: not by a shutdown or the loss of its node.

    A node that returns reports its lost tasks as failed. These are recognized by a `successor` that is older than their
    end.
    """
    if successor is not None and created_at(successor) < ended_at(task):
        return False
    return task.status.state in _WITHOUT_SHUTDOWN


def may_restart(task: api.Task, slot: Sequence[api.Task], *, job: bool = False) -> bool:
    """Return whether the restart policy allows replacing the task, which has ended or must leave its node.

    `slot` has the tasks of its slot, oldest first. Completed tasks of a `job` are never restarted.
    """
    policy = api.restart_policy(task.spec)
    match policy.condition:
        case api.RestartCondition.NONE:
            return False
        case api.RestartCondition.ON_FAILURE if task.status.state == api.TaskState.COMPLETE:
            return False
        case _ if job and task.status.state == api.TaskState.COMPLETE:
            return False
    if policy.max_attempts == 0 or not ended_without_shutdown(task):
        return True
    return restart_attempts(task, slot, policy) < policy.max_attempts


def restart_attempts(task: api.Task, slot: Sequence[api.Task], policy: api.RestartPolicy) -> int:
    """Return how many restarts led to `task`, within the policy's window before its end.

    A restart is a task that follows one of the same spec version that ended without a shutdown. Replacements because of
    a node, an update or a move do not count, and neither do tasks to be removed.
    """
    start = -1
    if policy.window:
        start = ended_at(task) - policy.window
    count = 0
    before: api.Task | None = None
    for other in slot:
        if (
            other.spec_version != task.spec_version
            or other.job_iteration != task.job_iteration
            or other.desired_state == api.TaskState.REMOVE
        ):
            continue
        if age_key(other) > age_key(task):
            break
        if before is not None and ended_without_shutdown(before, other) and created_at(other) > start:
            count += 1
        before = other
    return count


def restart_time(task: api.Task, slot: Sequence[api.Task], view: Snapshot) -> api.Instant:
    """Return when a task with desired state READY may start.

    It starts after its restart delay, and after the earlier tasks of the slot have stopped. It waits for them for at
    most `OLD_TASK_TIMEOUT`, and not for tasks on a lost node. In a stop-first move, the limit also covers the move's
    timeout and the stop grace period.
    """
    others = [other for other in slot if other.id != task.id]
    created = created_at(task)
    earliest = find_delay_end(task, slot, view)
    stopping = [other for other in others if _is_stopping(other, view)]
    if not stopping:
        return earliest
    since, timeout = created, int(OLD_TASK_TIMEOUT)
    if any(is_move(each) and is_stop_first(each) for each in slot):
        timeout += MOVE_TIMEOUT + api.stop_grace_period(task.spec)
    elif REPLACES in task.annotations.labels:
        # The old tasks kept running while this task was prepared, so the timeout counts from their shutdown.
        since = max(created, *(other.meta.updated_at or created for other in stopping))
    return max(earliest, api.after(since, api.Duration(timeout)))


def find_delay_end(task: api.Task, slot: Sequence[api.Task], view: Snapshot) -> api.Instant:
    """Return when the restart delay of a task with desired state READY ends: `not_before`, or else computed."""
    if task.not_before is not None:
        return task.not_before
    before = newest_task([other for other in slot if other.id != task.id])
    return api.after(created_at(task), restart_delay(task, before, view))


def was_interrupted_while_waiting(task: api.Task) -> bool:
    """Return whether the task was still held at READY with a stored restart delay, and did not fail by itself."""
    is_waiting = task.not_before is not None and task.desired_state == api.TaskState.READY
    return is_waiting and not ended_without_shutdown(task)


def restart_delay(task: api.Task, before: api.Task | None, view: Snapshot) -> api.Duration:
    """Return how long the task must wait before it starts. `before` is the newest other task of its slot.

    It is the delay of the restart policy if `before` had ended already or its node was lost. It is zero if `before` was
    alive, because then an update or a drained node led to the replacement. A replacement without a predecessor waits
    too, so that a failing task without history does not restart in a tight loop.
    """
    delay = api.restart_policy(task.spec).delay or api.Duration(0)
    if before is None:
        return delay
    node: api.Node | None = view.node(before.node_id) if before.node_id else None
    if node is not None and node.spec.availability == api.Availability.DRAIN:
        return api.Duration(0)
    ended = ended_without_shutdown(before) or before.status.state == api.TaskState.ORPHANED
    if ended and ended_at(before) <= created_at(task):
        return delay
    return delay if before.node_id and node_is_lost(node) else api.Duration(0)


def _is_stopping(task: api.Task, view: Snapshot) -> bool:
    """Return whether the task is being stopped, may still run, and its node will report the end."""
    return (
        not is_live(task)
        and not has_stopped(task)
        and task.status.state >= api.TaskState.ASSIGNED
        and not node_is_lost(view.node(task.node_id))
    )


def with_desired_state(task: api.Task, desired: api.TaskState) -> api.Task:
    """Return the task with a new desired state, which must be later than its present one."""
    assert desired > task.desired_state, (
        f"task {task.id}: desired state {task.desired_state!r} is not before {desired!r}"
    )
    return replace(task, desired_state=desired)


class DirtyCheck:
    """Compares tasks with the current spec of one service.

    A task is dirty if its spec differs from that of the service in more than the placement, or if its node no longer
    meets the placement. Tasks of one spec version have the same spec, so each version is compared only once. Source:
    SwarmKit `manager/orchestrator/task.go`, IsTaskDirty. See `to_comparable` for what counts as a difference.
    """

    def __init__(self, service: api.Service, view: Snapshot) -> None:
        self._service = service
        self._view = view
        self._differences: dict[int, _Difference] = {}
        self._constraints: Constraints | None = None

    def __call__(self, task: api.Task) -> bool:
        """Return whether the task must be replaced."""
        version, wanted = task.spec_version, self._service.spec_version
        if version is not None and wanted is not None and version.index == wanted.index:
            return False
        difference = None if version is None else self._differences.get(version.index)
        if difference is None:
            difference = _difference(self._service, task, self._view)
            if version is not None:
                self._differences[version.index] = difference
        if difference.port_order and _runs_processes(self._view.node(task.node_id)):
            return True
        if difference.none or (
            difference.place_only and task.node_id and self.node_is_suitable(self._view.node(task.node_id))
        ):
            return False
        has_image = api.TaskState.READY <= task.status.state <= api.TaskState.RUNNING
        return not (difference.pull_only and has_image and task.desired_state <= api.TaskState.RUNNING)

    def node_is_suitable(self, node: api.Node | None) -> bool:
        """Return whether the node meets the current constraints of the service."""
        if node is None:
            return False
        if self._constraints is None:
            placement = self._service.spec.task.placement
            try:
                self._constraints = Constraints.parse(placement.constraints if placement is not None else ())
            except api.InvalidSpec:
                return False
        return self._constraints.match(node)


class _Difference(NamedTuple):
    """How the tasks of one spec version differ from their service: not at all, or only in placement or pull options."""

    none: bool
    place_only: bool
    pull_only: bool
    #: Whether the same ports are listed in another order. That matters to a process, which gets the first in `PORT`.
    port_order: bool = False


def _difference(service: api.Service, task: api.Task, view: Snapshot) -> _Difference:
    endpoint = service.spec.endpoint if task.endpoint is None else task.endpoint.spec
    new = to_comparable(service.spec.task, service.spec.endpoint, view)
    old = to_comparable(task.spec, endpoint, view)
    if old.endpoint != new.endpoint:
        return _Difference(none=False, place_only=False, pull_only=False)
    wanted, present = new.task, old.task
    return _Difference(
        none=present == wanted,
        place_only=replace(present, placement=wanted.placement) == wanted,
        pull_only=_without_pull_options(present) == _without_pull_options(wanted),
        port_order=_list_ports(endpoint) != _list_ports(service.spec.endpoint),
    )


def _list_ports(endpoint: api.EndpointSpec | None) -> tuple[api.PortConfig, ...]:
    return endpoint.ports if endpoint is not None else ()


def _runs_processes(node: api.Node | None) -> bool:
    engine = node.description.engine if node is not None and node.description is not None else None
    return engine is not None and engine.engine_version.startswith(api.PROCESS_ENGINE)


def _without_pull_options(spec: api.TaskSpec) -> api.TaskSpec:
    """Return the spec without the pull options, which no longer matter once the image is on the node."""
    if spec.container is None or spec.container.pull_options is None:
        return spec
    return replace(spec, container=replace(spec.container, pull_options=None))


_ROLLING_BACK = (api.UpdateState.ROLLBACK_STARTED, api.UpdateState.ROLLBACK_PAUSED)
#: Phases of a stop-first update of all slots at once: all new tasks are prepared, and then all old ones stop.
RecreatePhase = Literal["preparing", "stopping"]


class ServiceContext:
    """One service as of one view and instant, with helpers to check and create its tasks. Created for each pass."""

    def __init__(self, service: api.Service, view: Snapshot, now: api.Instant) -> None:
        self.service = service
        self.view = view
        self.now = now
        self.mode = api.mode_of(service.spec)
        #: The desired state of the service's tasks: COMPLETE for jobs, otherwise RUNNING.
        self.goal = api.TaskState.COMPLETE if self.mode.is_job else api.TaskState.RUNNING
        self._check = DirtyCheck(service, view)
        #: Function that returns whether a node meets the constraints of the service.
        self.node_is_suitable = self._check.node_is_suitable
        status = service.update_status
        #: Whether a rollback is under way or paused. Never for a job, whose rollback is a new run.
        self.rolling_back = not self.mode.is_job and status is not None and status.state in _ROLLING_BACK
        self.config = (api.rollback_config if self.rolling_back else api.update_config)(service.spec)
        self.start_first = self.config.order == api.UpdateOrder.START_FIRST

    @cached_property
    def _task_template(self) -> api.Task:
        """The template for new tasks, with the fields that all tasks of the service share."""
        service, cluster = self.service, self.view.cluster()
        log_driver = service.spec.task.log_driver
        if log_driver is None and cluster is not None:
            log_driver = cluster.spec.task_defaults.log_driver
        return api.Task(
            spec=service.spec.task,
            spec_version=service.spec_version,
            service_id=service.id,
            service_annotations=service.spec.annotations,
            status=api.TaskStatus(timestamp=self.now, state=api.TaskState.NEW, message="created"),
            endpoint=api.Endpoint(spec=service.spec.endpoint),
            log_driver=log_driver,
            job_iteration=service.job_status.job_iteration if service.job_status is not None else None,
        )

    @cached_property
    def prepares_first(self) -> bool:
        """Whether a running task keeps running until its successor is prepared. False for jobs, and under Docker."""
        return not self.mode.is_job and not follows_docker(self.view)

    @cached_property
    def stores_delays(self) -> bool:
        """Whether a task stores the end of its restart delay in `not_before`. Under Docker, the end is computed."""
        return not follows_docker(self.view)

    @cached_property
    def _one_shot(self) -> OneShotEvidence | None:
        if may_finish(self._task_template) and self.prepares_first:
            return OneShotEvidence(self.service, self.view, self.now, self._check, rolls_back=self.rolling_back)
        return None

    @cached_property
    def data(self) -> ServiceData:
        """Where the local data of its replicas lies."""
        return ServiceData(self.view, self.service, self.service.spec)

    @cached_property
    def open_phases(self) -> Container[RecreatePhase]:
        """The phases that some slot has yet to finish, if the update stops all tasks at once; otherwise empty.

        Such an update must never run two versions together.
        """
        phases: set[RecreatePhase] = set()
        replicated, most = self.service.spec.replicated, self.config.parallelism
        if self.start_first or not (most == 0 or (replicated is not None and most >= replicated.replicas > 1)):
            return phases
        for new in filter(is_live, self.view.tasks_of(self.service.id)):
            old = self.view.task(predecessor_of(new))
            if old is not None and may_be_running(self.view, old) and self.is_dirty(old) and not is_unschedulable(new):
                phases.add("stopping")
                if is_live(old) and new.status.state is not api.TaskState.READY:
                    phases.add("preparing")
        return phases

    def must_leave(self, task: api.Task) -> bool:
        """Return whether the task's node is lost or drained, or the operator has named another node for its data."""
        return must_leave_node(self.view, task) or self.data.is_misplaced(task)

    def can_hand_over(self, task: api.Task) -> bool:
        """Return whether the task is running, and may keep running until its successor is ready to take over."""
        is_running = task.status.state is api.TaskState.RUNNING and is_live(task)
        return is_running and self.prepares_first and not node_is_lost(self.view.node(task.node_id))

    def find_domains(self, node_id: api.NodeId) -> tuple[str, ...]:
        """Return the node's topology domain for each spread preference, for a scale-down.

        Empty in an attached cluster, since Docker ignores preferences when it scales down.
        """
        placement, node = self.service.spec.task.placement, self.view.node(node_id)
        if placement is None or not placement.preferences or is_attached(self.view):
            return ()
        keys = spread_keys(api.spread_descriptors(placement))
        return tuple(node_attribute(node, canonical_key(key) or key) if node is not None else "" for key in keys)

    def new_task(
        self,
        ids: random.Random,
        key: SlotKey,
        desired: api.TaskState | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> api.Task:
        """Return a new task for the slot. Its desired state is `goal`, unless `desired` is given, such as READY."""
        if self._one_shot is not None:
            labels = {**(labels or {}), **self._one_shot.find_labels(key)}
        task = replace(
            self._task_template,
            id=api.TaskId(api.new_id(ids)),
            slot=key.number,
            node_id=api.NodeId(key.node),
            desired_state=self.goal if desired is None else desired,
            annotations=api.Annotations(labels=labels) if labels else self._task_template.annotations,
        )
        if desired == api.TaskState.READY and self.stores_delays:
            return replace(task, not_before=self._choose_delay_end(task, key))
        return task

    def _choose_delay_end(self, task: api.Task, key: SlotKey) -> api.Instant:
        """Return when a new task's restart delay ends. It inherits the delay of a predecessor that never started."""
        if MOVE_TO in task.annotations.labels:
            return self.now
        before = newest_task(tasks_at(self.view, key))
        if before is not None and (end := self.find_open_delay(before)) is not None:
            return end
        # The clock of an earlier leader may have been ahead.
        created = replace(task, meta=api.Meta(created_at=max(self.now, ended_at(before)) if before else self.now))
        return api.after(self.now, restart_delay(created, before, self.view))

    def find_open_delay(self, task: api.Task) -> api.Instant | None:
        """Return the end of the task's restart delay if a successor inherits it; else None, as after an update."""
        if task.not_before is None or self.is_dirty(task):
            return None
        return task.not_before if task.not_before > self.now or was_interrupted_while_waiting(task) else None

    def new_successor(
        self, ids: random.Random, key: SlotKey, old: api.Task, *, is_restart: bool = False, needs_place: bool = False
    ) -> api.Task:
        """Return a new task that replaces `old`, and is prepared while `old` still runs.

        `is_restart`: it has to wait for the restart delay. `needs_place`: it needs the old task's ports or resources,
        so the old task stops first.
        """
        if self.mode.is_global:
            needs_place = not set(host_ports(old.endpoint)).isdisjoint(host_ports(self._task_template.endpoint))
        if self.start_first and not (needs_place or self.data.is_misplaced(old)):
            return self.new_task(ids, key, api.TaskState.READY if is_restart else None, {REPLACES: old.id})
        return self.new_task(ids, key, api.TaskState.READY, {REPLACES: old.id, REPLACES_ORDER: STOP_FIRST})

    def is_dirty(self, task: api.Task) -> bool:
        """Return whether the task differs from the spec of the service.

        Tasks of a job never do: an update is a new run.
        """
        return not self.mode.is_job and self._check(task)

    def is_completed(self, task: api.Task) -> bool:
        """Return whether this is a completed task of a job, whose slot needs no further task."""
        return self.mode.is_job and task.status.state == api.TaskState.COMPLETE


class ServiceContexts:
    """Cache of the service contexts of one pass."""

    def __init__(self, view: Snapshot, own: Container[api.ServiceId], now: api.Instant) -> None:
        self._view = view
        self._own = own
        self._now = now
        self._contexts: dict[api.ServiceId, ServiceContext | None] = {}

    def get(self, service_id: api.ServiceId) -> ServiceContext | None:
        """Return the context of a service; None if it was removed or belongs to another orchestrator."""
        if service_id not in self._contexts:
            service = self._view.service(service_id) if service_id in self._own else None
            self._contexts[service_id] = None if service is None else ServiceContext(service, self._view, self._now)
        return self._contexts[service_id]

    def of(self, service_ids: Iterable[api.ServiceId]) -> Iterator[ServiceContext]:
        """Yield the contexts of the existing services, sorted by id."""
        for service_id in sorted(service_ids):
            context = self.get(service_id)
            if context is not None:
                yield context
