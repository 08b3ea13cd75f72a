"""Brings the kernel of this machine to a wanted state."""

import logging
import socket
from collections.abc import Callable
from functools import cache
from ipaddress import IPv4Address, IPv4Network

from pyroute2 import AsyncIPRoute, NetlinkError

from swarmlab import api
from swarmlab.own_cluster.overlay.firewall import Firewall
from swarmlab.own_cluster.overlay.flows import delete_flows
from swarmlab.own_cluster.overlay.links import Links
from swarmlab.own_cluster.overlay.netlink import explain_error
from swarmlab.own_cluster.overlay.state import OverlaySite, pool_of
from swarmlab.own_cluster.overlay.wanted import ADDRESS, KernelState
from swarmlab.own_cluster.overlay.wireguard import WireGuard

_log = logging.getLogger(__name__)


class OverlayKernel:
    """Rules, devices and entries of one cluster on this machine. It begins with whatever the kernel has."""

    def __init__(self, site: OverlaySite, route: AsyncIPRoute) -> None:
        self._site = site
        self._firewall = Firewall(site.table)
        self._wireguard = WireGuard(site.wireguard, route)
        self._links = Links(site, route)
        self._replacements = 0

    @property
    def public_key(self) -> str:
        """That of WireGuard; empty without an encrypted overlay."""
        return self._wireguard.public_key

    async def apply(self, wanted: KernelState) -> dict[str, str]:
        """Write all that is possible. Return {id of an overlay, or "" for all: error} of the rest.

        The rules come before the tunnels that they guard, and the table goes after the last one.
        """
        try:
            if wanted.ruleset is not None:
                await self._firewall.apply(wanted.ruleset)
            errors = await self._apply_devices(wanted)
            await self._firewall.apply(wanted.ruleset)
        except api.StateError as error:
            return {"": str(error)}
        except (NetlinkError, OSError) as error:
            self._links.forget()
            return {"": f"the devices cannot be set up: {explain_error(error)}"}
        return errors

    async def _apply_devices(self, wanted: KernelState) -> dict[str, str]:
        failure = ""
        try:
            await self._wireguard.apply(wanted.wireguard)
        except (api.StateError, NetlinkError, OSError) as error:
            failure = f"WireGuard: {error if isinstance(error, api.StateError) else explain_error(error)}"
            # Plain networks do not need it.
            tunnels = {name: tunnel for name, tunnel in wanted.tunnels.items() if not tunnel.via}
            wanted = wanted._replace(tunnels=tunnels)
        errors = {
            wanted.bridges[bridge].id if bridge in wanted.bridges else "": error
            for bridge, error in (await self._links.apply(wanted)).items()
        }
        return {**wanted.errors, **errors} | dict.fromkeys(
            wanted.wireguard.networks if failure and wanted.wireguard else (), failure
        )

    async def check(self) -> None:
        """Read the kernel again, so that the next `apply` mends what other programs have changed."""
        if not await self._firewall.check():
            _log.warning("table_changed table=%s; it is written again", self._site.table)
        self._wireguard.forget()
        self._links.forget()

    @property
    def was_without_rules(self) -> bool:
        """Whether the table was written whole since the last `end_stale_flows`."""
        return self._firewall.replacements != self._replacements

    async def end_stale_flows(self, wanted: Callable[[], KernelState]) -> None:
        """End the UDP flows to tasks that are withdrawn, and all connections to tasks that have gone.

        A flow that began while the rules were missing leads to no task, and ends too.
        """
        state, untranslated = wanted(), self.was_without_rules
        self._replacements = self._firewall.replacements
        virtual = {address for kind, _, address in state.entries if kind == ADDRESS}
        subnets = [IPv4Network(pool_of(network).subnet) for network in state.bridges.values()]

        @cache
        def is_on_overlay(address: str) -> bool:
            return any(IPv4Address(address) in subnet for subnet in subnets)

        def is_stale(protocol: int, address: str, task: str) -> bool:
            # The state may change while the list is read, and a connection to a new task is not stale.
            now = wanted()
            is_in_use = (address, task) in now.backends if protocol == socket.IPPROTO_UDP else task in now.alive
            # The address of a removed service is no longer among the virtual ones.
            return not is_in_use and (address in virtual or (address != task and is_on_overlay(address)))

        try:
            await delete_flows(is_stale, untranslated=untranslated)
        except (NetlinkError, OSError) as error:
            _log.warning("flows_unread error=%s", explain_error(error))
