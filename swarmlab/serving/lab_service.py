"""Lab service of a manager: explanations, forecasts, rebalancing, strategies, plugins, workers and events."""

import asyncio
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import ExitStack, aclosing
from typing import Any, Protocol

import grpc

from swarmlab import api
from swarmlab.api.dispatcher import NO_CONTACT
from swarmlab.api.proto import lab_pb2
from swarmlab.api.wire import decode
from swarmlab.control_plane.forecast import compute_forecasts
from swarmlab.control_plane.manager.controlapi import choose_strategy, service_warnings
from swarmlab.control_plane.manager.controlapi.nodes import Managers
from swarmlab.control_plane.manager.disabled_plugins import list_policy_plugins, mark_disabled
from swarmlab.control_plane.node import DecisionCore
from swarmlab.control_plane.virtual.virtual_cluster import DecisionState
from swarmlab.edges.grpc.control_plane import ControlPlane
from swarmlab.edges.grpc.handlers import Methods, service_handler
from swarmlab.framework.store import ByIdPrefix, Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling import rebalancer
from swarmlab.scheduling.scheduler.plugin_state import load_plugin_state
from swarmlab.serving.decision_feed import DecisionFeed
from swarmlab.serving.event_log import EventLog
from swarmlab.serving.shadow_runner import ShadowRunner

SERVICE = lab_pb2.DESCRIPTOR.services_by_name["Lab"]
#: After an election, a forecast looks for the nodes so many times, with this pause.
CONTACT_CHECKS, CONTACT_PAUSE_SECONDS = 30, 0.2
#: Most events in one message.
PIECE = 500
#: Most ids in an error about an ambiguous prefix.
SHOWN = 5


class LabService:
    """What the Lab service offers of a manager, or of a swarm that others manage."""

    def __init__(
        self,
        core: DecisionCore,
        host: Host,
        event_log: EventLog,
        group: asyncio.TaskGroup,
        managers: Callable[[], Managers],
        state_dir: str = "",
    ) -> None:
        self._core = core
        self._host = host
        self._state_dir = state_dir
        #: Address of the page, with the key for log lines; empty without one.
        self.page = ""
        self.shadowing = ShadowRunner(core, host, event_log.record, group)
        self.set_shadows = self.shadowing.set_strategies
        self.metrics_snapshot = self.shadowing.metrics_snapshot
        #: Stops what the service has started.
        self.close = self.shadowing.stop
        self.explain = core.explain
        self.explain_service = core.explain_service
        self.violations = core.violations
        forecaster = Forecaster(core, host, managers)
        self.forecast, self.compute = forecaster.forecast, forecaster.compute
        self.rebalance_plan = core.rebalance_plan
        self.rebalance_apply = core.rebalance_apply
        self.rebalance_status = core.rebalance_status
        self.clocks = core.clocks
        self.usage = core.usage
        self.strategies = host.strategies
        self.events = event_log.since
        self.follow_events = event_log.stream

    def status(self) -> api.LabStatus:
        cluster = self._core.view.cluster()
        return api.LabStatus(
            cluster_id=cluster.id if cluster is not None else "",
            strategy=self._core.plugin_admin.cluster_strategy_name(self._core.view),
            version=self._core.view.version,
            state_dir=self._state_dir,
            page=self.page,
        )

    def chosen_strategies(self, service: api.ServiceId | None = None) -> tuple[api.ChosenStrategy, ...]:
        return self._core.plugin_admin.strategies_in_use(self._core.view, service)

    def plugins(self) -> tuple[api.PluginInfo, ...]:
        """Return all strategies and plugins, with the faults of those in use, and who has disabled them."""
        disabled = load_plugin_state(self._core.view).disabled
        return mark_disabled(self._host.list_plugins(), disabled)

    def disable_plugin(self, view: Snapshot, name: str, by: str) -> tuple[api.Changes, None]:
        return self._core.plugin_admin.disable(view, name, by, self._list_other_plugins()), None

    def enable_plugin(self, view: Snapshot, name: str) -> tuple[api.Changes, None]:
        return self._core.plugin_admin.enable(view, name, self._list_other_plugins()), None

    def _list_other_plugins(self) -> list[str]:
        """Return the plugins of the other processes that may decide."""
        return list_policy_plugins(self._core.view.cluster(), self._core.view.nodes())

    def reload(self, name: str, by: str) -> tuple[str, ...]:
        return self._core.plugin_admin.reload(self._core.view, name, by)

    async def stop_worker(self, name: str) -> None:
        """Raise `Unsupported`: this process runs only one node."""
        raise api.Unsupported(
            f"node {name}: this process runs only one node, so it cannot stop or start it; 'swarmlab node update "
            "--availability drain' moves its tasks away"
        )

    start_worker = stop_worker

    def shadows(self) -> tuple[api.ShadowSummary, ...]:
        return self.shadowing.summaries

    def record(self, environment: bool) -> AsyncGenerator[bytes]:
        return DecisionFeed(self._core, self._host, environment=environment).read()


class Forecaster:
    """Computes forecasts on another thread. They read an immutable snapshot, and use their own plugin host."""

    def __init__(self, core: DecisionCore, host: Host, managers: Callable[[], Managers]) -> None:
        self._core = core
        self._managers = managers
        self._host = host
        self._clone: Host | None = None
        #: Generation of the host that was cloned. After a reload, it is cloned again.
        self._generation = host.registry.generation
        self._lock = asyncio.Lock()
        #: A cancelled request releases `_lock`, but its thread goes on using the clone.
        self._thread_lock = threading.Lock()

    async def forecast(self, what: api.WhatIf) -> tuple[api.Forecast, ...]:
        """Return forecasts of the change.

        Raises:
            NotFound: A node, a service or a strategy does not exist.
            InvalidSpec: The request is not valid.
            Precondition: Nodes have not found a new leader yet.
        """
        await self._wait_for_nodes()
        managers = self._managers()
        return await self._run_in_thread(lambda state: self._forecast(state, what, managers))

    async def compute[T](self, work: Callable[[Snapshot, Host, api.Instant], T]) -> T:
        """Return what `work` makes of the present state, with the plugins of forecasts."""
        return await self._run_in_thread(lambda state: work(state.snapshot, self._current_clone(), state.now))

    async def _wait_for_nodes(self) -> None:
        """Wait until the nodes have found a new leader. A forecast would take them for unavailable."""
        for _ in range(CONTACT_CHECKS):
            managers = self._managers()
            lost = {node for node, one in managers.items() if one.reachability is api.Reachability.UNREACHABLE}
            nodes = self._core.view.nodes()
            missing = sum(node.status.message == NO_CONTACT and node.id not in lost for node in nodes)
            if not missing:
                return
            await asyncio.sleep(CONTACT_PAUSE_SECONDS)
        raise api.Precondition(
            f"the leader is new, and has no heartbeat from {missing} of {len(nodes)} nodes; "
            "try again when 'swarmlab node ls' shows them as Ready or Down"
        )

    async def _run_in_thread[T](self, work: Callable[[DecisionState], T]) -> T:
        def run(state: DecisionState) -> T:
            with self._thread_lock:
                return work(state)

        async with self._lock:
            return await asyncio.to_thread(run, self._core.decision_state())

    def _forecast(self, state: DecisionState, what: api.WhatIf, managers: Managers) -> tuple[api.Forecast, ...]:
        with ExitStack() as clones:

            def host_for(strategy: str, parameters: Any) -> Host:
                if not strategy:
                    return self._current_clone()
                clone = self._host.clone(strategy, parameters)
                clones.callback(clone.caller.close)
                return clone

            return compute_forecasts(state, what, host_for, managers)

    def _current_clone(self) -> Host:
        if self._clone is not None and self._generation != self._host.registry.generation:
            self._clone.caller.close()
            self._clone = None
        if self._clone is None:
            self._generation = self._host.registry.generation
            self._clone = self._host.clone()
        return self._clone


class ProcessBackend(Protocol):
    """The process behind a socket, with its nodes. Managers of other processes may lead the cluster."""

    def status(self) -> api.LabStatus: ...

    def reload(self, name: str, by: str) -> tuple[str, ...]:
        """Reload one plugin, or all if `name` is empty. Raises `UnknownPlugin`, `PluginError`."""

    async def stop_worker(self, name: str) -> None:
        """Kill a worker, as a power failure would. Raises `NotFound`, or `Precondition` if it does not run."""

    async def start_worker(self, name: str) -> None:
        """Restart a stopped worker. Raises `NotFound`, or `Precondition` if it runs."""

    def events(self, since: int = 0) -> tuple[api.LabEvent, ...]:
        """Return the stored events after that index, oldest first."""

    def follow_events(self, since: int = 0) -> AsyncIterator[api.LabEvent]:
        """Yield the stored events after that index, then each new one."""


def process_methods(process: ProcessBackend) -> Methods:
    """Return the methods about this process."""

    def find_worker(name: str) -> api.WorkerInfo:
        return next(worker for worker in process.status().workers if worker.name == name)

    async def stop_worker(request: Any) -> api.WorkerInfo:
        await process.stop_worker(request.name)
        return find_worker(request.name)

    async def start_worker(request: Any) -> api.WorkerInfo:
        await process.start_worker(request.name)
        return find_worker(request.name)

    async def events(request: Any) -> AsyncIterator[Sequence[api.LabEvent]]:
        past = process.events(request.since)
        for place in range(0, len(past), PIECE):
            yield past[place : place + PIECE]
        if request.follow:
            async for event in process.follow_events(past[-1].index if past else request.since):
                yield (event,)

    return {
        "Status": lambda _: process.status(),
        "ReloadPlugin": lambda r: lab_pb2.ReloadPluginResponse(names=process.reload(r.name, r.by)),
        "StopWorker": stop_worker,
        "StartWorker": start_worker,
        "Events": events,
    }


def lab_handler(control: ControlPlane, lab: LabService) -> grpc.GenericRpcHandler:
    """Return the handler of the Lab service."""

    async def set_strategy(r: Any) -> Sequence[api.ChosenStrategy]:
        await control.mutate(lambda view, _, now: choose_strategy(view, r.pool, r.choice, r.by, now))
        return lab.chosen_strategies()

    def set_shadows(r: Any) -> Sequence[api.ShadowSummary]:
        lab.set_shadows(tuple(r.strategies))
        return lab.shadows()

    async def change_state(change: Callable[[Snapshot], tuple[api.Changes, None]]) -> None:
        """Commit a change of the state of the rebalancer or the plugins, again if another write of it came first."""
        while True:
            version = control.view.version
            try:
                return await control.mutate(lambda view, _, __: change(view))
            except api.OutOfSequence, api.AlreadyExists:
                if control.view.version == version:
                    raise

    async def configure_rebalance(r: Any) -> None:
        given = dict(r.settings)
        conflict = lab.rebalance_status().conflict
        if given.get("mode") == "auto" and conflict:
            raise api.Precondition(f"mode: 'auto': {conflict}")
        await change_state(lambda view: rebalancer.configure(view, given))

    async def record(request: Any) -> AsyncIterator[Any]:
        async with aclosing(lab.record(request.environment)) as frames:
            async for data in frames:
                yield lab_pb2.RecordMessage(frames=data)
        raise api.NotLeader

    methods: Methods = {
        **process_methods(lab),
        "Explain": lambda r: lab.explain(task_named(control.view, r.task)),
        "ExplainService": lambda r: lab.explain_service(api.ServiceId(r.service)),
        "ListViolations": lambda _: lab.violations(),
        "Forecast": lambda r: lab.forecast(decode(api.WhatIf, r.change)),
        "ListStrategies": lambda _: lab.strategies(),
        "ShowStrategy": lambda r: lab.chosen_strategies(api.ServiceId(r.service_id) if r.service_id else None),
        "SetStrategy": set_strategy,
        "ListPlugins": lambda _: lab.plugins(),
        "DisablePlugin": lambda r: change_state(lambda view: lab.disable_plugin(view, r.name, r.by)),
        "EnablePlugin": lambda r: change_state(lambda view: lab.enable_plugin(view, r.name)),
        "CheckService": lambda r: lab_pb2.CheckServiceResponse(
            warnings=service_warnings(control.view, decode(api.ServiceSpec, r.spec), r.docker_socket)
        ),
        "PlanRebalance": lambda r: lab.rebalance_plan(decode(api.RebalanceOrder, r.order)),
        "ApplyRebalance": lambda r: lab.rebalance_apply(decode(api.RebalanceOrder, r.order)),
        "GetRebalanceStatus": lambda _: lab.rebalance_status(),
        "PauseRebalance": lambda r: change_state(lambda view: rebalancer.pause(view, r.reason)),
        "ResumeRebalance": lambda _: change_state(rebalancer.resume),
        "HoldPause": lambda r: change_state(lambda view: rebalancer.hold_pause(view, r.holder, r.reason)),
        "ReleasePause": lambda r: change_state(lambda view: rebalancer.release_pause(view, r.holder)),
        "ConfigureRebalance": configure_rebalance,
        "ListClocks": lambda _: lab.clocks(),
        "ListUsage": lambda _: lab.usage(),
        "ListShadows": lambda _: lab.shadows(),
        "SetShadows": set_shadows,
        "Record": record,
    }
    return service_handler(SERVICE, methods)


def task_named(view: Snapshot, text: str) -> api.TaskId:
    """Return the id of the task with that id, or unique beginning of an id.

    Raises:
        InvalidSpec: `text` is empty, or the beginning of several ids.
        NotFound: There is no such task.
    """
    if not text:
        raise api.InvalidSpec("task: '', wanted: the id of a task or its beginning")
    if view.task(api.TaskId(text)) is not None:
        return api.TaskId(text)
    found = view.find(api.Task, ByIdPrefix(text))
    if not found:
        raise api.NotFound(f"task {text} not found")
    if len(found) > 1:
        shown = ", ".join(task.id for task in found[:SHOWN])
        more = f" and {len(found) - SHOWN} more" if len(found) > SHOWN else ""
        raise api.InvalidSpec(f"task: {text!r} is the beginning of {shown}{more}, wanted: that of one task")
    return found[0].id
