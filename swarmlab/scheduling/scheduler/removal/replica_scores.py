"""Scores the running replicas of a shrinking service by limits, scores, affinity terms, plugins and the strategy.

**The problem.** A placement rule scores a node for the *next* task. A running replica must be scored by what its node
would get without it, and that is another what-if branch for each node.

**The idea.** Most rules read only one node or one domain. One branch then serves all replicas: it has one replica less
in each domain. A pure score of one node needs no further call either, since its *ladder* has its result for each number
of replicas. Only a score that reads other nodes needs a branch for each node; see `holder_scores`. A *holder* is a node
that has a replica.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache, partial
from itertools import compress
from typing import NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin import Floats, Group, Ints, Placement, ResolvedTerm, Scores, format_term, merge_scores
from swarmlab.plugin.placing import rank_nodes
from swarmlab.plugin.running_problem import count_followers
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction
from swarmlab.plugin_host.hooks.shortcuts import find_changing
from swarmlab.plugin_host.hooks.validation import MAX_SCORE
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.placement.ladders import compute_ladder
from swarmlab.plugin_host.placement.look_ahead import MAX_ENTRIES
from swarmlab.plugin_host.placement.stepwise import MIN_AHEAD
from swarmlab.plugin_host.plain.plain_calls import ResultLadder
from swarmlab.scheduling.orchestrator.removal_order import NamedColumn, ReplicaScores, count_ahead
from swarmlab.scheduling.scheduler.removal.holder_scores import HolderScores
from swarmlab.scheduling.scheduler.rules import affinity
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class _ScoreLadders(NamedTuple):
    """The plugins' scores, precomputed for each number of replicas that the scale-down can leave on a node."""

    #: For each node, the number of replicas that row 0 of the precomputed scores stands for.
    base: Ints
    by_plugin: Sequence[tuple[str, ResultLadder]]

    def read(self, replicas: Ints, holders: Ints) -> list[Scores] | None:
        """Return the scores of the nodes `holders`, each with one replica less; None if any score is unknown."""
        parts = []
        for plugin, ladder in self.by_plugin:
            if ladder.rows is not None and ladder.decides:
                values = np.zeros(len(replicas))
                values[holders] = ladder.rows[(replicas - self.base - 1)[holders], holders]
                parts.append(Scores(values.clip(-MAX_SCORE, MAX_SCORE), ladder.weight, plugin, decides=True))
        return None if any(np.isnan(part.values).any() for part in parts) else parts


def _list_ranking_terms(group: Group, view: SchedulerView) -> list[ResolvedTerm]:
    """Return the soft terms that take precedence, and the hard ones with several choices."""
    return [each for each in view.binding_terms(group) if each.term.decides or (each.term.hard and each.choices)]


class ReplicaScorer:
    """Scores the replicas for one scale-down. `group` is one task of the service, and `view` the initial cluster."""

    def __init__(self, group: Group, view: SchedulerView, host: Host) -> None:
        self._group, self._host = group, host
        #: Whether each score read only its own node in its last call, and whether `look_ahead` has already run.
        self._are_local = self._has_looked_ahead = False
        self._ladders: _ScoreLadders | None = None
        #: Scores replicas on separate branches. Set once a score has read other nodes than its own.
        self._holders: HolderScores | None = None
        self._call_deciders = lru_cache(maxsize=1)(self._call_scores)
        has_plain_score = any(each.is_plain for each in host.hooks.scorers)  # Such scores always take precedence.
        #: Whether a limit, a score or a term ranks the group's nodes before its strategy does.
        self.has_rules = bool(
            has_plain_score or _list_ranking_terms(group, view) or view.limits(group) or self._call_deciders(view)
        )

    def _call_scores(self, view: SchedulerView) -> list[Scores]:
        return [part for part in self._host.score_by_plugins(self._group, view) if part.decides]

    def score(self, tasks: Sequence[api.TaskId], nodes: Ints, view: SchedulerView) -> ReplicaScores:
        """Return the removal scores of these running replicas. `nodes` has the node index of each replica."""
        if not tasks:
            return ReplicaScores.of_ties(0)
        zeros = np.zeros(len(tasks))
        parts = self._host.scale_down(self._group, tasks, nodes, view)
        hooks, own = [part for part in parts if part.decides], [part for part in parts if not part.decides]
        hook, strategy = merge_scores(hooks, len(tasks)), merge_scores(own, len(tasks))
        if not self.has_rules:
            return ReplicaScores(zeros, zeros, hook, zeros, strategy, _to_columns(parts))

        holders, firsts = np.unique(nodes, return_index=True)
        samples = dict(zip(holders.tolist(), (tasks[row] for row in firsts.tolist()), strict=True))
        fallbacks = [(name, values[nodes]) for name, values in self._list_fallbacks(view)]
        excesses = [(name, values[nodes]) for name, values in self._list_excesses(view)]
        ranks, deciders = self._rank_holders(samples, view)
        dislike = ranks[np.searchsorted(holders, nodes)].astype(np.float64)
        dislikes = [(name, dislike) for name in deciders]
        return ReplicaScores(
            fallback=sum((values for _, values in fallbacks), zeros),
            excess=sum((values for _, values in excesses), zeros),
            hook=hook,
            dislike=dislike,
            strategy=strategy,
            by_rule=[*fallbacks, *excesses, *_to_columns(hooks), *dislikes, *_to_columns(own)],
            domains=[*self._list_domains(view)],
        )

    def confirm(self, batch: Ints, nodes: Ints, tasks: Sequence[api.TaskId | None], view: SchedulerView) -> Ints:
        """Return the batch of removals, cut off before the first replica whose cached score turns out to be outdated.

        `nodes` and `tasks` have the node and task of each entry; the task is None for a slot without a score. After the
        first replica, only a node's last replica is checked, since no other removal can empty a domain.
        """
        if self._holders is None:
            return batch
        service, gone = self._group.service, list[api.TaskId]()
        held = view.nodes.tasks_of(service)
        for at, (node, task) in enumerate(zip(nodes.tolist(), tasks, strict=True)):
            if task is None:
                continue
            if at > len(gone):  # Unscored slots came first, and this replica's score still counted them in its domain.
                return batch[:at]
            if not gone or held[node] == 1:
                branch = view.without_tasks(gone, service) if gone else view
                if not self._holders.confirm(node, task, branch):
                    return batch[:at]
            gone.append(task)
        return batch

    def look_ahead(self, tasks: Sequence[api.TaskId], nodes: Ints, surplus: int, view: SchedulerView) -> None:
        """Precompute the scores for up to `surplus` more removals, once. This saves calls, and changes no decision."""
        group, replicas = self._group, view.nodes.tasks_of(self._group.service).astype(np.int64)
        if self._has_looked_ahead or not self._are_local or surplus < MIN_AHEAD or replicas.sum() != len(tasks):
            return
        self._has_looked_ahead, depths = True, np.minimum(replicas, surplus)
        # Precomputing adds tasks of the current spec, so all replicas must have that reservation.
        are_alike = all(task and task.reservation == group.reservation for task in map(view.task, tasks))
        if not are_alike or depths.max(initial=0) * len(depths) > MAX_ENTRIES:
            return
        is_leaving = count_ahead(nodes, (np.arange(len(nodes)),)) < surplus
        base = view.without_tasks(compress(tasks, is_leaving), group.service)
        scorers, by_plugin = self._host.hooks.scorers, []
        is_alone = len(scorers) == 1 and not _list_ranking_terms(group, view)
        for function in scorers:
            ladder = self._compute_ladder(function, base, np.maximum(depths - 1, 0))
            if ladder is None or ladder.doubt or ladder.reads_tasks or (ladder.has_tuples and not is_alone):
                return
            by_plugin.append((function.plugin, ladder))
        self._ladders = _ScoreLadders(replicas - depths, by_plugin)

    def _list_fallbacks(self, view: SchedulerView) -> Iterator[NamedColumn]:
        for each in _list_ranking_terms(self._group, view):
            if each.term.hard:
                yield _to_name(each), affinity.find_kept_choices(each, view.table).astype(np.float64)

    def _list_excesses(self, view: SchedulerView) -> Iterator[NamedColumn]:
        for limit in view.limits(self._group):
            yield limit.plugin, np.maximum(-limit.room, 0.0)[limit.places]

    def _list_domains(self, view: SchedulerView) -> Iterator[Ints]:
        yield np.arange(len(view.nodes))
        for limit in view.limits(self._group):
            yield limit.places.astype(np.int64)
        for each in _list_ranking_terms(self._group, view):
            for choice in each.choices or (each,):
                yield view.nodes.domain(choice.term.domain)[0].astype(np.int64)

    def _rank_holders(self, samples: Mapping[int, api.TaskId], view: SchedulerView) -> tuple[Ints, list[str]]:
        """Return the rank of each node in `samples` (0 is the best to keep), and the rules that distinguish the nodes.

        The rank follows the scores and soft terms that take precedence. `samples` is {node index: one of its replicas},
        ascending.
        """
        group, holders = self._group, np.array([*samples])
        soft = [each for each in _list_ranking_terms(group, view) if not each.term.hard]
        terms = [self._score_term(each, holders, view) for each in soft]
        totals, plugins = self._score_without_each(samples, terms, view)
        names = [*_name_uneven(terms, holders), *plugins]

        # A soft term scores the same beside one partner as beside several, so count who would lose their last partner.
        followers = count_followers(view, group, partners=1)[holders]
        if np.ptp(followers):
            names += [part.plugin for each, part in zip(soft, terms, strict=True) if each.owner != group.service]
        return rank_nodes((-totals, -followers)), names

    def _score_term(self, resolved: ResolvedTerm, holders: Ints, view: SchedulerView) -> Scores:
        """Return the score of a soft term for the replicas on each node."""
        if resolved.choices:
            values = 1.0 - affinity.find_kept_choices(resolved, view.table) / len(resolved.choices)
            return Scores(values, resolved.term.weight, _to_name(resolved))
        domains = view.nodes.domain(resolved.term.domain)[0]
        firsts = np.sort(np.unique(domains[holders], return_index=True)[1])
        thinned = view.after(Placement(self._group.id, holders[firsts], np.full(len(firsts), -1)))
        [weighted] = affinity.weighted_scores(self._group, [resolved], thinned.table)
        return weighted.scores

    def _compute_ladder(self, function: HookFunction, view: SchedulerView, depths: Ints) -> ResultLadder | None:
        work = partial(compute_ladder, function, self._group, view, self._host.hooks.options, depths, is_filter=False)
        return self._host.call_for_group(function, "swarmlab_score", self._group, work)

    def _find_nonlocal(self, view: SchedulerView) -> set[str]:
        """Return the plugins whose last score call, made on `view`, may have read other nodes than the scored one."""
        hooks, found = self._host.hooks, set()
        for function in find_changing(hooks.scorers, hooks):
            ladder = self._compute_ladder(function, view, np.zeros(len(view.nodes), np.int64))
            if ladder is None or (ladder.doubt and not ladder.was_local):
                found.add(function.plugin)
        return found

    def _score_without_each(
        self, samples: Mapping[int, api.TaskId], terms: Sequence[Scores], view: SchedulerView
    ) -> tuple[Floats, list[str]]:
        """Return each sample node's total score without its replica, and the plugins whose scores differ by node."""
        service, holders = self._group.service, np.array([*samples])
        parts = self._ladders.read(view.nodes.tasks_of(service).astype(np.int64), holders) if self._ladders else None
        if parts is None and self._holders is None and self._host.hooks.scorers:
            thinned = view.without_tasks(samples.values(), service)
            parts, others = self._call_scores(thinned), self._find_nonlocal(thinned)
            self._are_local = not others
            if others and any(part.plugin in others for part in self._call_deciders(view)):
                self._holders = HolderScores(self._group, self._host)
        if self._holders is not None:
            return self._score_on_own_branches(self._holders, samples, terms, view)
        return merge_scores([*(parts or ()), *terms], len(view.nodes))[holders], _name_uneven(parts or (), holders)

    def _score_on_own_branches(
        self, scores: HolderScores, samples: Mapping[int, api.TaskId], terms: Sequence[Scores], view: SchedulerView
    ) -> tuple[Floats, list[str]]:
        """Score each sample node on a separate branch without its replica, for scores that read other nodes.

        Return the totals, of which only the order is meaningful, and the plugins whose scores differ by node.
        """
        holders, size = np.array([*samples]), len(view.nodes)
        present = merge_scores(self._call_deciders(view), size)
        parts = scores.read(samples, present, view)
        totals, names = merge_scores([*parts, *terms], size)[holders], _name_uneven(parts, holders)
        tied = np.flatnonzero(totals == totals.min())
        _, firsts, kinds = np.unique(present[holders[tied]], return_index=True, return_inverse=True)
        if len(firsts) == 1:
            return totals, names
        # A score that only picks the kind of node to fill next gives every replica its highest value. To break that
        # tie, remove one replica of each kind on one branch. The kind that the score would refill last loses a replica.
        finalists = holders[tied[firsts]]
        final = self._call_scores(view.without_tasks(map(samples.__getitem__, finalists.tolist()), self._group.service))
        second = np.zeros(len(holders))
        second[tied] = merge_scores([*final, *terms], size)[finalists][kinds]
        return rank_nodes((totals, second)).astype(np.float64), [*names, *_name_uneven(final, finalists)]


def _name_uneven(parts: Sequence[Scores], nodes: Ints) -> list[str]:
    """Return the names of the scores that differ between any of these nodes."""
    return [part.plugin for part in parts if np.ptp(part.values[nodes])]


def _to_name(resolved: ResolvedTerm) -> str:
    return f"{resolved.plugin}: {format_term(resolved.term)}"


def _to_columns(parts: Sequence[Scores]) -> list[NamedColumn]:
    return [(part.plugin, part.values) for part in parts]
