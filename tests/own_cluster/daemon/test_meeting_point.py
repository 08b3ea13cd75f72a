"""Gossip relay of a manager: open while there are Engines, closed while one runs on this machine."""

import asyncio
from collections.abc import Mapping
from typing import Any

from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Create,
    Delete,
    EngineDescription,
    Instant,
    Node,
    NodeDescription,
    NodeId,
    NodeState,
    NodeStatus,
    PluginDescription,
)
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.framework.store import EMPTY, Committed, Snapshot, apply
from swarmlab.own_cluster.daemon.gossip_relay_runner import GossipRelayRunner
from swarmlab.own_cluster.daemon.process_context import ProcessContext

HERE = "127.0.0.1"


def an_engine(name: str, addr: str) -> Node:
    engine = EngineDescription(plugins=(PluginDescription("Network", "overlay"),))
    status = NodeStatus(NodeState.READY, addr=addr)
    return Node(id=NodeId(name), status=status, description=NodeDescription(engine=engine))


class Cluster:
    """A cluster state that changes, and the events of the relay."""

    def __init__(self) -> None:
        self.view: Snapshot = EMPTY
        self.events: list[str] = []
        self._happened = asyncio.Event()

    def record(self, component: str, event: str, fields: Mapping[str, Any]) -> None:
        self.events.append(event)
        self._happened.set()

    def commit(self, *actions: Any) -> Committed:
        applied = apply(self.view, (actions,), Instant(1), self.view.version + 1)
        self.view = applied.snapshot
        return Committed(applied.snapshot, applied.changes)

    async def until(self, *events: str) -> None:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while tuple(self.events) != events:
                self._happened.clear()
                await self._happened.wait()


async def test_it_opens_for_engines_and_closes_for_one_on_this_machine() -> None:
    cluster = Cluster()
    async with asyncio.TaskGroup() as group:
        context = ProcessContext(1, lambda: Instant(1), cluster.record, group, FailureSignal())
        async with GossipRelayRunner(HERE, HERE, cluster.view, context, port=0) as relay:
            relay.on_commit(cluster.commit(Create(an_engine("a", "127.0.0.2"))))
            await cluster.until("relay-opened")
            relay.on_commit(cluster.commit(Create(an_engine("b", HERE))))
            await cluster.until("relay-opened", "relay-closed")
            relay.on_commit(cluster.commit(Delete(Node, NodeId("b"))))
            await cluster.until("relay-opened", "relay-closed", "relay-opened")
            relay.on_commit(cluster.commit(Delete(Node, NodeId("a"))))
            await cluster.until("relay-opened", "relay-closed", "relay-opened", "relay-closed")


async def test_engines_that_were_there_before_are_enough() -> None:
    cluster = Cluster()
    cluster.commit(Create(an_engine("a", "127.0.0.2")))
    async with asyncio.TaskGroup() as group:
        context = ProcessContext(1, lambda: Instant(1), cluster.record, group, FailureSignal())
        async with GossipRelayRunner(HERE, HERE, cluster.view, context, port=0):
            await cluster.until("relay-opened")


async def test_a_port_in_use_is_recorded_and_retried() -> None:
    """The manager continues without the relay."""
    cluster = Cluster()
    taken = await asyncio.start_server(lambda *_: None, HERE, 0)
    port = taken.sockets[0].getsockname()[1]
    async with asyncio.TaskGroup() as group:
        context = ProcessContext(1, lambda: Instant(1), cluster.record, group, FailureSignal())
        async with GossipRelayRunner(HERE, HERE, cluster.view, context, port=port) as relay:
            relay.on_commit(cluster.commit(Create(an_engine("a", "127.0.0.2"))))
            await cluster.until("relay-refused")
            taken.close()
            await taken.wait_closed()
            relay.on_commit(cluster.commit(Create(an_engine("b", "127.0.0.3"))))
            await cluster.until("relay-refused", "relay-opened")
