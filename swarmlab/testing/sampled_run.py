"""Runs an author's scenario or workload, and keeps some states in which strategies and plugins have decided."""

import random
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.control_plane.virtual.simulation import CommittingCluster, find_settings, load_simulation_host
from swarmlab.framework.store import Snapshot
from swarmlab.laboratory.experiment.move_settings import can_move, refuse_unused_settings
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate_with_host
from swarmlab.plugin import Moves
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded
from swarmlab.plugin_host.discovery.loading import Catalog
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory, slot_key
from swarmlab.scheduling.facts.task_states import age_key, has_stopped, is_live
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing.sampled_case import SampledCase
from swarmlab.testing.variations import MAX_PENDING, SETTLE

#: States that are kept of each kind: placements, plans with moves, and plans without any.
STATES = 4
#: Of a larger cluster, the checks get a part. Each check decides about each variation several times.
MAX_NODES, MAX_RUNNING = 30, 200


class SampledRun(NamedTuple):
    """What the checks need of a run."""

    #: The earliest first. The last one is that of the end, or of the error.
    states: Sequence[SampledCase]
    #: The error of a strategy or plugin that has ended the run.
    error: api.PluginError | None
    #: What the run says about plugins, moves and expectations.
    notes: Sequence[str]
    #: Those of the run, without the settings of the rebalancer, which the states have.
    parameters: Mapping[str, str]


def create_run(
    workload: str, strategy: str, plugins: Sequence[str], parameters: Mapping[str, Any], **others: Any
) -> Run:
    """Return the settings of a run that measures as little as possible. `others` are further fields of `Run`."""
    return Run(
        workload=workload,
        strategy=strategy,
        plugins=tuple(plugins),
        parameters={name: str(value) for name, value in parameters.items()},
        metrics=("moves",),
        all_series=False,
        **others,
    )


def load_host(run: Run, catalog: Catalog | None) -> Host:
    """Return the host of a run. Raises PluginError, or InvalidSpec for a setting without an effect."""
    host = load_simulation_host(run.strategy, run.plugins, run.parameters, catalog=catalog)
    if not can_move(host, settings := find_settings(run.parameters, host)):
        refuse_unused_settings(settings, host.strategy.name, [run.workload])
    return host


def is_real_plan(view: object) -> bool:
    """Return whether a call for moves with this view is for a plan. Others only serve notes and figures."""
    return isinstance(view, SchedulerView) and isinstance(view.move_rules, ProposerRules)


def sample_run(run: Run, catalog: Catalog | None) -> SampledRun:
    """Run the scenario or workload. Raises the errors of `simulate`, except for those of calls of plugins."""
    host = load_host(run, catalog)
    sampler = _StateSampler(run, host)
    host.caller.on_call = sampler.on_call
    error, notes = None, list[str]()
    try:
        result = simulate_with_host(run, host, watch=sampler.follow)
    except LimitExceeded:
        raise
    except api.PluginError as raised:
        if sampler.cluster is None:
            raise
        error = raised
    else:
        notes += [f"{name}: {text}" for name, text in host.list_notes()]
        notes += result.held_back.to_notes()
        if unmet := int(result.metrics.get("unmet", 0)):
            notes.append(f"Expectations of the scenario that fail: {unmet}; 'sim run --scenario' lists them")
    parameters = {key: text for key, text in run.parameters.items() if "." not in key or key in host.hooks.options}
    return SampledRun(sampler.finish(), error, notes, parameters)


class _RawState(NamedTuple):
    """A state as the run has it."""

    snapshot: Snapshot
    now: api.Instant
    usage: UsageHistory | None
    #: The sources and targets of the moves that were proposed.
    nodes: Collection[api.NodeId] = ()


class _StateSampler:
    """Keeps the first state of each kind, and a uniform sample of the later ones."""

    def __init__(self, run: Run, host: Host) -> None:
        self._name, self._host, self._rng = run.workload, host, random.Random(run.seed)
        self.cluster: CommittingCluster | None = None
        self._kept: dict[str, list[_RawState]] = {}
        #: {kind: (number of its states so far, the version of the last one)}
        self._seen: dict[str, tuple[int, int]] = {}

    def follow(self, cluster: CommittingCluster, _: api.Duration) -> None:
        self.cluster = cluster

    def on_call(self, hook: str, _: str, arguments: Mapping[str, Any], answer: object) -> None:
        view = arguments.get("view")
        if not isinstance(view, SchedulerView):
            return
        if hook == "place":
            self._add("placement", self._to_state(view.snapshot, view.now))
        elif isinstance(answer, Moves) and is_real_plan(view):
            sources = [task.node_id for move in answer.moves if (task := view.snapshot.task(move.task))]
            nodes = (*sources, *(move.to for move in answer.moves))
            self._add("moves" if nodes else "no moves", self._to_state(view.snapshot, view.now)._replace(nodes=nodes))

    def _to_state(self, snapshot: Snapshot, now: api.Instant) -> _RawState:
        usage = None
        if (history := self._host.usage_history) is not None:
            usage = UsageHistory(history.source, history.interval)
            usage.samples = history.samples
        return _RawState(snapshot, now, usage)

    def _add(self, kind: str, state: _RawState) -> None:
        count, version = self._seen.get(kind, (0, -1))
        if state.snapshot.version == version:
            return
        self._seen[kind] = count + 1, state.snapshot.version
        kept = self._kept.setdefault(kind, [])
        if len(kept) < STATES:
            kept.append(state)
        elif (place := self._rng.randint(1, count)) < STATES:
            kept[place] = state

    def finish(self) -> list[SampledCase]:
        """Return the states that are kept, and the present one."""
        assert self.cluster is not None, "the run has begun"
        events = self.cluster.events
        states = sorted((state for kept in self._kept.values() for state in kept), key=lambda state: state.now)
        cases = []
        for state in (*states, self._to_state(self.cluster.view, events.now)):
            when = api.format_duration(api.seconds(round((state.now - events.start) / api.SECOND)))
            case = SampledCase(
                (f"{self._name} at {when}",), state.snapshot, state.now, state.usage, has_moves=bool(state.nodes)
            )
            case = _cut(case.with_change("", _list_settling(case.snapshot)), state.nodes, self._rng)
            is_placing = any(task.status.state is api.TaskState.PENDING for task in case.snapshot.tasks())
            cases.append(case.with_wait(SETTLE) if is_placing and not state.nodes else case)
        return cases


def _list_settling(view: Snapshot) -> list[api.Action]:
    """Return the actions after which each slot has one task, which runs or is pending."""
    kept: dict[str, api.Task] = {}
    for task in sorted(view.tasks(), key=age_key):
        is_placed = task.status.state >= api.TaskState.ASSIGNED
        is_open_move = MOVE_FROM in task.annotations.labels and not is_placed
        has_owner = not task.service_id or view.service(task.service_id) is not None
        has_node = not task.node_id or view.node(task.node_id) is not None
        if is_live(task) and not has_stopped(task) and has_owner and has_node and not is_open_move:
            kept[slot_key(task)] = task
    actions: list[api.Action] = []
    for task in view.tasks():
        state = api.TaskState.RUNNING if task.status.state >= api.TaskState.ASSIGNED else api.TaskState.PENDING
        labels = {key: text for key, text in task.annotations.labels.items() if not key.startswith("swarmlab.move.")}
        settled = replace(
            task,
            status=replace(task.status, state=state, err=""),
            desired_state=max(task.desired_state, api.TaskState.RUNNING),
            annotations=replace(task.annotations, labels=labels),
        )
        if kept.get(slot_key(task)) is not task:
            actions.append(api.Delete(api.Task, task.id))
        elif settled != task:
            actions.append(api.Update(settled))
    return actions


def _cut(case: SampledCase, first: Collection[api.NodeId], rng: random.Random) -> SampledCase:
    """Return a part of a large cluster: random nodes with their tasks, beginning with those of `first`."""
    view = case.snapshot
    nodes = rng.sample(view.nodes(), view.count(api.Node))
    nodes.sort(key=lambda node: node.id not in first)
    actions: list[api.Action] = []
    room, count = MAX_RUNNING, 0
    for node in nodes:
        tasks = view.tasks_on(node.id)
        # Two nodes are needed for any choice, however many tasks they have.
        if count < 2 or (count < MAX_NODES and len(tasks) <= room):
            count, room = count + 1, room - len(tasks)
            actions += [api.Delete(api.Task, task.id) for task in tasks[MAX_RUNNING:]]
        else:
            actions += [*(api.Delete(api.Task, task.id) for task in tasks), api.Delete(api.Node, node.id)]
    oddity = "only a part of its nodes and tasks" if actions else ""
    pending = sorted((task for task in view.tasks() if not task.node_id), key=lambda task: (task.slot, age_key(task)))
    actions += [api.Delete(api.Task, task.id) for task in pending[MAX_PENDING:]]
    if not actions:
        return case
    cut = case.with_change("", actions, oddity=oddity)
    story = f"{case.story[0]}, cut to {count_of(count, 'node')} and {count_of(cut.snapshot.count(api.Task), 'task')}"
    return SampledCase((story,), cut.snapshot, cut.now, cut.usage, oddity, cut.has_moves)
