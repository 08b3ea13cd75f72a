"""Shortcuts of plans: the calls that a host may leave out without changing any decision.

A call whose result is known may still draw a random number, or change the state of its plugin. So it is left out only
if the code that it would run declares that it does neither.
"""

from collections.abc import Iterable
from typing import NamedTuple

from swarmlab.plugin.sorting_strategy import SortingStrategy
from swarmlab.plugin.strategy import Strategy, is_node_local
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, HookImplementations
from swarmlab.plugin_host.plain.plain_form import has_plain_form


class PlanShortcuts(NamedTuple):
    """Properties of a strategy together with the plugins. At least one of the first two holds."""

    #: A plan that is dropped has no effect.
    is_stateless: bool
    #: As `Strategy.places_in_order`.
    places_in_order: bool
    #: A group without room changes no scorer. Some strategies read its scores, unless it has a job.
    spares_scorers: bool
    #: Plugins may refuse tasks that have room.
    has_filters: bool


class StrategyTraits:
    """All that follows from the declarations of a strategy and of the plugins."""

    def __init__(self, strategy: Strategy, hooks: HookImplementations) -> None:
        self.strategy, self.hooks, cls = strategy, hooks, type(strategy)
        self.shortcuts = find_shortcuts(cls, hooks)
        self.places_singly, self.follows_order = places_singly(cls), follows_order(cls)
        self.changing_filters = find_changing(hooks.filters, hooks)
        scores_change = needs_single_tasks(cls) or bool(find_changing(hooks.scorers, hooks))
        self.has_changing_scores = self.places_singly and scores_change
        self.has_plain_place = has_plain_form(strategy.place)
        self.has_plain_method = self.has_plain_place or has_plain_form(strategy.score)
        #: Whether a group without weighted terms may be placed task by task.
        self.may_step = bool(self.changing_filters or self.has_changing_scores or hooks.scorers)
        skips_full = self.places_singly if self.may_step else self.follows_order and not hooks.costs
        #: Whether groups without labels can be planned one by one, and one without room reaches no code with a state.
        self.is_separable = skips_full and places_in_order(cls) and hooks.terms_need_labels


def is_stateless(cls: type[Strategy]) -> bool:
    """Return `Strategy.is_stateless` of exactly this class."""
    return vars(cls).get("is_stateless") is True


def places_in_order(cls: type[Strategy]) -> bool:
    """Return `Strategy.places_in_order` of exactly this class."""
    return cls.place is Strategy.place or follows_order(cls) or vars(cls).get("places_in_order") is True


def places_singly(cls: type[Strategy]) -> bool:
    """Return `Strategy.places_singly` of the class that defines its `place`."""
    owner = next(vars(base) for base in cls.__mro__ if "place" in vars(base))
    return owner.get("places_singly") is True or has_plain_form(cls.place)


def follows_order(cls: type[Strategy]) -> bool:
    """Return whether `order` can replace `place` for a single task, since a base class derives both from one method."""
    base = SortingStrategy if issubclass(cls, SortingStrategy) else Strategy
    return is_stateless(cls) and (cls.place, cls.order, cls.rank) == (base.place, base.order, base.rank)


def sorts_once(cls: type[Strategy]) -> bool:
    """Return whether exactly this class declares that one order of the nodes serves a group, and has no state."""
    return is_stateless(cls) and bool(vars(cls).get("sorts_once"))


def needs_single_tasks(cls: type[Strategy]) -> bool:
    """Return whether the strategy has a plain `place`, or a `score` that may change with any task."""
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
    """Return whether the queue declares that a turn has no effect unless a waiting job has room."""
    return getattr(hooks.plugins[hooks.queues[0].plugin], "needs_room", False) is True


def find_shortcuts(cls: type[Strategy], hooks: HookImplementations) -> PlanShortcuts | None:
    """Return the shortcuts; None if even a plan for a job without room may have an effect."""

    def are_stateless(functions: Iterable[HookFunction]) -> bool:
        return all(is_stateless_plugin(hooks.plugins[function.plugin]) for function in functions)

    has_stateless_scorers = are_stateless((*hooks.scorers, *hooks.costs))
    shortcuts = PlanShortcuts(
        is_stateless(cls) and has_stateless_scorers and are_stateless(hooks.filters),
        places_in_order(cls),
        spares_scorers=has_stateless_scorers or (bool(hooks.scorers) and places_singly(cls)),
        has_filters=bool(hooks.filters or hooks.limits or hooks.gangs),
    )
    # No filter is called for a task without room. Plain terms follow from the service alone.
    others = (*hooks.limits, *hooks.gangs, *(each for each in hooks.affinities if not each.is_plain))
    return shortcuts if (shortcuts.is_stateless or shortcuts.places_in_order) and are_stateless(others) else None
