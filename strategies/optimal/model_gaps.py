"""Finds features of a batch that neither the solver nor the local search models. They rule out optimality proofs."""

from collections import Counter
from collections.abc import Iterator, Sequence

from swarmlab.plugin import ClusterView, Floats, Group, Plan

from .objectives import read_scores

CHANGING_SCORES = "scores that change with each task"


def find_independent(groups: Sequence[Group], view: ClusterView) -> set[str]:
    """Return the ids of the groups that compete with the rest of the batch only for CPU and memory."""
    if view.are_independent(groups):
        return {group.id for group in groups}
    counts = Counter(group.service for group in groups if group.service)
    linked = {service for service, count in counts.items() if count > 1}
    for group in groups:
        for resolved in view.binding_terms(group):
            for term in (resolved, *resolved.choices):
                linked.update(term.aims)
    return {group.id for group in groups if group.service not in linked and view.are_independent([group])}


def find_model_gaps(start: Plan, groups: Sequence[Group], view: ClusterView) -> Iterator[str]:
    """Yield a description of each unmodeled feature that could allow a better plan than the models' optimum."""
    if len(groups) == 1 == groups[0].count:
        return
    if any(view.pod_preferences(group) is not None for group in groups):
        yield "rules between pods"
    is_partial = 0 < sum(each.total for each in start.placements) < sum(group.count for group in groups)
    if is_partial and any(group.job and group.count > 1 for group in groups):
        yield "that a job starts whole"
    last = {group.service: at for at, group in enumerate(groups)}
    for at, group in enumerate(groups):
        terms = (each for each in view.binding_terms(group) if each.term.hard and each.owner == group.service)
        choices = (one for each in terms for one in each.choices or (each,) if not one.term.avoid)
        if any(last.get(aim, 0) > at for one in choices for aim in one.aims):
            yield "affinity to tasks that are placed later"
            break
    # A plugin that limits capacity makes all groups dependent, so one independent group rules such plugins out.
    if len(groups) > 1 and start.placements and not any(view.are_independent([group]) for group in groups):
        after = view.after(start)
        for group in groups:
            limits = zip(view.domain_limits(group), after.domain_limits(group), strict=False)
            if (after.node_capacity(group) > view.node_capacity(group)).any() or any(
                (new[1][new[0]] > old[1][old[0]]).any() for old, new in limits
            ):
                yield "capacity that a plugin allows only after other tasks are placed"
                return


def has_changing_scores(
    scores: Sequence[Floats], start: Plan, groups: Sequence[Group], view: ClusterView, by: str
) -> bool:
    """Return whether the plugins' scores differ once `start` is applied. False for a batch of a single task."""
    scored = [at for at, group in enumerate(groups) if any(part.plugin != by for part in view.score_parts(group))]
    if not scored or len(groups) == 1 == groups[0].count:
        return False
    # Skip independent groups without scores: they change no score, and applying each placement is slow.
    unrelated = find_independent(groups, view) - {groups[at].id for at in scored}
    after = view.after(Plan(tuple(each for each in start.placements if each.group not in unrelated)))
    return any((read_scores(groups[at], after, by) != scores[at]).any() for at in scored)
