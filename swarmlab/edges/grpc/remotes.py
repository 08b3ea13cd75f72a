"""The managers that a node can connect to, weighted by their past responses."""

import random
from collections.abc import Callable, Iterable

from swarmlab import api

#: SwarmKit's default weight of a manager.
WEIGHT = 10
#: Change of the weight after a response; after a failure it is negative. SwarmKit `remotes`.
GOOD = 10
#: Share of the new value in an updated weight.
_SMOOTHING = 0.5
#: Largest absolute weight.
_LIMIT = 256
#: Added to each weight, so that managers that have all failed are still chosen, with equal probability.
_BIAS = 0.001

#: Stores the complete list, sorted by address, for the next start of this node.
Keep = Callable[[tuple[api.WeightedPeer, ...]], None]


class Remotes:
    """The managers by address.

    Args:
        rng: Chooses among them.
        peers: The initially known managers.
        keep: Called with each list that contains other managers than the one before.
        more: Returns further managers to choose from, which a list may lack.
    """

    def __init__(
        self,
        rng: random.Random,
        peers: Iterable[api.WeightedPeer],
        keep: Keep,
        more: Callable[[], Iterable[api.Peer]] = tuple,
    ) -> None:
        self._more = more
        self._rng = rng
        self._keep = keep
        #: {address: (manager, weight)}
        self._known: dict[str, tuple[api.Peer, float]] = {}
        self._set(peers)
        self._kept = {peer for peer, _ in self._known.values()}

    @property
    def peers(self) -> tuple[api.WeightedPeer, ...]:
        """All managers with their weights, sorted by address."""
        return tuple(api.WeightedPeer(peer, int(weight)) for _, (peer, weight) in sorted(self._known.items()))

    def replace(self, peers: Iterable[api.WeightedPeer]) -> None:
        """Set the complete list that a manager sent. An empty list is ignored: the node could never reconnect.

        The weights in the list count like a response, so that a manager that failed long ago is tried again soon after
        another fails. Source: SwarmKit `agent/agent.go`, `handleSessionMessage`.
        """
        self._set(peers)
        before, self._kept = self._kept, {peer for peer, _ in self._known.values()}
        if self._kept != before:
            self._keep(self.peers)

    def select(self, *excluded: str) -> api.Peer:
        """Choose a manager by weight. One of `excluded` is chosen only if there is no other.

        Raises:
            Precondition: No manager is known.
        """
        for peer in self._more():
            self._known.setdefault(peer.addr, (peer, WEIGHT))
        if not self._known:
            raise api.Precondition("no manager is known: join the cluster again, with the address of one")
        addresses = [address for address in sorted(self._known) if address not in excluded] or sorted(self._known)
        weights = [max(0.0, self._known[address][1]) + _BIAS for address in addresses]
        return self._known[self._rng.choices(addresses, weights)[0]][0]

    def has(self, peer: api.Peer) -> bool:
        """Return whether the list has a manager at that address. A joining node knows only the address."""
        return peer.addr in self._known

    def record_result(self, peer: api.Peer, answered: bool) -> None:
        """Update the weight of a manager after a response or a failure. An unknown manager is ignored."""
        if not self.has(peer):
            return
        known, weight = self._known[peer.addr]
        self._known[peer.addr] = known, _smooth(weight, GOOD if answered else -GOOD)

    def _set(self, peers: Iterable[api.WeightedPeer]) -> None:
        updated = {}
        for weighted in peers:
            peer = weighted.peer
            if peer is not None and peer.addr:
                known = self._known.get(peer.addr)
                reported = float(weighted.weight)
                updated[peer.addr] = peer, reported if known is None else _smooth(known[1], reported)
        if updated:
            self._known = updated


def _smooth(weight: float, seen: float) -> float:
    return max(-_LIMIT, min(_LIMIT, _SMOOTHING * seen + (1 - _SMOOTHING) * weight))
