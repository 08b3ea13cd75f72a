"""Chooses the replicas that a scale-down removes, using the placement rules. `removal_order` sorts them."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import numpy as np

from swarmlab import api
from swarmlab.plugin import Flags, Group, Ints
from swarmlab.plugin_host.calls.circuit_breaker import DeadlineRunner
from swarmlab.plugin_host.calls.round_pause import MAX_ROUND_TIME, ROUND_PAUSE
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.orchestrator.removal_order import (
    ReplicaScores,
    ReplicaTable,
    Slots,
    count_ahead,
    read_replicas,
    sort_replicas,
    sort_slot_nodes,
)
from swarmlab.scheduling.orchestrator.slots import ServiceContext
from swarmlab.scheduling.scheduler.columns.demand import is_active, room_of
from swarmlab.scheduling.scheduler.pending.awaited_tasks import weigh_replicas
from swarmlab.scheduling.scheduler.removal.replica_scores import ReplicaScorer
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: The replicas are scored again after each removal while `replicas * remaining removals` is below this. Above it, one
#: ranking serves several removals, or the time would grow with the square of the replicas. To remove 500 of 1,000
#: replicas, the first ranking serves 1 + 500 * 1,000 // 100,000 = 6 removals.
MAX_EXACT = 100_000


def choose_removals(
    context: ServiceContext, slots: Slots, count: int, view: SchedulerView, host: Host
) -> dict[int, str]:
    """Choose the slots to remove so that `count` remain. Return {slot: names of the rules that favored its removal}.

    A live manager has a time limit, and may return fewer removals; a later call chooses the rest.
    """
    service, limit = context.service.id, _TimeLimit(host)
    stopping = (task for task in view.snapshot.tasks_of(service) if view.is_on_node(task) and not is_active(task))
    view, group = view.with_rooms([*map(room_of, stopping)], 1), view.group_of(service)
    replicas, scorer = read_replicas(slots, context.find_domains, view.nodes.index), ReplicaScorer(group, view, host)
    is_ordered = not scorer.has_rules and _removes_in_order(group, host)
    hooks = {each.plugin for each in host.hooks.scale_downs}
    removals: dict[int, str] = {}
    while (surplus := len(replicas.slot) - count) > 0:
        is_scored = replicas.is_running & replicas.is_placed
        tasks = [slots[number][0].id for number in replicas.slot[is_scored].tolist()]
        scorer.look_ahead(tasks, replicas.node[is_scored], surplus, view)
        scores = scorer.score(tasks, replicas.node[is_scored], view).to_rows(is_scored)
        if not removals and service in view.dependents:
            replicas = replicas.with_weights(_weigh(service, slots, count, replicas, scores, view))

        order = sort_replicas(replicas, scores)
        size = _count_ordered_batch(surplus, is_scored) if is_ordered else _count_batch(surplus, len(order))
        batch = _thin_batch(order[:size], surplus, [domains[replicas.node] for domains in scores.domains])
        scored = [slots[replicas.slot.item(row)][0].id if is_scored[row] else None for row in batch.tolist()]
        if not len(batch := scorer.confirm(batch, replicas.node[batch], scored, view)):
            continue
        removed = replicas.slot[batch].tolist()
        for number, rules in zip(removed, _name_rules(batch, is_scored, scores), strict=True):
            removals[number] = ", ".join(rules)
            if hooks and not host.real_time:
                host.scale_down_notes.on_removal(context.service, slots[number][0].node_id, hooks.intersection(rules))
        if len(removed) == surplus or limit.is_exceeded():
            break

        leaving = [task.id for number in removed for task in slots[number] if view.is_on_node(task)]
        view = view.without_tasks(leaving, service)
        replicas = replicas.select(~np.isin(replicas.slot, removed))
    return removals


def _weigh(
    service: api.ServiceId, slots: Slots, count: int, replicas: ReplicaTable, scores: ReplicaScores, view: SchedulerView
) -> Mapping[int, int]:
    """Return {slot: number of other tasks that need this replica for their hard affinity}.

    If several replicas satisfy the same tasks, the one that would be removed last counts as needed.
    """
    weights = weigh_replicas(service, sort_slot_nodes(slots, replicas, scores), view)
    if sum(weight > 0 for weight in weights.values()) > count:  # Too many are needed; another order may need fewer.
        weights = weigh_replicas(service, sort_slot_nodes(slots, replicas), view)
    return weights


# Batches and time limits


def _removes_in_order(group: Group, host: Host) -> bool:
    """Return whether the strategy alone ranks removals, and declares that a removal never changes its ranking."""
    strategy = host.registry.select(group).strategy
    return not host.hooks.scale_downs and bool(vars(type(strategy)).get("removes_in_order"))


def _count_ordered_batch(surplus: int, is_scored: Flags) -> int:
    """Return how many removals one ranking serves if it is declared stable: the unscored slots first, then all."""
    unscored = int(np.count_nonzero(~is_scored))
    return min(surplus, unscored or surplus)


def _count_batch(surplus: int, replicas: int) -> int:
    """Return how many removals to take from one ranking before scoring again: at most half of `surplus`, rounded up."""
    return min(1 + surplus * replicas // MAX_EXACT, (surplus + 1) // 2)


def _thin_batch(batch: Ints, surplus: int, domains: Sequence[Ints]) -> Ints:
    """Return the batch of removals without the rows that would take too many replicas from one domain.

    A rule that counts replicas gives all replicas of a domain the same score, so one batch could empty the domain. So a
    domain loses at most half the fraction that the whole service loses, but at least one replica: if 40 of 100 replicas
    go, a domain of 20 loses at most 4 in one batch. That takes no domain below the level of an even spread.

    `domains`: for each rule, the domain of each row.
    """
    for codes in domains:
        allowed = np.bincount(codes) * surplus // (2 * len(codes))
        ahead = count_ahead(codes[batch], (np.arange(len(batch)),))
        batch = batch[ahead < np.maximum(allowed[codes[batch]], 1)]
    return batch


class _TimeLimit:
    """The time that one call of `choose_removals` may take. Only a live manager has such a limit."""

    def __init__(self, host: Host) -> None:
        self._clock = host.caller.deadlines
        self._began = 0 if self._clock is None else self._clock.now()

    def is_exceeded(self) -> bool:
        """Return whether the manager must commit the removals so far, and do its other work."""
        return self._clock is not None and self._clock.now() - self._began > MAX_ROUND_TIME


class RemovalPace:
    """Makes a live manager pause scale-downs once they have used `MAX_ROUND_TIME` of time, summed over all services."""

    def __init__(self) -> None:
        self.rest_ends = api.Instant(0)
        self._spent = 0

    @contextmanager
    def measure(self, clock: DeadlineRunner | None, now: api.Instant) -> Iterator[None]:
        """Add the duration of the context, which begins at `now`, to the time used. Without a clock, it counts as 0."""
        began = 0 if clock is None else clock.now()
        yield
        taken = 0 if clock is None else clock.now() - began
        self._spent += taken
        if self._spent > MAX_ROUND_TIME:
            self.rest_ends, self._spent = api.Instant(now + taken + ROUND_PAUSE), 0


# Names for the log


def _name_rules(batch: Ints, is_scored: Flags, scores: ReplicaScores) -> list[list[str]]:
    """Return for each row of the batch the names of the rules that favor removing it over some other replica."""
    preferred: dict[str, Flags] = {}
    for name, values in scores.by_rule:
        is_preferred = np.zeros(len(is_scored), np.bool_)
        is_preferred[is_scored] = values > values.min()
        preferred[name] = is_preferred | preferred.get(name, False)
    return [[name for name, flags in preferred.items() if flags[row]] for row in batch.tolist()]
