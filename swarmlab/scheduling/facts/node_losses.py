"""Recent losses of nodes. The store holds only the present state of a node, so they are counted from its commits.

A loss is a change for which `api.is_loss` holds, at the time of its commit. Two rules read the count:

| a node is | after 3 losses within | until | effect |
|---|---|---|---|
| suspect | 10 minutes | fewer than 3 losses are that recent | `NodeTable.suspect`; none unless a plugin reads it |
| flapping | 5 minutes | it has been ready for the setting `stable` | `NodeTable.on_hold`; no task moves to it |

The rebalancer applies the second rule, in `NodeArrivals`.
"""

from collections import Counter, deque
from collections.abc import Iterable

from swarmlab import api

#: From this number of recent losses on, a node is suspect or flapping.
REPEATED_LOSSES = 3
#: Windows in which losses count toward "suspect" and "flapping". Losses are kept for the longer window.
SUSPECT_WINDOW, FLAPPING_WINDOW = api.Duration(10 * api.MINUTE), api.Duration(5 * api.MINUTE)

#: (time of a loss, lost node), oldest first.
LossTimes = tuple[tuple[api.Instant, api.NodeId], ...]


class NodeLosses:
    """Records when nodes were lost (went down), for the last `SUSPECT_WINDOW`.

    Args:
        earlier: Losses to start with, such as the `times` of an earlier instance.
    """

    def __init__(self, earlier: Iterable[tuple[api.Instant, api.NodeId]] = ()) -> None:
        self._times = deque(earlier)

    @property
    def times(self) -> LossTimes:
        """The stored losses, oldest first."""
        return tuple(self._times)

    def apply_change(self, change: api.Change) -> api.Instant | None:
        """Record a change of a node, and return its time if it is a loss. Removing a node drops its losses."""
        node = change.object
        assert isinstance(node, api.Node)
        if change.kind is api.ChangeKind.REMOVED:
            self._times = deque(loss for loss in self._times if loss[1] != node.id)
        elif isinstance(change.old, api.Node) and api.is_loss(change.old, node):
            at = node.meta.updated_at or api.Instant(0)
            self._expire(at)
            self._times.append((at, node.id))
            return at
        return None

    def count(self, node: api.NodeId, after: api.Instant) -> int:
        """Return how often the node was lost after this time."""
        return sum(lost == node and at > after for at, lost in self._times)

    def find_suspects(self, now: api.Instant) -> list[api.NodeId]:
        """Return the nodes with at least `REPEATED_LOSSES` recent losses, and drop expired losses."""
        if not self._times:
            return []
        self._expire(now)
        counts = Counter(node for _, node in self._times)
        return [node for node, count in counts.items() if count >= REPEATED_LOSSES]

    def _expire(self, now: api.Instant) -> None:
        while self._times and self._times[0][0] < now - SUSPECT_WINDOW:
            self._times.popleft()
