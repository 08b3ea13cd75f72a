"""The managers that a node can connect to, in the order in which it tries them."""

import random
from collections.abc import Callable, Iterable

from swarmlab import api

#: Stores the complete list, sorted by address, for the next start of this node.
Keep = Callable[[tuple[api.Peer, ...]], None]


class Remotes:
    """The managers by address. One that has failed is chosen again only after each other one has failed since.

    A session resets nothing, since a manager may accept sessions and then hang.

    Args:
        rng: Chooses among those that have never failed, which spreads the nodes over the managers.
        peers: The initially known managers.
        keep: Called with each list that contains other managers than the one before.
        more: Returns further managers to choose from, which a list may lack.
    """

    def __init__(
        self,
        rng: random.Random,
        peers: Iterable[api.Peer],
        keep: Keep,
        more: Callable[[], Iterable[api.Peer]] = tuple,
    ) -> None:
        self._more = more
        self._rng = rng
        self._keep = keep
        self._known = _by_address(peers)
        self._kept = self.peers
        #: Addresses of the managers that have failed, the latest failure last.
        self._failed: list[str] = []

    @property
    def peers(self) -> tuple[api.Peer, ...]:
        """All managers, sorted by address."""
        return tuple(self._known[address] for address in sorted(self._known))

    def replace(self, peers: Iterable[api.Peer]) -> None:
        """Set the complete list that a manager sent. An empty list is ignored: the node could never reconnect."""
        self._known = _by_address(peers) or self._known
        if self.peers != self._kept:
            self._kept = self.peers
            self._keep(self._kept)

    def select(self) -> api.Peer:
        """Choose a manager that has never failed, or else the one whose last failure is the oldest.

        Raises:
            Precondition: No manager is known.
        """
        self._known = _by_address(self._more()) | self._known
        if not self._known:
            raise api.Precondition("no manager is known: join the cluster again, with the address of one")
        self._failed = [address for address in self._failed if address in self._known]
        untried = [peer for peer in self.peers if peer.addr not in self._failed]
        return self._rng.choice(untried) if untried else self._known[self._failed[0]]

    def has(self, peer: api.Peer) -> bool:
        """Return whether the list has a manager at that address. A joining node knows only the address."""
        return peer.addr in self._known

    def record_failure(self, peer: api.Peer) -> None:
        """Put a manager behind all others."""
        self._failed = [*(address for address in self._failed if address != peer.addr), peer.addr]


def _by_address(peers: Iterable[api.Peer]) -> dict[str, api.Peer]:
    return {peer.addr: peer for peer in peers if peer.addr}
