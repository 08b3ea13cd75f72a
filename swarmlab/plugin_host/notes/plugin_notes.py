"""Notes about strategies and plugins that run without errors, but probably not as their authors intended.

The plugin host reports each hook result and each placement here. A plugin gets at most one note per `_Subject`, which
is removed if a later result refutes it. `used_names` finds misspelled names, and `overruled_scores` finds ignored
preferences.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Literal, NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.plugin.decisions import Ints, Placement, Refusals, Scores, Term
from swarmlab.plugin.groups import Group
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView
from swarmlab.plugin_host.hooks.hook_implementations import HookFunction, HookImplementations, is_shipped
from swarmlab.plugin_host.notes.overruled_scores import describe_group, find_overruled, places_by_score
from swarmlab.plugin_host.notes.used_names import UsedNames
from swarmlab.plugin_host.stepwise_view import StepwiseView

_UNITS = "columns count nano-CPUs and bytes, while the argument `node` has free_cpus and free_memory_gib"
#: {hook: (note to show while no call has had an effect, hint about a common mistake in the vectorized API)}
_IDLE = {
    "swarmlab_filter": ("has refused no node", _UNITS),
    "score": ("has preferred no node to another", ""),
    "swarmlab_score": ("has preferred no node to another", _UNITS),
    "swarmlab_affinity": (
        "has given no service a term",
        'in a stack, group.service_name is "shop_web", while apart() takes "web"',
    ),
    "swarmlab_rebalance": (
        "has proposed no move",
        "task.service is an id, and view.services[task.service].name its name",
    ),
}
#: Other hooks that affect decisions. Any non-empty result counts as an effect, and they get no note if there is none.
_HOOKS_WITHOUT_IDLE_NOTE = ("swarmlab_limit", "swarmlab_gang", "swarmlab_cost", "swarmlab_usage", "swarmlab_scale_down")
#: Hooks that always count as having an effect, so that their plugin is never reported as idle.
_ALWAYS_ACTING = ("swarmlab_schedule", "swarmlab_power", "swarmlab_speed", "swarmlab_start_delay", "swarmlab_usage")
_DECIDING = tuple(hook for hook in (*_IDLE, *_HOOKS_WITHOUT_IDLE_NOTE) if hook not in ("score", *_ALWAYS_ACTING))


class PluginNote(NamedTuple):
    """A note about a strategy or plugin."""

    plugin: str
    text: str
    code: Literal["plugin", "idle_hook", "unknown_name"] = "plugin"
    #: For the code "idle_hook": the hook whose results had no effect.
    hook: str = ""


class _Topic(Enum):
    """What a note is about."""

    IDLE = auto()  # No result of a hook has had an effect.
    REFUSES_ALL = auto()  # A filter has refused every node.
    AFFINITY_CYCLE = auto()  # Two services each have a hard affinity to the other, so neither can start.
    UNLABELED = auto()  # Some nodes lack the label of a term's domain.
    OVERRULED = auto()  # A placement has not followed a preference.
    CORRECTED = auto()  # The host corrected a plan that ignored spread preferences or recent failures.


class _Subject(NamedTuple):
    """What a note is about. A plugin has at most one note for each subject."""

    topic: _Topic
    #: The hook name for the topic `IDLE`, or the label key for `UNLABELED`; otherwise empty.
    name: str = ""


@dataclass
class _Observations:
    """The effects, affinity terms and notes that were recorded for one strategy or plugin."""

    #: Names of the plugin's hooks that have returned a result with an effect.
    effective: set[str] = field(default_factory=set)
    #: (service, the service that it must run with) for each hard affinity term of the plugin.
    ties: set[tuple[str, str]] = field(default_factory=set)
    notes: dict[_Subject, str] = field(default_factory=dict)


class PluginNotes:
    """Collects the notes for plugin authors in one plugin host. No scheduling decision depends on them."""

    def __init__(self) -> None:
        self.names = UsedNames()
        self._observed: defaultdict[str, _Observations] = defaultdict(_Observations)
        #: Names of the strategies and plugins that have an `OVERRULED` note, as a set for a fast check on each
        #: placement.
        self._overruled: set[str] = set()
        #: The built-in plugins that have had an effect. They get no notes.
        self._active_built_ins: set[str] = set()
        #: Names of the strategies and plugins that have had at least one move accepted into a plan.
        self.accepted_movers: set[str] = set()
        #: {strategy or plugin: {reason code: the first reason with that code for which one of its moves was refused}}
        self.move_refusals: defaultdict[str, dict[str, str]] = defaultdict(dict)

    def reset(self, plugins: Iterable[str]) -> None:
        """Drop the notes about plugins that were replaced."""
        for plugin in plugins:
            self.names.forget(plugin)
            self._observed.pop(plugin, None)
            self._overruled.discard(plugin)

    # --- results of hooks

    def on_result(
        self, hook: str, function: HookFunction, result: Any, group: Group | None, view: ClusterView | None
    ) -> None:
        """Update a plugin's notes from the validated result of one hook call."""
        observed = self._observed[function.plugin]
        if hook in _HOOKS_WITHOUT_IDLE_NOTE and _has_effect(hook, result, view):
            observed.effective.add(hook)
        if view is None or hook not in _IDLE:
            return
        if group and not group.service:
            self.names.add_known("kind of task", (group.service_name,))
            self.names.add_known("service label", group.labels)
        if hook == "swarmlab_filter" and group and group.arrived:
            _examine_refusals(observed, result or (), group, view.nodes)
        elif hook == "swarmlab_affinity":
            for term in result or ():
                _examine_term(observed, term, view.nodes)
        if hook in observed.effective:
            return
        if _has_effect(hook, result, view):
            observed.effective.add(hook)
            observed.notes.pop(_Subject(_Topic.IDLE, hook), None)
        else:
            observed.notes[_Subject(_Topic.IDLE, hook)] = _describe_idle(hook, function)

    def on_built_in_result(self, hook: str, plugin: str, result: Any, view: ClusterView | None) -> None:
        """Record whether a built-in plugin has had an effect."""
        if hook in _DECIDING and plugin not in self._active_built_ins and _has_effect(hook, result, view):
            self._active_built_ins.add(plugin)

    # --- placements and moves

    def on_placement(
        self, strategy: Strategy, group: Group, view: StepwiseView, room: Ints, placement: Placement
    ) -> None:
        """Add a note for each preference that the placement overruled. `view` and `room` are from before it."""
        for plugin, text in find_overruled(strategy, group, view, room, placement, self._overruled):
            self._overruled.add(plugin)
            self._observed[plugin].notes[_Subject(_Topic.OVERRULED)] = text

    def on_correction(self, strategy: Strategy, group: Group) -> None:
        """Note that the host corrected the strategy's plan for the group. Only the first correction is kept."""
        if not is_shipped(type(strategy)):
            rule = "spread preference" if group.preferences else "recent failures"
            text = f"the host corrected its plan for {describe_group(group)} ({rule}); use fill_nodes"
            self._observed[strategy.name].notes.setdefault(_Subject(_Topic.CORRECTED), text)

    def on_vetted(self, mover: str, refusals: Iterable[api.Reason], *, is_accepted: bool) -> None:
        """Record whether a move of the strategy or plugin `mover` was accepted, and why its others were refused."""
        if is_accepted:
            self.accepted_movers.add(mover)
        for reason in refusals:
            self.move_refusals[mover].setdefault(reason.code, str(reason))

    # --- what was found

    def has_effect(self, plugin: str, hook: str) -> bool:
        """Return whether a result of the hook has had an effect."""
        return hook in self._observed[plugin].effective

    def list_effective(self) -> list[tuple[str, str]]:
        """Return (plugin, hook) for each hook that has returned a result with an effect."""
        hooks = *_IDLE, *_HOOKS_WITHOUT_IDLE_NOTE
        return [(plugin, hook) for plugin in sorted(self._observed) for hook in hooks if self.has_effect(plugin, hook)]

    def find_idle(self, hooks: HookImplementations, strategy: Strategy) -> dict[str, tuple[str, ...]]:
        """Return {plugin: its decision hooks} for each plugin none of whose hooks has had an effect.

        The strategy is included if it only defines `score`, and that has never preferred a node.
        """
        active = self._active_built_ins.union(plugin for plugin, _ in self.list_effective())
        active.update(function.plugin for hook in _ALWAYS_ACTING for function in hooks.by_hook[hook])
        idle: dict[str, tuple[str, ...]] = {}
        for hook in _DECIDING:
            for plugin in dict.fromkeys(function.plugin for function in hooks.by_hook[hook]):
                if plugin not in active:
                    idle[plugin] = (*idle.get(plugin, ()), hook)
        if _only_scores(strategy) and _Subject(_Topic.IDLE, "score") in self._observed[strategy.name].notes:
            idle[strategy.name] = ("score",)
        return idle

    def find_correction(self, strategy: Strategy) -> str | None:
        """Return the note about a corrected plan of the strategy, if it has one."""
        return self._observed[strategy.name].notes.get(_Subject(_Topic.CORRECTED))

    def list_notes(self) -> Iterator[PluginNote]:
        """Yield all notes. Remarks and unknown names come first, since they often cause the others."""
        for plugin in self.names.list_plugins():
            yield from (PluginNote(plugin, text) for text in self.names.list_remarks(plugin))
            yield from (PluginNote(plugin, text, "unknown_name") for text in self.names.explain_unknown(plugin))
        for plugin in sorted(self._observed):
            for subject, text in self._observed[plugin].notes.items():
                if subject.topic is _Topic.IDLE:
                    yield PluginNote(plugin, text, "idle_hook", subject.name)
                else:
                    yield PluginNote(plugin, text)


def _examine_refusals(observed: _Observations, refusals: Iterable[Refusals], group: Group, nodes: NodeTable) -> None:
    """Note the first group for which a filter rejects all ready nodes.

    The note is dropped once the filter allows a node for that same group.
    """
    ready = nodes.ready
    if not np.count_nonzero(ready):
        return
    subject, text = _Subject(_Topic.REFUSES_ALL), f"swarmlab_filter has refused every node for {describe_group(group)}"
    if any(not np.count_nonzero(ready & ~each.mask) for each in refusals):
        observed.notes.setdefault(subject, text)
    elif observed.notes.get(subject) == text:
        del observed.notes[subject]


def _examine_term(observed: _Observations, term: Term, nodes: NodeTable) -> None:
    if term.owner and term.hard and not term.avoid:
        observed.ties.add((term.owner, term.service))
        if (term.service, term.owner) in observed.ties:
            text = f"{term.owner} and {term.service} each need the other, so neither can start; keep one direction"
            observed.notes.setdefault(_Subject(_Topic.AFFINITY_CYCLE), text)
    if term.domain.startswith("node.labels."):
        _examine_domain(observed, term.domain, nodes)


def _examine_domain(observed: _Observations, key: str, nodes: NodeTable) -> None:
    """Keep a note while some ready node lacks the topology label `key` that other nodes have."""
    codes, values = nodes.domain(key)
    is_mixed = len(values) > 1 and not values[0]  # The values are sorted, so the empty one has the code 0.
    lacking = np.flatnonzero(nodes.ready & (codes == 0) & is_mixed)
    subject = _Subject(_Topic.UNLABELED, key)
    if len(lacking):
        observed.notes[subject] = (
            f"the nodes without the label {key.removeprefix('node.labels.')}, such as {nodes[int(lacking[0])].name}, "
            "count as one place for its term; a filter can refuse them"
        )
    else:
        observed.notes.pop(subject, None)


def _describe_idle(hook: str, function: HookFunction) -> str:
    text, hint = _IDLE[hook]
    has_hint = hint and function.arguments and not function.is_plain
    return f"{hook} {text}; {hint}" if has_hint else f"{hook} {text}"


def _has_effect(hook: str, result: Any, view: ClusterView | None) -> bool:
    """Return whether a hook's result can change a decision: it is not empty, or its scores differ between nodes."""
    if isinstance(result, Scores) and hook in _IDLE:
        assert view is not None  # Nodes are scored in a view.
        ready = view.nodes.ready
        return bool(ready.any() and result.weight * np.ptp(result.values[ready]))
    return bool(result.any() if isinstance(result, np.ndarray) else result)


def _only_scores(strategy: Strategy) -> bool:
    """Return whether the strategy overrides none of `place`, `rebalance` and `score_removals`."""
    own = type(strategy)
    has_further = own.rebalance is not Strategy.rebalance or own.score_removals is not Strategy.score_removals
    return places_by_score(strategy) and not has_further
