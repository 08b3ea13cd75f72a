"""Runs a manager's gossip relay while the cluster has Docker Engines."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Self

from swarmlab import api
from swarmlab.edges.gossip import GOSSIP_PORT, GossipRelay, engine_addresses, gossip_address
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.own_cluster.daemon.process_context import ManagerContext, ProcessContext


class GossipRelayRunner:
    """Runs a relay on the gossip port while the cluster has Engines and none of them is on this machine.

    An Engine on this machine uses the port itself, and the others find it there. Without Engines the port stays free.

    An async context: `on_commit` opens and closes the relay; the exit closes it.

    Args:
        host: Listen address of the manager.
        own: Advertised address of the manager.
        port: Port of the relay; 0: a free one.
    """

    def __init__(
        self, host: str, own: str, view: Snapshot, context: ProcessContext, *, port: int = GOSSIP_PORT
    ) -> None:
        self._host = host
        self._own = own
        self._engines = engine_addresses(view)
        self._context = context
        self._port = port
        self._changed = asyncio.Event()
        self._changed.set()
        self._task: asyncio.Task[None]

    async def __aenter__(self) -> Self:
        self._task = self._context.group.create_task(self._run(), name="gossip relay")
        return self

    async def __aexit__(self, *failure: object) -> None:
        await cancel_and_wait(self._task)

    def on_commit(self, committed: Committed) -> None:
        if any(_changes_engine(change) for change in committed.changes):
            self._engines = engine_addresses(committed.view)
            self._changed.set()

    @property
    def _is_needed(self) -> bool:
        return bool(self._engines) and self._own not in self._engines

    async def _run(self) -> None:
        while True:
            await self._wait_until(needed=True)
            async with CleanupStack() as stack:
                relay = GossipRelay(self._host, lambda: self._engines, port=self._port)
                try:
                    await stack.enter_async_context(relay)
                except api.StateError as error:
                    # Another program or another swarm's Engine uses the port. The next change retries.
                    self._context.record("gossip", "relay-refused", {"error": str(error)})
                    continue
                stack.callback(self._closed)
                self._context.record("gossip", "relay-opened", {"port": relay.port, "engines": len(self._engines)})
                await self._wait_until(needed=False)

    def _closed(self) -> None:
        self._context.record("gossip", "relay-closed", {"engines": len(self._engines)})

    async def _wait_until(self, *, needed: bool) -> None:
        """Wait for a change after which the relay is needed, or is not."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            if self._is_needed == needed:
                return


@asynccontextmanager
async def gossip_relay(manager: ManagerContext) -> AsyncIterator[None]:
    """Run the relay beside a manager."""
    listen, advertise = manager.addresses
    async with GossipRelayRunner(listen.host, advertise.host, manager.manager.view, manager.process) as relay:
        subscription = manager.manager.store.watch(None, manager.process.failure_signal.guard(relay.on_commit))
        try:
            yield
        finally:
            subscription.cancel()


def _changes_engine(change: api.Change) -> bool:
    """Return whether the change adds, removes or moves an Engine."""
    if not isinstance(change.object, api.Node):
        return False
    if change.kind is api.ChangeKind.REMOVED:
        return gossip_address(change.object) != ""
    before = change.old if isinstance(change.old, api.Node) else None
    return gossip_address(change.object) != gossip_address(before)
