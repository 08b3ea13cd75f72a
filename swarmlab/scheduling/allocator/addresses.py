"""Allocates addresses on networks."""

import ipaddress
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from swarmlab import api

#: Owner of an address: (kind of object, its id).
Owner = tuple[str, str]
TASK, SERVICE, NODE = "task", "service", "node"
#: A network, and an address on it in CIDR notation.
NetworkAddress = tuple[api.NetworkId, str]


class NoAddress(api.Precondition):
    """An address on `network_id` cannot be allocated now."""

    def __init__(self, network_id: api.NetworkId, message: str) -> None:
        super().__init__(message)
        self.network_id = network_id


class _AddressPool(NamedTuple):
    """The address range of one subnet, as numbers."""

    version: int
    subnet: str
    prefix: int
    #: First and last address of the subnet.
    bottom: int
    top: int
    #: First and last address of the range that is used when no specific address is requested.
    first: int
    last: int
    #: Never allocated: the gateway, reserved addresses, the subnet's own address and its broadcast address.
    excluded: frozenset[int]


class _NetworkAddresses:
    """The address pools of one network."""

    def __init__(self, name: str, pools: Sequence[_AddressPool]) -> None:
        self.name = name
        self.pools = tuple(pools)
        #: For each pool, the address (as an integer) at which the next search starts; None before the first search.
        self.following: list[int | None] = [None] * len(self.pools)
        #: Indices of the pools that were found full. Cleared when an address is released.
        self.exhausted: set[int] = set()


class AddressAllocator:
    """Allocates addresses on networks to their owners. A released address is reused as late as possible.

    It mirrors the addresses of the stored objects. A new allocation stays reserved until its object changes. So a later
    proposal never conflicts with an earlier one that may still be committed: after the change, that proposal would be
    rejected for its outdated object version.
    """

    def __init__(self) -> None:
        self._networks: dict[api.NetworkId, _NetworkAddresses] = {}
        #: {network: {address without prefix: owner}}
        self._taken: dict[api.NetworkId, dict[str, Owner]] = {}
        #: {owner: its addresses}, without owners that have none.
        self._addresses: dict[Owner, tuple[NetworkAddress, ...]] = {}

    def add_network(self, network: api.Network) -> None:
        """Register the address pools of an allocated network. A network without pools is unregistered."""
        configs = network.ipam.configs if network.ipam is not None and network.driver_state is not None else ()
        if not configs:
            self._networks.pop(network.id, None)
        elif network.id not in self._networks:
            self._networks[network.id] = _NetworkAddresses(
                network.spec.annotations.name, [_pool(config) for config in configs]
            )

    def remove_network(self, network_id: api.NetworkId) -> None:
        """Remove a network. Its allocated addresses stay until their owners release them."""
        self._networks.pop(network_id, None)
        if not self._taken.get(network_id, True):
            del self._taken[network_id]

    def has_addresses(self, owner: Owner) -> bool:
        return owner in self._addresses

    def set_addresses(self, owner: Owner, addresses: Iterable[NetworkAddress]) -> set[api.NetworkId]:
        """Set the owner's addresses, except any that another owner has. Return the networks where it released one."""
        wanted = tuple(addresses)
        before = self._addresses.get(owner, ())
        if wanted == before:
            return set()
        freed = {(network_id, _bare(text)) for network_id, text in before}
        for network_id, address in freed:
            del self._taken[network_id][address]
        kept = []
        for network_id, text in wanted:
            taken = self._taken.setdefault(network_id, {})
            address = _bare(text)
            if taken.setdefault(address, owner) == owner:
                kept.append((network_id, text))
                freed.discard((network_id, address))
        if kept:
            self._addresses[owner] = tuple(kept)
        else:
            self._addresses.pop(owner, None)
        networks = {network_id for network_id, _ in freed}
        for network_id in networks:
            if network_id in self._networks:
                self._networks[network_id].exhausted.clear()
            else:
                self.remove_network(network_id)
        return networks

    @contextmanager
    def transaction(self, owner: Owner) -> Iterator[None]:
        """Roll back the owner's new addresses if the `with` block raises an exception."""
        before = self._addresses.get(owner, ())
        try:
            yield
        except Exception:
            self.set_addresses(owner, before)
            raise

    def allocate(self, owner: Owner, network_id: api.NetworkId, wanted: Sequence[str] = ()) -> tuple[str, ...]:
        """Return the owner's addresses on the network in CIDR notation, one per IP version, allocating them if needed.

        `wanted`: specific addresses to allocate, with or without a prefix length.

        Raises:
            NoAddress: A requested address is not available, or none is left. Nothing is allocated then.
        """
        network = self._networks.get(network_id)
        if network is None:
            raise NoAddress(network_id, f"network {network_id} has no address pools")
        before = self._addresses.get(owner, ())
        present = tuple(text for held, text in before if held == network_id)
        if present:
            return present
        requested = {_version(text): _bare(text) for text in wanted}
        allocated = [
            self._exactly(owner, network, network_id, requested[version], version)
            if version in requested
            else self._next(network, network_id, version)
            for version in dict.fromkeys(pool.version for pool in network.pools)
        ]
        self._taken.setdefault(network_id, {}).update((_bare(text), owner) for text in allocated)
        self._addresses[owner] = (*before, *((network_id, text) for text in allocated))
        return tuple(allocated)

    def _exactly(
        self, owner: Owner, network: _NetworkAddresses, network_id: api.NetworkId, address: str, version: int
    ) -> str:
        try:
            number = int(ipaddress.ip_address(address))
        except ValueError:
            raise NoAddress(network_id, f"address {address!r} of network {network.name} is not an IP address") from None
        address = _text(number, version)
        for pool in network.pools:
            if pool.version != version or not pool.bottom <= number <= pool.top:
                continue
            if number in pool.excluded:
                raise NoAddress(network_id, f"address {address} of network {network.name} is reserved")
            if self._taken.get(network_id, {}).get(address, owner) != owner:
                raise NoAddress(network_id, f"address {address} of network {network.name} is in use")
            return f"{address}/{pool.prefix}"
        subnets = ", ".join(pool.subnet for pool in network.pools)
        raise NoAddress(network_id, f"address {address} is not of network {network.name}, which has {subnets}")

    def _next(self, network: _NetworkAddresses, network_id: api.NetworkId, version: int) -> str:
        taken = self._taken.setdefault(network_id, {})
        for place, pool in enumerate(network.pools):
            if pool.version != version or place in network.exhausted:
                continue
            start = network.following[place]
            if start is None:
                start = _after_all(taken, pool)
            for number in _rotate(pool, start):
                address = _text(number, version)
                if number not in pool.excluded and address not in taken:
                    network.following[place] = number + 1
                    return f"{address}/{pool.prefix}"
            network.exhausted.add(place)
        subnets = ", ".join(pool.subnet for pool in network.pools if pool.version == version)
        raise NoAddress(network_id, f"no address is left on network {network.name} ({subnets})")


def _pool(config: api.IPAMConfig) -> _AddressPool:
    subnet = ipaddress.ip_network(config.subnet, strict=False)
    within = ipaddress.ip_network(config.range, strict=False) if config.range else subnet
    excluded = {int(subnet[0])}
    if subnet.version == 4:
        excluded.add(int(subnet[-1]))
    for text in (config.gateway, *config.reserved.values()):
        if text:
            excluded.add(int(ipaddress.ip_interface(text).ip))
    return _AddressPool(
        version=subnet.version,
        subnet=str(subnet),
        prefix=subnet.prefixlen,
        bottom=int(subnet[0]),
        top=int(subnet[-1]),
        first=int(within[0]),
        last=int(within[-1]),
        excluded=frozenset(excluded),
    )


def _after_all(taken: Iterable[str], pool: _AddressPool) -> int:
    """Return the address after the pool's highest one in use, so that a new leader avoids recently released ones."""
    numbers = (int(ipaddress.ip_address(text)) for text in taken if _version(text) == pool.version)
    return max((number + 1 for number in numbers if pool.first <= number <= pool.last), default=pool.first)


def _rotate(pool: _AddressPool, start: int) -> Iterator[int]:
    """Yield every address of the pool once, as integers, beginning at `start` and wrapping around."""
    if not pool.first <= start <= pool.last:
        start = pool.first
    yield from range(start, pool.last + 1)
    yield from range(pool.first, start)


def _bare(text: str) -> str:
    return text.partition("/")[0]


def _version(text: str) -> int:
    return 6 if ":" in text else 4


def _text(number: int, version: int) -> str:
    if version == 6:
        return str(ipaddress.IPv6Address(number))
    return f"{number >> 24}.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
