"""Device table: the devices of one family on all nodes, with their free shares."""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.plugin import WHOLE, Ints, Placement, read_only, split_device_request, tightest

#: {family: the rows of the devices of each task, node by node}
DeviceChoice = Mapping[str, Sequence[tuple[int, ...]]]


#: Rows of `totals`: what all devices have free together, what the freest one has, and how many are idle.
SUM, WIDEST, WHOLES = range(3)
#: Up to so many nodes get their tasks one by one; with more it is faster to compute all at once.
FEW = 8
#: More than any device has to spare.
_FAR = 1 << 62


class DeviceTable:
    """Devices of one family on one branch."""

    __slots__ = ("_changed", "_columns", "_rows", "_totals")

    def __init__(
        self,
        columns: Sequence[Ints],
        changed: PersistentMap[int, tuple[int, ...]] | None = None,
        totals: Ints | None = None,
        rows: Ints | None = None,
    ) -> None:
        #: Unclaimed thousandths before any branch: a column for each device, at least one.
        self._columns = columns
        #: {place of a node: its unclaimed thousandths}, if the branch has changed them.
        self._changed: PersistentMap[int, tuple[int, ...]] = PersistentMap() if changed is None else changed
        self._totals = totals
        self._rows = rows

    @property
    def rows(self) -> Ints:
        """Unclaimed thousandths, a row for each device; always the same array."""
        if self._rows is None:
            self._rows = read_only(self._compute_rows())
        return self._rows

    @property
    def totals(self) -> Ints:
        """Totals of each node: a row for each of `SUM`, `WIDEST` and `WHOLES`."""
        if self._totals is None:
            free = self._compute_rows() if self._rows is None else self._rows
            totals = np.add.reduce(free), np.maximum.reduce(free), np.add.reduce(free >= WHOLE)
            self._totals = read_only(np.array(totals))
        return self._totals

    def _compute_rows(self) -> Ints:
        rows = np.array(self._columns)
        for at, left in self._changed.items():
            rows[:, at] = left
        return rows

    def free_on(self, at: int) -> tuple[int, ...]:
        """Return the unclaimed thousandths of each device of one node."""
        return self._changed.get(at) or tuple([column.item(at) for column in self._columns])

    def tightest(self, amount: int, placement: Placement) -> list[tuple[int, ...]]:
        """Return the devices that each task of `placement` takes if the strategy chose none, node by node."""
        found: list[tuple[int, ...]] = []
        for at, count in zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True):
            found += _claim(list(self.free_on(at)), count, *split_device_request(amount))
        return found

    def with_claims(
        self, nodes: Ints, counts: Ints, width: int, depth: int, rows: Sequence[tuple[int, ...]] | None
    ) -> DeviceTable:
        """Return the table after each task took `depth` thousandths of `width` devices; negative counts release them.

        `rows`: the devices of each task, node by node. None: chosen by `tightest`.
        """
        if rows is None and len(nodes) > FEW and counts.min() > 0:
            free = self._compute_rows()
            _claim_on_all(free, nodes, counts, width, depth)
            return DeviceTable(list(read_only(free)), rows=free)
        given = None if rows is None else iter(rows)
        changed: dict[int, tuple[int, ...]] = {}
        totals = None if self._totals is None else self._totals.copy()
        all_rows = None if self._rows is None else self._rows.copy()
        for at, count in zip(nodes.tolist(), counts.tolist(), strict=True):
            left = list(changed.get(at) or self.free_on(at))
            _claim(left, count, width, depth, given)
            changed[at] = tuple(left)
            if all_rows is not None:
                all_rows[:, at] = left
            if totals is not None:
                left.sort()
                totals[SUM, at], totals[WIDEST, at] = sum(left), left[-1]
                totals[WHOLES, at] = len(left) - bisect_left(left, WHOLE)
        return DeviceTable(
            self._columns,
            self._changed.with_changes(changed),
            None if totals is None else read_only(totals),
            None if all_rows is None else read_only(all_rows),
        )


def _claim_on_all(free: Ints, nodes: Ints, counts: Ints, width: int, depth: int) -> None:
    """Subtract the shares of `counts` tasks on each of `nodes` from `free`, on the devices that `tightest` chooses."""
    for before in range(counts.max()):
        places = nodes[counts > before]
        spare = free[:, places] - depth
        rows = np.where(spare < 0, _FAR - spare, spare).argsort(axis=0, kind="stable")[:width]
        free[rows, places] -= depth


def _claim(
    left: list[int], count: int, width: int, depth: int, given: Iterator[tuple[int, ...]] | None = None
) -> list[tuple[int, ...]]:
    """Subtract the shares of `count` tasks from `left`, the devices of one node. Return the devices of each task.

    `given`: the devices to use. None: the tightest.
    """
    found = []
    for _ in range(abs(count)):
        rows = tightest(left, width, depth) if given is None else next(given)
        for row in rows:
            left[row] -= depth if count > 0 else -depth
        found.append(rows)
    return found
