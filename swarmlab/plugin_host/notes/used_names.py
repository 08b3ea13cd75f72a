"""Finds the names that a plugin uses and the cluster never had, such as a misspelled label."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from difflib import get_close_matches

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.plugin.names import USED_NAMES, NameKind
from swarmlab.plugin.nodes import NodeTable

#: Maximum number of existing names that are stored. Once it is reached, no name is reported as unknown.
MAX_KNOWN = 200_000
#: Maximum number of unknown names that are reported for one plugin.
MAX_UNKNOWN = 5
#: Maximum number of existing names that are searched for a "did you mean" suggestion.
MAX_COMPARED = 2000
#: {name that authors mistake for a generic resource: the node or task attribute to suggest instead}
_ATTRIBUTES = dict.fromkeys(("cpu", "cpus", "cores"), ".cpus")
_ATTRIBUTES |= dict.fromkeys(("mem", "memory", "memory_gib", "ram"), ".memory_gib")


class UsedNames:
    """The names that strategies and plugins have used, and those that the cluster has had."""

    def __init__(self) -> None:
        #: {strategy or plugin: the names that it has used}
        self._used: defaultdict[str, set[tuple[NameKind, str]]] = defaultdict(set)
        self._known: set[tuple[NameKind, str]] = set()
        #: The latest node table, if its names are not in `_known` yet. It is read lazily, since that is slow and rarely
        #: needed.
        self._unread: NodeTable | None = None
        self._version: object = None

    def record[T](self, plugin: str | None, work: Callable[[], T]) -> T:
        """Run `work` and return its result. The names that it uses are recorded for `plugin`, unless that is None."""
        token = USED_NAMES.set(None if plugin is None else self._used[plugin])
        try:
            return work()
        finally:
            USED_NAMES.reset(token)

    def forget(self, plugin: str) -> None:
        """Drop the names of a plugin that was replaced."""
        self._used.pop(plugin, None)

    def add_known(self, kind: NameKind, names: Iterable[str]) -> None:
        """Store names that exist in the cluster."""
        if len(self._known) < MAX_KNOWN:
            for name in names:
                self._known.add((kind, name))

    def on_nodes(self, version: object, nodes: NodeTable) -> None:
        """Store a node table, to read its names later. `version` is a new object after each change of a node."""
        if version is not self._version:
            self._read_nodes()
            self._version, self._unread = version, nodes

    def list_plugins(self) -> list[str]:
        """Return the strategies and plugins that have been called."""
        return sorted(self._used)

    def list_remarks(self, plugin: str) -> list[str]:
        """Return the advice that API objects recorded with `record_remark` while this plugin used them."""
        return [text for kind, text in sorted(self._used[plugin]) if kind == "remark"][:MAX_UNKNOWN]

    def describe_unknown(self, plugin: str) -> tuple[str, ...]:
        """Return the unknown names of a plugin, such as "the node label 'zone'"."""
        return tuple(f"the {kind} {name!r}" for kind, name in self._list_reported(plugin))

    def explain_unknown(self, plugin: str) -> Iterator[str]:
        """Yield a sentence for each name that the plugin used but that never existed, with a "did you mean" hint."""
        for kind, name in self._list_reported(plugin):
            candidates = sorted(other for own, other in self._known if own == kind)[:MAX_COMPARED]
            similar = get_close_matches(name, candidates, 1)
            if kind == "resource" and name.lower() in _ATTRIBUTES:
                similar = [f"the attribute {_ATTRIBUTES[name.lower()]}"]
            yield f"it names the {kind} {name!r}, which has never existed{api.did_you_mean(similar)}"

    def _list_reported(self, plugin: str) -> list[tuple[NameKind, str]]:
        self._read_nodes()
        unknown = self._find_unknown(self._used.get(plugin, set()))[:MAX_UNKNOWN]
        return [(kind, name.removeprefix("node.labels.")) for kind, name in unknown]

    def _read_nodes(self) -> None:
        """Add the stored node table's names to `_known`, if a plugin used an unknown node, label or resource."""
        unknown = (kind for used in self._used.values() for kind, _ in self._find_unknown(used))
        if self._unread is None or not any(kind in ("node", "node label", "resource") for kind in unknown):
            return
        table, self._unread = self._unread, None
        nodes = table.to_list()
        self.add_known("node", (name for node in nodes for name in (node.id, node.hostname)))
        self.add_known("node label", {key for node in nodes for key in node.labels})
        self.add_known("node label", {f"engine.labels.{key}" for node in nodes for key in node.engine_labels})
        self.add_known("resource", (*table.generic_kinds, *table.device_families))

    def _find_unknown(self, used: set[tuple[NameKind, str]]) -> list[tuple[NameKind, str]]:
        unknown = sorted(used - self._known) if len(self._known) < MAX_KNOWN else []
        return [
            (kind, name)
            for kind, name in unknown
            if kind != "remark"
            and (kind != "node label" or (kind, to_label_key(name)) not in self._known)
            and (kind != "kind of task" or not (("service", name) in self._known or ("service", name) in used))
            and (kind != "service" or ("kind of task", name) not in self._known)
        ]
