"""Determines which strategy and plugin calls a host may skip without changing any decision.

A call whose result is known may still draw a random number, or change the state of its plugin. So a call is skipped
only if its code declares that it does neither.
"""

from collections.abc import Iterable
from typing import NamedTuple

from swarmlab.plugin.sorting_strategy import SortingStrategy
from swarmlab.plugin.strategy import Strategy, is_node_local
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, HookImplementations
from swarmlab.plugin_host.plain.plain_form import has_plain_form


class PlanShortcuts(NamedTuple):
    """Properties of a strategy and the plugins that let the scheduler skip planning calls.

    At least one of `is_stateless` and `places_in_order` is true.
    """

    #: Making a plan and discarding it has no side effect.
    is_stateless: bool
    #: `place` handles groups in order, places every task that fits, and ignores jobs that do not fit.
    places_in_order: bool
    #: Planning a group that fits nowhere changes the state of no score or cost plugin. Some strategies read the scores
    #: of such a group, unless it belongs to a job.
    spares_scorers: bool
    #: There are filter, limit or gang plugins, which may refuse a task although a node has free capacity.
    has_filters: bool


class StrategyTraits:
    """Scheduling properties that are derived once from the declarations of a strategy and of the plugins."""

    def __init__(self, strategy: Strategy, hooks: HookImplementations) -> None:
        self.strategy, self.hooks, cls = strategy, hooks, type(strategy)
        self.shortcuts = find_shortcuts(cls, hooks)
        self.places_singly, self.follows_order = places_singly(cls), follows_order(cls)
        self.changing_filters = find_changing(hooks.filters, hooks)
        scores_change = needs_single_tasks(cls) or bool(find_changing(hooks.scorers, hooks))
        self.has_changing_scores = self.places_singly and scores_change
        self.has_plain_place = has_plain_form(strategy.place)
        self.has_plain_method = self.has_plain_place or has_plain_form(strategy.score)
        #: Whether filters or scores may require task-by-task placement, even without soft affinity terms.
        self.may_step = bool(self.changing_filters or self.has_changing_scores or hooks.scorers)
        skips_full = self.places_singly if self.may_step else self.follows_order and not hooks.costs
        #: Whether groups without labels can be planned independently, and skipping a group that fits nowhere skips no
        #: call of stateful code.
        self.is_separable = skips_full and places_in_order(cls) and hooks.terms_need_labels


def is_stateless(cls: type[Strategy]) -> bool:
    """Return whether the class itself declares `is_stateless`. The declaration is not inherited."""
    return vars(cls).get("is_stateless") is True


def places_in_order(cls: type[Strategy]) -> bool:
    """Return whether the class itself declares `places_in_order`, or uses a default `place` that guarantees it."""
    return cls.place is Strategy.place or follows_order(cls) or vars(cls).get("places_in_order") is True


def places_singly(cls: type[Strategy]) -> bool:
    """Return whether the class that defines `place` declares `places_singly`, or `place` uses the object API."""
    owner = next(vars(base) for base in cls.__mro__ if "place" in vars(base))
    return owner.get("places_singly") is True or has_plain_form(cls.place)


def follows_order(cls: type[Strategy]) -> bool:
    """Return whether taking the first node by `order` equals calling `place` for one task.

    That holds for a stateless strategy that overrides none of `place`, `order` and `rank`.
    """
    base = SortingStrategy if issubclass(cls, SortingStrategy) else Strategy
    return is_stateless(cls) and (cls.place, cls.order, cls.rank) == (base.place, base.order, base.rank)


def sorts_once(cls: type[Strategy]) -> bool:
    """Return whether the class itself declares `is_stateless`, and that one node order serves a whole group."""
    return is_stateless(cls) and bool(vars(cls).get("sorts_once"))


def needs_single_tasks(cls: type[Strategy]) -> bool:
    """Return whether the strategy must be called again for each task of a group.

    That holds if `place` uses the object API, or if `score` is overridden and not declared node-local.
    """
    return has_plain_form(cls.place) or (cls.score is not Strategy.score and not is_node_local(cls))


def is_static_plugin(plugin: object) -> bool:
    """Return whether a plugin declares that its filters and scores stay the same while a group is placed."""
    return getattr(plugin, "is_static", False) is True


def find_changing(functions: Iterable[HookFunction], hooks: HookImplementations) -> list[HookFunction]:
    """Return the filters or scores that have to be called again after each task."""
    return [each for each in functions if not is_static_plugin(hooks.plugins[each.plugin])]


def is_stateless_plugin(plugin: object) -> bool:
    """Return whether a plugin declares that its hooks draw no random numbers and keep no state."""
    return getattr(plugin, "is_stateless", False) is True


def queue_needs_room(hooks: HookImplementations) -> bool:
    """Return whether the queue declares that calling it has no effect unless a pending job fits."""
    return getattr(hooks.plugins[hooks.queues[0].plugin], "needs_room", False) is True


def find_shortcuts(cls: type[Strategy], hooks: HookImplementations) -> PlanShortcuts | None:
    """Return which planning calls may be skipped; None if even planning a job that cannot fit has side effects."""

    def are_stateless(functions: Iterable[HookFunction]) -> bool:
        return all(is_stateless_plugin(hooks.plugins[function.plugin]) for function in functions)

    has_stateless_scorers = are_stateless((*hooks.scorers, *hooks.costs))
    shortcuts = PlanShortcuts(
        is_stateless(cls) and has_stateless_scorers and are_stateless(hooks.filters),
        places_in_order(cls),
        spares_scorers=has_stateless_scorers or (bool(hooks.scorers) and places_singly(cls)),
        has_filters=bool(hooks.filters or hooks.limits or hooks.gangs),
    )
    # No filter is called for a task that fits nowhere. Object API affinity terms depend only on the service.
    others = (*hooks.limits, *hooks.gangs, *(each for each in hooks.affinities if not each.is_plain))
    return shortcuts if (shortcuts.is_stateless or shortcuts.places_in_order) and are_stateless(others) else None
