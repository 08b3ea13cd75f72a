"""What the parts of the rebalancer share during one leader term."""

from collections import Counter
from collections.abc import Callable

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.plan_execution import to_plan_record
from swarmlab.scheduling.rebalancer.plan_executor import PlanExecutor
from swarmlab.scheduling.rebalancer.settings import AUTO, TRIAL
from swarmlab.scheduling.rebalancer.state import RebalancerState, load_state
from swarmlab.scheduling.rebalancer.triggers import PendingTriggers
from swarmlab.scheduling.rebalancer.vetted_plan import VettedPlan
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns


class RebalancerTerm:
    """State that the parts of the rebalancer share during one leader term: cluster, stored state, triggers, executor.

    `number` is the number of the term, and `mover` the name of the component that makes the moves.
    """

    def __init__(
        self,
        host: Host,
        view: Snapshot,
        now: api.Instant,
        number: int,
        mover: str,
        read_failures: Callable[[], FailureHistory],
    ) -> None:
        self._read_failures = read_failures
        self.host, self.view, self.number = host, view, number
        self.state = load_state(view)
        self.triggers = PendingTriggers(view, self.state.suspects, self.state.settings, now)
        self.executor = PlanExecutor(number, mover)
        #: Node columns that automatic plans reuse, so that each plan recomputes only what has changed.
        self.columns = SchedulerColumns()
        #: {reason code: number of moves of the last plan that were refused for it}
        self.blocked_moves: Counter[api.ReasonCode] = Counter()

    @property
    def mode(self) -> str:
        """The mode: "auto", "trial" or "plan"."""
        return self.state.settings.find_mode(has_proposers=bool(self.host.registry.proposers))

    @property
    def is_automatic(self) -> bool:
        """Whether plans are made without a request."""
        return self.mode in (AUTO, TRIAL)

    def vetting_context(self, trigger: Trigger, now: api.Instant) -> VettingContext:
        """Return the context in which a plan is vetted now."""
        nodes = self.triggers.arrivals
        history = self._read_failures()._replace(lost=nodes.losses.times)
        context = VettingContext(self.view, self.state, trigger, nodes.flapping, now, nodes.arrived, history)
        # `since` protects freshly deployed tasks. It is left unset if measured usage or a timer may have caused the
        # plan.
        has_cause = self.host.hooks.usages or any(each.every for each in self.host.registry.proposers)
        return context if has_cause or trigger.kind == "schedule" else context._replace(since=self.triggers.changed_at)

    def context(self, now: api.Instant) -> VettingContext:
        """Return the current vetting context with a placeholder trigger. The executor uses its own plan's trigger."""
        return self.vetting_context(Trigger("drift"), now)

    def save(self, change: Callable[[RebalancerState], RebalancerState]) -> None:
        """Queue a change of the stored state. `self.state` shows the change only after its commit."""
        self.executor.state_writer.enqueue(change)

    def record_plan(self, plan: VettedPlan, trigger: Trigger, *, begins: bool) -> Record:
        """Return the event record of a plan, and count the plan's refused moves in `blocked_moves`."""
        self.blocked_moves = Counter(api.to_reason(move.why).code for move in plan.refused)
        return to_plan_record(plan, trigger, self.executor.next_number(self.state) if begins else 0)
