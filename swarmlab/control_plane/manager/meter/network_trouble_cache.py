"""Cache of the troubles of networks, for readers that come again and again: scrapes and the page."""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain, islice

from swarmlab import api
from swarmlab.framework.metrics.catalogue import MAX_NETWORK_TROUBLES
from swarmlab.framework.metrics.registry import Labels
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.facts.network_troubles import (
    NetworkTrouble,
    find_full_subnets,
    find_node_troubles,
    held_addresses,
)


class NetworkTroubleCache:
    """Follows commits, and looks for troubles only in what they have changed.

    It reads all tasks once, at the first `troubles` with a network that has a subnet. Until then commits cost nothing.
    """

    def __init__(self, view: Snapshot) -> None:
        self._view = view
        #: {network: addresses that tasks, services and nodes hold}; None: they are not counted.
        self._used: Counter[api.NetworkId] | None = None
        #: Troubles of nodes and pairs, and those of subnets. None: outdated.
        self._of_nodes: list[NetworkTrouble] | None = None
        self._of_subnets: list[NetworkTrouble] | None = None

    def apply_commit(self, view: Snapshot, changes: Iterable[api.Change]) -> None:
        """Count the addresses of a whole commit, and drop the troubles that it may have changed."""
        self._view = view
        if self._used is None:
            return
        for change in changes:
            is_removed = change.kind is api.ChangeKind.REMOVED
            old, new = (change.old or change.object, None) if is_removed else (change.old, change.object)
            if (before := held_addresses(old)) != (after := held_addresses(new)):
                self._used.subtract(before)
                self._used.update(after)
                self._of_subnets = None
            if isinstance(change.object, api.Node | api.Cluster):
                self._of_nodes = None
            elif isinstance(change.object, api.Network):
                self._of_nodes = self._of_subnets = None

    def troubles(self) -> Sequence[NetworkTrouble]:
        """Return the troubles after the last commit, the severe ones first."""
        view = self._view
        if self._of_nodes is None or self._of_subnets is None:
            networks = [network for network in view.networks() if network.ipam is not None and network.ipam.configs]
            if not networks:
                self._used = None
                return ()
            if self._used is None:
                holders: Iterable[api.StoreObject] = chain(view.tasks(), view.services(), view.nodes())
                self._used = Counter(chain.from_iterable(map(held_addresses, holders)))
            if self._of_nodes is None:
                cluster = view.cluster()
                self._of_nodes = find_node_troubles(view.nodes(), networks, cluster.VXLANUDPPort if cluster else 0)
            if self._of_subnets is None:
                self._used = +self._used
                self._of_subnets = find_full_subnets(networks, self._used)
        return (*self._of_nodes, *self._of_subnets)


def trouble_gauges(troubles: Sequence[NetworkTrouble]) -> dict[Labels, float]:
    """Return {(cause, network, node, peer): number of troubles}.

    If they are too many, each trouble gets one of its networks before any gets a second one. The rest is counted under
    its cause alone, so that sums stay right.
    """
    first = troubles[:MAX_NETWORK_TROUBLES]
    named = (
        (trouble.cause, trouble.networks[place], *(*trouble.nodes, "", "")[:2])
        for place in range(MAX_NETWORK_TROUBLES if first else 0)
        for trouble in first
        if place < len(trouble.networks)
    )
    gauges: Counter[Labels] = Counter()
    for trouble in troubles:
        gauges[trouble.cause, "", "", ""] += len(trouble.networks)
    for labels in islice(named, MAX_NETWORK_TROUBLES):
        gauges[labels] += 1
        gauges[labels[0], "", "", ""] -= 1
    return dict(+gauges)
