"""Notes about strategies and plugins that run without a fault, but probably not as their authors meant."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from difflib import get_close_matches
from typing import Any, Literal, NamedTuple, TypeVar

import numpy as np

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.plugin.decisions import Floats, Ints, Placement, Scores, Term
from swarmlab.plugin.groups import Group
from swarmlab.plugin.hosting.hooks.hook_implementations import HookFunction, HookImplementations, is_shipped
from swarmlab.plugin.names import USED_NAMES, NameKind
from swarmlab.plugin.nodes import NodeTable
from swarmlab.plugin.strategy import Strategy
from swarmlab.plugin.views import ClusterView

_T = TypeVar("_T")
#: Most names of the cluster that are stored. Beyond that, no name is reported as unknown.
MOST_KNOWN = 200_000
#: Most unknown names that are reported for one plugin.
MOST_UNKNOWN = 5
#: Beginning of the note about a corrected plan.
CORRECTED = "the host corrected its plan"
_UNITS = "columns count nano-CPUs and bytes, while the argument `node` has free_cpus and free_memory_gib"
#: {hook: the note while no call has had an effect, and its hint for the form of columns}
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
#: Further hooks that decide. Any result is an effect, and none is worth no note.
_UNNOTED = ("swarmlab_limit", "swarmlab_gang", "swarmlab_cost", "swarmlab_usage", "swarmlab_scale_down")
#: Hooks that act whenever they are loaded, so that their plugin is never idle.
_ALWAYS_ACTING = ("swarmlab_schedule", "swarmlab_power", "swarmlab_speed", "swarmlab_start_delay", "swarmlab_usage")
_DECIDING = tuple(hook for hook in (*_IDLE, *_UNNOTED) if hook not in ("score", *_ALWAYS_ACTING))


class PluginNote(NamedTuple):
    """A note about a strategy or plugin."""

    plugin: str
    text: str
    code: Literal["plugin", "idle_hook", "unknown_name"] = "plugin"
    #: The hook whose results had no effect.
    hook: str = ""


class PluginNotes:
    """Collects the notes of one host. No decision depends on them."""

    def __init__(self) -> None:
        #: {strategy or plugin: the names that it has used}
        self._used: defaultdict[str, set[tuple[NameKind, str]]] = defaultdict(set)
        self._known: set[tuple[NameKind, str]] = set()
        #: {plugin: (service, the service that it must be with)}
        self._ties: defaultdict[str, set[tuple[str, str]]] = defaultdict(set)
        self._version: object = None
        self._unread: NodeTable | None = None
        #: {strategy or plugin: {subject: note}}. An empty note is settled: its hook has had an effect.
        self._notes: defaultdict[str, dict[str, str]] = defaultdict(dict)
        #: The built-in plugins that have had an effect. They get no notes.
        self._active_built_ins: set[str] = set()
        #: The strategies and plugins of which a plan has accepted a move.
        self.accepted_movers: set[str] = set()
        #: {strategy or plugin: {code of a guard: the first reason for which it has refused one of its moves}}
        self.move_refusals: defaultdict[str, dict[str, str]] = defaultdict(dict)

    def record(self, plugin: str | None, work: Callable[[], _T]) -> _T:
        """Return the result of `work`, and keep the names that it uses for this plugin, if any."""
        token = USED_NAMES.set(None if plugin is None else self._used[plugin])
        try:
            return work()
        finally:
            USED_NAMES.reset(token)

    def reset(self, plugins: Iterable[str]) -> None:
        """Drop the notes about plugins that were replaced."""
        for plugin in plugins:
            self._used.pop(plugin, None)
            self._ties.pop(plugin, None)
            self._notes.pop(plugin, None)

    def add_names(self, kind: NameKind, names: Iterable[str]) -> None:
        """Store names that exist in the cluster."""
        if len(self._known) < MOST_KNOWN:
            for name in names:
                self._known.add((kind, name))

    def on_nodes(self, version: object, nodes: NodeTable) -> None:
        """Keep the nodes of a view. `version` is another object after each change of a node."""
        if version is not self._version:
            self._read_nodes()
            self._version, self._unread = version, nodes

    def _read_nodes(self) -> None:
        """Store the names of the nodes that were kept, if a plugin has used one that is still unknown."""
        unknown = (kind for used in self._used.values() for kind, _ in self._find_unknown(used))
        if self._unread is not None and any(kind in ("node", "node label", "resource") for kind in unknown):
            table, nodes, self._unread = self._unread, self._unread.to_list(), None
            self.add_names("node", (name for node in nodes for name in (node.id, node.hostname)))
            self.add_names("node label", {key for node in nodes for key in node.labels})
            self.add_names("node label", {f"engine.labels.{key}" for node in nodes for key in node.engine_labels})
            self.add_names("resource", (*table.generic_kinds, *table.device_families))

    def _find_unknown(self, used: set[tuple[NameKind, str]]) -> list[tuple[NameKind, str]]:
        unknown = sorted(used - self._known) if len(self._known) < MOST_KNOWN else []
        return [
            (kind, name)
            for kind, name in unknown
            if kind != "remark"
            and (kind != "node label" or (kind, to_label_key(name)) not in self._known)
            and (kind != "kind of task" or not (("service", name) in self._known or ("service", name) in used))
            and (kind != "service" or ("kind of task", name) not in self._known)
        ]

    def on_result(
        self, hook: str, function: HookFunction, result: Any, group: Group | None, view: ClusterView | None
    ) -> None:
        """Examine the validated result of a call."""
        if hook in _UNNOTED and _has_effect(hook, result, view):
            self._notes[function.plugin][hook] = ""
        if view is None or hook not in _IDLE:
            return
        notes, ready = self._notes[function.plugin], view.nodes.ready
        if group and not group.service:
            self.add_names("kind of task", (group.service_name,))
            self.add_names("service label", group.labels)
        if hook == "swarmlab_filter" and group and group.arrived and np.count_nonzero(ready):
            text = f"{hook} has refused every node for {_to_subject(group)}"
            if any(not np.count_nonzero(ready & ~each.mask) for each in result or ()):
                notes.setdefault("refused", text)
            elif notes.get("refused") == text:
                del notes["refused"]
        for term in result if hook == "swarmlab_affinity" and result else ():
            if term.owner and term.hard and not term.avoid:
                self._examine_tie(function.plugin, term)
            if term.domain.startswith("node.labels."):
                self._examine_domain(notes, term.domain, view.nodes)
        if notes.get(hook) == "":
            return
        text, hint = _IDLE[hook]
        if hint and function.arguments and not function.is_plain:
            text += f"; {hint}"
        notes[hook] = "" if _has_effect(hook, result, view) else f"{hook} {text}"

    def on_built_in_result(self, hook: str, plugin: str, result: Any, view: ClusterView | None) -> None:
        """Record whether a built-in plugin has had an effect."""
        if hook in _DECIDING and plugin not in self._active_built_ins and _has_effect(hook, result, view):
            self._active_built_ins.add(plugin)

    def on_vetted(self, mover: str, refusals: Iterable[api.Reason], *, is_accepted: bool) -> None:
        """Record whether a plan has accepted a move of this strategy or plugin, and why it has refused others."""
        if is_accepted:
            self.accepted_movers.add(mover)
        for reason in refusals:
            self.move_refusals[mover].setdefault(reason.code, str(reason))

    def on_correction(self, strategy: Strategy, group: Group) -> None:
        """Record that a plan has broken a rule of the group's service. The note names the first such service."""
        if not is_shipped(type(strategy)):
            rule = "spread preference" if group.preferences else "recent failures"
            text = f"{CORRECTED} for {_to_subject(group)} ({rule}); use fill_nodes"
            self._notes[strategy.name].setdefault("corrected", text)

    def has_effect(self, plugin: str, hook: str) -> bool:
        """Return whether a result of the hook has had an effect."""
        return self._notes[plugin].get(hook) == ""

    def list_effective(self) -> list[tuple[str, str]]:
        """Return each plugin and hook for which `has_effect` holds."""
        hooks = *_IDLE, *_UNNOTED
        return [(plugin, hook) for plugin in sorted(self._notes) for hook in hooks if self.has_effect(plugin, hook)]

    def find_idle(self, hooks: HookImplementations, strategy: Strategy) -> dict[str, tuple[str, ...]]:
        """Return {plugin: its deciding hooks} if none of them has had an effect. Likewise for a scoring strategy."""
        active = self._active_built_ins.union(plugin for plugin, _ in self.list_effective())
        active.update(function.plugin for hook in _ALWAYS_ACTING for function in hooks.by_hook[hook])
        idle: dict[str, tuple[str, ...]] = {}
        for hook in _DECIDING:
            for plugin in dict.fromkeys(function.plugin for function in hooks.by_hook[hook]):
                if plugin not in active:
                    idle[plugin] = (*idle.get(plugin, ()), hook)
        if _only_scores(strategy) and self._notes[strategy.name].get("score"):
            idle[strategy.name] = ("score",)
        return idle

    def describe_unknown(self, plugin: str) -> tuple[str, ...]:
        """Return the names that a plugin has used and the cluster never had, such as "the node label 'zone'"."""
        self._read_nodes()
        unknown = self._find_unknown(self._used.get(plugin, set()))[:MOST_UNKNOWN]
        return tuple(f"the {kind} {name.removeprefix('node.labels.')!r}" for kind, name in unknown)

    def _examine_tie(self, plugin: str, term: Term) -> None:
        self._ties[plugin].add((term.owner, term.service))
        if (term.service, term.owner) in self._ties[plugin]:
            text = f"{term.owner} and {term.service} each need the other, so neither can start; keep one direction"
            self._notes[plugin].setdefault("circle", text)

    @staticmethod
    def _examine_domain(notes: dict[str, str], key: str, nodes: NodeTable) -> None:
        codes, values = nodes.domain(key)
        lacking = np.flatnonzero(nodes.ready & (codes == 0) & (len(values) > 1 and not values[0]))
        notes[key] = (
            f"the nodes without the label {key.removeprefix('node.labels.')}, such as {nodes[int(lacking[0])].name}, "
            "count as one place for its term; a filter can refuse them"
            if len(lacking)
            else ""
        )

    def on_placement(
        self, strategy: Strategy, group: Group, view: ClusterView, room: Ints, placement: Placement
    ) -> None:
        """Examine a placement, with the view and the room of the nodes before it."""
        for part in view.score_parts(group):
            plugin, _, term = part.plugin.partition(": ")
            is_own = part.plugin == strategy.name
            if part.kind in ("pod", "choices") or not part.weight or (is_own and is_shipped(type(strategy))):
                continue
            term, is_foreign, _ = term.partition(" (of ")
            if is_foreign and "!=" not in term:
                continue  # The tasks of another service can still follow.
            notes, what = self._notes[plugin], f"its term {term}" if term else "its score"
            worst = min(part.values[placement.nodes].tolist())
            if (
                "overruled" not in notes
                and not (is_own and _places_by_score(strategy))
                and _has_better_node(part.values, worst + 1e-9, room, placement)
            ):
                notes["overruled"] = _describe_overruled(part, f"{what} for {_to_subject(group)}", strategy)
            if part.decides and part.kind == "tasks" and "!=" in term and worst < 1:
                notes.setdefault("overruled", f"{what} could not be kept: no other node took {_to_subject(group)}")

    def list_notes(self) -> Iterator[PluginNote]:
        """Yield the notes, the probable causes first."""
        self._read_nodes()
        for plugin, used in sorted(self._used.items()):
            yield from [PluginNote(plugin, text) for kind, text in sorted(used) if kind == "remark"][:MOST_UNKNOWN]
            for kind, name in self._find_unknown(used)[:MOST_UNKNOWN]:
                name = name.removeprefix("node.labels.")
                near = get_close_matches(name, sorted(other for own, other in self._known if own == kind)[:2000], 1)
                text = f"it names the {kind} {name!r}, which has never existed{api.did_you_mean(near)}"
                yield PluginNote(plugin, text, "unknown_name")
        for plugin, notes in sorted(self._notes.items()):
            for subject, text in notes.items():
                if text:
                    yield (
                        PluginNote(plugin, text, "idle_hook", subject) if subject in _IDLE else PluginNote(plugin, text)
                    )


def _has_effect(hook: str, result: Any, view: ClusterView | None) -> bool:
    """Return whether the validated result of a deciding hook can change a decision."""
    if isinstance(result, Scores) and hook in _IDLE:
        assert view is not None  # Nodes are scored in a view.
        ready = view.nodes.ready
        return bool(ready.any() and result.weight * np.ptp(result.values[ready]))
    return bool(result.any() if isinstance(result, np.ndarray) else result)


def _has_better_node(scores: Floats, least: float, room: Ints, placement: Placement) -> bool:
    """Return whether a node with a higher score still has room after the placement."""
    if scores.item(scores.argmax()) <= least:
        return False
    spare = room > 0
    spare[placement.nodes] = room[placement.nodes] > placement.counts
    return bool(np.count_nonzero(spare & (scores > least)))


def _places_by_score(strategy: Strategy) -> bool:
    return type(strategy).place is Strategy.place


def _only_scores(strategy: Strategy) -> bool:
    """Return whether `score` is the only method with which the strategy decides."""
    own = type(strategy)
    has_further = own.rebalance is not Strategy.rebalance or own.score_removals is not Strategy.score_removals
    return _places_by_score(strategy) and not has_further


def _to_subject(group: Group) -> str:
    return group.service_name or (f"the job {group.job}" if group.job else "a task")


def _describe_overruled(part: Scores, what: str, strategy: Strategy) -> str:
    if part.plugin == strategy.name:
        return f"its `place` has overruled {what}; a subclass of Strategy without `place` follows its score"
    if part.decides:
        return f"{what} was overruled, by another preference, by the service's own spreading, or after failures"
    remedy = (
        "decides=yes in the label" if part.plugin.startswith(("affinity: ", "default-affinity: ")) else "decides=True"
    )
    return f"{strategy.name} has overruled {what}; with {remedy}, the strategy only breaks ties"
