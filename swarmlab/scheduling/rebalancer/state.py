"""State of the rebalancer, kept in the store for the next leader.

The state is a custom resource, like those that users create. So it is replicated, part of snapshots, and visible in the
resource API. It is not part of the cluster object, because each write would then make concurrent writes of that object
fail, such as a key rotation or an operator's update.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache, reduce
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import format_duration
from swarmlab.framework.component import Effect, ProposalItem, ProposalQueue, Proposed
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.moves import MOVE_TIMEOUT, REBALANCER_STATE, load_promise
from swarmlab.scheduling.rebalancer.pauses import Pauses
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings, format_settings, with_settings

#: Kind of the state's resource. The ids are the same in every cluster, so the resource cannot be created twice.
KIND = "swarmlab.rebalancer"
EXTENSION_ID = api.ExtensionId("swarmlabrebalancer0000000")
#: Maximum number of plans in the stored state.
MAX_STORED_PLANS = 10
#: Maximum number of moves in the stored state, however long the budget window is.
MAX_STORED_MOVES = 2000
#: Maximum number of failed moves in the stored state.
MAX_STORED_FAILURES = 200
#: A failed move may be tried again after this time, unless it has failed `halt-after` times within `RETRY_WINDOW`.
RETRY_BACKOFF = api.HOUR
RETRY_WINDOW = api.Duration(3 * 24 * api.HOUR)


class MoveRecord(api.Value, frozen=True):
    """A move that was begun, whatever its outcome."""

    at: api.Instant
    service: api.ServiceId
    slot: int
    task: api.TaskId
    source: api.NodeId
    target: api.NodeId
    #: The target node was lost or drained after the move. The slot then counts as not moved.
    undone: bool = False
    #: Until this time, the move occupies one of its service's parallel moves: its `delay` or `monitor` is not over.
    rests_until: api.Instant = api.Instant(0)
    #: The new task and the move's reason. Stored only if the mover picks the task, since swarmlab's orchestrator keeps
    #: both in the labels of the new task.
    new_task: api.TaskId = api.TaskId("")
    reason: str = ""
    #: The service has got a new task spec since the move, so later task failures are not blamed on the move.
    is_superseded: bool = False
    #: The source node has lost its tasks since the move. The slot may return there without waiting for `no-return`.
    may_return: bool = False


class PlanRecord(api.Value, frozen=True, kw_only=True):
    """Summary of a plan that was begun."""

    number: int
    at: api.Instant
    #: Kind of the trigger.
    trigger: str
    strategy: str
    #: One of the states in `plan_execution`.
    state: str = "under way"
    moves: int = 0
    moved: int = 0
    failed: int = 0
    #: Why the first failed or skipped move was not made, or why the plan was dropped.
    why: str = ""


class RebalancerState(api.Value, frozen=True, kw_only=True):
    """The whole state, as it is saved."""

    settings: RebalancerSettings = RebalancerSettings()
    #: Why an operator paused the rebalancer, as `Pauses.text`; empty if it is not paused.
    paused: str = ""
    #: Why the rebalancer halted itself; empty if it is not halted.
    halted: str = ""
    #: Moves within the longest time that a setting looks back, oldest first.
    made: tuple[MoveRecord, ...] = ()
    #: The last plans, oldest first.
    plans: tuple[PlanRecord, ...] = ()
    #: Ids of the flapping nodes. Unrelated to `NodeTable.suspect`; the name stays because stored states use it.
    suspects: tuple[api.NodeId, ...] = ()
    #: Failed moves, which plans must not repeat for now, oldest first.
    failures: tuple[api.FailedMove, ...] = ()
    #: Number of consecutive automatic plans that added to `failures`.
    failed_plans: int = 0
    #: Names of the settings that command-line flags set at the last start. The next start resets them.
    from_flags: tuple[str, ...] = ()
    #: Earlier `failures` whose back-off is over, oldest first.
    retried: tuple[api.FailedMove, ...] = ()
    #: Services whose tasks an unfinished plan may have separated from their hard-affinity partners.
    parted: tuple[api.ServiceId, ...] = ()
    #: The node that returned last, and when. Both are stored only while single-replica services may move.
    returned: api.NodeId = api.NodeId("")
    returned_at: api.Instant = api.Instant(0)
    #: Until this time, a rolling restart of nodes is assumed to be under way, and single replicas do not move.
    turns_end: api.Instant = api.Instant(0)

    @property
    def pauses(self) -> Pauses:
        """The pauses, with their holders."""
        return Pauses.parse(self.paused)

    @property
    def blocking_reason(self) -> str:
        """Why no move may begin; empty if moves may begin."""
        return self.paused or self.halted

    @property
    def next_plan_number(self) -> int:
        """The number of the next plan."""
        return self.plans[-1].number + 1 if self.plans else 1

    def with_moves(self, moves: tuple[MoveRecord, ...], now: api.Instant) -> RebalancerState:
        """Return the state with `moves` added, and without old moves that no budget, cool-down or delay still needs."""
        settings = self.settings
        reach = api.Duration(max(settings.window, settings.cooldown, settings.no_return))
        kept = tuple(move for move in self.made if move.at > now - reach or move.rests_until > now)
        return replace(self, made=(*kept, *moves)[-MAX_STORED_MOVES:])

    def with_last_move(self, of: api.TaskId, /, **changes: Any) -> RebalancerState:
        """Return the state with `changes` applied to the latest move record of the task `of`."""
        for at in reversed(range(len(self.made))):
            if self.made[at].task == of:
                return replace(self, made=(*self.made[:at], replace(self.made[at], **changes), *self.made[at + 1 :]))
        return self

    def with_failure(self, failure: api.FailedMove) -> RebalancerState:
        """Return the state with this failure, which replaces an earlier one of the same service and target."""
        others = (each for each in self.failures if (each.service, each.target) != (failure.service, failure.target))
        return replace(self, failures=(*others, failure)[-MAX_STORED_FAILURES:])

    def without_failures(self, key: str) -> RebalancerState:
        """Return the state without the failures of this service or node."""
        failures, retried = (
            tuple(each for each in some if key not in (each.service, each.target))
            for some in (self.failures, self.retried)
        )
        return replace(self, failures=failures, retried=retried)

    def count_retries(self, failure: api.FailedMove) -> int:
        """Return how often a move of the same service to the same target failed in the `RETRY_WINDOW` before."""
        same = (each for each in self.retried if (each.service, each.target) == (failure.service, failure.target))
        return sum(each.at > failure.at - RETRY_WINDOW for each in same)

    def retry_time(self, failure: api.FailedMove) -> api.Instant | None:
        """Return when automatic plans may retry the failed move; None if only an operator can allow a retry."""
        if self.count_retries(failure) + 1 >= self.settings.halt_after:
            return None
        return api.after(failure.at, max(RETRY_BACKOFF, self.settings.cooldown))

    def with_retries(self, now: api.Instant) -> RebalancerState:
        """Return the state in which the failures whose back-off is over have moved from `failures` to `retried`."""
        over = [each for each in self.failures if (at := self.retry_time(each)) is not None and at <= now]
        retried = (*self.retried, *(replace(each, why="") for each in over))[-MAX_STORED_FAILURES:]
        return replace(self, failures=tuple(each for each in self.failures if each not in over), retried=retried)

    def with_new_spec(self, service: str) -> RebalancerState:
        """Return the state after a change of the service's task spec: its failures dropped, its moves superseded."""
        made = tuple(replace(move, is_superseded=True) if move.service == service else move for move in self.made)
        return replace(self.without_failures(service), made=made)

    def with_result(self, plan: PlanRecord, *, has_failed: bool) -> RebalancerState:
        """Return the state after an automatic plan has ended. It is halted by `halt-after` failed plans in a row."""
        count = self.failed_plans + 1 if has_failed else 0 if plan.moved else self.failed_plans
        halts = has_failed and count >= self.settings.halt_after and not self.blocking_reason
        halted = f"moves failed in {count} plans in a row; the last one: {plan.why}" if halts else self.halted
        return replace(self, failed_plans=count, halted=halted)

    def with_lost_node(self, node: api.NodeId, *, stopped: bool) -> RebalancerState:
        """Return the state after the node has lost its tasks: slots that were moved to the node count as not moved.

        Slots that were moved away from the node may return. `stopped`: a user stopped the node. The moves to it are
        then deleted, so that they do not count against the budgets either.
        """
        made = tuple(
            replace(move, undone=move.undone or move.target == node, may_return=move.may_return or move.source == node)
            for move in self.made
            if not (stopped and move.target == node)
        )
        return replace(self, made=made)

    def with_turn(self, node: api.NodeId, now: api.Instant, *, returns: bool) -> RebalancerState:
        """Return the state after a node has left or returned, tracking a rolling restart of nodes in `turns_end`.

        A rolling restart begins when a node leaves within `cooldown` after another node has returned. It ends once no
        node has left or returned for `cooldown`.
        """
        turns_end = api.after(now, self.settings.cooldown)
        follows = self.returned not in ("", node) and now < self.returned_at + self.settings.cooldown
        state = replace(self, turns_end=turns_end) if now < self.turns_end or (follows and not returns) else self
        return replace(state, returned=node, returned_at=now) if returns else state

    def with_plan(self, plan: PlanRecord) -> RebalancerState:
        """Return the state with this plan record added. It replaces an earlier record with the same number."""
        others = tuple(each for each in self.plans if each.number != plan.number)
        return replace(self, plans=tuple(sorted((*others, plan), key=lambda each: each.number))[-MAX_STORED_PLANS:])

    def with_corrected_plan(self, plan: PlanRecord) -> RebalancerState:
        """Return the state with the record of this plan replaced; unchanged if the plan is no longer stored."""
        return replace(self, plans=tuple(plan if each.number == plan.number else each for each in self.plans))


def load_state(view: Snapshot) -> RebalancerState:
    """Load the state from the store; the defaults if there is none. A state that is not valid halts the rebalancer."""
    found = view.get(api.Resource, REBALANCER_STATE)
    if found is None or found.payload is None:
        return RebalancerState()
    try:
        return _decode(found.payload.value)
    except msgspec.DecodeError as error:
        return RebalancerState(halted=f"its state in resource {REBALANCER_STATE} cannot be decoded: {error}")


@lru_cache(4)
def _decode(data: bytes) -> RebalancerState:
    return msgspec.json.decode(data, type=RebalancerState)


def find_move_of(view: Snapshot, task: api.Task) -> MoveRecord | None:
    """Return the stored move that created this task, for movers that pick tasks and so set no labels; else None.

    A move whose new task is not reported yet is matched by service, target and time.
    """
    if not load_promise(view, task.service_id).picks_task:
        return None
    created = task.meta.created_at or api.Instant(0)
    for move in reversed(load_state(view).made):
        is_open = not move.new_task and move.at <= created < api.after(move.at, MOVE_TIMEOUT)
        if move.new_task == task.id or (is_open and (move.service, move.target) == (task.service_id, task.node_id)):
            return move
    return None


def encode_state(view: Snapshot) -> bytes:
    """Return the stored state as JSON, for `restore_state`; empty if there is no state."""
    found = view.get(api.Resource, REBALANCER_STATE)
    return found.payload.value if found is not None and found.payload is not None else b""


def encode_failures(view: Snapshot) -> bytes:
    """Return only the failed moves and the halt reason of the state, as JSON; empty if there are neither."""
    state = load_state(view)
    kept = RebalancerState(failures=state.failures, halted=state.halted)
    return msgspec.json.encode(kept) if kept.failures or kept.halted else b""


def restore_state(view: Snapshot, data: bytes) -> api.Changes:
    """Return the store changes that restore the state from `data`, its JSON. Raises `StateError` for damaged data."""
    return state_changes(view, lambda _: _decode_saved(data))


def add_failures(view: Snapshot, data: bytes) -> api.Changes:
    """Return the store changes that merge saved failed moves and a saved halt into the current state.

    `data` is from `encode_failures`. Raises `StateError` if it is damaged.
    """
    kept = _decode_saved(data)
    state = reduce(RebalancerState.with_failure, kept.failures, load_state(view))
    return state_changes(view, lambda _: replace(state, halted=state.halted or kept.halted))


def _decode_saved(data: bytes) -> RebalancerState:
    try:
        return _decode(data)
    except msgspec.DecodeError as error:
        raise api.StateError(f"the state of the rebalancer cannot be decoded: {error}") from error


def state_changes(view: Snapshot, change: Callable[[RebalancerState], RebalancerState]) -> api.Changes:
    """Return the store changes that replace the stored state with `change(state)`; empty if nothing changes."""
    before = load_state(view)
    after = change(before)
    if after == before:
        return api.Changes()
    payload = api.AnyValue(type_url=KIND, value=msgspec.json.encode(after))
    found = view.get(api.Resource, REBALANCER_STATE)
    if found is not None:
        return api.Changes.atomic(api.Update(replace(found, payload=payload)))
    actions: list[api.Action] = []
    if view.by_name(api.Extension, KIND) is None:
        described = "the settings, pauses, budgets and plans of the rebalancer, as JSON"
        actions.append(
            api.Create(api.Extension(id=EXTENSION_ID, annotations=api.Annotations(KIND), description=described))
        )
    resource = api.Resource(id=REBALANCER_STATE, annotations=api.Annotations("state"), kind=KIND, payload=payload)
    return api.Changes.atomic(*actions, api.Create(resource))


class StateWriter:
    """Writes changes of the rebalancer's state to the store.

    An operator may write at the same time. So each change is a function, which is applied to the latest state, and
    applied again if its proposal fails.
    """

    def __init__(self, term: int = 0) -> None:
        self._pending: list[tuple[Callable[[RebalancerState], RebalancerState], Callable[[], None]]] = []
        #: Each proposal item is tagged with the number of `_pending` changes that it contains.
        self.proposals: ProposalQueue[int] = ProposalQueue(f"{term}.")

    def enqueue(
        self, change: Callable[[RebalancerState], RebalancerState], then: Callable[[], None] = lambda: None
    ) -> None:
        """Add a change to the next proposal; `then` is called once it is committed."""
        self._pending.append((change, then))

    @property
    def is_empty(self) -> bool:
        """Whether there are no changes to write."""
        return not self._pending

    def propose(self, view: Snapshot) -> list[Effect]:
        """Propose all pending changes together, unless a proposal is under way."""
        if self.proposals.is_busy or not self._pending:
            return []
        pending = tuple(self._pending)

        def change(state: RebalancerState) -> RebalancerState:
            for apply_change, _ in pending:
                state = apply_change(state)
            return state

        changes = state_changes(view, change)
        if changes:
            return self.proposals.propose([ProposalItem(len(pending), changes.groups[0])])
        self._end_changes(len(pending))
        return []

    def on_proposal_result(self, event: Proposed, now: api.Instant) -> list[Effect]:
        """Drop the pending changes that this proposal committed, and call their callbacks. The rest is retried."""
        settled = self.proposals.on_proposal_result(event, now)
        for count in settled.committed:
            self._end_changes(count)
        return settled.effects

    def _end_changes(self, count: int) -> None:
        done, self._pending = self._pending[:count], self._pending[count:]
        for _, then in done:
            then()


class MoveBudget:
    """Counts the moves of the sliding window that ends now against the limits. Failed moves count, too."""

    def __init__(self, made: Iterable[MoveRecord], settings: RebalancerSettings, now: api.Instant) -> None:
        self._settings = settings
        within = [move for move in made if move.at > now - settings.window]
        self._at = [move.at for move in within]
        self._all = len(within)
        self._services = Counter(move.service for move in within)
        self._nodes = Counter(node for move in within for node in (move.source, move.target))

    def exceeded_budget(self, service: api.ServiceId, source: api.NodeId, target: api.NodeId) -> api.Reason | None:
        """Return which budget one more such move would exceed; None if the move fits all budgets.

        The reason's first two values are the name of the setting and its limit.
        """
        settings = self._settings
        for used, most, key, whose in (
            (self._all, settings.cluster_moves, "cluster-moves", "the cluster"),
            (self._services[service], settings.service_moves, "service-moves", "the service"),
            (self._nodes[source], settings.node_moves, "node-moves", f"node {source}"),
            (self._nodes[target], settings.node_moves, "node-moves", f"node {target}"),
        ):
            if used >= most:
                limit = f"{most} moves in {format_duration(settings.window)}"
                return api.Reason("budget", "the budget of {2} is used up: {3} of {1}", (key, limit, whose, used))
        return None

    def count_move(self, service: api.ServiceId, source: api.NodeId, target: api.NodeId) -> None:
        """Count one more move."""
        self._all += 1
        self._services[service] += 1
        self._nodes.update((source, target))

    @property
    def moves_left(self) -> int:
        """How many more moves the budget of the cluster allows."""
        return max(0, self._settings.cluster_moves - self._all)

    def usage(self) -> tuple[api.RebalanceBudget, ...]:
        """Return the used and allowed moves of each budget: the cluster's, then each service and node with moves."""
        found = [api.RebalanceBudget(of="cluster", used=self._all, most=self._settings.cluster_moves)]
        for of, counts, most in (
            ("service", self._services, self._settings.service_moves),
            ("node", self._nodes, self._settings.node_moves),
        ):
            found += [api.RebalanceBudget(of=of, id=key, used=used, most=most) for key, used in sorted(counts.items())]
        return tuple(found)

    @property
    def frees_at(self) -> api.Instant | None:
        """The time at which the oldest move leaves the window."""
        return api.after(min(self._at), api.Duration(self._settings.window + 1)) if self._at else None


#: The reason of a pause if the operator gives none.
NO_REASON = "an operator paused it"


def pause(view: Snapshot, reason: str) -> tuple[api.Changes, None]:
    """Return the changes that pause the rebalancer for this reason. Open moves finish, and no new move begins."""
    return _save_pauses(view, Pauses(reason or NO_REASON, load_state(view).pauses.held))


def hold_pause(view: Snapshot, holder: str, reason: str) -> tuple[api.Changes, None]:
    """Return the changes that add a pause owned by `holder`. Raises `InvalidSpec` or `Precondition`."""
    return _save_pauses(view, load_state(view).pauses.with_holder(holder, reason))


def release_pause(view: Snapshot, holder: str) -> tuple[api.Changes, None]:
    """Return the changes that end only the pause owned by `holder`. Raises `Precondition` if it owns none."""
    return _save_pauses(view, load_state(view).pauses.without_holder(holder))


def _save_pauses(view: Snapshot, pauses: Pauses) -> tuple[api.Changes, None]:
    return state_changes(view, lambda state: replace(state, paused=pauses.text)), None


def resume(view: Snapshot) -> tuple[api.Changes, None]:
    """Return the changes that end all pauses and a halt. Unless it was paused, failed moves are allowed again, too.

    Raises:
        Precondition: The rebalancer is neither paused nor halted, and no move has failed.
    """
    before = load_state(view)
    if not before.blocking_reason and not before.failures:
        raise api.Precondition("the rebalancer is neither paused nor halted, and no move has failed")
    failures, retried = (before.failures, before.retried) if before.paused else ((), ())
    # A pause keeps the count of failed plans. Otherwise, pausing for each deployment would prevent the halt.
    count = before.failed_plans if before.paused and not before.halted else 0
    return state_changes(
        view, lambda state: replace(state, paused="", halted="", failures=failures, retried=retried, failed_plans=count)
    ), None


def configure(view: Snapshot, given: Mapping[str, str]) -> tuple[api.Changes, None]:
    """Change settings of the rebalancer.

    Raises:
        InvalidSpec: A setting does not exist, or its value is not valid.
    """
    if not given:
        raise api.InvalidSpec("settings: none, wanted: KEY=VALUE")
    settings = with_settings(load_state(view).settings, given)

    def change(state: RebalancerState) -> RebalancerState:
        return replace(state, settings=settings, from_flags=tuple(key for key in state.from_flags if key not in given))

    return state_changes(view, change), None


def configure_start(view: Snapshot, flags: Mapping[str, str]) -> api.Changes:
    """Return the changes that apply the settings flags of this start, and reset those that earlier flags had set.

    Raises:
        InvalidSpec: A value is not valid.
    """
    before, defaults = load_state(view), format_settings(RebalancerSettings())
    settings = with_settings(before.settings, {**{key: defaults[key] for key in before.from_flags}, **flags})
    return state_changes(view, lambda state: replace(state, settings=settings, from_flags=tuple(flags)))
