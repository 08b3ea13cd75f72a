"""Make-room plans: running tasks move so that pending tasks fit. *Room* is free capacity."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Effect
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Strategy, Trigger, UnmovedService
from swarmlab.plugin_host.discovery.registry import MoveProposer
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.pending_causes import waits_for_any_node
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.plan_execution import to_trial_records
from swarmlab.scheduling.rebalancer.plan_timing import MAX_SETTLE_PERIODS, RebalancerTimer
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.rebalancer_term import RebalancerTerm
from swarmlab.scheduling.rebalancer.settings import TRIAL
from swarmlab.scheduling.rebalancer.state import MoveBudget
from swarmlab.scheduling.rebalancer.vetted_plan import EVERYTHING, PlanScope, VettedPlan
from swarmlab.scheduling.scheduler.columns.demand import group_of_service
from swarmlab.scheduling.scheduler.scheduler import fault_records

#: Name of the built-in strategy that plans make-room moves.
MAKE_ROOM = "make-room"
#: Maximum planning attempts for the same pending tasks. Each attempt excludes the tasks of earlier refused moves.
MAX_ATTEMPTS = 8


class RoomRequest(NamedTuple):
    """The pending tasks of one service, or of one gang, for which a plan should free capacity."""

    #: {service: number of its pending tasks}
    counts: Mapping[api.ServiceId, int]
    #: Name of the gang; empty if each task may start alone.
    gang: str = ""


def find_waiting(view: Snapshot, host: Host, services: Iterable[api.ServiceId] = ()) -> list[RoomRequest]:
    """Return the pending tasks, as one request per service or gang. `services` limits them to these and their gangs."""
    counts = Counter(task.service_id for task in view.tasks() if waits_for_any_node(task))
    wanted = frozenset(services) or counts.keys()
    found: dict[str, RoomRequest] = {}
    for each in sorted(counts):
        service = view.service(each)
        if service is not None:
            gang = host.gang(group_of_service(service, counts[each])) if host.hooks.gangs else ""
            key = f"gang {gang}" if gang else each
            found[key] = RoomRequest({**(found[key].counts if key in found else {}), each: counts[each]}, gang)
    return [waiting for waiting in found.values() if not wanted.isdisjoint(waiting.counts)]


def plan_room(
    waiting: RoomRequest,
    context: VettingContext,
    host: Host,
    proposers: Sequence[MoveProposer] | Strategy,
    scope: PlanScope = EVERYTHING,
) -> VettedPlan:
    """Return a plan after which as many of the pending tasks as possible fit. For a gang, all must fit or none moves.

    If a move is refused, the strategy plans again without that task.
    """
    left = max(1, MoveBudget(context.state.made, context.state.settings, context.now).moves_left)
    # Plan for at most as many pending tasks as the budget has moves left. A later plan handles the rest.
    counts = waiting.counts if waiting.gang else {each: min(count, left) for each, count in waiting.counts.items()}
    excluded: dict[api.TaskId, api.Reason] = {}
    for _ in range(MAX_ATTEMPTS):
        context = context._replace(trigger=replace(context.trigger, waiting=counts))
        plan = plan_moves(context, host, proposers, scope, excluded)
        if not plan.refused:
            break
        excluded |= {move.task: api.to_reason(move.why) for move in plan.refused}
        if not waiting.gang and len(plan.moves) + len(plan.refused) > left:
            counts = {each: (count + 1) // 2 for each, count in counts.items()}
    if plan.refused or (waiting.gang and plan.after):
        gang_waits = f"all tasks of gang {waiting.gang} must fit, or none moves"
        why = next((move.why for move in plan.refused), gang_waits)
        kept = plan.kept or tuple(UnmovedService(each, str(why)) for each in counts)
        return plan._replace(moves=(), notes=(), kept=kept, bound=0, after=plan.before)
    return plan


class RoomPlans:
    """Makes room automatically, for the pending tasks of one service or gang at a time. Lives for one leader term."""

    def __init__(self, term: RebalancerTerm, settle: api.Duration) -> None:
        self._term, self._host, self._settle = term, term.host, settle
        #: Services whose pending tasks have had a make-room plan in the current pass over all services.
        self._tried: set[api.ServiceId] = set()
        #: When the next make-room attempt is due; None if none is scheduled.
        self._next_attempt_at: api.Instant | None = None
        #: Whether the last attempt was put off because another plan was under way.
        self.is_held_up = False
        #: The times at which tasks become movable that were blocked in the current pass.
        self._movable_at: list[api.Instant] = []

    @property
    def _makes_room(self) -> bool:
        """Whether make-room plans are automatic, by the setting `make-room` or by the rebalance strategy."""
        strategy = self._host.registry.rebalance_strategy
        return self._term.state.settings.make_room or (strategy is not None and strategy.name == MAKE_ROOM)

    def is_new(self, task: api.Task) -> bool:
        """Return whether the task is pending, and its service has had no make-room plan in the current pass."""
        return waits_for_any_node(task) and task.service_id not in self._tried

    def plan_soon(self, now: api.Instant) -> Iterator[Effect]:
        return self._set_timer(api.after(now, self._settle))

    def _set_timer(self, at: api.Instant) -> Iterator[Effect]:
        """Schedule the next make-room attempt at `at`, unless an earlier one is scheduled."""
        if self._makes_room and (self._next_attempt_at is None or at < self._next_attempt_at):
            self._next_attempt_at = at
            yield RebalancerTimer.ROOM.set_at(at)

    def on_timer(self, now: api.Instant) -> Iterator[Effect]:
        """Make room for the next service or gang with pending tasks. After the last one, schedule a new pass."""
        term, self._next_attempt_at, self.is_held_up = self._term, None, False
        settings, soon = term.state.settings, api.Instant(now + MAX_SETTLE_PERIODS * self._settle)
        if not self._makes_room or term.state.blocking_reason:
            return
        self.is_held_up = not term.executor.can_begin(now)
        if self.is_held_up:
            yield from self._set_timer(soon)
        elif not settings.is_open(now):
            yield from self._set_timer(settings.next_opening(now))
        elif due := [each for each in find_waiting(term.view, self._host) if not self._tried.issuperset(each.counts)]:
            yield from self._plan(due[0], now, soon)
        else:
            times = [api.after(now, settings.drift), *(max(at, soon) for at in self._movable_at)]
            self._tried, self._movable_at = set(), []
            if any(map(waits_for_any_node, term.view.tasks())):
                yield from self._set_timer(min(times))

    def _plan(self, waiting: RoomRequest, now: api.Instant, next_turn: api.Instant) -> Iterator[Effect]:
        term, host = self._term, self._host
        context = term.vetting_context(Trigger("room"), now)
        plan = plan_room(waiting, context, host, host.registry.find_rebalance_strategy(MAKE_ROOM))
        yield from fault_records(host, plan.faults)
        if plan.again:
            self._tried.difference_update(waiting.counts)
            yield from self._set_timer(api.after(now, plan.again))
            return
        self._tried.update(waiting.counts)
        begins = bool(plan.moves) and term.mode != TRIAL
        yield term.record_plan(plan, context.trigger, begins=begins)
        if begins:
            yield from term.executor.begin(plan, context)
        else:
            yield from to_trial_records(plan)
            self._movable_at += [] if plan.next_movable is None else [plan.next_movable]
        yield from self._set_timer(next_turn)
