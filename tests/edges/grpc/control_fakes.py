"""A control plane without orchestrators: a store that commits immediately, the real control API and real gRPC."""

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Changes,
    ChosenStrategy,
    Cluster,
    ClusterId,
    Create,
    Explanation,
    Forecast,
    Instant,
    LabEvent,
    LabStatus,
    LogSelector,
    LogStream,
    LogSubscriptionOptions,
    NodeClock,
    NodeId,
    NotFound,
    OutOfSequence,
    PluginError,
    PluginInfo,
    Precondition,
    RebalanceOrder,
    RebalancePlan,
    RebalanceStatus,
    ServiceExplanation,
    ServiceId,
    ShadowSummary,
    StrategyInfo,
    SubscribeLogsMessage,
    Task,
    TaskId,
    TaskSample,
    Violation,
    WaitingTasks,
    WhatIf,
    WorkerInfo,
    defaults,
)
from swarmlab.control_plane.agent.exec import LogOptions
from swarmlab.control_plane.agent.exec import TaskLogLine as Line
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.grpc.cluster_server import user_services
from swarmlab.edges.grpc.interceptor import AuthInterceptor
from swarmlab.edges.grpc.log_publisher import is_selected, lines_of
from swarmlab.edges.grpc.socket_server import SocketServer
from swarmlab.framework.store import CommitSubscription, Committed, ImmediateProposer, ProposalResult, Snapshot, Store
from swarmlab.serving.lab_service import lab_handler


class FakeSubscription:
    """A commit subscription whose end can be awaited."""

    def __init__(self, watch: CommitSubscription) -> None:
        self._watch = watch
        self.cancelled = asyncio.Event()

    def cancel(self) -> None:
        self._watch.cancel()
        self.cancelled.set()


class FakeControlPlane:
    """A control plane on a store in memory. Only tests move its clock."""

    def __init__(self) -> None:
        self.now = Instant(1_700_000_000_000_000_000)
        self.store = Store(ImmediateProposer(), lambda: self.now)
        self.followers: list[FakeSubscription] = []
        self._ids = random.Random(7)

    @property
    def view(self) -> Snapshot:
        return self.store.view

    def managers(self) -> None:
        """Return None: a standalone manager."""

    async def mutate[T](self, request: Callable[[Snapshot, random.Random, Instant], tuple[Changes, T]]) -> T:
        changes, answer = request(self.view, self._ids, self.now)
        self.commit(changes)
        return answer

    def watch(self, since: int | None, deliver: Callable[[Committed], None]) -> FakeSubscription:
        self.followers.append(FakeSubscription(self.store.watch(since, deliver)))
        return self.followers[-1]

    def commit(self, changes: Changes) -> int:
        """Commit the changes, none of which may be rejected, and return the new version."""
        outcomes: list[ProposalResult] = []
        if changes:
            self.store.propose(changes, outcomes.append)
            (outcome,) = outcomes
            if outcome.error is not None:
                raise outcome.error
            for refused in outcome.refused:
                raise refused.error
        return self.view.version

    def put(self, *objects: Any) -> None:
        self.commit(Changes.atomic(*(Create(obj) for obj in objects)))


class FakeLogSource:
    """Log lines of tasks in the order in which they were written."""

    def __init__(self, plane: FakeControlPlane) -> None:
        self._plane = plane
        self._lines: list[tuple[Task, Line]] = []
        self._changed = asyncio.Event()

    def write(self, task: str, at: int, text: str, stream: LogStream = LogStream.LOG_STREAM_STDOUT) -> None:
        line = Line(timestamp=Instant(at), stream=stream, data=text.encode(), attrs=(("k", "v"),))
        found = self._plane.view.task(TaskId(task))
        assert found is not None
        self._lines.append((found, line))
        self._changed.set()
        self._changed = asyncio.Event()

    async def logs(
        self, selector: LogSelector, options: LogSubscriptionOptions
    ) -> AsyncGenerator[SubscribeLogsMessage]:
        """Yield the selected lines; with `follow`, also new ones."""
        place = 0
        while True:
            changed, new = self._changed, self._lines[place:]
            place += len(new)
            for task in {task.id: task for task, _ in new if is_selected(task, selector)}.values():

                async def read(chosen: LogOptions, of: Task = task, new: Any = new) -> AsyncGenerator[Line]:
                    lines = [line for one, line in new if one.id == of.id and line.timestamp > (chosen.since or -1)]
                    for line in lines[-chosen.tail :] if chosen.tail else lines:
                        yield line

                async for message in lines_of(task, read, options):
                    yield SubscribeLogsMessage((message,))
            if not options.follow:
                return
            await changed.wait()


class FakeLabBackend:
    """Two workers by name, some events, one strategy."""

    def __init__(self, plane: FakeControlPlane) -> None:
        self.listed: tuple[PluginInfo, ...] = ()
        self._plane = plane
        self.running = {"w1": True, "w2": True}
        self.story = [self._event(index) for index in range(1, 4)]
        self.violated: tuple[Violation, ...] = ()
        self.shadowed: tuple[ShadowSummary, ...] = ()
        self.samples: tuple[TaskSample, ...] = ()
        self.clocks_seen: tuple[NodeClock, ...] = ()
        #: Frames of a recording, yielded once.
        self.recorded: tuple[bytes, ...] = (b"head",)
        #: The plan that is returned, the received orders, and the statuses of the rebalancer, one per call.
        self.planned = RebalancePlan(strategy="rebalance", check_index=7)
        self.orders: list[RebalanceOrder] = []
        self.rebalancing = [RebalanceStatus(mode="plan", strategy="rebalance")]
        self._recorded = asyncio.Event()

    @staticmethod
    def _event(index: int) -> LabEvent:
        return LabEvent(index=index, at=Instant(index), component="scheduler", name="placed", fields=f'{{"n":{index}}}')

    def tell(self) -> None:
        self.story.append(self._event(len(self.story) + 1))
        self._recorded.set()
        self._recorded = asyncio.Event()

    def explain(self, task_id: TaskId) -> Explanation:
        task = self._plane.view.task(task_id)
        if task is None:
            raise NotFound(f"task {task_id} not found")
        return Explanation(
            task_id=task.id,
            service_id=task.service_id,
            service_name="web",
            state=task.status.state,
            desired_state=task.desired_state,
            verdict="pending",
            summary="no node fits",
            decided_at=Instant(5),
        )

    def explain_service(self, service_id: ServiceId) -> ServiceExplanation:
        service = self._plane.view.service(service_id)
        if service is None:
            raise NotFound(f"service {service_id} not found")
        name = service.spec.annotations.name
        waiting = WaitingTasks(verdict="forbidden", summary="no node fits", tasks=1, task_id=TaskId("t"))
        return ServiceExplanation(
            service_id=service.id,
            service_name=name,
            mode="replicated",
            wanted=1,
            running=0,
            summary="0 of 1 run",
            strategy="spread",
            waiting=(waiting,),
        )

    async def forecast(self, what: WhatIf) -> tuple[Forecast, ...]:
        about = ",".join(what.drained)
        return (Forecast(about=f"drain {about}", version=self._plane.view.version, strategy="spread"),)

    def status(self) -> LabStatus:
        workers = tuple(
            WorkerInfo(name=name, node_id=NodeId(f"id-{name}"), executor="sim", running=running)
            for name, running in sorted(self.running.items())
        )
        return LabStatus(cluster_id="c1", strategy="spread", version=self._plane.view.version, workers=workers)

    def violations(self) -> tuple[Violation, ...]:
        return self.violated

    def rebalance_plan(self, order: RebalanceOrder) -> RebalancePlan:
        self.orders.append(order)
        return self.planned

    def rebalance_apply(self, order: RebalanceOrder) -> RebalancePlan:
        self.orders.append(order)
        if order.check_index not in (0, self.planned.check_index):
            raise OutOfSequence("the plan is stale, and nothing was done: task t1 is gone")
        return replace(self.planned, number=3 if self.planned.moves else 0)

    def rebalance_status(self) -> RebalanceStatus:
        return self.rebalancing.pop(0) if len(self.rebalancing) > 1 else self.rebalancing[0]

    def strategies(self) -> tuple[StrategyInfo, ...]:
        return (StrategyInfo(name="spread", origin="swarmlab", summary="evenly", active=True),)

    def chosen_strategies(self, service: ServiceId | None = None) -> tuple[ChosenStrategy, ...]:
        cluster = self._plane.view.cluster()
        assert cluster is not None
        text = cluster.spec.annotations.labels.get("swarmlab.strategy", "spread")
        return (ChosenStrategy(source="service" if service else "cluster", name=text, parameters={"a": "1"}, by="me"),)

    def plugins(self) -> tuple[PluginInfo, ...]:
        return self.listed

    def reload(self, name: str, by: str) -> tuple[str, ...]:
        if name == "bad":
            raise PluginError("bad", "swarmlab_filter", "raised ZeroDivisionError")
        return (name or "all", by)

    def usage(self) -> tuple[TaskSample, ...]:
        return self.samples

    def clocks(self) -> tuple[NodeClock, ...]:
        return self.clocks_seen

    def shadows(self) -> tuple[ShadowSummary, ...]:
        return self.shadowed

    def set_shadows(self, strategies: Sequence[str]) -> None:
        self.shadowed = tuple(ShadowSummary(strategy=name) for name in strategies)

    async def record(self, environment: bool) -> AsyncGenerator[bytes]:
        assert not environment
        for frames in self.recorded:
            yield frames
        await asyncio.Event().wait()

    async def stop_worker(self, name: str) -> None:
        self._turn(name, False)

    async def start_worker(self, name: str) -> None:
        self._turn(name, True)

    def _turn(self, name: str, running: bool) -> None:
        if name not in self.running:
            raise NotFound(f"worker {name!r} not found")
        if self.running[name] == running:
            raise Precondition(f"worker {name} {'runs already' if running else 'does not run'}")
        self.running[name] = running

    def events(self, since: int = 0) -> tuple[LabEvent, ...]:
        return tuple(event for event in self.story if event.index > since)

    async def follow_events(self, since: int = 0) -> AsyncIterator[LabEvent]:
        while True:
            recorded = self._recorded
            for event in self.events(since):
                since = event.index
                yield event
            await recorded.wait()


def control_server(
    path: Path, plane: Any, logs: Any, lab: Any, interceptor: AuthInterceptor | None = None
) -> SocketServer:
    """Return a server of the services that a manager has on its local socket."""
    handlers = user_services(plane, logs, lab_handler(plane, lab))
    return SocketServer(path, handlers if interceptor is None else [interceptor.wrap(each) for each in handlers])


class ServedFakes:
    """All fakes behind a server, and a connected client."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.plane = FakeControlPlane()
        self.plane.put(Cluster(id=ClusterId("c1"), spec=defaults.CLUSTER))
        self.output = FakeLogSource(self.plane)
        self.lab = FakeLabBackend(self.plane)
        self.server = control_server(path, self.plane, self.output.logs, self.lab)
        self.client = Client(path, timeout=PATIENCE_SECONDS)


@asynccontextmanager
async def serving(path: Path) -> AsyncIterator[ServedFakes]:
    served = ServedFakes(path)
    async with served.server, served.client:
        yield served
