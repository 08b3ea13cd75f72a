"""Finds the scores and soft terms that a placement has not followed, and builds the notes about them."""

from collections.abc import Container, Iterator
from typing import NamedTuple

import numpy as np

from swarmlab.plugin.decisions import Floats, Ints, Placement, ResolvedTerm, Scores
from swarmlab.plugin.groups import Group
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.terms import format_term
from swarmlab.plugin_host.hooks.hook_implementations import is_shipped
from swarmlab.plugin_host.stepwise_view import StepwiseView

#: Scores that differ by less than this amount count as equal.
_TOLERANCE = 1e-9
#: The built-in plugins whose terms are written in labels.
_LABEL_PLUGINS = ("affinity", "default-affinity")


class _Preference(NamedTuple):
    """The node scores of one plugin or strategy, and the affinity term that produced them, if any."""

    scores: Scores
    resolved: ResolvedTerm | None

    @property
    def plugin(self) -> str:
        """Name of the strategy or plugin that the preference comes from."""
        return self.resolved.plugin if self.resolved else self.scores.plugin

    @property
    def avoids_tasks(self) -> bool:
        """Whether the preference is an anti-affinity term about tasks."""
        return self.resolved is not None and self.scores.kind == "tasks" and self.resolved.term.avoid

    def describe(self) -> str:
        """Return "its term ..." or "its score", for a note about the preference's plugin."""
        return f"its term {format_term(self.resolved.term)}" if self.resolved else "its score"


def find_overruled(
    strategy: Strategy, group: Group, view: StepwiseView, room: Ints, placement: Placement, noted: Container[str]
) -> Iterator[tuple[str, str]]:
    """Yield each strategy or plugin whose preference the placement has not followed, and the note for it.

    Args:
        strategy: The strategy that made the placement.
        group: The placed tasks.
        view: The cluster before the placement.
        room: The capacity of each node for the group, before the placement.
        placement: The chosen nodes.
        noted: Names of the plugins to skip, because they already have such a note.
    """
    for preference in _list_preferences(strategy, group, view):
        scores, plugin = preference.scores, preference.plugin
        if plugin in noted:
            continue
        worst = min(scores.values[placement.nodes].tolist())
        # Without a `place` of its own, a strategy's score is only one part of the sum that chooses the node.
        is_summed = scores.plugin == strategy.name and places_by_score(strategy)
        if not is_summed and _has_better_node(scores.values, worst + _TOLERANCE, room, placement):
            yield plugin, _describe_overruled(preference, group, strategy)
        elif scores.decides and preference.avoids_tasks and worst < 1:
            yield plugin, f"{preference.describe()} could not be kept: no other node took {describe_group(group)}"


def places_by_score(strategy: Strategy) -> bool:
    """Return whether the strategy inherits the default `place`, which chooses nodes by their scores."""
    return type(strategy).place is Strategy.place


def describe_group(group: Group) -> str:
    """Return a name for the group in a note: its service name, "the job NAME", or "a task"."""
    return group.service_name or (f"the job {group.job}" if group.job else "a task")


def _list_preferences(strategy: Strategy, group: Group, view: StepwiseView) -> Iterator[_Preference]:
    """Yield the scores and soft terms of the group that their authors expect this placement to follow."""
    for scores in view.score_parts(group):
        is_built_in = scores.plugin == strategy.name and is_shipped(type(strategy))
        if not scores.kind and scores.weight and not is_built_in:  # Scores with a `kind` come from terms or pods.
            yield _Preference(scores, None)
    for each in view.list_term_scores(group):
        preference = _Preference(each.scores, each.resolved)
        # Skip another service's affinity to this group: that service can still be placed near it.
        can_follow = each.resolved.owner != group.service and not preference.avoids_tasks
        if each.scores.kind != "choices" and each.scores.weight and not can_follow:
            yield preference


def _has_better_node(scores: Floats, least: float, room: Ints, placement: Placement) -> bool:
    """Return whether a node with a score above `least` still has free capacity after the placement."""
    if scores.item(scores.argmax()) <= least:
        return False
    spare = room > 0
    spare[placement.nodes] = room[placement.nodes] > placement.counts
    return bool(np.count_nonzero(spare & (scores > least)))


def _describe_overruled(preference: _Preference, group: Group, strategy: Strategy) -> str:
    what = f"{preference.describe()} for {describe_group(group)}"
    if preference.scores.plugin == strategy.name:
        return f"its `place` has overruled {what}; a subclass of Strategy without `place` follows its score"
    if preference.scores.decides:
        return f"{what} was overruled, by another preference, by the service's own spreading, or after failures"
    is_of_label = preference.resolved is not None and preference.plugin in _LABEL_PLUGINS
    remedy = "decides=yes in the label" if is_of_label else "decides=True"
    return f"{strategy.name} has overruled {what}; with {remedy}, the strategy only breaks ties"
