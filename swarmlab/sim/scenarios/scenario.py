"""Scenario files: a cluster, its services, timed events and expectations.

A scenario is YAML. Its keys are the fields of `Scenario`, with `-` for `_`. Durations are texts such as "1m30s", sizes
texts such as "512MiB", CPUs decimal numbers. `docs/write_pages.py` copies each field's comment into the manual.
"""

from collections.abc import Iterator, Mapping
from enum import IntEnum
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import field

from swarmlab import api
from swarmlab.api.quantities import parse_bytes, parse_cpus, parse_duration, parse_generic_resources
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.sim.cluster import CommitModel
from swarmlab.sim.executor import ExecutorModel, TaskModel
from swarmlab.sim.worker_network import NetworkModel


class ScenarioObject(msgspec.Struct, frozen=True, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Base class of all objects in a scenario file. Unknown keys are errors."""


class NodeEntry(ScenarioObject, frozen=True, kw_only=True):
    """Node, or `count` nodes called NAME1, NAME2 and so on."""

    #: Host name.
    name: str = "w"
    #: Number of identical nodes, named NAME1, NAME2 and so on.
    count: int | None = None
    #: CPUs of each node.
    cpus: float = 4
    #: Memory of each node.
    memory: str = "8GiB"
    #: Generic resources, such as `gpu=2`.
    generic: str = ""
    #: Labels, which constraints read as `node.labels.KEY`. A key may have that prefix, or be a Kubernetes name.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: Labels, which constraints read as `engine.labels.KEY`.
    engine_labels: Mapping[str, str] = field(default_factory=dict)

    def names(self) -> tuple[str, ...]:
        if self.count is None:
            return (self.name,)
        return tuple(f"{self.name}{number}" for number in range(1, self.count + 1))

    def description(self, name: str) -> api.NodeDescription:
        """Return the description that the node `name` reports."""
        return api.NodeDescription(
            hostname=name,
            platform=api.Platform(architecture="x86_64", os="linux"),
            resources=api.Resources(
                nano_cpus=parse_cpus(str(self.cpus)),
                memory_bytes=parse_bytes(self.memory),
                generic=parse_generic_resources(self.generic),
            ),
            engine=api.EngineDescription(engine_version="sim", labels=self.engine_labels),
        )


class UpdateEntry(ScenarioObject, frozen=True, kw_only=True):
    """Update or rollback settings of a service."""

    #: Number of tasks that are replaced at once; 0 means all.
    parallelism: int = 1
    #: Pause between two replacements.
    delay: str = "0s"
    #: A new task that fails within this time counts as a failure of the update.
    monitor: str = "5s"
    #: `stop-first` or `start-first`.
    order: str = "stop-first"
    #: `pause`, `continue` or `rollback`.
    failure_action: str = "pause"
    #: Fraction of the tasks that may fail before `failure-action` is taken.
    max_failure_ratio: float = 0.0

    def config(self) -> api.UpdateConfig:
        return api.UpdateConfig(
            parallelism=self.parallelism,
            delay=parse_duration(self.delay),
            monitor=parse_duration(self.monitor),
            order=parse_word(api.UpdateOrder, self.order, "order"),
            failure_action=parse_word(api.FailureAction, self.failure_action, "failure-action"),
            max_failure_ratio=self.max_failure_ratio,
        )


class RestartEntry(ScenarioObject, frozen=True, kw_only=True):
    """Restart policy of a service."""

    #: `any`, `on-failure` or `none`.
    condition: str = "any"
    #: Pause before a restart.
    delay: str = "5s"
    #: Maximum number of restarts of a replica; 0 means no limit.
    max_attempts: int = 0
    #: Only restarts within this time count for `max-attempts`. With 0s, all restarts count.
    window: str = "0s"

    def policy(self) -> api.RestartPolicy:
        return api.RestartPolicy(
            condition=parse_word(api.RestartCondition, self.condition, "condition"),
            delay=parse_duration(self.delay),
            max_attempts=self.max_attempts,
            window=parse_duration(self.window),
        )


class TaskEntry(ScenarioObject, frozen=True, kw_only=True):
    """Durations and failures of tasks. Durations may have a sigma: "200ms~0.5"."""

    #: Random time to prepare a task, for example to pull its image.
    prepare: str = "200ms~0.3"
    #: Random time to start a task.
    start: str = "100ms~0.3"
    #: Random time to stop a task.
    stop: str = "100ms~0.3"
    #: Random time after which a task exits. Without this key, it runs until it is stopped.
    run: str | None = None
    #: Exit code at the end of `run`.
    exit_code: int = 0
    #: Probability that the preparation fails.
    prepare_fails: float = 0.0
    #: Probability that the start fails.
    start_fails: float = 0.0
    #: Probability that a started task exits at once with code 1.
    run_fails: float = 0.0

    def model(self) -> TaskModel:
        """Return the model of the tasks.

        Raises `InvalidSpec` if a duration is invalid, or a probability is not from 0 to 1.
        """
        for name in ("prepare_fails", "start_fails", "run_fails"):
            if not 0 <= getattr(self, name) <= 1:
                raise api.InvalidSpec(f"{name.replace('_', '-')} {getattr(self, name)}: wanted a probability, 0 to 1")
        spans = {name: getattr(self, name) for name in ("prepare", "start", "stop", "run")}
        return TaskModel(
            **{name: RandomDuration.parse(text) for name, text in spans.items() if text is not None},
            exit_code=self.exit_code,
            prepare_fails=self.prepare_fails,
            start_fails=self.start_fails,
            run_fails=self.run_fails,
        )

    def without_failures(self, *, ends: bool) -> TaskEntry:
        """Return a copy without failures. The tasks end by themselves only if `ends` is True."""
        return TaskEntry(prepare=self.prepare, start=self.start, stop=self.stop, run=self.run if ends else None)


class UsageEntry(ScenarioObject, frozen=True, kw_only=True):
    """What each task really uses."""

    #: CPU usage per task. The default is its reservation.
    cpus: float | None = None
    #: Memory usage per task. The default is its reservation.
    memory: str | None = None

    def amounts(self) -> tuple[int | None, int | None]:
        """Return the nano-CPUs and the bytes; None for one that is not given. Raises `InvalidSpec`."""
        cpus = None if self.cpus is None else parse_cpus(str(self.cpus))
        return cpus, None if self.memory is None else parse_bytes(self.memory)


def split_replica(text: str) -> tuple[str, int]:
    """Return the service and the slot of "web.2"; for the name of a service, that and 0."""
    name, _, slot = text.rpartition(".")
    return (name, int(slot)) if name and slot.isdecimal() and int(slot) else (text, 0)


class ServiceEntry(ScenarioObject, frozen=True, kw_only=True):
    """Service with the behaviour of its tasks."""

    #: `replicated`, `global`, `replicated-job` or `global-job`.
    mode: str = "replicated"
    #: Number of tasks. For a replicated job, it is the number of tasks that must complete.
    replicas: int = 1
    #: Tasks of a replicated job that run at once.
    max_concurrent: int = 1
    #: Name of the image. Change it for a rolling update.
    image: str = "app:1"
    #: CPUs that each task reserves.
    cpus: float = 0
    #: Memory that each task reserves.
    memory: str = "0"
    #: Generic resources that each task reserves, such as `gpu=1`.
    generic: str = ""
    #: CPU limit of each task, for plugins to read; 0 means none. It does not cap `usage`.
    limit_cpus: float = 0
    #: Memory limit, with the same rules.
    limit_memory: str = "0"
    #: Actual usage of each task that runs this `image`. If a scenario has any usage, strategies and plugins get a
    #: sample of each running task every ten seconds, and `--workload` reports overload.
    usage: UsageEntry | None = None
    #: Labels of the service.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: List of constraints, such as `node.labels.zone==a`.
    constraints: tuple[str, ...] = ()
    #: List of placement preferences, such as `node.labels.zone`.
    spread_over: tuple[str, ...] = ()
    #: Maximum number of tasks on one node; 0 means no limit.
    max_replicas_per_node: int = 0
    #: List of the host ports of each task.
    host_ports: tuple[int, ...] = ()
    #: Restart policy.
    restart: RestartEntry = RestartEntry()
    #: Rolling update settings.
    update: UpdateEntry | None = None
    #: Rollback settings.
    rollback: UpdateEntry | None = None
    #: Behavior of the service's tasks that run this `image`. It replaces the `tasks` at the top level of the file.
    tasks: TaskEntry | None = None

    @property
    def is_job(self) -> bool:
        """Whether the service is a job, whose tasks end."""
        return self.mode.endswith("-job")

    def spec(self, name: str) -> api.ServiceSpec:
        modes: dict[str, dict[str, Any]] = {
            "replicated": {"replicated": api.ReplicatedService(replicas=self.replicas)},
            "global": {"global_": api.GlobalService()},
            "replicated-job": {
                "replicated_job": api.ReplicatedJob(max_concurrent=self.max_concurrent, total_completions=self.replicas)
            },
            "global-job": {"global_job": api.GlobalJob()},
        }
        if self.mode not in modes:
            raise api.InvalidSpec(f"mode {self.mode!r} of service {name}: wanted one of {', '.join(modes)}")
        limits = api.Resources(parse_cpus(str(self.limit_cpus)), parse_bytes(self.limit_memory))
        return api.ServiceSpec(
            annotations=api.Annotations(name=name, labels=self.labels),
            task=api.TaskSpec(
                container=api.ContainerSpec(image=self.image),
                resources=api.ResourceRequirements(
                    limits=limits if limits != api.Resources() else None,
                    reservations=api.Resources(
                        nano_cpus=parse_cpus(str(self.cpus)),
                        memory_bytes=parse_bytes(self.memory),
                        generic=parse_generic_resources(self.generic),
                    ),
                ),
                restart=self.restart.policy(),
                placement=api.Placement(
                    constraints=self.constraints,
                    preferences=tuple(
                        api.PlacementPreference(spread=api.SpreadOver(spread_descriptor=key))
                        for key in self.spread_over
                    ),
                    max_replicas=self.max_replicas_per_node,
                ),
            ),
            update=self.update.config() if self.update is not None else None,
            rollback=self.rollback.config() if self.rollback is not None else None,
            endpoint=api.EndpointSpec(
                ports=tuple(
                    api.PortConfig(target_port=port, published_port=port, publish_mode=api.PublishMode.HOST)
                    for port in self.host_ports
                )
            )
            if self.host_ports
            else None,
            **modes[self.mode],
        )


def parse_word[W: IntEnum](words: type[W], text: str, what: str) -> W:
    """Return the enum member for a text in lower case with `-` for `_`.

    Raises:
        InvalidSpec: There is no such member. The message begins with `what` and lists the valid texts.
    """
    name = text.replace("-", "_").upper()
    if name not in words.__members__:
        wanted = ", ".join(word.lower().replace("_", "-") for word in words.__members__)
        raise api.InvalidSpec(f"{what} {text!r}: wanted one of {wanted}")
    return words[name]


if TYPE_CHECKING:
    from swarmlab.sim.managers.replicated_managers import GroupModel


class Expectation(ScenarioObject, frozen=True, kw_only=True):
    """Expected state of the cluster. Only the given fields are checked."""

    #: Strategies under which the expectation is checked. By default, it is checked under all. If strategies or plugins
    #: move tasks, the list must name one of these instead of the one that places.
    strategies: tuple[str, ...] = ()
    #: {service: {node: running tasks}}; other nodes must run no task of the service.
    tasks: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    #: {service: {node: running tasks}}; other nodes are not checked.
    on: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    #: {service: running tasks}
    running: Mapping[str, int] = field(default_factory=dict)
    #: {service: largest difference in running tasks between two schedulable nodes}
    spread: Mapping[str, int] = field(default_factory=dict)
    #: {service: pending tasks, without those of moves}
    pending: Mapping[str, int] = field(default_factory=dict)
    #: {service: text}; the reason why a task is pending must contain this text.
    reason: Mapping[str, str] = field(default_factory=dict)
    #: {service: completed tasks}
    completed: Mapping[str, int] = field(default_factory=dict)
    #: {service: state of its update}: `updating`, `paused`, `completed`, `rollback-started`, `rollback-paused` or
    #: `rollback-completed`.
    update: Mapping[str, str] = field(default_factory=dict)
    #: Successful moves since the start.
    moves: int | None = None
    #: Maximum number of successful moves.
    moves_at_most: int | None = None
    #: Number of moves in the last `rebalance-plan`.
    planned: int | None = None
    #: Whether the last `rebalance-apply` was accepted.
    applied: bool | None = None
    #: Whether the rebalancer has halted itself.
    halted: bool | None = None
    #: Tasks that stopped running since the last `mark`. Moved tasks and tasks of lost nodes do not count.
    restarts: int | None = None
    #: Whether the cluster has converged: all desired tasks run, and a minute passed without commits.
    at_rest: bool | None = None


class EventEntry(ScenarioObject, frozen=True, kw_only=True):
    """Timed event with exactly one action."""

    #: Time since the start.
    at: str
    #: Powers off this node, which simulates a crash.
    stop: str | None = None
    #: Powers on this node, which then rejoins.
    start: str | None = None
    #: Kills the agent process of this node, while the machine stays on.
    kill: str | None = None
    #: Restarts this node's agent.
    revive: str | None = None
    #: Adds nodes.
    join: NodeEntry | None = None
    #: Disconnects this machine. With several managers, you can also split the cluster into sides, as in
    #: `m1 w1 | m2 m3 w2`, or block one direction, as in `m1 > m2 m3`. Workers that you do not name stay connected to
    #: all sides.
    partition: str | None = None
    #: Ends a network partition. Write the value as for `partition`.
    heal: str | None = None
    #: Breaks the node's connection; both ends notice at once.
    hang_up: str | None = None
    #: Stops the process of the leading manager, and restarts it after this duration.
    restart_manager: str | None = None
    #: Powers off this manager.
    manager_down: str | None = None
    #: Powers on this manager.
    manager_up: str | None = None
    #: Powers off the leader for this duration.
    kill_leader: str | None = None
    #: Makes the leader transfer its leadership. The value is the reason.
    hand_over: str | None = None
    #: Changes disks: {manager: state}. The state is `stalls`, `fails`, `well`, or the random time that a write takes,
    #: such as `20ms~1`.
    disk: Mapping[str, str] | None = None
    #: Suspends managers: {manager: duration}. After that time, the process continues with the same state.
    freeze: Mapping[str, str] | None = None
    #: Adds a manager with this name, or promotes a demoted one again.
    promote: str | None = None
    #: Demotes this manager.
    demote: str | None = None
    #: Drains this node.
    drain: str | None = None
    #: Pauses (cordons) this node, so that it receives no new tasks.
    pause: str | None = None
    #: Makes this node active again.
    activate: str | None = None
    #: Removes this node from the cluster.
    remove_node: str | None = None
    #: Sets labels: {node: {label: value}}. The value `null` removes a label.
    label: Mapping[str, Mapping[str, str | None]] | None = None
    #: Changes the memory of nodes: {node: size}.
    memory: Mapping[str, str] | None = None
    #: Creates services: {name: service}.
    deploy: Mapping[str, ServiceEntry] | None = None
    #: Replaces services: {name: service}. Omitted keys return to their defaults.
    update: Mapping[str, ServiceEntry] | None = None
    #: Scales services: {service: replicas}.
    scale: Mapping[str, int] | None = None
    #: Changes task usage: {service: usage}, or {service.slot: usage} for one replica, such as `web.2`. An amount
    #: that you omit stays as it is.
    usage: Mapping[str, UsageEntry] | None = None
    #: Rolls this service back.
    rollback: str | None = None
    #: Removes this service.
    remove: str | None = None
    #: Changes rebalancer settings: {setting: value}. Write each value as a string.
    rebalance_set: Mapping[str, str] | None = None
    #: Pauses the rebalancer. The value is the reason.
    rebalance_pause: str | None = None
    #: Ends a pause or halt of the rebalancer. Takes any string.
    rebalance_resume: str | None = None
    #: Plans moves with this strategy, or with the current strategy if the value is empty.
    rebalance_plan: str | None = None
    #: Applies the last plan (`planned`) or a new one (`now`).
    rebalance_apply: str | None = None
    #: Resets the counter that the expectation `restarts` checks. Takes any string.
    mark: str | None = None
    #: Ends random failures, and random delays of the network and of commits. From then on, a task exits by itself only
    #: if it belongs to a job. Takes any string.
    calm: str | None = None
    #: Checks the state of the cluster.
    expect: Expectation | None = None
    #: Stops and starts this node repeatedly.
    flap: str | None = None
    #: How often the action occurs. The default is 10 for `flap`, and 1 for `kill-leader`.
    times: int | None = None
    #: Interval at which `flap` or `kill-leader` is repeated.
    every: str = "30s"

    @property
    def occurrences(self) -> int:
        """Number of times that the event occurs."""
        return self.times if self.times is not None else 10 if self.flap is not None else 1

    def actions(self) -> tuple[str, ...]:
        given = {name: getattr(self, name) for name in self.__struct_fields__}
        return tuple(
            name for name, value in given.items() if name not in ("at", "times", "every") and value is not None
        )


class GroupEntry(ScenarioObject, frozen=True, kw_only=True):
    """Network, disks and Raft settings of several managers."""

    #: Random network latency between managers.
    delay: str = "1ms~0.3"
    #: Probability that a message is lost (packet loss).
    loses: float = 0.0
    #: Probability that a message arrives twice.
    duplicates: float = 0.0
    #: Random time until a write is durable.
    disk: str = "2ms~0.5"
    #: Log entries between two snapshots. With 0, the cluster's setting applies.
    snapshot_every: int = 0
    #: Entries that are kept after a snapshot for slow followers.
    slow_entries: int = 500
    #: The clock of a manager runs slower by up to this factor.
    slowest_clock: float = 1.0

    def model(self) -> GroupModel:
        """Return the model of the group.

        Raises `InvalidSpec` if a duration is invalid, a probability is not from 0 to 1, or a number is negative.
        """
        from swarmlab.control_plane.node import ReplicaConfig
        from swarmlab.sim.managers.disk import DiskModel
        from swarmlab.sim.managers.manager_network import ManagerNetworkModel
        from swarmlab.sim.managers.replicated_managers import GroupModel

        for name in ("loses", "duplicates"):
            if not 0 <= getattr(self, name) <= 1:
                raise api.InvalidSpec(f"{name} {getattr(self, name)}: wanted a probability, 0 to 1")
        for name in ("snapshot_every", "slow_entries"):
            if getattr(self, name) < 0:
                raise api.InvalidSpec(f"{name.replace('_', '-')} {getattr(self, name)}: wanted 0 or more")
        if not 1 <= self.slowest_clock <= 10:
            raise api.InvalidSpec(f"slowest-clock {self.slowest_clock}: wanted a factor, 1 to 10")
        return GroupModel(
            slowest_clock=self.slowest_clock,
            mesh=ManagerNetworkModel(
                delay=RandomDuration.parse(self.delay), loses=self.loses, duplicates=self.duplicates
            ),
            disk=DiskModel(delay=RandomDuration.parse(self.disk)),
            raft=ReplicaConfig(snapshot_every=self.snapshot_every, slow_entries=self.slow_entries),
        )


class LoadEntry(ScenarioObject, frozen=True, kw_only=True):
    """Clients that read and write through any manager. Their history must be linearizable."""

    #: Number of clients.
    clients: int = 3
    #: Random pause of a client between two requests.
    pace: str = "500ms~0.5"
    #: Time at which the clients stop. One last read then goes to each manager.
    until: str


class Scenario(ScenarioObject, frozen=True, kw_only=True):
    """Content of a scenario file."""

    #: What the scenario shows.
    description: str = ""
    #: Where the scenario comes from, such as a bug report or a paper.
    source: str = ""
    #: Strategies that the scenario is written for; the first one is the default.
    strategies: tuple[str, ...] = ("spread",)
    #: List of the initial workers.
    nodes: tuple[NodeEntry, ...] = ()
    #: Initial services: {name: service}.
    services: Mapping[str, ServiceEntry] = field(default_factory=dict)
    #: List of events.
    events: tuple[EventEntry, ...] = ()
    #: Virtual time at which the run ends.
    until: str
    #: Heartbeat interval of the workers.
    heartbeat: str = "5s"
    #: Time that the rebalancer waits before it plans. Each new trigger, such as a rejoined node, restarts the wait.
    settle: str = "1s"
    #: Task history limit per replica.
    history: int = 5
    #: Random network latency between workers and managers.
    delay: str = "1ms~0.3"
    #: Probability that a message between a worker and a manager breaks their connection.
    breaks: float = 0.0
    #: Random time to commit a change of the cluster's state, if there is only one manager.
    commit_delay: str = "0s"
    #: Probability that a commit is dropped, if there is only one manager.
    commit_drops: float = 0.0
    #: Number of managers, 1 to 7. If there are several, they are called m1, m2 and so on, and use Raft.
    managers: int = 1
    #: Network, disks and Raft settings of several managers.
    group: GroupEntry = GroupEntry()
    #: Clients that read and write through several managers. The run checks that their requests are linearizable.
    load: LoadEntry | None = None
    #: Timing and failure rates of all tasks.
    tasks: TaskEntry = TaskEntry()
    #: Ignore events that the cluster rejects, or that occur while no manager is up.
    lenient: bool = False

    @property
    def service_names(self) -> set[str]:
        """Names of all services, including those deployed later."""
        return {name for name, _ in self._service_entries()}

    @property
    def has_usage(self) -> bool:
        """Whether a service or an event says what tasks use."""
        return any(entry.usage for _, entry in self._service_entries()) or any(event.usage for event in self.events)

    def network(self) -> NetworkModel:
        """Return the model of the network between manager and workers."""
        return NetworkModel(
            delay=RandomDuration.parse(self.delay), breaks=self.breaks, notice=RandomDuration(median=api.seconds(15))
        )

    def commits(self) -> CommitModel:
        return CommitModel(delay=RandomDuration.parse(self.commit_delay), drops=self.commit_drops)

    def executor(self) -> ExecutorModel:
        """Return the models of all tasks, including those of services deployed later."""
        return ExecutorModel(
            default=self.tasks.model(),
            versions={
                (name, entry.image): entry.tasks.model()
                for name, entry in self._service_entries()
                if entry.tasks is not None
            },
        )

    def calm_executor(self) -> ExecutorModel:
        """Return models of the same tasks without failures. Only tasks of jobs end."""
        return ExecutorModel(
            default=self.tasks.without_failures(ends=False).model(),
            versions={
                (name, entry.image): (entry.tasks or self.tasks).without_failures(ends=entry.is_job).model()
                for name, entry in self._service_entries()
            },
        )

    def _service_entries(self) -> Iterator[tuple[str, ServiceEntry]]:
        yield from self.services.items()
        for event in self.events:
            yield from (event.deploy or {}).items()
            yield from (event.update or {}).items()
