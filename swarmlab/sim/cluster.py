"""Simulated cluster: real manager and worker code on virtual time, a simulated network and simulated tasks.

`managers/replicated_managers.py` has the managers of a cluster with several; here is a single one.
"""

import random
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, cast

from swarmlab import api
from swarmlab.control_plane.agent.exec import Described, Persist, TaskRecord
from swarmlab.control_plane.node import (
    Manager,
    ManagerConfig,
    Ports,
    Replica,
    WorkerConfig,
    WorkerNode,
    WorkerPorts,
    admit_worker,
    bootstrap_cluster,
)
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.control_plane.node.ports import Done
from swarmlab.framework.component import derived_rng
from swarmlab.framework.component.virtual_time import EventQueue, LogLine, RandomDuration, Timers, bernoulli
from swarmlab.framework.store import EMPTY, Committed, Entry, ImmediateProposer, Proposer, Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import is_pending
from swarmlab.scheduling.moves import MOVED
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.sim.checkers import check_commit, check_proposal
from swarmlab.sim.executor import ExecutorModel, SimExecutor
from swarmlab.sim.worker_network import NetworkModel, SimManager, WorkerConnections, WorkerNetwork

if TYPE_CHECKING:
    from swarmlab.sim.managers.replicated_managers import GroupModel, ReplicatedManagers


#: Retries of a request that fails because of a concurrent change.
MAX_RETRIES = 20


class CommitModel(api.Value, frozen=True, kw_only=True):
    """Delay and loss of commits."""

    delay: RandomDuration = RandomDuration(median=api.seconds(0))
    #: Probability that a proposal is dropped, together with all pending ones after it.
    drops: float = 0.0


class SimProposer:
    """Commits proposals in order, each after a delay of the model."""

    max_entry_bytes: int | None = None

    def __init__(self, events: EventQueue, rng: random.Random, model: Callable[[], CommitModel]) -> None:
        self._events = events
        self._rng = rng
        self._model = model
        self._pending: deque[Done] = deque()
        self._last = api.Instant(0)

    def propose(self, _: Entry, done: Done) -> None:
        self._pending.append(done)
        self._last = max(self._last, api.after(self._events.now, self._model().delay.draw(self._rng)))
        self._events.schedule_at(self._last, lambda: self._decide(done))

    def _decide(self, done: Done) -> None:
        if done not in self._pending:
            return
        assert self._pending[0] is done, "proposals must be decided in order"
        if bernoulli(self._rng, self._model().drops):
            # Later proposals are based on this one, so they are dropped too.
            dropped, self._pending = list(self._pending), deque()
            for each in dropped:
                each(api.ProposalDropped("dropped by the simulation's commit model"))
            return
        self._pending.popleft()
        done(None)


class SimClusterConfig(api.Value, frozen=True, kw_only=True):
    """Configuration of a simulated cluster. Equal configurations give equal runs."""

    seed: int = 0
    heartbeat: api.Duration = api.seconds(5)
    history: int = 5
    debounce: api.Duration = api.Duration(50_000_000)
    settle: api.Duration = api.seconds(1)
    #: Initial models. `SimCluster.models` holds the current ones.
    network: NetworkModel = NetworkModel()
    tasks: ExecutorModel = ExecutorModel()
    commits: CommitModel = CommitModel()
    #: With several managers, Raft replicates the changes and `commits` has no effect.
    managers: int = 1
    #: Their network, disks and Raft settings; None: the default.
    group: GroupModel | None = None


class FaultModels:
    """Current models of the network, the tasks and the commits."""

    def __init__(self, network: NetworkModel, tasks: ExecutorModel, commits: CommitModel) -> None:
        self.network = network
        self.tasks = tasks
        self.commits = commits


class SimWorker:
    """Worker node: its simulated executor, the task records on its disk, and its agent while it runs."""

    def __init__(self, name: str, node_id: api.NodeId, description: api.NodeDescription, executor: SimExecutor) -> None:
        self.name = name
        self.node_id = node_id
        self.description = description
        self.executor = executor
        self.disk: dict[api.TaskId, TaskRecord] = {}
        self.agent: WorkerNode | None = None
        #: Those of the agent that runs, or ran last.
        self.timers: Timers


class SingleManager:
    """The only manager of a cluster. A model delays and drops its commits."""

    #: Errors after which a client repeats a request, and its pause before that.
    transient_errors: ClassVar[tuple[type[Exception], ...]] = (api.OutOfSequence, api.ProposalDropped)
    retry_delay: ClassVar[api.Duration] = api.Duration(0)

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._machine = SimManager("manager")
        self.all = (self._machine,)
        self._start(EMPTY)

    @property
    def leader(self) -> SimManager | None:
        return self._machine if self._machine.up else None

    @property
    def newest(self) -> Manager:
        return self._machine.manager

    def nodes(self) -> Sequence[api.Node]:
        """Return nothing: this manager is no node."""
        return ()

    def wait_for_leader(self) -> SimManager:
        """Return the manager. Raises `NotLeader` if it is down."""
        if not self._machine.up:
            raise api.NotLeader
        return self._machine

    def crash_leader(self) -> None:
        """End the manager's process without a warning. Only committed state survives.

        Raises `Precondition` if it is already down.
        """
        self._machine.stop()
        self._cluster.disconnect_workers()
        self._cluster.on_process_change()

    def start_all(self) -> None:
        """Start the manager with the committed state. Raises `Precondition` if it is running."""
        if self._machine.up:
            raise api.Precondition("the manager is already running")
        self._start(self._machine.manager.view)
        self._cluster.on_process_change()
        self.begin()

    def begin(self) -> None:
        """Let the manager act, now that the cluster object exists."""
        self._machine.manager.become_leader()

    def calm(self) -> None:
        """Do nothing: no network between managers can fail."""

    def unsettled_reasons(self) -> Iterator[str]:
        """Yield nothing: there is no other manager to agree with."""
        return iter(())

    def _start(self, view: Snapshot) -> None:
        machine = self._machine
        machine.incarnation += 1
        machine.manager = self._cluster.new_manager(machine, self._cluster.proposer(view), view, None)
        machine.manager.store.watch(None, self._cluster.on_commit)
        machine.up = True


class SimCluster:
    """Cluster in virtual time. Only `run_for` and requests advance the time."""

    def __init__(self, config: SimClusterConfig, host: Host) -> None:
        self.config = config
        self.host = host
        self.events = EventQueue()
        self.log: list[LogLine] = []
        #: Number of moves so far.
        self.moves = 0
        self._placement: tuple[SchedulerColumns, Snapshot] | None = None
        self.last_commit = self.events.now
        self.models = FaultModels(config.network, config.tasks, config.commits)
        #: Called when an agent or the only manager has started or stopped, which no commit shows at once.
        self.on_process_change: Callable[[], None] = lambda: None
        #: Called when a machine fails (False) or starts (True).
        self.on_power: Callable[[api.NodeId, bool], None] = lambda _node, _has_power: None
        self._powered_off: set[api.NodeId] = set()
        self._by_name: dict[str, SimWorker] = {}
        self._by_id: dict[str, SimWorker] = {}
        synchronous = config.commits == CommitModel() and config.managers == 1
        self._subscribers: list[Callable[[Committed], None]] = [partial(check_commit, synchronous=synchronous)]
        self.network = WorkerNetwork(
            self.events,
            self.rng("network"),
            lambda: self.models.network,
            to_manager=self._manager_receives,
            to_worker=self._worker_receives,
            broken=self._connection_broke,
        )
        self.connections = WorkerConnections(self.network, lambda: self.managers.leader)
        self.managers = self._new_managers()
        self.cluster_id: api.ClusterId = self.request_with_retry(self._bootstrap)
        self.managers.begin()

    def subscribe(self, callback: Callable[[Committed], None]) -> None:
        """Call `callback` with each later commit, under any leader. An exception in it ends the run."""
        self._subscribers.append(callback)

    @property
    def manager(self) -> Manager:
        """The leader. Without a leader: the manager with the newest state."""
        return self.managers.newest

    @property
    def view(self) -> Snapshot:
        return self.manager.view

    @property
    def elapsed(self) -> api.Duration:
        """Virtual time since the start of the simulation."""
        return api.between(self.events.start, self.events.now)

    def placement(self) -> tuple[SchedulerColumns, Snapshot]:
        """Return the load of the nodes, and the objects. There may be no leader, and so no scheduler that has them."""
        if self._placement is None or self._placement[1] is not self.view:
            columns = SchedulerColumns()
            columns.reset(self.view)
            self._placement = columns, self.view
        return self._placement

    def current_view(self) -> SchedulerView:
        """Return the view that a scheduler would have now."""
        columns, view = self.placement()
        return columns.cluster_view(view, self.events.now, random.Random(0), self.host)

    def count_waiting(self) -> int:
        """Return the number of tasks that wait for a node."""
        return sum(task.status.state == api.TaskState.PENDING and is_pending(task) for task in self.view.tasks())

    def has_power(self, node_id: api.NodeId) -> bool:
        """Return whether a machine has not failed, whatever the managers have noticed."""
        return node_id not in self._powered_off

    def call_at(self, at: api.Instant, observe: Callable[[], None]) -> None:
        """Call `observe` at this instant."""
        self.events.schedule_at(at, observe)

    @property
    def workers(self) -> tuple[SimWorker, ...]:
        """All workers, sorted by name."""
        return tuple(self._by_name[name] for name in sorted(self._by_name))

    def worker(self, name: str) -> SimWorker:
        """Return the worker with this name. Raises `NotFound` if no worker has this name."""
        if name not in self._by_name:
            raise api.NotFound(f"worker {name!r} not found; there are {', '.join(sorted(self._by_name)) or 'none'}")
        return self._by_name[name]

    def request[T](self, request: Request[T]) -> T:
        """Send a client's request to the leader, run the simulation until it is done, and return the result.

        Raises the exception that the client would get; `NotLeader` while no manager leads.
        """
        if self.managers.leader is None:
            raise api.NotLeader
        answers: list[tuple[T | None, Exception | None]] = []
        self.manager.mutate(request, lambda answer, error: answers.append((answer, error)))
        while not answers:
            assert self.events.step(), "the request has no result, and no event is scheduled"
        [(answer, error)] = answers
        if error is not None:
            raise error
        return cast(T, answer)

    def request_with_retry[T](self, request: Request[T]) -> T:
        """Send a request and repeat it after a conflict or a dropped proposal.

        With several managers it waits for a leader first. If the leader fails during the request, the change may have
        been committed. The request is repeated all the same, and fails if it cannot be applied twice.
        """
        for _ in range(MAX_RETRIES):
            self.managers.wait_for_leader()
            with suppress(*self.managers.transient_errors):
                return self.request(request)
            if self.managers.retry_delay:
                self.run_for(self.managers.retry_delay)
        return self.request(request)

    def run_for(self, duration: api.Duration) -> None:
        self.events.run_until(api.after(self.events.now, duration))

    def add_worker(self, name: str, description: api.NodeDescription) -> SimWorker:
        """Add a worker node to the cluster and start its agent."""
        assert name not in self._by_name, f"two workers named {name}"
        node_id = self.request_with_retry(lambda view, ids, _: admit_worker(view, name, ids))
        rng = self.rng(f"executor/{name}")
        executor = SimExecutor(self.events.clock, self.events.schedule_at, rng, lambda task: self.models.tasks.of(task))
        worker = SimWorker(name, node_id, description, executor)
        self._by_name[name] = self._by_id[node_id] = worker
        self.start_worker(name)
        return worker

    def start_worker(self, name: str) -> None:
        """Start the agent of a stopped node. It finds its disk, and tasks that outlived the last agent.

        Raises:
            NotFound: No worker has this name.
            Precondition: The agent is already running.
        """
        worker = self.worker(name)
        if worker.agent is not None:
            raise api.Precondition(f"worker {name} is already running")
        self._powered_off.discard(worker.node_id)
        self.on_power(worker.node_id, True)

        def timers(fire: Callable[[str, str], None]) -> Timers:
            worker.timers = Timers(self.events, fire)
            return worker.timers

        agent = WorkerNode(
            WorkerConfig(node_id=worker.node_id, hostname=name, seed=self.config.seed),
            Ports(
                clock=self.events.clock,
                timers=timers,
                send=lambda _, message, call: self.network.send(worker.node_id, "manager", message, call),
                record=lambda component, event, fields: self.log_event(f"{component}/{name}", event, fields),
            ),
            WorkerPorts(
                execute=worker.executor.execute,
                interrupt=worker.executor.interrupt,
                describe=lambda: agent.post(Described(worker.description)),
                configure=lambda _: None,
                persist=lambda effect: _persist(worker, effect),
                retire=lambda: self.kill_worker(name),
            ),
        )
        worker.agent = agent
        self.on_process_change()
        self.network.open(worker.node_id)
        worker.executor.connect(agent.post)
        worker.executor.adopt(tuple(sorted(worker.disk)))
        agent.start([worker.disk[task] for task in sorted(worker.disk)])

    def kill_worker(self, name: str, *, tasks_too: bool = True) -> None:
        """Cut the node's power, or kill only its agent if `tasks_too` is False.

        The manager notices a node without power by its missing heartbeats.
        """
        worker = self.worker(name)
        worker.agent = None
        self.on_process_change()
        worker.timers.close()
        if tasks_too:
            self._powered_off.add(worker.node_id)
            self.on_power(worker.node_id, False)
            worker.executor.power_off()
            self.network.power_off(worker.node_id)
        else:
            worker.executor.connect(lambda _: None)
            self.network.close(worker.node_id)

    def change_description(self, name: str, description: api.NodeDescription) -> None:
        """Change the machine, such as its memory or engine labels. The agent reports it after its next check."""
        self.worker(name).description = description

    def _new_managers(self) -> SingleManager | ReplicatedManagers:
        if self.config.managers == 1:
            return SingleManager(self)
        # A simulation with a single manager needs no Raft.
        from swarmlab.sim.managers.replicated_managers import GroupModel, ReplicatedManagers

        return ReplicatedManagers(
            self.config.managers,
            self.config.group or GroupModel(),
            self.events,
            self.rng,
            new_manager=self.new_manager,
            on_leader_change=self.connections.on_leader_change,
            on_commit=self.on_commit,
            record=self.log_event,
        )

    def new_manager(self, machine: SimManager, proposer: Proposer, view: Snapshot, replica: Replica | None) -> Manager:
        """Create the manager for a start of this machine. It reaches only the workers that are connected to it."""
        config = self.config

        def timers(fire: Callable[[str, str], None]) -> Timers:
            machine.timers = Timers(self.events, fire)
            return machine.timers

        def send(to: str, message: Any, call: int) -> None:
            if self.connections.has(to, machine):
                self.network.send(to, "worker", message, call)

        return Manager(
            ManagerConfig(
                seed=config.seed
                if replica is None
                else self.rng(f"manager/{machine.name}/{machine.incarnation}").getrandbits(63),
                debounce=config.debounce,
                settle=config.settle,
                real_time=False,
            ),
            self.host,
            Ports(
                clock=self.events.clock,
                timers=timers,
                send=send,
                record=self.log_event,
                proposing=check_proposal,
                entropy=self.rng(f"entropy@{view.version}"),
            ),
            proposer,
            view,
            replica=replica,
        )

    def proposer(self, view: Snapshot) -> Proposer:
        if self.config.commits == CommitModel():
            return ImmediateProposer()
        return SimProposer(self.events, self.rng(f"proposer@{view.version}"), lambda: self.models.commits)

    def disconnect_workers(self) -> None:
        for worker in self.workers:
            self.network.break_connection(worker.node_id)

    def _bootstrap(self, view: Snapshot, ids: random.Random, _: api.Instant) -> tuple[api.Changes, api.ClusterId]:
        """Create the cluster object and the nodes of its managers."""
        changes, cluster_id = bootstrap_cluster(view, ids, heartbeat=self.config.heartbeat, history=self.config.history)
        if not changes:
            return changes, cluster_id
        return api.Changes.atomic(*changes.groups[0], *map(api.Create, self.managers.nodes())), cluster_id

    def on_commit(self, event: Committed) -> None:
        self.last_commit = self.events.now
        for subscriber in self._subscribers:
            subscriber(event)

    def rng(self, name: str) -> random.Random:
        return derived_rng(self.config.seed, name)

    def log_event(self, component: str, event: str, fields: Mapping[str, Any]) -> None:
        self.moves += event == MOVED
        self.log.append(LogLine(at=self.elapsed, component=component, event=event, fields=fields))

    def _manager_receives(self, node: str, message: Any, call: int) -> None:
        machine = self.connections.manager_of(node)
        if machine is None:
            self.network.break_connection(node)
        else:
            machine.run(lambda: machine.manager.receive(node, message, call))

    def _worker_receives(self, node: str, message: Any, call: int) -> None:
        agent = self._by_id[node].agent
        if agent is not None:
            agent.receive(message, call)

    def _connection_broke(self, node: str, end: str) -> None:
        if end == "manager":
            machine = self.connections.on_broken(node)
            if machine is None:
                self.manager.disconnected(node)
            else:
                machine.run(lambda: machine.manager.disconnected(node))
            return
        agent = self._by_id[node].agent
        if agent is not None:
            agent.disconnected()


def _persist(worker: SimWorker, effect: Persist) -> None:
    if effect.kept is None:
        worker.disk.pop(effect.task_id, None)
    else:
        worker.disk[effect.task_id] = effect.kept
