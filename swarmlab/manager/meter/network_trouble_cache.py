"""Cache of the troubles of networks, for readers that come again and again: scrapes and the page."""

import ipaddress
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice, repeat

from swarmlab import api
from swarmlab.manager.network_troubles import NEARLY_FULL, NetworkTrouble, find_network_troubles
from swarmlab.metrics.catalogue import MOST_NETWORK_TROUBLES
from swarmlab.metrics.registry import Labels
from swarmlab.store import Snapshot

_RUNNING = api.TaskState.RUNNING


class NetworkTroubleCache:
    """Follows commits, and calls `find_network_troubles` only for what they have changed.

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
            if (before := _held_addresses(old)) != (after := _held_addresses(new)):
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
                self._used = Counter(chain.from_iterable(map(_held_addresses, holders)))
            if self._of_nodes is None:
                cluster = view.cluster()
                found = find_network_troubles(view.nodes(), networks, (), (), cluster.VXLANUDPPort if cluster else 0)
                self._of_nodes = [trouble for trouble in found if trouble.nodes]
            if self._of_subnets is None:
                self._used = +self._used
                self._of_subnets = _subnet_troubles(networks, self._used)
        return (*self._of_nodes, *self._of_subnets)


def trouble_gauges(troubles: Sequence[NetworkTrouble]) -> dict[Labels, float]:
    """Return {(cause, network, node, peer): number of troubles}.

    If they are too many, each trouble gets one of its networks before any gets a second one. The rest is counted under
    its cause alone, so that sums stay right.
    """
    first = troubles[:MOST_NETWORK_TROUBLES]
    named = (
        (trouble.cause, trouble.networks[place], *(*trouble.nodes, "", "")[:2])
        for place in range(MOST_NETWORK_TROUBLES if first else 0)
        for trouble in first
        if place < len(trouble.networks)
    )
    found: Counter[Labels] = Counter()
    for trouble in troubles:
        found[trouble.cause, "", "", ""] += len(trouble.networks)
    for labels in islice(named, MOST_NETWORK_TROUBLES):
        found[labels] += 1
        found[labels[0], "", "", ""] -= 1
    return dict(+found)


def _held_addresses(holder: api.StoreObject | None) -> Sequence[api.NetworkId]:
    """Return the network of each address that the object holds."""
    if type(holder) is api.Task:
        if holder.networks and holder.status.state <= _RUNNING:
            return [one.network.id for one in holder.networks if one.network is not None and one.addresses]
    elif type(holder) is api.Service:
        if holder.endpoint is not None:
            return [vip.network_id for vip in holder.endpoint.virtual_ips]
    elif type(holder) is api.Node:
        return [one.network.id for one in holder.attachments if one.network is not None]
    return ()


def _subnet_troubles(networks: Iterable[api.Network], used: Counter[api.NetworkId]) -> list[NetworkTrouble]:
    """Return the subnets that are nearly full. Networks that are far from it are not examined."""
    crowded = [one for one in networks if used[one.id] and used[one.id] >= NEARLY_FULL * sum(_least_sizes(one))]
    # `find_network_troubles` counts tasks, so one task stands for each address.
    holders = (
        repeat(api.Task(networks=(api.NetworkAttachment(network=one, addresses=("",)),)), used[one.id])
        for one in crowded
    )
    return find_network_troubles((), crowded, (), chain.from_iterable(holders))


def _least_sizes(network: api.Network) -> Iterator[int]:
    """Yield a lower bound of the addresses of each IPv4 pool: without the first, the last and the gateway."""
    for config in network.ipam.configs if network.ipam is not None else ():
        if "." in config.subnet:
            pool = ipaddress.IPv4Network(config.range or config.subnet, strict=False)
            yield pool.num_addresses - 3 - len(config.reserved)
