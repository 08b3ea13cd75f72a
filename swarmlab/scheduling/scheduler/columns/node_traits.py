"""Labels and taints of all nodes as columns, and the nodes that the selectors and tolerations of a pod allow."""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

import numpy as np

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.formats.kubernetes.objects import Expression, NodeSelectorTerm, Taint
from swarmlab.formats.kubernetes.rules import (
    CORDONED,
    HOSTNAME,
    NodeRules,
    NodeTraits,
    format_expressions,
    node_traits,
)
from swarmlab.formats.kubernetes.workloads import EMPTY
from swarmlab.plugin import Counts, Flags, Ints, Refusals, read_only

#: Names of the filters.
NODE_SELECTOR, TAINTS = "node-selector", "taints"
#: Size limit of the cache of one set of nodes. Each cached value is about as large as one node column.
MAX_VALUES = 2048
#: Most taints that are reported separately; the rest share one reason. Autoscalers give each node its own taint value.
MAX_TAINTS = 8
_NAME = "metadata.name"


class LabelDomains(NamedTuple):
    """The topology domains of one label: the sets of nodes with the same value."""

    #: The domain code of each node; 0 for a node without the label.
    codes: Ints
    #: {label value: its domain code}
    values: Mapping[str, int]
    labelled: Flags
    #: Whether no two nodes share a domain.
    is_by_node: bool

    def sum(self, counts: Ints | Counts) -> Ints:
        """Sum a per-node array by domain. Entry 0, for the nodes without the label, is always 0."""
        sums = np.bincount(self.codes, counts, len(self.values) + 1).astype(np.int64)
        sums[0] = 0
        return sums

    def around(self, counts: Ints) -> Ints:
        """Return for each node the sum of `counts` over its whole domain; 0 for a node without the label."""
        return counts * self.labelled if self.is_by_node else self.sum(counts)[self.codes]


class AllowedNodes(NamedTuple):
    """The nodes that a pod's node selector, node affinity and tolerations allow. Other pods have no effect on this."""

    #: Mask of the nodes that match the pod's node selector and required node affinity.
    selected: Flags
    #: Mask of the nodes whose taints the pod tolerates. A cordon does not count as a taint here.
    tolerated: Flags
    refusals: tuple[Refusals, ...]
    #: Mask of the nodes that pass all these checks, including the cordon.
    allowed: Flags
    #: For each selector expression and for the node affinity: (mask of the nodes that do not match, reason).
    unmet: tuple[tuple[Flags, str], ...]


class TraitColumns:
    """Kubernetes labels, taints and versions of one set of nodes, sorted by id. Columns are computed on first use."""

    def __init__(self, nodes: Sequence[api.Node]) -> None:
        self._nodes = nodes
        self.n = len(nodes)
        self._traits = [_read_traits(node) for node in nodes]
        self._cache: dict[Hashable, Any] = {}

    def cached[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """Return the value under `key`, computed on first use. It is dropped when a node changes."""
        found: T | None = self._cache.get(key)
        if found is None:
            if len(self._cache) >= MAX_VALUES:
                self._cache.clear()
            found = self._cache[key] = compute()
        return found

    @cached_property
    def version(self) -> str:
        """The newest kubelet version, such as "1.34"; empty if unknown. The control plane is at least this new."""
        versions = filter(None, map(_parse_version, {traits.version for traits in self._traits if traits is not None}))
        return ".".join(map(str, max(versions, default=())))

    def topology(self, key: str) -> LabelDomains:
        """Return the topology domains of a Kubernetes node label."""
        return self.cached(("label", key), lambda: _to_topology(self._values(key)))

    def _values(self, key: str) -> Iterable[str | None]:
        name = to_label_key(key)
        for node, traits in zip(self._nodes, self._traits, strict=True):
            if key == HOSTNAME and (traits is None or traits.name != api.node_name(node)):
                # A simulated node, or a copy of another node, has no hostname label of its own.
                yield api.node_name(node) or node.id
            elif traits is not None:
                yield traits.labels.get(key)
            else:
                value = node.spec.annotations.labels.get(name)
                yield "" if value == EMPTY else value

    def meeting(self, expression: Expression, *, is_field: bool = False) -> Flags:
        """Return a mask of the nodes whose label, or field if `is_field`, matches a selector expression."""
        if not is_field:
            topology = self.topology(expression.key)
        elif expression.key == _NAME:
            topology = self.cached(_NAME, lambda: _to_topology(map(api.node_name, self._nodes)))
        else:
            topology = _to_topology([None] * self.n)
        met = np.zeros(len(topology.values) + 1, np.bool_)
        if expression.operator in ("In", "NotIn"):
            met[[topology.values[value] for value in expression.values if value in topology.values]] = True
            met ^= expression.operator == "NotIn"
        else:
            met[:] = [expression.accepts({}), *(expression.accepts({expression.key: v}) for v in topology.values)]
        return met[topology.codes]

    def meeting_term(self, term: NodeSelectorTerm) -> Flags:
        """Return a mask of the nodes that match all expressions of a term. An empty term matches no node."""
        met = [self.meeting(each) for each in term.match_expressions]
        met += [self.meeting(each, is_field=True) for each in term.match_fields]
        found: Flags = np.logical_and.reduce(met) if met else np.zeros(self.n, np.bool_)
        return found

    @cached_property
    def taints(self) -> Mapping[Taint, list[int]]:
        """{taint: indexes of the nodes that have it}, sorted by the text of the taint."""
        found: dict[Taint, list[int]] = {}
        for place, traits in enumerate(self._traits):
            for taint in traits.taints if traits is not None else ():
                found.setdefault(taint, []).append(place)
        return dict(sorted(found.items(), key=lambda item: format_taint(item[0])))

    @cached_property
    def _cordoned(self) -> Flags:
        return read_only(np.array([traits is not None and traits.is_cordoned for traits in self._traits], np.bool_))

    def allowed(self, rules: NodeRules) -> AllowedNodes:
        """Return the nodes that a pod's selectors and tolerations allow."""
        return self.cached(rules, lambda: self._compute_allowed(rules))

    def _compute_allowed(self, rules: NodeRules) -> AllowedNodes:
        unmet = [
            (~self.meeting(each), f"the node selector {format_expressions((each,))} does not hold")
            for each in rules.selector
        ]
        if rules.terms:
            met = np.logical_or.reduce([self.meeting_term(term) for term in rules.terms])
            unmet.append((~met, f"the node affinity {' or '.join(map(format_node_term, rules.terms))} does not hold"))
        hard = [taint for taint in self.taints if taint.is_hard and not rules.tolerates(taint)]
        tainted = [
            (self._with_taints((each,)), f"the taint {format_taint(each)} is not tolerated")
            for each in hard[:MAX_TAINTS]
        ]
        if hard[MAX_TAINTS:]:
            tainted.append((self._with_taints(hard[MAX_TAINTS:]), "further taints are not tolerated"))
        selected, tolerated = self._without(unmet), self._without(tainted)
        if not rules.tolerates(CORDONED):
            # The node controller adds the taint to a cordoned node.
            cordoned = self._cordoned & ~self._with_taints((CORDONED,))
            tainted.append((cordoned, "the cordon is not tolerated"))
        refusals = tuple(
            Refusals(read_only(mask), reason, plugin=name, kind="node")
            for name, some in ((NODE_SELECTOR, unmet), (TAINTS, tainted))
            for mask, reason in some
            if mask.any()
        )
        return AllowedNodes(selected, tolerated, refusals, self._without([*unmet, *tainted]), tuple(unmet))

    def _with_taints(self, taints: Iterable[Taint]) -> Flags:
        found = np.zeros(self.n, np.bool_)
        found[[place for taint in taints for place in self.taints.get(taint, ())]] = True
        return found

    def _without(self, refused: Iterable[tuple[Flags, str]]) -> Flags:
        found = np.ones(self.n, np.bool_)
        for mask, _ in refused:
            found &= ~mask
        return read_only(found)


def _read_traits(node: api.Node) -> NodeTraits | None:
    """Return a node's Kubernetes labels and taints; None if the node is not from Kubernetes.

    If they cannot be parsed, the result has a NoSchedule taint whose key is the error message.
    """
    try:
        return node_traits(node)
    except api.InvalidSpec as error:
        return NodeTraits(taints=(Taint(key=f"({error})", effect="NoSchedule"),))


def _to_topology(values: Iterable[str | None]) -> LabelDomains:
    index: dict[str, int] = {}
    codes = np.array([0 if value is None else index.setdefault(value, len(index) + 1) for value in values], np.int64)
    return LabelDomains(read_only(codes), index, read_only(codes > 0), len(index) == np.count_nonzero(codes))


@lru_cache(64)
def _parse_version(text: str) -> tuple[int, ...]:
    numbers = text.removeprefix("v").split(".")[:2]
    is_valid = len(numbers) == 2 and all(part.isascii() and part.isdecimal() and len(part) < 9 for part in numbers)
    return tuple(map(int, numbers)) if is_valid else ()


def format_taint(taint: Taint) -> str:
    """Return a taint in the syntax of `kubectl taint`."""
    return f"{taint.key}{'=' if taint.value else ''}{taint.value}:{taint.effect}"


def format_node_term(term: NodeSelectorTerm) -> str:
    """Return the expressions of a node selector term as text."""
    return format_expressions((*term.match_expressions, *term.match_fields)) or "()"
