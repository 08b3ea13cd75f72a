"""Shadow scheduler: repeats the live scheduler's rounds with another strategy. Its decisions are never applied."""

import random
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.recording.frames import MovesPlanned, RoundFrame
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import ClusterView, Group, Plan, PluginError, RunTimeHistory, Samples, Trigger
from swarmlab.plugin_host.discovery.registry import choices_of
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import load_state
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.pending.pending_tasks import PendingTasks
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, follow_plugin_state
from swarmlab.scheduling.scheduler.queue.job_queue import JobQueue, TurnRecord
from swarmlab.scheduling.scheduler.rounds.round import SchedulingRound
from swarmlab.scheduling.scheduler.views.decision_history import DecisionHistory
from swarmlab.scheduling.scheduler.views.run_times import find_runs, is_counting, with_runs
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class StrategyCall(NamedTuple):
    """Call of a strategy, with its plan."""

    groups: Sequence[Group]
    view: ClusterView
    plan: Plan


class RoundResult(NamedTuple):
    """Result of one round."""

    #: The view that the round decided on; valid until the next round.
    view: SchedulerView
    #: {task: its node}
    placed: Mapping[api.TaskId, api.NodeId]
    #: Calls of the strategies that placed tasks.
    calls: Sequence[StrategyCall]
    seconds: float = 0.0
    #: Decisions of the queue, if it had a turn.
    turn: TurnRecord | None = None


class ShadowScheduler:
    """Scheduler that follows the store and repeats each round of the live one, without effect.

    It starts with the state of that scheduler, so with the same plugin host it makes the same decisions.

    Args:
        host: Strategies and plugins. They always plan at once, however long that takes.
        view: The state at the beginning.
        memory: Failures and losses that the live scheduler had recorded then.
        rng: Random generator in the state of the live scheduler's.
        with_observed: Also decide about the tasks that another scheduler places, which the live one does not.
    """

    def __init__(
        self, host: Host, view: Snapshot, memory: FailureHistory, rng: random.Random, *, with_observed: bool = True
    ) -> None:
        host.real_time = False
        host.caller.on_call = self._on_hook_call
        self.host = host
        self._calls: list[StrategyCall] = []
        self._rng = rng
        self._view = view
        self._columns = SchedulerColumns()
        self._columns.reset(view)
        self._columns.restore_failure_history(memory)
        self._pending_tasks = PendingTasks(with_observed=with_observed)
        for task in view.tasks():
            self._update_pending(task)
        self._select_strategies(view.cluster())
        self._queue: JobQueue | None = None
        self._follow_plugins(view, api.Instant(0))

    def apply_commit(self, view: Snapshot, changes: Sequence[api.Change], now: api.Instant) -> None:
        """Follow a commit. If the recorded cluster counts no run times, count those that the shadow reads."""
        for change in changes:
            if isinstance(change.object, api.Task):
                if change.kind is api.ChangeKind.REMOVED:
                    self._pending_tasks.remove(change.object.id)
                else:
                    self._update_pending(change.object)
            elif isinstance(change.object, api.Cluster):
                self._select_strategies(change.object)
        self._columns.apply_commit(view, changes)
        if self._queue is not None:
            self._queue.index.apply_commit(view, changes, now)
        if view.get(api.Resource, PLUGIN_STATE) is not self._view.get(api.Resource, PLUGIN_STATE):
            self._follow_plugins(view, now)
        if is_counting(view):
            self.host.preset_run_times = None
        elif self.host.reads_run_times:
            history = self.host.preset_run_times or RunTimeHistory()
            self.host.preset_run_times = with_runs(history, *find_runs(view, changes, now))
        self._view = view

    def decide(self, frame: RoundFrame, usage: Samples | None) -> RoundResult:
        """Decide about all groups that the recorded round decided about. Nothing is applied: the tasks stay pending.

        `usage`: the usage samples of that round.
        """
        now = frame.at
        self.host.preset_state(now, usage, frame.left_out)
        self._calls = []
        view = self._columns.cluster_view(self._view, now, self._rng, self.host)
        scheduling_round = SchedulingRound(self._columns, view, self.host, DecisionHistory())
        if self._queue is None:
            scheduling_round.decide(self._pending_tasks, frame.deferrals)
        else:
            self._queue.decide(
                scheduling_round, self._pending_tasks, frame.deferrals, frame.turn.at if frame.turn else None
            )
        placed = {
            action.object.id: action.object.node_id
            for group in scheduling_round.changes.to_changes().expand()
            for action in group
            if isinstance(action, api.Update)
            and isinstance(action.object, api.Task)
            and action.object.status.state == api.TaskState.ASSIGNED
        }
        return RoundResult(view, placed, self._calls, turn=self._queue.last_turn if self._queue else None)

    def plan_moves(self, frame: MovesPlanned) -> VettedPlan:
        """Repeat a plan of moves. Raises PluginError if there is no rebalance strategy."""
        self.host.block_hooks(frame.left_out)
        trigger = Trigger(frame.trigger, frame.nodes)
        state, history = load_state(self._view), self._columns.failure_history()
        context = VettingContext(self._view, state, trigger, frame.flapping, frame.at, frame.arrived, history)
        return plan_moves(context, self.host, self.host.registry.find_proposers(), explains_nodes=False)

    def pop_faults(self) -> tuple[PluginError, ...]:
        return self.host.caller.pop_faults()

    def _on_hook_call(self, hook: str, _: str, arguments: Mapping[str, Any], result: object) -> None:
        if hook == "place" and isinstance(result, Plan):
            self._calls.append(StrategyCall(arguments["groups"], arguments["view"], result))

    def _update_pending(self, task: api.Task) -> None:
        if task.status.state == api.TaskState.PENDING:
            self._pending_tasks.add(task)
        else:
            self._pending_tasks.remove(task.id)

    def _follow_plugins(self, view: Snapshot, now: api.Instant) -> None:
        """Disable the plugins that the cluster has disabled. One of them may be the queue."""
        follow_plugin_state(self.host, view)
        if not self.host.hooks.queues:
            self._queue = None
        elif self._queue is None:
            self._queue = JobQueue(self.host)
            self._queue.index.load(view, now)

    def _select_strategies(self, cluster: api.Cluster | None) -> None:
        self.host.registry.apply_choices(choices_of(cluster.spec.annotations.labels if cluster is not None else {}))
