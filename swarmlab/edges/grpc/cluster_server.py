"""The server of a manager for other nodes: all cluster services behind the interceptor, on a private unix socket.

The socket has no TLS. `TlsTerminator` forwards the connections to it and identifies the peer of each one. A connection
of another origin has no peer.
"""

from collections.abc import AsyncGenerator, Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from swarmlab import api
from swarmlab.api.proto import logbroker_pb2
from swarmlab.api.wire import decode
from swarmlab.edges.grpc import control, health, membership, watch
from swarmlab.edges.grpc import node_services as nodes
from swarmlab.edges.grpc.authorisation import RAFT
from swarmlab.edges.grpc.call_router import CallRouter
from swarmlab.edges.grpc.control_plane import ControlPlane, ReplicatedControlPlane
from swarmlab.edges.grpc.handlers import service_handler
from swarmlab.edges.grpc.interceptor import AuthInterceptor
from swarmlab.edges.grpc.rate_limit import RateLimiter
from swarmlab.edges.grpc.socket_server import Options, SocketServer

_LOGS = logbroker_pb2.DESCRIPTOR.services_by_name["Logs"]
#: Open calls on one connection. A manager that does not lead forwards the calls of all its workers over one.
MAX_CALLS = 20_000

_OPTIONS: Options = (
    ("grpc.max_metadata_size", 16 * 1024),
    ("grpc.max_concurrent_streams", MAX_CALLS),
    # Detects a lost peer. Idle clients may send pings, but not too many.
    ("grpc.keepalive_time_ms", 60_000),
    ("grpc.keepalive_timeout_ms", 20_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 10_000),
    ("grpc.http2.max_ping_strikes", 2),
    # Nodes always have an open call. Other clients can reconnect.
    ("grpc.max_connection_idle_ms", 300_000),
    # Seconds that a call may wait for a busy event loop. After gRPC's own 30, workers would lose their sessions.
    ("grpc.server_max_unrequested_time_in_server", 120),
)


#: Returns the stream of the log lines of tasks.
LogReader = Callable[[api.LogSelector, api.LogSubscriptionOptions], AsyncGenerator[api.SubscribeLogsMessage]]


class ServerDependencies(NamedTuple):
    """What the services of a manager use."""

    #: For sessions, assignments, status reports, certificates, attachments and log subscriptions.
    router: CallRouter
    control_plane: ReplicatedControlPlane
    #: Handler of the Lab service.
    lab: grpc.GenericRpcHandler
    #: Services that `Health` reports: `Raft`, and the empty name.
    parts: health.Parts
    #: Limits the failed attempts of anonymous callers.
    attempts: RateLimiter
    #: Further handlers, such as the Raft service between managers.
    more: Sequence[grpc.GenericRpcHandler] = ()


def cluster_server(path: Path, services: ServerDependencies, interceptor: AuthInterceptor) -> SocketServer:
    """Return the server at the socket to which the TLS terminator forwards connections."""
    router = services.router
    # A joining manager first asks for the health of this service: a stock manager does not have it.
    parts = {RAFT: lambda: True, **services.parts}
    handlers = (
        service_handler(nodes.DISPATCHER, nodes.dispatcher_methods(router), repair=True),
        service_handler(nodes.LOG_BROKER, nodes.log_broker_methods(router), repair=True),
        service_handler(nodes.RESOURCE_ALLOCATOR, nodes.routed_methods(nodes.RESOURCE_ALLOCATOR, router), repair=True),
        service_handler(nodes.RELAY, nodes.relay_methods(router), repair=True),
        service_handler(nodes.CA, nodes.ca_methods(router)),
        service_handler(nodes.NODE_CA, nodes.node_ca_methods(router, services.attempts)),
        service_handler(membership.SERVICE, membership.methods(services.control_plane)),
        service_handler(membership.RESOLVER, membership.resolver_methods(services.control_plane)),
        *user_services(services.control_plane, router.logs, services.lab, parts),
        *services.more,
    )
    return SocketServer(path, [interceptor.wrap(handler) for handler in handlers], _OPTIONS)


def local_services(services: ServerDependencies) -> Sequence[grpc.GenericRpcHandler]:
    """Return the services of a manager on its local socket."""
    return (
        *user_services(services.control_plane, services.router.logs, services.lab),
        service_handler(nodes.CA, nodes.ca_methods(services.router)),
    )


def user_services(
    control_plane: ControlPlane,
    read_logs: LogReader,
    lab: grpc.GenericRpcHandler,
    parts: health.Parts = health.LOCAL,
) -> Sequence[grpc.GenericRpcHandler]:
    """Return the services that the command line calls."""

    def subscribe_logs(request: Any) -> AsyncGenerator[api.SubscribeLogsMessage]:
        return read_logs(decode(api.LogSelector, request.selector), decode(api.LogSubscriptionOptions, request.options))

    return (
        service_handler(health.SERVICE, health.methods(parts)),
        service_handler(control.SERVICE, control.methods(control_plane)),
        service_handler(watch.SERVICE, watch.streams(control_plane)),
        service_handler(_LOGS, {"SubscribeLogs": subscribe_logs}),
        lab,
    )
