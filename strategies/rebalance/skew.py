"""Measures how unevenly the tasks of a service lie over a tree of domains, whose leaves are the nodes.

The excess is the sum of the squared numbers of tasks of all siblings, minus the least sum that their total allows,
added over all parents. It is 0 exactly if no two siblings differ by more than one task. Unlike the widest gap, the part
of a parent falls with each move to a sibling with at least two tasks less, so the excess can rank single moves.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import Counts, Flags, Ints

#: Size of each tree's cache of excess values, in stored per-node task counts. It limits the memory.
MAX_CACHED_COUNTS = 50_000


def codes_of_pairs(parents: Ints, codes: Counts) -> Ints:
    """Return one code per distinct (parent, code) pair, numbered in ascending order of the pairs."""
    pairs = parents * (int(codes.max(initial=0)) + 1) + codes
    pair_codes: Ints = np.unique(pairs, return_inverse=True)[1].astype(np.int64)
    return pair_codes


class TreeLayer(NamedTuple):
    """One level of the topology tree: its children (domains or nodes) and their parents."""

    #: For each node: the child of this level that contains the node, and that child's parent.
    child: Ints
    parent: Ints
    #: Parent of each child.
    above: Ints
    #: For each child, whether it contains a usable node.
    counts: Flags
    #: Number of children with usable nodes, for each parent.
    size: Ints


class ServiceSkew:
    """Measures how unevenly one service's tasks are spread over a tree of topology domains and nodes.

    Args:
        usable: Nodes that count. The tasks of other nodes count only in a domain that has a usable node.
        domains: Codes of the domains to spread over, outermost first.
        tiers: Codes of sets of nodes that are leveled separately.
    """

    def __init__(self, usable: Flags, domains: Sequence[Counts], tiers: Ints | None = None) -> None:
        n = len(usable)
        parents: Ints = np.zeros(n, np.int64) if tiers is None else np.unique(tiers, return_inverse=True)[1]
        self._layers: list[TreeLayer] = []
        for codes in domains:
            children = codes_of_pairs(parents, codes)
            self._layers.append(_siblings(children, parents, usable))
            parents = children
        self._layers.append(_siblings(np.arange(n, dtype=np.int64), parents, usable))
        # Cache the results: most services have the same task counts as in the last plan.
        self._find_excess = lru_cache(MAX_CACHED_COUNTS // max(1, n))(self._compute_excess)

    @property
    def domains(self) -> list[Ints]:
        """The domain of each node, for each layer above the nodes."""
        return [each.child for each in self._layers[:-1]]

    def excess(self, numbers: Ints) -> int:
        """Return the unevenness of the per-node task counts: their sum of squares above the minimum; 0 if even."""
        return self._find_excess(numbers.astype(np.int64, copy=False).tobytes())

    def _compute_excess(self, packed: bytes) -> int:
        numbers, total = np.frombuffer(packed, np.int64), 0
        for each in self._layers:
            held = _held(each, numbers)
            sums = np.bincount(each.above, held, len(each.size)).astype(np.int64)
            floor, more = np.divmod(sums, np.maximum(each.size, 1))
            least = each.size * floor * floor + more * (2 * floor + 1)
            total += int((held * held).sum() - least.sum())
        return total

    def widest_gap(self, numbers: Ints) -> int:
        """Return the largest difference in task count between two sibling domains, or two nodes of one domain."""
        widest = 0
        for each in self._layers:
            held, above = _held(each, numbers)[each.counts], each.above[each.counts]
            most = np.zeros(len(each.size), np.int64)
            np.maximum.at(most, above, held)
            least = most.copy()
            np.minimum.at(least, above, held)
            widest = max(widest, int((most - least).max(initial=0)))
        return widest

    def changes(self, numbers: Ints, source: int) -> tuple[Ints, Flags]:
        """For a move from `source` to each node, return the change in unevenness, and whether no tree layer worsens."""
        total = np.zeros(len(numbers), np.int64)
        not_worse = np.ones(len(numbers), np.bool_)
        for each in self._layers:
            held = _held(each, numbers)
            sums = np.bincount(each.above, held, len(each.size)).astype(np.int64)
            size = np.maximum(each.size, 1)
            child, parent = int(each.child[source]), int(each.parent[source])
            # Change of the child's square, minus the change of the least possible sum for the parent's new total.
            leaving = 2 * int((sums[parent] - 1) // size[parent]) - 2 * int(held[child]) + 2
            entering = 2 * held[each.child] - 2 * (sums[each.parent] // size[each.parent])
            change = np.where(each.counts[each.child], entering, 0)
            if each.counts[child]:
                change += leaving
                same = (each.parent == parent) & each.counts[each.child]
                change[same] = 2 * (held[each.child[same]] - held[child] + 1)
            change[each.child == child] = 0
            total += change
            not_worse &= change <= 0
        return total, not_worse

    def change(self, numbers: Ints, source: int, target: int) -> int:
        """Return the change in unevenness (excess) if a task moves from `source` to `target`."""
        return int(self.changes(numbers, source)[0][target])


def find_skew(usable: Flags, domains: Sequence[Counts], tiers: Ints | None = None) -> ServiceSkew:
    """Return a `ServiceSkew` for this topology, cached because most services share their topology with others."""
    codes = tuple(each.astype(np.int32, copy=False).tobytes() for each in domains)
    return _build_skew(usable.tobytes(), codes, None if tiers is None else tiers.astype(np.int64).tobytes())


@lru_cache(32)
def _build_skew(usable: bytes, domains: tuple[bytes, ...], tiers: bytes | None) -> ServiceSkew:
    return ServiceSkew(
        np.frombuffer(usable, np.bool_),
        [np.frombuffer(each, np.int32) for each in domains],
        None if tiers is None else np.frombuffer(tiers, np.int64),
    )


def _siblings(child: Ints, parent: Ints, usable: Flags) -> TreeLayer:
    counts = np.zeros(int(child.max(initial=-1)) + 1, np.bool_)
    counts[child[usable]] = True
    above = np.zeros(len(counts), np.int64)
    above[child] = parent
    size = np.bincount(above[counts], minlength=int(parent.max(initial=-1)) + 1).astype(np.int64)
    return TreeLayer(child, parent, above, counts, size)


def _held(layer: TreeLayer, numbers: Ints) -> Ints:
    """Return the task count of each child of the layer; 0 for children without a usable node."""
    held = np.bincount(layer.child, numbers, len(layer.counts)).astype(np.int64)
    return np.where(layer.counts, held, 0)
