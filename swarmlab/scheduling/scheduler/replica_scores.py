"""What limits, scores, terms, plugins and the strategy say about the running replicas of a shrinking service.

**The problem.** A placement rule scores a node for the *next* task. A running replica must be judged by what its node
would score without it, and that is another branch of the cluster for each node.

**The idea.** Most rules read only one node or one domain. One branch then serves all replicas: it has one replica less
in each domain. A score of which that is not known takes up to three calls. The present cluster has the right order
if the score counts replicas by domain, and the thinned one if it reads only its node. One pair of nodes decides between
the two: on the branch that lacks a replica of both, the node that the score would fill first keeps its replica.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache, partial

import numpy as np

from swarmlab import api
from swarmlab.plugin import Floats, Group, Host, Ints, Placement, ResolvedTerm, Scores, format_term, merge_scores
from swarmlab.plugin.hosting.ladders import compute_ladder
from swarmlab.plugin.hosting.shortcuts import find_changing
from swarmlab.plugin.placing import rank_nodes
from swarmlab.plugin.running_problem import count_followers
from swarmlab.scheduling.orchestrator.removal_order import NamedColumn, ReplicaScores
from swarmlab.scheduling.scheduler import affinity
from swarmlab.scheduling.scheduler.view import SchedulerView


def _list_ranking_terms(group: Group, view: SchedulerView) -> list[ResolvedTerm]:
    """Return the soft terms that take precedence, and the hard ones with several choices."""
    return [each for each in view.binding_terms(group) if each.term.decides or (each.term.hard and each.choices)]


class ReplicaScorer:
    """Scores the replicas of one scale-down, which begins with `view`. `group`: a task of the service."""

    def __init__(self, group: Group, view: SchedulerView, host: Host) -> None:
        self._group, self._host = group, host
        self._call_deciders = lru_cache(maxsize=1)(self._call_scores)
        has_plain_score = any(each.is_plain for each in host.hooks.scorers)  # It always takes precedence.
        #: Whether a limit, a score or a term ranks the group's nodes before its strategy does.
        self.has_rules = bool(
            has_plain_score or _list_ranking_terms(group, view) or view.limits(group) or self._call_deciders(view)
        )

    def _call_scores(self, view: SchedulerView) -> list[Scores]:
        return [part for part in self._host.score_by_plugins(self._group, view) if part.decides]

    def score(self, tasks: Sequence[api.TaskId], nodes: Ints, view: SchedulerView) -> ReplicaScores:
        """Return the scores of these running replicas. `nodes`: the index of each one's node."""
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
        """Return `ReplicaScores.dislike` for the nodes of `samples`, and the rules that tell any of them apart.

        `samples`: {index of a node: one of its replicas}, ascending.
        """
        group, holders = self._group, np.array([*samples])
        soft = [each for each in _list_ranking_terms(group, view) if not each.term.hard]
        terms = [self._score_term(each, holders, view) for each in soft]
        parts = self._call_without_each(samples, terms, view)
        totals = merge_scores([*parts, *terms], len(view.nodes))[holders]
        names = _name_uneven([*terms, *parts], holders)

        # One partner is enough for a soft term, so it has the same score beside the last one and beside several.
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
        [scores] = affinity.weighted_scores(self._group, [resolved], thinned.table)
        return scores

    def _are_local(self, plugins: Sequence[str], view: SchedulerView) -> bool:
        """Return whether each node's scores by these plugins are known to follow from that node alone."""
        hooks, depths = self._host.hooks, np.zeros(len(view.nodes), np.int64)
        for function in find_changing(hooks.scorers, hooks):
            if function.plugin in plugins:
                work = partial(compute_ladder, function, self._group, view, hooks.options, depths, is_filter=False)
                ladder = self._host.call_for_group(function, "swarmlab_score", self._group, work)
                if ladder is None or ladder.doubt:
                    return False
        return True

    def _call_without_each(
        self, samples: Mapping[int, api.TaskId], terms: Sequence[Scores], view: SchedulerView
    ) -> Sequence[Scores]:
        """Return scores of the plugins that order the nodes of `samples` as if each one lacked its replica."""
        service, holders = self._group.service, np.array([*samples])
        if not (present := self._call_deciders(view)):
            return present
        branch = view.without_tasks(samples.values(), service)
        thinned = self._call_deciders(branch)
        if self._are_local([part.plugin for part in present], branch):
            return thinned

        def add_up(parts: Sequence[Scores]) -> Floats:
            return merge_scores([*parts, *terms], len(view.nodes))

        rows = _find_deciding_pair(add_up(present)[holders], add_up(thinned)[holders])
        if rows is None:
            return thinned
        one, other = holders[[*rows]].tolist()
        paired = self._call_deciders(view.without_tasks((samples[one], samples[other]), service))

        def compare(parts: Sequence[Scores]) -> float:
            totals = add_up(parts)
            return float(np.sign(totals[one] - totals[other]))

        return next(parts for parts in (thinned, present, paired) if compare(parts) == compare(paired))


def _find_deciding_pair(present: Floats, thinned: Floats) -> tuple[int, int] | None:
    """Return the two rows that a further call compares, such as the worst that these scores order differently."""
    by_present, by_thinned = np.lexsort((-thinned, present)), np.lexsort((-present, thinned))
    if (differs := by_present != by_thinned).any():
        return by_present.item(differs.argmax()), by_thinned.item(differs.argmax())
    if (present != thinned).any():  # The score follows the counts, and has one order before and after.
        return None
    better = by_present[present[by_present] > present.min()]  # It may turn at a count between the two.
    return (by_present.item(0), better.item(0)) if len(better) else None


def _name_uneven(parts: Sequence[Scores], nodes: Ints) -> list[str]:
    """Return the names of the scores that differ between any of these nodes."""
    return [part.plugin for part in parts if np.ptp(part.values[nodes])]


def _to_name(resolved: ResolvedTerm) -> str:
    return f"{resolved.plugin}: {format_term(resolved.term)}"


def _to_columns(parts: Sequence[Scores]) -> list[NamedColumn]:
    return [(part.plugin, part.values) for part in parts]
