"""Harness of the orchestrators: the real store, virtual time, and a model of all other components.

The model replaces the allocator, scheduler, dispatcher and agents. A little after each commit, it advances every task
by one step; nodes that are DOWN report nothing. Every commit is checked against invariants.
"""

import heapq
import random
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace
from task_invariants import LIVE, check

from swarmlab import api
from swarmlab.framework.component import CancelTimer, ComponentRunner, Propose, Proposed, Record, SetTimer, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Entry, ProposalResult, Snapshot, Store
from swarmlab.plugin import Move
from swarmlab.scheduling.facts.constraint import Constraints
from swarmlab.scheduling.moves import MOVE_TO, MovesRequested
from swarmlab.scheduling.orchestrator import (
    ConstraintEnforcer,
    DataKeeper,
    GlobalOrchestrator,
    JobsOrchestrator,
    ReplicatedOrchestrator,
    TaskReaper,
)

START = api.Instant(1_000_000 * api.SECOND)
#: Time from a commit to the next step of the model.
LATENCY = api.Duration(10 * api.MILLISECOND)


def a_spec(
    name: str = "web",
    *,
    image: str = "v1",
    replicas: int | None = None,
    restart: api.RestartPolicy | None = None,
    update: api.UpdateConfig | None = None,
    rollback: api.UpdateConfig | None = None,
    constraints: tuple[str, ...] = (),
    labels: dict[str, str] | None = None,
    mode: str = "replicated",
    completions: int = 0,
    concurrent: int = 0,
    force: int = 0,
) -> api.ServiceSpec:
    return api.ServiceSpec(
        annotations=api.Annotations(name, labels or {}),
        task=api.TaskSpec(
            container=api.ContainerSpec(image=image),
            restart=restart,
            placement=api.Placement(constraints=constraints) if constraints else None,
            force_update=force,
        ),
        replicated=api.ReplicatedService(1 if replicas is None else replicas) if mode == "replicated" else None,
        global_=api.GlobalService() if mode == "global" else None,
        replicated_job=api.ReplicatedJob(concurrent, completions) if mode == "replicated-job" else None,
        global_job=api.GlobalJob() if mode == "global-job" else None,
        update=update,
        rollback=rollback,
    )


def a_node(name: str, *, labels: dict[str, str] | None = None, state: api.NodeState = api.NodeState.READY) -> api.Node:
    return api.Node(
        id=api.NodeId(name),
        spec=api.NodeSpec(annotations=api.Annotations(labels=labels or {})),
        status=api.NodeStatus(state=state),
        description=api.NodeDescription(hostname=name),
    )


class DelayedProposer:
    """Commits each entry after a delay, or drops it and all later ones."""

    max_entry_bytes = None

    def __init__(self, harness: OrchestratorHarness) -> None:
        self._harness = harness
        self._waiting: deque[Callable[[Exception | None], None]] = deque()

    def propose(self, entry: Entry, done: Callable[[Exception | None], None]) -> None:
        harness = self._harness
        harness.writers[entry.version] = harness.writer
        if harness.latency is None and not self._waiting:
            done(None)
            return
        self._waiting.append(done)
        harness.at(api.after(harness.now, harness.latency or 0), self._settle)

    def flush(self) -> None:
        """Finish all pending entries, so that the next leader has their results."""
        while self._waiting:
            self._settle()

    def _settle(self) -> None:
        if not self._waiting:
            return
        done = self._waiting.popleft()
        self._harness.proposals += 1
        if self._harness.drop_every and self._harness.proposals % self._harness.drop_every == 0:
            self._waiting.clear()
            done(api.ProposalDropped("no quorum"))
        else:
            done(None)


class OrchestratorHarness:
    """One cluster in virtual time.

    Args:
        nodes: Names of the first nodes.
        history: The cluster's task history limit.
        seed: Seed of the random numbers for ids.
    """

    def __init__(self, nodes: Iterable[str] = (), *, history: int = 5, seed: int = 1) -> None:
        #: Duration of a proposal. If None, it is committed at once, and no other writer can be faster.
        self.latency: api.Duration | None = None
        #: Every n-th delayed proposal is dropped; 0: none.
        self.drop_every = 0
        self.proposals = 0
        self.now = START
        self.log: list[tuple[str, dict[str, Any]]] = []
        #: {image: time from the start of a task to its failure}. Tasks of other images never fail.
        self.fails_after: dict[str, api.Duration] = {}
        #: Images whose tasks are rejected by their agents.
        self.rejected: set[str] = set()
        #: Images whose tasks are never placed.
        self.unplaceable: set[str] = set()
        #: Time from ASSIGNED to READY.
        self.prepare_time = api.Duration(0)
        self.start_time = api.Duration(100 * api.MILLISECOND)
        self.stop_time = api.Duration(200 * api.MILLISECOND)
        self.job_time = api.Duration(2 * api.SECOND)
        #: Tasks that ignore a shutdown.
        self.stubborn: set[str] = set()
        self.checks = True
        #: There is no leader: the orchestrators get no commits.
        self.leaderless = False
        self._events: list[tuple[api.Instant, int, Callable[[], None]]] = []
        self._count = 0
        self._timers: dict[tuple[str, str], int] = {}
        self._model_scheduled = False
        #: {version: the component that proposed it}
        self.writers: dict[int, str] = {}
        #: The component that is proposing, or whose commit is being checked.
        self.writer = "user"
        self._ids = 0
        #: When each task reached its current state or desired state.
        self._since: dict[str, api.Instant] = {}
        self._proposer = DelayedProposer(self)
        self.store = Store(self._proposer, lambda: self.now, EMPTY, on_commit=self._committed)
        self.seed = seed
        self.refusals = 0
        self._runner = self._new_runner()
        cluster = api.Cluster(
            id=api.ClusterId("cluster"),
            spec=api.ClusterSpec(
                annotations=api.Annotations("default"),
                orchestration=api.OrchestrationConfig(task_history_retention_limit=history),
            ),
        )
        self.commit(api.Create(cluster), *(api.Create(a_node(name)) for name in nodes))
        self.become_leader()

    # --- change of leader

    def _new_runner(self) -> ComponentRunner:
        ids, term = random.Random(self.seed), self.seed

        def of_term(port: Callable[[str, Any], None]) -> Callable[[str, Any], None]:
            """Return the port without effect for components of an earlier term."""
            return lambda source, effect: port(source, effect) if term == self.seed else None

        components = [
            DataKeeper(),
            ReplicatedOrchestrator(ids),
            GlobalOrchestrator(ids),
            JobsOrchestrator(ids),
            ConstraintEnforcer(),
            TaskReaper(),
        ]
        ports = {
            Propose: of_term(self._propose),
            SetTimer: of_term(self._set_timer),
            CancelTimer: of_term(self._cancel_timer),
            Record: of_term(lambda source, effect: self.log.append((effect.name, dict(effect.fields)))),
        }
        return ComponentRunner(components, ports, lambda: self.now)  # type: ignore[arg-type]

    def become_leader(self) -> None:
        """Start a new term: new components, which only have the store, and no pending proposals."""
        self.seed += 1
        self._proposer.flush()
        self._timers.clear()
        self._runner = self._new_runner()
        self._runner.broadcast(BecameLeader(self.store.view))
        self.schedule_model()

    def _propose(self, source: str, effect: Propose) -> None:
        term = self.seed

        def done(outcome: ProposalResult) -> None:
            self.refusals += len(outcome.refused)
            if term == self.seed:
                self._runner.post(source, Proposed(effect.tag, outcome.version, outcome.refused, outcome.error))

        self.writer = source
        self.store.propose(effect.changes, done)

    def _set_timer(self, source: str, effect: SetTimer) -> None:
        self._count += 1
        self._timers[source, effect.name] = number = self._count
        runner = self._runner

        def fire() -> None:
            if self._timers.get((source, effect.name)) == number and runner is self._runner:
                del self._timers[source, effect.name]
                runner.post(source, TimerFired(effect.name))

        heapq.heappush(self._events, (max(self.now, effect.at), number, fire))

    def _cancel_timer(self, source: str, effect: CancelTimer) -> None:
        self._timers.pop((source, effect.name), None)

    # --- time

    def at(self, instant: api.Instant, action: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._events, (instant, self._count, action))

    def run(self, seconds: float) -> None:
        """Advance the time."""
        end = api.after(self.now, round(seconds * api.SECOND))
        steps = 0
        while self._events and self._events[0][0] <= end:
            steps += 1
            assert steps < 200_000, "it never comes to rest"
            self.now, _, action = heapq.heappop(self._events)
            action()
        self.now = end

    # --- users

    @property
    def view(self) -> Snapshot:
        return self.store.view

    def commit(self, *actions: api.Action) -> None:
        outcomes: list[ProposalResult] = []
        self.writer = "user"
        self.store.propose(api.Changes.atomic(*actions), outcomes.append)
        if self.latency is None:
            [outcome] = outcomes
            assert not outcome.refused, outcome.refused

    def create(self, spec: api.ServiceSpec) -> api.ServiceId:
        self._ids += 1
        service = api.Service(
            id=api.ServiceId(f"s{self._ids}-{spec.annotations.name}"),
            spec=spec,
            spec_version=api.Version(),
            job_status=api.JobStatus() if spec.replicated_job is not None or spec.global_job is not None else None,
        )
        self.commit(api.Create(service))
        return service.id

    def service(self, service_id: api.ServiceId) -> api.Service:
        service = self.view.service(service_id)
        assert service is not None
        return service

    def update(self, service_id: api.ServiceId, spec: api.ServiceSpec) -> None:
        service = self.service(service_id)
        job = service.job_status or api.JobStatus()
        is_job = spec.replicated_job is not None or spec.global_job is not None
        self.commit(
            api.Update(
                replace(
                    service,
                    spec=spec,
                    spec_version=service.meta.version,
                    previous_spec=service.spec,
                    previous_spec_version=service.spec_version,
                    update_status=None,
                    job_status=api.JobStatus(api.Version(job.job_iteration.index + 1)) if is_job else None,
                )
            )
        )

    def roll_back(self, service_id: api.ServiceId) -> None:
        service = self.service(service_id)
        assert service.previous_spec is not None
        job = service.job_status or api.JobStatus()
        is_job = service.spec.replicated_job is not None or service.spec.global_job is not None
        self.commit(
            api.Update(
                replace(
                    service,
                    spec=service.previous_spec,
                    spec_version=service.previous_spec_version,
                    previous_spec=service.spec,
                    previous_spec_version=service.spec_version,
                    update_status=api.UpdateStatus(
                        state=api.UpdateState.ROLLBACK_STARTED, message="manually requested rollback"
                    ),
                    job_status=api.JobStatus(api.Version(job.job_iteration.index + 1)) if is_job else None,
                )
            )
        )

    def scale(self, service_id: api.ServiceId, replicas: int) -> None:
        self.update(service_id, replace(self.service(service_id).spec, replicated=api.ReplicatedService(replicas)))

    def remove(self, service_id: api.ServiceId) -> None:
        self.commit(api.Delete(api.Service, service_id))

    def request_moves(self, *moves: Move) -> None:
        self._runner.post("replicated", MovesRequested(moves))

    def move(self, task: api.Task, to: str, reason: str = "test") -> None:
        self.request_moves(Move(task.id, api.NodeId(to), reason))

    # --- nodes

    def node(self, name: str) -> api.Node:
        node = self.view.node(api.NodeId(name))
        assert node is not None
        return node

    def add_node(self, name: str, **fields: Any) -> None:
        self.commit(api.Create(a_node(name, **fields)))

    def set_node(self, name: str, state: api.NodeState) -> None:
        self.commit(api.Update(replace(self.node(name), status=api.NodeStatus(state=state))))

    def down(self, name: str) -> None:
        self.set_node(name, api.NodeState.DOWN)

    def up(self, name: str) -> None:
        self.set_node(name, api.NodeState.READY)

    def availability(self, name: str, availability: api.Availability) -> None:
        node = self.node(name)
        self.commit(api.Update(replace(node, spec=replace(node.spec, availability=availability))))

    def drain(self, name: str) -> None:
        self.availability(name, api.Availability.DRAIN)

    def label(self, name: str, **labels: str) -> None:
        node = self.node(name)
        self.commit(api.Update(replace(node, spec=replace(node.spec, annotations=api.Annotations(labels=labels)))))

    def remove_node(self, name: str) -> None:
        self.commit(api.Delete(api.Node, name))

    # --- tasks

    def tasks(self, service_id: api.ServiceId) -> list[api.Task]:
        """Return all tasks of the service, by slot, age and node."""
        return sorted(self.view.tasks_of(service_id), key=lambda t: (t.slot, t.meta.created_at or 0, t.node_id, t.id))

    def running(self, service_id: api.ServiceId) -> list[api.Task]:
        return [
            task
            for task in self.tasks(service_id)
            if task.status.state == api.TaskState.RUNNING and task.desired_state == api.TaskState.RUNNING
        ]

    def shape(self, service_id: api.ServiceId) -> list[tuple[int, str, str, str, str]]:
        """Return (slot, node, image, state, desired state) of every task."""
        return [
            (t.slot, t.node_id, image_of(t), t.status.state.name, t.desired_state.name) for t in self.tasks(service_id)
        ]

    def end(self, task: api.Task, state: api.TaskState = api.TaskState.FAILED, err: str = "exit 1") -> None:
        """End the task, as its agent reports it."""
        present = self.view.task(task.id)
        assert present is not None
        self.commit(api.Update(self._with_state(present, state, err)))

    def records(self, name: str) -> list[dict[str, Any]]:
        return [fields for event, fields in self.log if event == name]

    # --- model of the other components

    def _committed(self, event: Committed) -> None:
        self.writer = self.writers.pop(event.view.version)
        for change in event.changes:
            if isinstance(change.object, api.Task):
                old = change.old
                if not isinstance(old, api.Task) or _step(old) != _step(change.object):
                    self._since[change.object.id] = self.now
                if self.checks:
                    check(change, change.object, event.view, self.writer, self.now)
        if not self.leaderless:
            self._runner.broadcast(event)
        self.schedule_model()

    def schedule_model(self) -> None:
        """Schedule the next step of the model."""
        if not self._model_scheduled:
            self._model_scheduled = True
            self.at(api.after(self.now, LATENCY), self._move_on)

    def _move_on(self) -> None:
        self._model_scheduled = False
        actions = []
        wake: list[api.Instant] = []
        placed: dict[api.NodeId, int] = {}
        view = self.view
        for task in sorted(view.tasks(), key=lambda t: (t.slot, t.meta.created_at or 0, t.id)):
            moved = self._moved_on(task, view, placed, wake)
            if moved is not None:
                actions.append(api.Update(moved))
        if actions:
            self.writer, self._model_scheduled = "model", True
            self.store.propose(api.Changes.each(actions), self._moved)
        elif wake:
            self._model_scheduled = True
            self.at(min(wake), self._move_on)

    def _moved(self, outcome: ProposalResult) -> None:
        self._model_scheduled = False
        self.schedule_model()

    def _moved_on(
        self, task: api.Task, view: Snapshot, placed: dict[api.NodeId, int], wake: list[api.Instant]
    ) -> api.Task | None:
        state = task.status.state
        if state > api.TaskState.RUNNING:
            return None
        if state < api.TaskState.ASSIGNED:
            return self._before_node(task, view, placed)
        node = view.node(task.node_id)
        if node is None or node.status.state == api.NodeState.DOWN:
            return None
        return self._on_node(task, wake)

    def _before_node(self, task: api.Task, view: Snapshot, placed: dict[api.NodeId, int]) -> api.Task | None:
        if task.desired_state > LIVE:
            if task.desired_state == api.TaskState.SHUTDOWN:
                return self._with_state(task, api.TaskState.SHUTDOWN)
            return None
        if task.status.state == api.TaskState.NEW:
            return self._with_state(task, api.TaskState.PENDING)
        if image_of(task) in self.unplaceable:
            return None
        node = self._choice(task, view, placed)
        if node is None:
            if MOVE_TO in task.annotations.labels and task.desired_state < api.TaskState.REMOVE:
                return replace(task, desired_state=api.TaskState.REMOVE)
            return None
        placed[node] = placed.get(node, 0) + 1
        return replace(self._with_state(task, api.TaskState.ASSIGNED), node_id=node)

    def _choice(self, task: api.Task, view: Snapshot, placed: dict[api.NodeId, int]) -> api.NodeId | None:
        constraints = Constraints.parse(task.spec.placement.constraints if task.spec.placement else ())
        fits = [
            node
            for node in view.nodes()
            if node.status.state == api.NodeState.READY
            and node.spec.availability == api.Availability.ACTIVE
            and constraints.match(node)
        ]
        if task.node_id:
            return task.node_id if any(node.id == task.node_id for node in fits) else None
        target = task.annotations.labels.get(MOVE_TO)
        if target is not None:
            return api.NodeId(target) if any(node.id == target for node in fits) else None

        def load(node: api.Node) -> tuple[int, str]:
            there = sum(
                t.desired_state <= LIVE and t.status.state <= api.TaskState.RUNNING for t in view.tasks_on(node.id)
            )
            return there + placed.get(node.id, 0), node.id

        return min(fits, key=load).id if fits else None

    def _on_node(self, task: api.Task, wake: list[api.Instant]) -> api.Task | None:
        state, since = task.status.state, self._since[task.id]

        def when(duration: int, result: Callable[[], api.Task]) -> api.Task | None:
            due = api.after(since, duration)
            if due <= self.now:
                return result()
            wake.append(due)
            return None

        if task.desired_state > LIVE:
            if task.id in self.stubborn:
                return None
            started = state >= api.TaskState.STARTING
            return when(self.stop_time if started else LATENCY, lambda: self._with_state(task, api.TaskState.SHUTDOWN))
        if image_of(task) in self.rejected:
            return self._with_state(task, api.TaskState.REJECTED, "no such image")
        if state < api.TaskState.READY:
            return when(self.prepare_time, lambda: self._with_state(task, api.TaskState.READY))
        if task.desired_state == api.TaskState.READY:
            return None
        if state < api.TaskState.RUNNING:
            return when(self.start_time, lambda: self._with_state(task, api.TaskState.RUNNING))
        if image_of(task) in self.fails_after:
            duration = self.fails_after[image_of(task)]
            return when(duration, lambda: self._with_state(task, api.TaskState.FAILED, "exit 1"))
        if task.desired_state == api.TaskState.COMPLETE:
            return when(self.job_time, lambda: self._with_state(task, api.TaskState.COMPLETE))
        return None

    def _with_state(self, task: api.Task, state: api.TaskState, err: str = "") -> api.Task:
        status = api.TaskStatus(
            timestamp=self.now, state=state, message=state.name.lower(), err=err, applied_at=self.now
        )
        return replace(task, status=status)


def _step(task: api.Task) -> tuple[api.TaskState, api.TaskState]:
    return task.status.state, task.desired_state


def image_of(task: api.Task) -> str:
    return task.spec.container.image if task.spec.container is not None else ""


__all__ = ["LATENCY", "LIVE", "START", "OrchestratorHarness", "a_node", "a_spec", "image_of"]
