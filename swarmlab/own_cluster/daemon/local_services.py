"""Services on the local socket of a node: the node's own, and a manager's while the node runs one."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple

import grpc

from swarmlab import api
from swarmlab.api.proto import daemon_pb2
from swarmlab.api.wire import decode
from swarmlab.edges.grpc.handlers import Methods, abort, service_handler
from swarmlab.own_cluster.daemon.overlay_runner import OverlayRunner

SERVICE = daemon_pb2.DESCRIPTOR.services_by_name["Node"]


class NodeRequests(NamedTuple):
    """What the node's own service calls."""

    init: Callable[[api.SwarmInitRequest], Coroutine[Any, Any, api.SwarmInitResponse]]
    join: Callable[[api.SwarmJoinRequest], Coroutine[Any, Any, api.SwarmJoinResponse]]
    leave: Callable[[bool], Coroutine[Any, Any, None]]
    unlock: Callable[[str], Coroutine[Any, Any, None]]
    status: Callable[[], api.DaemonStatus]
    overlays: Callable[[], OverlayRunner]


class LocalServices(grpc.GenericRpcHandler):  # type: ignore[misc]  # grpc has no types
    """Handles the node's own service, and a manager's services while there are any.

    Args:
        node: Answers the requests to the node.
        closed: Returns the error for a manager's services while they are not available.
    """

    def __init__(self, node: NodeRequests, closed: Callable[[], api.SwarmlabError]) -> None:
        self._own = service_handler(SERVICE, _node_methods(node))
        self._closed = closed
        self._handlers: Sequence[grpc.GenericRpcHandler] = ()

    def set_manager_services(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Serve a manager's services too, from now on. The caller has to end the streams of the earlier ones."""
        self._handlers = tuple(handlers)

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        """Return the handler of the method. Calls of an unavailable service fail with the reason."""
        for handler in (self._own, *self._handlers):
            method_handler = handler.service(details)
            if method_handler is not None:
                return method_handler
        return None if self._handlers else grpc.unary_unary_rpc_method_handler(self._refuse)

    async def _refuse(self, _: bytes, context: Any) -> None:
        await abort(context, self._closed())


def _node_methods(node: NodeRequests) -> Methods:
    """Return the methods of the node's own service."""
    return {
        "Init": lambda r: _to_the_end(node.init(decode(api.SwarmInitRequest, r))),
        "Join": lambda r: _to_the_end(node.join(decode(api.SwarmJoinRequest, r))),
        "Leave": lambda r: _to_the_end(node.leave(r.force)),
        "Unlock": lambda r: _to_the_end(node.unlock(r.key)),
        "Status": lambda _: node.status(),
        "ListOverlays": lambda _: api.ListOverlaysResponse(node.overlays().networks),
        "AttachContainer": lambda r: _to_the_end(node.overlays().attach(decode(api.AttachContainerRequest, r))),
    }


async def _to_the_end[T](change: Coroutine[Any, Any, T]) -> T:
    """Complete a change also if its client disconnects: a node that has left by half would be in no usable state."""
    return await asyncio.shield(asyncio.create_task(change))


#: Errors for a manager's services, with the texts of Docker.
WORKER = api.Precondition(
    "this node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this "
    "command on a manager node or promote the current node to a manager"
)
INACTIVE = api.Precondition(
    "this node is not a swarm manager. Use 'swarmlab swarm init' or 'swarmlab swarm join' to connect this node to "
    "swarm and try again"
)
