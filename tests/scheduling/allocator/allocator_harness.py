"""Harness of the allocator: a store that commits its proposals."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from swarmlab.api import (
    RAFT_PLUGIN,
    Annotations,
    Change,
    Changes,
    Create,
    Delete,
    Driver,
    EndpointSpec,
    EngineDescription,
    Instant,
    Network,
    NetworkAttachmentConfig,
    NetworkId,
    NetworkSpec,
    Node,
    NodeDescription,
    NodeId,
    NodeState,
    NodeStatus,
    PluginDescription,
    PortConfig,
    RejectedGroup,
    ReplicatedService,
    Service,
    ServiceId,
    ServiceSpec,
    StoreObject,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    Update,
)
from swarmlab.framework.component import Effect, Event, Propose, Proposed, Record, SetTimer
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot, apply
from swarmlab.scheduling.allocator import Allocator


@dataclass
class AllocatorHarness:
    """An allocator with a store. Proposals are committed at once, unless `held` is set."""

    view: Snapshot = EMPTY
    allocator: Allocator = field(default_factory=Allocator)
    now: int = 0
    held: bool = False
    waiting: list[Propose] = field(default_factory=list)
    records: list[tuple[str, object]] = field(default_factory=list)
    timers: list[SetTimer] = field(default_factory=list)
    proposals: int = 0

    def become_leader(self) -> None:
        self._carry_out(self.allocator.step(BecameLeader(self.view), Instant(self.now)))

    def step(self, event: Event) -> None:
        self._carry_out(self.allocator.step(event, Instant(self.now)))

    def commit(self, changes: Changes) -> tuple[RejectedGroup, ...]:
        self.now += 1
        applied = apply(self.view, changes.groups, Instant(self.now), self.view.version + 1)
        self.view = applied.snapshot
        if applied.changes:
            self._notify(applied.changes)
        return applied.refused

    def put(self, *objects: StoreObject) -> None:
        assert not self.commit(Changes.atomic(*map(Create, objects)))

    def change(self, obj: StoreObject) -> None:
        assert not self.commit(Changes.atomic(Update(obj)))

    def drop(self, *objects: StoreObject) -> None:
        assert not self.commit(Changes.atomic(*(Delete(type(obj), obj.id) for obj in objects)))

    def finish(self) -> None:
        """Commit the oldest held proposal."""
        self._finish(self.waiting.pop(0))

    def _notify(self, changes: tuple[Change, ...]) -> None:
        self.step(Committed(self.view, changes))

    def _carry_out(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            match effect:
                case Propose():
                    self.proposals += 1
                    if self.held:
                        self.waiting.append(effect)
                    else:
                        self._finish(effect)
                case Record(name, fields):
                    self.records.append((name, dict(fields)))
                case SetTimer():
                    self.timers.append(effect)

    def _finish(self, proposal: Propose) -> None:
        refused = self.commit(proposal.changes)
        self.step(Proposed(proposal.tag, version=self.view.version, refused=refused))

    def ports(self, service: str) -> list[int]:
        endpoint = self.view.service(ServiceId(service)).endpoint
        return [port.published_port for port in endpoint.ports] if endpoint else []

    def state(self, task: str) -> tuple[TaskState, str]:
        status = self.view.task(TaskId(task)).status
        return status.state, status.err


def port(published: int = 0, target: int = 80, **more: object) -> PortConfig:
    return PortConfig(target_port=target, published_port=published, **more)


def service_spec(*ports: PortConfig, name: str = "web", **more: object) -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name),
        replicated=ReplicatedService(1),
        endpoint=EndpointSpec(ports=ports) if ports else None,
        **more,
    )


def service(name: str, *ports: PortConfig, **more: object) -> Service:
    return Service(id=ServiceId(name), spec=service_spec(*ports, name=name), **more)


def task(name: str, service: str = "web", desired: TaskState = TaskState.RUNNING, *networks: str) -> Task:
    attachments = tuple(NetworkAttachmentConfig(target=target) for target in networks)
    return Task(
        id=TaskId(name),
        service_id=ServiceId(service),
        slot=1,
        spec=TaskSpec(networks=attachments),
        desired_state=desired,
        status=TaskStatus(state=TaskState.NEW, message="created"),
    )


def network(name: str, driver: str = "", **more: object) -> Network:
    return Network(
        id=NetworkId(name), spec=NetworkSpec(annotations=Annotations(name), driver_config=Driver(driver)), **more
    )


def node(name: str, network_driver: str, *, stock: bool = False, state: NodeState = NodeState.READY) -> Node:
    """Return a node that carries networks by that driver."""
    plugins = (PluginDescription("Network", "host"), PluginDescription("Network", network_driver))
    engine = EngineDescription(plugins=plugins if stock else (*plugins, RAFT_PLUGIN))
    return Node(id=NodeId(name), description=NodeDescription(engine=engine), status=NodeStatus(state=state))
