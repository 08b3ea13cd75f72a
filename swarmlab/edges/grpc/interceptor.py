"""Server interceptor: authenticates callers, checks permissions, and forwards calls if another manager leads."""

import logging
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Collection, Iterator
from contextlib import ExitStack, aclosing, contextmanager
from contextvars import ContextVar
from functools import cache
from inspect import isasyncgenfunction
from typing import Any, Protocol

import grpc

from swarmlab import api
from swarmlab.control_plane.ca import ConnectionPeer
from swarmlab.edges.grpc.authorisation import Caller, Forwarding, Rule, authorise, rule_of
from swarmlab.edges.grpc.forwarding import Forwarder, LeaderUnavailable
from swarmlab.edges.grpc.handlers import Behaviour, Context, WrappedHandler, abort, replace_behaviour
from swarmlab.edges.grpc.read_methods import is_read

_log = logging.getLogger(__name__)

#: Open calls on one connection, without a certificate.
MAX_ANONYMOUS_CALLS = 16

_CALLER: ContextVar[Caller] = ContextVar("caller")


class ClusterTrust(Protocol):
    """Decides which certificates belong to the cluster."""

    @property
    def cluster_id(self) -> api.ClusterId:
        """The organisation in the cluster's certificates."""

    @property
    def blocked(self) -> Collection[api.NodeId | str]:
        """Removed nodes whose certificates have not expired."""

    def is_worker(self, node_id: api.NodeId) -> bool:
        """Return whether the node is a worker in this manager's state, whatever its certificate says."""


#: Returns the peer of a connection, given gRPC's name for it.
PeerLookup = Callable[[str], ConnectionPeer]


def local_peer(_: str) -> ConnectionPeer:
    """Return the peer of a connection on the local socket. Its callers are trusted."""
    return ConnectionPeer(local=True)


def current_caller() -> Caller:
    """Return the caller of the current call. A handler must call this before its first `await`."""
    return _CALLER.get()


def current_node_id() -> api.NodeId:
    """Return the node that makes the current call.

    Raises:
        Forbidden: The caller has no certificate. On the local socket no caller has one.
    """
    identity = current_caller().origin.identity
    if identity is None:
        raise api.Forbidden("the call has no certificate, wanted: that of a node")
    return identity.node_id


class AuthInterceptor:
    """Checks calls and passes them to the handlers, or to the leader.

    Args:
        peer_of: Returns the peer of a connection.
        membership: Decides which certificates are valid.
        forwarder: Forwards calls while this manager does not lead; None: every call is handled here.
    """

    def __init__(self, peer_of: PeerLookup, membership: ClusterTrust, forwarder: Forwarder | None = None) -> None:
        self._peer_of = peer_of
        self._membership = membership
        self._forwarder = forwarder
        #: {connection: number of its open calls without a certificate}
        self._anonymous_calls: Counter[str] = Counter()

    def wrap(self, handler: grpc.GenericRpcHandler) -> grpc.GenericRpcHandler:
        """Return the handler with this interceptor before each of its methods."""
        return WrappedHandler(handler, cache(self._intercept))

    @contextmanager
    def authorise(self, method: str, context: Context) -> Iterator[Caller]:
        """Check the call and yield its caller. The call counts as open inside the context.

        Raises on entering:
            TooLarge: The connection has too many open calls without a certificate.
            Also the errors of the function `authorise`.
        """
        connection = context.peer()
        peer = self._peer_of(connection)
        metadata = context.invocation_metadata() or ()
        try:
            caller = authorise(
                method, peer, metadata, self._membership.cluster_id, self._membership.blocked, self._is_worker(method)
            )
            is_anonymous = not peer.local and (peer.identity is None or caller.origin.identity is None)
            if is_anonymous and not caller.forwarder and self._anonymous_calls[connection] >= MAX_ANONYMOUS_CALLS:
                raise api.TooLarge(
                    f"{method}: {MAX_ANONYMOUS_CALLS} calls without a certificate are open on this connection, "
                    "wanted: the end of one"
                )
        except api.SwarmlabError as error:
            _log.info("call_refused method=%s from=%s error=%s", method, peer.address, error)
            raise
        self._anonymous_calls[connection] += is_anonymous
        try:
            yield caller
        finally:
            self._anonymous_calls[connection] -= is_anonymous
            if not self._anonymous_calls[connection]:
                del self._anonymous_calls[connection]

    def _is_worker(self, method: str) -> Callable[[api.NodeId], bool]:
        """Return the check for demoted managers. It is left to the leader if the call is forwarded.

        This manager's state may be old, and not yet contain the promotion of the caller. Raft has a check of its own,
        and brings that state up to date.
        """
        rule = rule_of(method)
        is_forwarded = rule.forwarding is Forwarding.ALWAYS and self._forwarder and not self._forwarder.is_leader
        is_raft = rule.forwarding is Forwarding.NEVER and not rule.local
        return (lambda _: False) if is_forwarded or is_raft else self._membership.is_worker

    def _intercept(self, method: str, inner: grpc.RpcMethodHandler) -> grpc.RpcMethodHandler:
        """Return the method's handler with the interceptor before it. A forwarded method must take bytes."""
        rule = rule_of(method)
        if rule.forwarding is not Forwarding.NEVER:
            assert inner.request_deserializer is None, f"{method} is forwarded, so it must take bytes"

        def handler(behaviour: Behaviour) -> Behaviour:
            streams = isasyncgenfunction(behaviour)
            # Calls of nodes do not wait for a handover: heartbeats must go on if it fails.
            is_write = rule.forwarding is Forwarding.LOCAL and not streams and not is_read(method)

            async def generate(request: Any, context: Context) -> AsyncGenerator[Any]:
                """Yield the responses: one, unless the method streams."""
                try:
                    with self.authorise(method, context) as caller, ExitStack() as stack:
                        forwarder, gone = self._forwarder_for(rule, caller), ""
                        until = forwarder.election_deadline(context) if forwarder is not None else 0.0
                        if forwarder is not None and is_write:
                            forwarder.refuse_if_handing_over(method, caller)
                            stack.enter_context(forwarder.track_write())
                        while forwarder is not None:
                            forwarder.refuse_if_failed(method, caller)
                            await forwarder.wait_for_leader(until, gone, is_write=is_write)
                            if forwarder.is_leader:
                                break
                            forwarded = forwarder.forward(method, request, caller, context, streams=streams)
                            try:
                                async with aclosing(forwarded) as answers:
                                    async for answer in answers:
                                        yield answer
                            except LeaderUnavailable as error:
                                gone = error.addr
                            else:
                                return
                        _CALLER.set(caller)
                        if not streams:
                            yield await behaviour(request, context)
                            return
                        async with aclosing(behaviour(request, context)) as answers:
                            async for answer in answers:
                                yield answer
                except Exception as error:
                    await abort(context, error)

            async def respond(request: Any, context: Context) -> Any:
                async with aclosing(generate(request, context)) as answers:
                    return await anext(answers, None)

            return generate if streams else respond

        return replace_behaviour(inner, handler)

    def _forwarder_for(self, rule: Rule, caller: Caller) -> Forwarder | None:
        """Return the forwarder of calls that the leader handles; None if this manager does."""
        # A forwarded call goes to the leader too, like this manager's own local calls.
        is_local_call = rule.forwarding is Forwarding.LOCAL and (caller.origin.local or caller.redirected)
        return self._forwarder if is_local_call or rule.forwarding is Forwarding.ALWAYS else None
