"""Device table: the free share of each device of one family (such as GPUs) on each node.

Shares are in thousandths of a device. A device is identified by its row in the table. A task requests `depth`
thousandths on each of `width` devices.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from swarmlab.framework.store.persistent_map import PersistentMap
from swarmlab.plugin import WHOLE, Ints, Placement, read_only, split_device_request, tightest

#: {device family: for each task, the rows of its devices}. The tasks are listed node by node.
DeviceChoice = Mapping[str, Sequence[tuple[int, ...]]]


#: Row indexes of `DeviceTable.totals`: the sum of a node's free shares, the largest free share of one device, and the
#: number of completely free devices.
SUM, LARGEST_SHARE, IDLE_DEVICES = range(3)
#: Placements on up to this many nodes are applied in a Python loop. With more nodes, numpy is faster.
MAX_LOOPED_NODES = 8
#: Larger than any free share, so that devices without enough capacity sort last.
_MISFIT_PENALTY = 1 << 62


class DeviceTable:
    """The free shares of the devices of one family on all nodes, on one what-if branch."""

    __slots__ = ("_changed", "_columns", "_rows", "_totals")

    def __init__(
        self,
        columns: Sequence[Ints],
        changed: PersistentMap[int, tuple[int, ...]] | None = None,
        totals: Ints | None = None,
        rows: Ints | None = None,
    ) -> None:
        #: For each device, its free thousandths on each node before the changes in `_changed`. Never empty.
        self._columns = columns
        #: {node index: free thousandths of each of its devices}, for the nodes that the branch has changed.
        self._changed: PersistentMap[int, tuple[int, ...]] = PersistentMap() if changed is None else changed
        self._totals = totals
        self._rows = rows

    @property
    def rows(self) -> Ints:
        """Free thousandths, with a row for each device and a column for each node. The array is cached."""
        if self._rows is None:
            self._rows = read_only(self._compute_rows())
        return self._rows

    @property
    def totals(self) -> Ints:
        """For each node (column): the free thousandths in total, those of the freest device, and the idle devices."""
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
        """Return the devices of each task of `placement`, chosen by best fit. Used if the strategy chose none."""
        found: list[tuple[int, ...]] = []
        for at, count in zip(placement.nodes.tolist(), placement.counts.tolist(), strict=True):
            found += _claim(list(self.free_on(at)), count, *split_device_request(amount))
        return found

    def with_claims(
        self, nodes: Ints, counts: Ints, width: int, depth: int, rows: Sequence[tuple[int, ...]] | None
    ) -> DeviceTable:
        """Return a new table in which each task has claimed `depth` thousandths on each of `width` devices.

        `counts` has the number of tasks for each of `nodes`; a negative count releases the shares. `rows` has the
        devices of each task, node by node. With None, they are chosen by best fit.
        """
        if rows is None and len(nodes) > MAX_LOOPED_NODES and counts.min() > 0:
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
                totals[SUM, at], totals[LARGEST_SHARE, at] = sum(left), left[-1]
                totals[IDLE_DEVICES, at] = len(left) - bisect_left(left, WHOLE)
        return DeviceTable(
            self._columns,
            self._changed.with_changes(changed),
            None if totals is None else read_only(totals),
            None if all_rows is None else read_only(all_rows),
        )


def _claim_on_all(free: Ints, nodes: Ints, counts: Ints, width: int, depth: int) -> None:
    """Subtract from `free`, in place, the shares of `counts` tasks on each of `nodes`. Best fit chooses the devices."""
    for before in range(counts.max()):
        places = nodes[counts > before]
        spare = free[:, places] - depth
        rows = np.where(spare < 0, _MISFIT_PENALTY - spare, spare).argsort(axis=0, kind="stable")[:width]
        free[rows, places] -= depth


def _claim(
    left: list[int], count: int, width: int, depth: int, given: Iterator[tuple[int, ...]] | None = None
) -> list[tuple[int, ...]]:
    """Subtract the shares of `count` tasks from `left`, the free shares of one node. Return each task's devices.

    `given` yields the devices that each task must use. With None, they are chosen by best fit.
    """
    found = []
    for _ in range(abs(count)):
        rows = tightest(left, width, depth) if given is None else next(given)
        for row in rows:
            left[row] -= depth if count > 0 else -depth
        found.append(rows)
    return found
