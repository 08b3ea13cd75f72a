"""Scenario files: a cluster, its services, timed events and expectations.

A scenario is YAML. Its keys are the fields of `Scenario`, with `-` for `_`. Durations are texts such as "1m30s", sizes
texts such as "512MiB", CPUs decimal numbers.
"""

from collections.abc import Iterator, Mapping
from enum import IntEnum
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
from msgspec import field

from swarmlab import api
from swarmlab.api.quantities import parse_bytes, parse_cpus, parse_duration, parse_generic_resources
from swarmlab.component.virtual_time import RandomDuration
from swarmlab.sim.cluster import CommitModel
from swarmlab.sim.executor import ExecutorModel, TaskModel
from swarmlab.sim.worker_network import NetworkModel


class ScenarioObject(msgspec.Struct, frozen=True, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Base class of all objects in a scenario file. Unknown keys are errors."""


class NodeEntry(ScenarioObject, frozen=True, kw_only=True):
    """Node, or `count` nodes called NAME1, NAME2 and so on."""

    name: str = "w"
    count: int | None = None
    cpus: float = 4
    memory: str = "8GiB"
    generic: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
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

    parallelism: int = 1
    delay: str = "0s"
    monitor: str = "5s"
    order: str = "stop-first"
    failure_action: str = "pause"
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

    condition: str = "any"
    delay: str = "5s"
    max_attempts: int = 0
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

    prepare: str = "200ms~0.3"
    start: str = "100ms~0.3"
    stop: str = "100ms~0.3"
    run: str | None = None
    exit_code: int = 0
    prepare_fails: float = 0.0
    start_fails: float = 0.0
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

    def without_failures(self, *, ends: bool) -> "TaskEntry":
        """Return a copy without failures. The tasks end by themselves only if `ends` is True."""
        return TaskEntry(prepare=self.prepare, start=self.start, stop=self.stop, run=self.run if ends else None)


class ServiceEntry(ScenarioObject, frozen=True, kw_only=True):
    """Service with the behaviour of its tasks."""

    mode: str = "replicated"
    replicas: int = 1
    max_concurrent: int = 1
    image: str = "app:1"
    cpus: float = 0
    memory: str = "0"
    generic: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    constraints: tuple[str, ...] = ()
    spread_over: tuple[str, ...] = ()
    max_replicas_per_node: int = 0
    #: Host ports of each task.
    host_ports: tuple[int, ...] = ()
    restart: RestartEntry = RestartEntry()
    update: UpdateEntry | None = None
    rollback: UpdateEntry | None = None
    #: Behaviour of tasks with this image; None: that of the scenario.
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
        return api.ServiceSpec(
            annotations=api.Annotations(name=name, labels=self.labels),
            task=api.TaskSpec(
                container=api.ContainerSpec(image=self.image),
                resources=api.ResourceRequirements(
                    reservations=api.Resources(
                        nano_cpus=parse_cpus(str(self.cpus)),
                        memory_bytes=parse_bytes(self.memory),
                        generic=parse_generic_resources(self.generic),
                    )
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


W = TypeVar("W", bound=IntEnum)


def parse_word(words: type[W], text: str, what: str) -> W:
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

    #: Check only under these strategies; empty: under all.
    strategies: tuple[str, ...] = ()
    #: {service: {node: running tasks}}; nodes that are not named run none.
    tasks: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    #: {service: {node: running tasks}}; other nodes are not checked.
    on: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    #: {service: running tasks}
    running: Mapping[str, int] = field(default_factory=dict)
    #: {service: largest difference in running tasks between two schedulable nodes}
    spread: Mapping[str, int] = field(default_factory=dict)
    #: {service: pending tasks}
    pending: Mapping[str, int] = field(default_factory=dict)
    #: {service: text in the reason of a pending task}
    reason: Mapping[str, str] = field(default_factory=dict)
    #: {service: completed tasks}
    completed: Mapping[str, int] = field(default_factory=dict)
    #: {service: state of its update, such as "completed" or "paused"}
    update: Mapping[str, str] = field(default_factory=dict)
    #: Successful moves since the start.
    moves: int | None = None
    moves_at_most: int | None = None
    #: Number of moves of the last `rebalance-plan`, and whether the last `rebalance-apply` was accepted.
    planned: int | None = None
    applied: bool | None = None
    #: Whether the rebalancer has halted itself.
    halted: bool | None = None
    #: Tasks that stopped running since the last `mark`, without moved tasks and tasks of lost nodes.
    restarts: int | None = None
    #: Whether the cluster has converged: all wanted tasks run, and a minute passed without commits.
    at_rest: bool | None = None


class EventEntry(ScenarioObject, frozen=True, kw_only=True):
    """Timed event with exactly one action."""

    at: str
    #: Nodes: `stop` cuts the power and `start` restores it; `kill` ends only the agent and `revive` starts it again.
    stop: str | None = None
    start: str | None = None
    kill: str | None = None
    revive: str | None = None
    join: NodeEntry | None = None
    #: Disconnects a node. With several managers also a manager from the others; or sides such as "m1 w1 | m2 m3 w2";
    #: or one direction, "m1 > m2 m3". Workers on no side stay connected to all.
    partition: str | None = None
    heal: str | None = None
    #: Breaks the node's connection; both ends notice at once.
    hang_up: str | None = None
    #: Stops the manager's process, or that of the leader, and restarts it after this duration.
    restart_manager: str | None = None
    #: These need several managers, which are called m1, m2 and so on. Power fails and returns.
    manager_down: str | None = None
    manager_up: str | None = None
    #: The leader's machine has no power for this duration. Repeated `times` times, at intervals of `every`.
    kill_leader: str | None = None
    #: The leader transfers its leadership; the text is the reason.
    hand_over: str | None = None
    #: {manager: state of its disk: `stalls`, `fails`, `well`, or the duration of a write, "20ms~1"}
    disk: Mapping[str, str] | None = None
    #: {manager: duration}. Its process is stopped for this time, and then continues with the same state.
    freeze: Mapping[str, str] | None = None
    #: Adds a manager with this name, or promotes a demoted one again.
    promote: str | None = None
    demote: str | None = None
    drain: str | None = None
    pause: str | None = None
    activate: str | None = None
    remove_node: str | None = None
    #: {node: {label: value, or null to remove it}}
    label: Mapping[str, Mapping[str, str | None]] | None = None
    #: {node: new memory}
    memory: Mapping[str, str] | None = None
    #: Services.
    deploy: Mapping[str, ServiceEntry] | None = None
    update: Mapping[str, ServiceEntry] | None = None
    scale: Mapping[str, int] | None = None
    rollback: str | None = None
    remove: str | None = None
    #: The rebalancer: `set` changes settings; `pause` has a reason; `resume` ends a pause or halt; `plan` plans
    #: with a strategy (empty: the current one); `apply` carries out the last plan (`planned`) or a new one (`now`).
    rebalance_set: Mapping[str, str] | None = None
    rebalance_pause: str | None = None
    rebalance_resume: str | None = None
    rebalance_plan: str | None = None
    rebalance_apply: str | None = None
    #: Resets the counter of restarts.
    mark: str | None = None
    #: Ends random failures and random delays of the network and of commits. Only tasks of jobs still end by themselves.
    calm: str | None = None
    expect: Expectation | None = None
    #: Stops and starts this node `times` times, at intervals of `every`.
    flap: str | None = None
    #: Default: 10 for `flap`, 1 for `kill-leader`.
    times: int | None = None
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

    delay: str = "1ms~0.3"
    #: Probabilities that a message is lost, or arrives twice.
    loses: float = 0.0
    duplicates: float = 0.0
    #: Time until a write is durable.
    disk: str = "2ms~0.5"
    #: Log entries between two snapshots (0: the cluster's setting), and entries kept after one for slow followers.
    snapshot_every: int = 0
    slow_entries: int = 500
    #: The clocks of the managers run at different rates: at full speed, down to 1 / `slowest_clock` of it.
    slowest_clock: float = 1.0

    def model(self) -> "GroupModel":
        """Return the model of the group.

        Raises `InvalidSpec` if a duration is invalid, a probability is not from 0 to 1, or a number is negative.
        """
        from swarmlab.node import ReplicaConfig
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

    clients: int = 3
    #: Pause of a client between two requests.
    pace: str = "500ms~0.5"
    #: When they stop. Each manager is then read once more.
    until: str


class Scenario(ScenarioObject, frozen=True, kw_only=True):
    """Content of a scenario file."""

    description: str
    #: Origin: a thread, a paper, a requirement.
    source: str = ""
    #: Strategies that the scenario is written for; the first one is the default.
    strategies: tuple[str, ...] = ("spread",)
    nodes: tuple[NodeEntry, ...] = ()
    services: Mapping[str, ServiceEntry] = field(default_factory=dict)
    events: tuple[EventEntry, ...] = ()
    #: Virtual time at which the run ends.
    until: str
    heartbeat: str = "5s"
    settle: str = "1s"
    history: int = 5
    delay: str = "1ms~0.3"
    breaks: float = 0.0
    commit_delay: str = "0s"
    commit_drops: float = 0.0
    #: With several managers, Raft commits, and `commit-delay` and `commit-drops` have no effect.
    managers: int = 1
    group: GroupEntry = GroupEntry()
    load: LoadEntry | None = None
    tasks: TaskEntry = TaskEntry()
    #: Ignore events that the cluster rejects, or that occur while no manager is up.
    lenient: bool = False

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
