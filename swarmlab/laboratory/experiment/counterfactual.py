"""Counterfactual: runs a recorded workload again with another strategy."""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.recording.frames import AnyFrame, PluginHostConfig, UsageFrame
from swarmlab.control_plane.recording.history import RecordedHistory
from swarmlab.control_plane.virtual.mirrored_moves import repeat_settings
from swarmlab.control_plane.virtual.simulated_pods import repeat_pod
from swarmlab.control_plane.virtual.virtual_cluster import DecisionState, VirtualCluster
from swarmlab.formats.kubernetes.store_labels import is_node_bound
from swarmlab.framework.metrics.quality import imbalance, percentile
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.job_labels import STOPPED
from swarmlab.scheduling.facts.replica_data import DATA_KIND, load_replica_data, to_replica_data
from swarmlab.scheduling.facts.task_states import created_at, is_excluded, is_pending, reservations
from swarmlab.scheduling.moves import MOVE_FROM, REBALANCER_STATE
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.scheduling.scheduler.views.run_times import RUN_TIMES_KIND

#: Number of samples of each cluster.
MOMENTS = 200


class ClusterSummary(api.Value, frozen=True, kw_only=True):
    """Placements and load of a cluster over a recording."""

    #: Name of the strategy.
    strategy: str
    #: Number of tasks that got a node, and number of those that replaced a moved task.
    placements: int
    moves: int
    #: Median and 99th percentile of the seconds from a task's creation to its assignment.
    wait_p50: float
    wait_p99: float
    #: Pending tasks at the end.
    waiting: int
    #: Means over time: number of nodes with tasks; coefficient of variation of the ready nodes' load.
    nodes_used: float
    imbalance: Mapping[str, float]
    #: {service: {node: number of tasks at the end}}
    tasks: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    #: Name of the queue, and number of tasks that it has preempted.
    queue: str = ""
    preempted: int = 0

    @property
    def name(self) -> str:
        """The strategy, with the queue if there is one."""
        return f"{self.strategy}+{self.queue}" if self.queue else self.strategy


class Counterfactual(api.Value, frozen=True, kw_only=True):
    """Recorded cluster, compared with simulations of it."""

    seconds: float
    recorded: ClusterSummary
    #: Simulation with the recorded strategy. Its difference from `recorded` is the simulation's error.
    model: ClusterSummary
    other: ClusterSummary
    #: Rejected requests and faults during the simulations.
    notes: tuple[str, ...] = ()


def compute_counterfactual(
    frames: Callable[[], Iterable[AnyFrame]], strategy: str, parameters: Mapping[str, str], queue: str = ""
) -> Counterfactual:
    """Simulate a recorded cluster with `strategy` or `queue`, and with the same requests, failures and ends of tasks.

    Raises:
        UnknownPlugin, PluginError: This or the recorded strategy or a plugin is missing or invalid, or this strategy
            failed, so that the fallback decided instead.
        StateError: The recording cannot be read.
    """
    history = RecordedHistory(frames)
    live = history.began.cast.host()
    other = load_other(history.began.cast, live, strategy, parameters, queue)
    notes: list[str] = []
    recorded = _recorded(history, live)
    return Counterfactual(
        seconds=(history.end - history.began.at) / 1e9,
        recorded=recorded,
        model=_rerun(history, live, notes, afresh=False),
        other=_rerun(history, other, notes, afresh=True),
        notes=tuple(dict.fromkeys(notes)),
    )


def load_other(config: PluginHostConfig, live: Host, strategy: str, parameters: Mapping[str, str], queue: str) -> Host:
    """Return the plugins of the recorded host `live`, with another strategy or queue."""
    if strategy:
        config = config.with_current_defaults()
    if not queue:
        return config.host().clone(strategy, parameters)
    before = tuple(f"{hook.plugin}." for hook in live.hooks.queues)
    options = {key: value for key, value in config.options.items() if not key.startswith(before)}
    options |= {key: value for key, value in parameters.items() if "." in key or not strategy}
    own = {key: value for key, value in parameters.items() if key not in options}
    return replace(config, queue=queue, options=options).host().clone(strategy, own)


def _recorded(history: RecordedHistory, host: Host) -> ClusterSummary:
    counter = _IntervalCounter(history)
    view = history.view
    for step in history.steps():
        counter.sample(step.at, view)
        counter.on_commit(Committed(step.after, tuple(step.changes)))
        view = step.after
    counter.sample(history.end, view)
    return counter.summary(host, view)


def _rerun(history: RecordedHistory, host: Host, notes: list[str], *, afresh: bool) -> ClusterSummary:
    counter = _IntervalCounter(history)
    rerun = Rerun(history, host, counter.on_commit, afresh=afresh)
    for at in rerun.run():
        counter.sample(at, rerun.cluster.view)
        if afresh and rerun.failure:
            raise rerun.failure
    notes += rerun.list_notes()
    return counter.summary(host, rerun.cluster.view)


class Rerun:
    """Simulation of a recorded cluster, with the same requests, the same node failures and equal lifetimes of tasks.

    The decisions are new: they are made by the components of a manager and by `host`.

    Args:
        history: History of the recorded cluster.
        host: Strategies and plugins.
        on_commit: Called with each commit.
        afresh: The host differs from the recorded one, and checks whether tasks should move.
    """

    def __init__(
        self, history: RecordedHistory, host: Host, on_commit: Callable[[Committed], None], *, afresh: bool
    ) -> None:
        began = history.began
        state = DecisionState(
            snapshot=history.view,
            now=began.at,
            rng_states={"scheduler": began.chance} if began.chance is not None else {},
            memory=began.memory,
            debounce=began.debounce,
            latency=began.latency,
            settle=began.settle,
        )
        history.lives.restart()
        self._history = history
        #: Errors of requests that could not be repeated, because the cluster has another history.
        self.refused: list[str] = []
        #: Errors of strategies and plugins.
        self.faults: list[str] = []
        self._deciders = {host.strategy.name, *(hook.plugin for hook in host.hooks.queues)}
        #: First error of the host's strategy or queue.
        self.failure: api.PluginError | None = None
        self.cluster = VirtualCluster(
            state,
            host,
            self._on_record,
            subscribers=[on_commit],
            afresh=afresh or history.plans_by_usage,
            pace=history.lives.median_start_time,
            ends=history.lives.next_end,
            images=history.images,
        )
        self._add_usage(None, history.usage())

    def _add_usage(self, frame: UsageFrame | None, later: Iterator[UsageFrame]) -> None:
        """Give the host the samples of this frame, and those of the others at their times."""
        if frame is not None:
            frame.add_to(self.cluster.host)
        if (following := next(later, None)) is not None:
            self.cluster.events.schedule_at(following.at, lambda: self._add_usage(following, later))

    def run(self) -> Iterator[api.Instant]:
        """Run to each step of the recording, and to its end. Yield each time before its step is repeated."""
        for step in self._history.steps():
            self.cluster.events.run_until(step.at)
            yield step.at
            for change in step.changes:
                actions = tuple(repeat_request(change, step.before, step.after, self.cluster.view))
                if actions:
                    self._repeat(actions)
        self.cluster.events.run_until(self._history.end)
        yield self._history.end

    def list_notes(self) -> list[str]:
        """Return the rejected requests and the faults, each with the name of the strategy."""
        return [f"{self.cluster.host.strategy.name}: {text}" for text in (*self.refused, *self.faults)]

    def _on_record(self, _: api.Duration, __: str, event: str, fields: Mapping[str, Any]) -> None:
        if event == "plugin-failed":
            plugin, hook, error = fields["plugin"], fields["hook"], fields["error"]
            self.faults.append(error)
            if plugin in self._deciders and not self.failure:
                self.failure = api.PluginError(plugin, hook, error.removeprefix(f"{plugin}: {hook}: "))

    def _repeat(self, actions: Sequence[api.Action]) -> None:
        try:
            self.cluster.commit(api.Changes.atomic(*actions))
        except api.SwarmlabError as error:
            self.refused.append(str(error))


def repeat_request(change: api.Change, before: Snapshot, after: Snapshot, target: Snapshot) -> Iterator[api.Action]:
    """Yield the actions that repeat a change in a cluster with another history; none for managers' own changes.

    Args:
        change: Change of the recorded cluster, with its old state.
        before: The recorded cluster before the change.
        after: The recorded cluster after it.
        target: The other cluster.
    """
    new, old = change.object, change.old
    if (pod := repeat_pod(change, target)) is not None:
        yield pod
    if isinstance(new, api.Task) or (isinstance(new, api.Resource) and new.kind == RUN_TIMES_KIND):
        return
    if isinstance(new, api.Resource) and new.kind == DATA_KIND:
        yield from _repeat_data_choice(new, old, after, target)
        return
    if isinstance(new, api.Resource) and new.id == REBALANCER_STATE:
        yield from repeat_settings(before, after, target)
        return
    present: api.StoreObject | None = target.get(type(new), new.id)
    if change.kind is api.ChangeKind.REMOVED:
        if present is not None:
            yield api.Delete(type(new), new.id)
        return
    if present is None:
        if change.kind is api.ChangeKind.CREATED:
            yield api.Create(_to_request(new))
        return
    changed = _with_request(new, old, present)
    if changed is not None and changed != present:
        yield api.Update(changed)


def _repeat_data_choice(
    new: api.Resource, old: api.StoreObject | None, after: Snapshot, target: Snapshot
) -> Iterator[api.Action]:
    """Repeat the operator's choice of a node for a replica's data. The other cluster follows its own tasks itself."""
    record, before = to_replica_data(new), to_replica_data(old if isinstance(old, api.Resource) else None)
    service = after.by_name(api.Service, record.service) if record is not None else None
    stored = target.resource(DATA_KIND, new.annotations.name)
    if record is None or before is None or service is None or stored is None or record.nodes == before.nodes:
        return
    node = next(iter(record.nodes.values()))[0]
    if not any(
        task.node_id == node and created_at(task) == record.since for task in after.tasks_in(service.id, record.slot)
    ):
        sources = [source for source, nodes in record.nodes.items() if nodes == (node,)]
        own = load_replica_data(target, service, record.slot)
        chosen = own.with_choice(sources, node, target.tasks_in(service.id, record.slot))
        yield api.Update(replace(stored, payload=chosen.to_payload()))


def _to_request(new: api.StoreObject) -> api.StoreObject:
    """Return the object as it was requested."""
    if isinstance(new, api.Service):
        return replace(new, meta=api.Meta(), endpoint=None, update_status=None)
    if isinstance(new, api.Network):
        return replace(new, meta=api.Meta(), driver_state=None, ipam=None)
    return replace(new, meta=api.Meta())


def _with_request(
    new: api.StoreObject, old: api.StoreObject | None, present: api.StoreObject
) -> api.StoreObject | None:
    """Return `present` with what was changed from outside."""
    match new, old, present:
        case api.Node(), api.Node(), api.Node():
            if (new.spec, new.description, new.status, new.role) == (old.spec, old.description, old.status, old.role):
                return None
            return replace(present, spec=new.spec, description=new.description, status=new.status, role=new.role)
        case api.Service(), api.Service(), api.Service():
            if new.spec_version == old.spec_version and new.spec == old.spec and new.job_status == old.job_status:
                return None
            if _is_automatic_rollback(new):
                return None
            return replace(
                present,
                spec=new.spec,
                spec_version=new.spec_version,
                previous_spec=new.previous_spec,
                previous_spec_version=new.previous_spec_version,
                update_status=new.update_status,
                job_status=new.job_status,
            )
        case api.Cluster(), api.Cluster(), api.Cluster():
            return replace(present, spec=new.spec)
        case api.Network(), api.Network(), api.Network():
            return replace(present, spec=new.spec, pending_delete=new.pending_delete)
        case api.Resource(), _, _:
            return replace(new, meta=present.meta)
    return None


def _is_automatic_rollback(service: api.Service) -> bool:
    """Return whether the managers started a rollback by themselves. They will do so in the other cluster, if needed."""
    status = service.update_status
    return status is not None and status.state == api.UpdateState.ROLLBACK_STARTED and service.previous_spec is None


class _IntervalCounter:
    """Counts placements and moves, and samples the cluster at equal intervals."""

    def __init__(self, history: RecordedHistory) -> None:
        start, end = history.began.at, history.end
        self._sample_times = deque(api.after(start, (end - start) * n // MOMENTS) for n in range(1, MOMENTS))
        self._placements = self._moves = self._preempted = 0
        self._waits: list[float] = []
        self._samples: list[tuple[float, float, float, float]] = []

    def on_commit(self, event: Committed) -> None:
        """Count the placements of a commit."""
        for change in event.changes:
            task, old = change.object, change.old
            if isinstance(task, api.Task) and isinstance(old, api.Task) and is_active(old) and not is_active(task):
                self._preempted += bool(task.node_id) and STOPPED in task.annotations.labels
            if (
                isinstance(task, api.Task)
                and isinstance(old, api.Task)
                and old.status.state < api.TaskState.ASSIGNED <= task.status.state
                and task.node_id
            ):
                self._placements += 1
                self._moves += MOVE_FROM in task.annotations.labels
                created = (task.status.timestamp if is_excluded(old) else task.meta.created_at) or 0
                self._waits.append(max(0, (task.status.timestamp or created) - created) / 1e9)

    def sample(self, until: api.Instant, view: Snapshot) -> None:
        """Take all samples due until `until`, during which the cluster was `view`."""
        sample = None
        while self._sample_times and self._sample_times[0] <= until:
            self._sample_times.popleft()
            sample = sample or _measure(view)
            self._samples.append(sample)

    def summary(self, host: Host, view: Snapshot) -> ClusterSummary:
        """Return the summary. `view` is the final state."""
        means = np.array(self._samples or [_measure(view)]).mean(axis=0).round(4).tolist()
        waits = np.array(self._waits)
        names = {node.id: api.node_name(node) or node.id for node in view.nodes()}
        tasks: dict[str, Counter[str]] = {}
        for task in view.tasks():
            if occupies_node(task) and is_active(task):
                tasks.setdefault(task.service_annotations.name, Counter())[names.get(task.node_id, task.node_id)] += 1
        return ClusterSummary(
            strategy=host.strategy.name,
            queue=next((hook.plugin for hook in host.hooks.queues), ""),
            preempted=self._preempted,
            placements=self._placements,
            moves=self._moves,
            wait_p50=round(percentile(waits, 0.5), 3),
            wait_p99=round(percentile(waits, 0.99), 3),
            waiting=sum(map(is_pending, view.tasks())),
            nodes_used=means[0],
            imbalance={"tasks": means[1], "cpu": means[2], "memory": means[3]},
            tasks={name: dict(sorted(nodes.items())) for name, nodes in sorted(tasks.items())},
        )


def _measure(view: Snapshot) -> tuple[float, float, float, float]:
    """Return the number of used nodes, and the imbalance of tasks, CPU and memory over the ready nodes."""
    used, rows = 0, []
    bound = {service.id for service in view.services() if is_node_bound(service)}
    for node in view.nodes():
        here = [task for task in view.tasks_on(node.id) if occupies_node(task)]
        count = sum(map(is_active, here))
        used += any(is_active(task) and task.service_id not in bound for task in here)
        has = node.description.resources if node.description is not None else None
        if api.node_takes_tasks(node):
            wanted = [reservations(task.spec) for task in here]
            cpu = sum(one.nano_cpus for one in wanted) / max(1, has.nano_cpus if has else 0)
            memory = sum(one.memory_bytes for one in wanted) / max(1, has.memory_bytes if has else 0)
            rows.append((count, cpu, memory))
    columns = np.array(rows, np.float64).reshape(len(rows), 3)
    return (float(used), *(float(imbalance(columns[:, at])) for at in range(3)))  # type: ignore[return-value]
