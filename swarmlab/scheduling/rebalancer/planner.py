"""Makes a plan: calls each proposer (the rebalance strategy and plugins), and merges the moves that pass the checks."""

from collections.abc import Iterable, Iterator, Sequence
from types import MappingProxyType

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot, apply
from swarmlab.plugin import Move, Moves, Strategy, UnmovedService
from swarmlab.plugin_host.discovery.registry import MoveProposer, to_proposer
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.rebalancer.guards.hard_rules import find_parted, find_reunions, list_parted
from swarmlab.scheduling.rebalancer.guards.move_checks import ASLEEP, MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules, create_view
from swarmlab.scheduling.rebalancer.guards.rules import RESTING, ExcludedTasks, SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.rebalancer.guards.vetting import MoveVetting
from swarmlab.scheduling.rebalancer.notes import (
    explain_failure,
    write_limit_notes,
    write_notes,
    write_shared_note,
    write_usage_note,
)
from swarmlab.scheduling.rebalancer.room_targets import redirect_moves
from swarmlab.scheduling.rebalancer.settings import AUTO
from swarmlab.scheduling.rebalancer.short_nodes import MAX_TASKS, ShortNodes, TrialResult, find_short_nodes
from swarmlab.scheduling.rebalancer.standstill import StandstillNotes
from swarmlab.scheduling.rebalancer.state import MoveBudget
from swarmlab.scheduling.rebalancer.vetted_plan import EVERYTHING, PlanScope, VettedPlan
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Maximum calls of one proposer per plan. It is called again if all its moves, or part of a chain of moves, are
#: refused.
MAX_CALLS = 8
#: The only strategy that is run extra times to show what a setting would gain. Others may be slow or stateful.
QUICK_STRATEGY = "rebalance"
#: Maximum number of broken affinity groups that one plan tries to bring together again.
MAX_REUNIONS = 16
_MOVED_ALREADY = api.Reason("other", "the plan moves it already")


def plan_moves(
    context: VettingContext,
    host: Host,
    proposers: Sequence[MoveProposer] | Strategy,
    scope: PlanScope = EVERYTHING,
    excluded: ExcludedTasks = MappingProxyType({}),
    *,
    explains_nodes: bool = True,
) -> VettedPlan:
    """Request moves from the proposers, vet each move, and arrange them. The same cluster gives the same plan.

    Each proposer sees the cluster after the accepted moves of the earlier proposers. The plan reports the imbalance
    that the first proposer measures.

    `explains_nodes`: add the notes about underloaded and overloaded nodes, which may need extra plans. The notes depend
    on the current cluster, usage and plugins, so they cannot be computed later.
    """
    proposers = (to_proposer(proposers),) if isinstance(proposers, Strategy) else proposers
    snapshot, context = context.snapshot, scope.widen(context)
    draft = _PlanDraft(context, host, scope, excluded)
    if not context.trigger.waiting:
        draft.add_reunions()
    reads = host.usage_reads
    answers = [_add_and_record(draft, each, host) for each in proposers]
    first, moves, rules = answers[0], draft.moves, draft.checks.rules
    # The first proposer's figures hold if exactly its moves were accepted. Detours do not change the final placement.
    whole = not draft.refused and len(draft.accepted) == len(first.moves) == sum(len(each.moves) for each in answers)
    # A proposer that is still computing (`again`) does not delay the finished moves of the others.
    has_final_moves = bool(moves) and any(answer.moves and not answer.again for answer in answers)
    kept = tuple(
        each for answer in answers for each in answer.kept if not scope.services or each.service in scope.services
    )
    reads_usage = host.usage_reads > reads
    plan = VettedPlan(
        strategy=join_names(proposers),
        version=snapshot.version,
        moves=moves,
        kept=(*kept, *_find_unreplicated(scope, kept, snapshot, rules)),
        refused=tuple(draft.refused.values()),
        bound=first.bound if whole else 0,
        before=first.imbalance_before,
        after=first.imbalance_after if whole else _imbalance_after(first, moves, context, host, proposers[0]),
        next_movable=min(filter(None, (*draft.movable_at, rules.next_movable)), default=None),
        faults=host.caller.pop_faults(),
        again=api.Duration(0) if has_final_moves else max(answer.again for answer in answers),
        parted=list_parted(draft.view, context.state.parted, moves),
        scope=scope,
        notes=(
            *write_notes(moves, snapshot, rules, context.now),
            *write_shared_note(snapshot, rules),
            *write_usage_note(draft.view),
            *write_limit_notes(proposers, answers),
        ),
        reads_usage=reads_usage,
    )
    if failure := explain_failure(host, proposers, plan.faults):
        return plan._replace(notes=(*plan.notes, str(failure)))
    # Recurring plans would repeat the node notes in the log.
    is_regular = context.trigger.kind in ("drift", "schedule", "repair")
    if not explains_nodes or is_regular or context.trigger.waiting or scope.nodes:
        return plan
    after = draft.view.after(Moves(moves=moves))
    notes = StandstillNotes(after, context, proposers, plan)
    short = explain_short_nodes(after, context, host, proposers)
    return plan._replace(notes=(*plan.notes, *map(str, notes.write(short, reads_usage=reads_usage))))


def find_advice(context: VettingContext, host: Host, proposers: Sequence[MoveProposer]) -> ShortNodes:
    """Return the underloaded nodes of a live cluster that a changed setting or label would refill, with a note.

    A cluster above `MAX_TASKS` gets a result only if `context.columns` is set, which makes the search fast enough.
    """
    is_large = sum(map(is_live, context.snapshot.tasks())) > MAX_TASKS
    if join_names(proposers) != QUICK_STRATEGY or (is_large and context.columns is None):
        return ShortNodes()
    view = create_view(context, host, SlotRules(context))
    if is_large and not view.cost_plugins:
        return StandstillNotes(view, context, proposers, None).find_blocked()
    return explain_short_nodes(view, context, host, proposers, is_real=True)


def explain_short_nodes(
    view: SchedulerView,
    context: VettingContext,
    host: Host,
    proposers: Sequence[MoveProposer],
    *,
    is_real: bool = False,
) -> ShortNodes:
    """Return the underloaded nodes of `view` that a wider `allow` or `shared` setting would refill, with a note.

    `is_real`: word the note for a live cluster, even if `host` is a clone that does not run in real time.
    """
    if join_names(proposers) != QUICK_STRATEGY or view.cost_plugins or context.services:
        return ShortNodes()

    def plan(wider: VettingContext) -> TrialResult:
        draft = _PlanDraft(wider, host, EVERYTHING, {})
        draft.add_proposer(proposers[0])
        return TrialResult(draft.moves, draft.view.after(Moves(moves=draft.moves)))

    is_automatic = context.state.settings.find_mode(has_proposers=bool(host.registry.proposers)) == AUTO
    form = "flags" if not (is_real or host.real_time) else "set" if is_automatic else "apply"
    return find_short_nodes(view, context, proposers, plan, form)


def join_names(proposers: Iterable[MoveProposer]) -> str:
    """Return the distinct names of the proposers, joined by "+". This is the `strategy` of their plan."""
    return "+".join(dict.fromkeys(each.name for each in proposers))


class _PlanDraft:
    """A plan under construction."""

    def __init__(self, context: VettingContext, host: Host, scope: PlanScope, excluded: ExcludedTasks) -> None:
        self._context, self._host, self._scope, self._excluded = context, host, scope, excluded
        self.checks = MoveChecks(context)
        self.view = create_view(context, host, self.checks.rules)
        self._scores = ScoreGuard(self.view, context)
        #: The arranged moves so far; the same moves as they were proposed; and {(task, target): refused move}.
        self.moves: tuple[Move, ...] = ()
        self.accepted: list[Move] = []
        self.refused: dict[tuple[api.TaskId, api.NodeId], Move] = {}
        #: Affinity repairs that wait only for a `delay` or `monitor`. Proposers see the cluster as if they were made.
        self._postponed: list[Move] = []
        self.movable_at: list[api.Instant | None] = []

    def add_reunions(self) -> None:
        """Add moves that reunite tasks with the affinity partners from which an unfinished plan has separated them.

        Each set of moves is added completely, or not at all.
        """
        tried: set[tuple[api.ServiceId, api.NodeId]] = set()
        while self._context.state.parted and len(tried) < MAX_REUNIONS:
            view, moves, accepted = self._after_moves(), self.moves, self.accepted
            parted = find_parted(view, self._context.state.parted)
            broken = next((each for each in parted if (each.service_id, each.node_id) not in tried), None)
            if broken is None:
                return
            tried.add((broken.service_id, broken.node_id))
            for reunion in find_reunions(view, broken):
                refused = self._add(reunion, None)
                if len(self.accepted) == len(accepted) + len(reunion):
                    break
                self.moves, self.accepted = moves, accepted
                if {move.why for move in refused if move.outcome == "later"} == {RESTING}:
                    self._postponed += reunion
                    break

    def _after_moves(self) -> SchedulerView:
        return self.view.after(Moves(moves=(*self.moves, *self._postponed)))

    def add_proposer(self, proposer: MoveProposer) -> Moves:
        """Call a proposer, add its moves that pass the checks, and return the result of its first call."""
        context, host = self._context, self._host
        moved = {move.task: _MOVED_ALREADY for move in self.moves}
        resting = {move.task: RESTING for move in self._postponed}
        self._scores.proposer = proposer.name
        rules = ProposerRules(context, self.checks, {**self._excluded, **moved, **resting}, self._scores)
        view = self._after_moves() if moved or resting else self.view
        view.set_move_rules(rules, rules.find_targets)
        # `placing` is the placement strategy if it might undo the moves. It cannot undo make-room moves, since the
        # pending tasks take the freed capacity.
        aims = {proposer.aim, host.strategy.aim}
        agrees = "none" in aims or aims in ({"spread"}, {"pack"}) or not _chooses_nodes(type(host.strategy))
        placing = None if agrees or self.accepted or context.trigger.waiting else host.strategy
        first = host.rebalance(view, context.trigger, proposer)
        has_budget = MoveBudget(context.state.made, context.state.settings, context.now).moves_left > len(moved)
        # No retries for make-room plans: `plan_room` needs all moves or none, and has its own retry loop.
        is_final = not (first.again or context.trigger.waiting)
        if has_budget and is_final:
            self._add_with_retries(first, proposer, view, rules, placing)
        else:
            self._add(first.moves, placing)
        self.movable_at.append(rules.next_movable)
        return first

    def _add_with_retries(
        self, first: Moves, proposer: MoveProposer, view: SchedulerView, rules: ProposerRules, placing: Strategy | None
    ) -> None:
        """Add the moves of `first`. If none passes, or a chain breaks, hide the refused moves and call again."""
        before, earlier = self.moves, self.accepted
        refused = self._add(first.moves, placing)
        for _ in range(MAX_CALLS - 1):
            # Half of a swap or of a chain may make the balance worse, and the next plan would undo it.
            lost = [move for move in refused if api.to_reason(move.why).code != "budget"]
            sources, targets = {move.source for move in lost}, {move.to for move in lost}
            rest = self.accepted[len(earlier) :]
            is_torn = proposer.aim == "spread" and any(move.to in sources or move.source in targets for move in rest)
            # A move that only waits for a boot or a delay follows soon, so it needs no replacement.
            refused = [move for move in refused if is_torn or move.why not in (ASLEEP, RESTING)]
            if (self.accepted != earlier and not is_torn) or not rules.add_refusals(refused, proposer.aim):
                break
            self.moves, self.accepted = before, earlier
            # Pass a new branch, since a plugin process caches what it has read from a view.
            answer = self._host.rebalance(view.after(Moves()), self._context.trigger, proposer)
            refused = self._add(answer.moves, placing)

    def _add(self, proposed: Iterable[Move], placing: Strategy | None) -> list[Move]:
        """Add the proposed moves that pass the checks together with the earlier moves, and return the refused moves."""
        scope, moved = self._scope, {move.task for move in self.moves}
        moves = [self.checks.with_task(move) for move in proposed]
        moves = [move for move in moves if not scope.nodes or {move.to, move.source} & set(scope.nodes)]
        moves = [move for move in moves if not scope.services or move.service in scope.services]
        if not moves:
            return []
        if waiting := self._context.trigger.waiting:
            moves = redirect_moves(self._after_moves(), moves, waiting)
        self._scores.add_moves(moves)
        vetting = MoveVetting(self._context, self.checks, self.view, self._host, placing, self._scores)
        vetting.vet([*self.accepted, *(move for move in moves if move.task not in moved)])
        twice = [replace(move, outcome="refused", why=_MOVED_ALREADY) for move in moves if move.task in moved]
        self.moves, self.accepted = vetting.moves, vetting.accepted
        for move in (*vetting.refused, *twice):
            self.refused.setdefault((move.task, move.to), move)
        for move in self.moves:
            self.refused.pop((move.task, move.to), None)
        self.movable_at.append(vetting.next_movable)
        return vetting.refused


def _add_and_record(draft: _PlanDraft, proposer: MoveProposer, host: Host) -> Moves:
    """Add a proposer's moves to the draft, note its accepted and refused moves on the host, and return its result.

    The finished plan does not show which proposer a move came from.
    """
    accepted, refused = len(draft.accepted), set(draft.refused)
    answer = draft.add_proposer(proposer)
    refusals = [api.to_reason(move.why) for key, move in draft.refused.items() if key not in refused]
    host.plugin_notes.on_vetted(proposer.name, refusals, is_accepted=len(draft.accepted) > accepted)
    return answer


def _chooses_nodes(strategy: type[Strategy]) -> bool:
    return strategy.score is not Strategy.score or strategy.place is not Strategy.place


def _find_unreplicated(
    scope: PlanScope, kept: Iterable[UnmovedService], snapshot: Snapshot, rules: SlotRules
) -> Iterator[UnmovedService]:
    """Yield why each global service or job that the scope names cannot move. Strategies skip such services silently."""
    listed = {each.service for each in kept}
    for service in filter(None, map(snapshot.service, scope.services)):
        if (
            service.spec.replicated is None
            and service.id not in listed
            and (why := rules.promise_of(service.id).objection)
        ):
            yield UnmovedService(service.id, why)


def _imbalance_after(
    wanted: Moves, moves: Sequence[Move], context: VettingContext, host: Host, proposer: MoveProposer
) -> float:
    """Return the imbalance after only the accepted `moves`, by calling the proposer on a cluster with them applied."""
    if not moves or not wanted.imbalance_before:
        return wanted.imbalance_before
    snapshot = context.snapshot
    tasks = [(snapshot.task(move.task), move.to) for move in moves]
    groups = [(api.Update(replace(task, node_id=to)),) for task, to in tasks if task is not None]
    moved = context._replace(snapshot=apply(snapshot, groups, context.now, snapshot.version + 1).snapshot, columns=None)
    rules = SlotRules(moved)
    return host.rebalance(create_view(moved, host, rules), context.trigger, proposer).imbalance_before
