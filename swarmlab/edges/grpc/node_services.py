"""The services that nodes call, handled by the components and the certificate authority behind the call router."""

from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
from google.protobuf.message import Message

from swarmlab import api
from swarmlab.api.proto import ca_pb2, dispatcher_pb2, logbroker_pb2, relay_pb2, resource_pb2
from swarmlab.api.wire import decode, encode
from swarmlab.control_plane.ca import CARequest
from swarmlab.edges.grpc.call_router import CallRouter
from swarmlab.edges.grpc.handlers import Methods
from swarmlab.edges.grpc.interceptor import current_caller, current_node_id
from swarmlab.edges.grpc.rate_limit import RateLimiter

DISPATCHER = dispatcher_pb2.DESCRIPTOR.services_by_name["Dispatcher"]
LOG_BROKER = logbroker_pb2.DESCRIPTOR.services_by_name["LogBroker"]
RESOURCE_ALLOCATOR = resource_pb2.DESCRIPTOR.services_by_name["ResourceAllocator"]
RELAY = relay_pb2.DESCRIPTOR.services_by_name["Relay"]

CA = ca_pb2.DESCRIPTOR.services_by_name["CA"]
NODE_CA = ca_pb2.DESCRIPTOR.services_by_name["NodeCA"]
#: Router address of all callers without a certificate. The call number tells their responses apart.
ANONYMOUS = "stranger"
#: Most characters of a text, and of a host name, that a node reports. Managers store them, and lists show them.
LONGEST_TEXT, LONGEST_HOSTNAME = 4096, 255


def dispatcher_methods(router: CallRouter) -> Methods:
    """Return the methods of the dispatcher."""

    async def session(request: Any) -> AsyncIterator[api.Value]:
        node_id, address = current_node_id(), current_caller().origin.address
        shorten_texts(request)
        async with aclosing(router.session(node_id, address, decode(api.SessionRequest, request))) as messages:
            async for message in messages:
                if not message.managers:
                    # A stock worker drops every manager that is not in the list. With an empty list it could never
                    # reconnect.
                    raise api.StateError(f"the list of managers for node {node_id} is empty, wanted: at least one")
                yield message

    return {**routed_methods(DISPATCHER, router), "Session": session}


def log_broker_methods(router: CallRouter) -> Methods:
    """Return the methods with which nodes receive log subscriptions and publish log lines."""

    async def publish(requests: AsyncIterator[Any]) -> api.Value:
        messages = (decode(api.PublishLogsMessage, request) async for request in requests)
        answer: api.Value = await router.publish(current_node_id(), messages)
        return answer

    return {**routed_methods(LOG_BROKER, router), "PublishLogs": publish}


def relay_methods(router: CallRouter) -> Methods:
    """Return the methods with which nodes receive the routes of published ports."""
    #: The last message and its encoding: all relays get the same one.
    last: tuple[api.Value | None, Message | None] = None, None

    async def watch(_: Any) -> AsyncIterator[Message]:
        nonlocal last
        async with aclosing(router.stream(current_node_id(), api.WatchRoutesRequest())) as messages:
            async for message in messages:
                if message is not last[0]:
                    last = message, encode(message)
                assert last[1] is not None, "it was encoded"
                yield last[1]

    return {**routed_methods(RELAY, router), "WatchRoutes": watch}


def routed_methods(service: ServiceDescriptor, router: CallRouter) -> Methods:
    """Return methods that pass each request to the manager, in the name of the calling node."""

    def method(descriptor: MethodDescriptor) -> Callable[[Any], Any]:
        kind: type[api.Value] = getattr(api, descriptor.input_type.name)
        send = router.stream if descriptor.server_streaming else router.call

        def call(request: Any) -> Any:
            shorten_texts(request)
            return send(current_node_id(), decode(kind, request))

        return call

    return {one.name: method(one) for one in service.methods}


def shorten_texts(message: Any) -> None:
    """Cut the texts in a message of a node to their limits."""
    if message.ByteSize() <= LONGEST_HOSTNAME:
        return
    for field, value in message.ListFields():
        if isinstance(value, str):
            setattr(
                message, field.name, _shorten(value, LONGEST_HOSTNAME if field.name == "hostname" else LONGEST_TEXT)
            )
        elif field.message_type is None:
            continue
        elif field.message_type.GetOptions().map_entry:
            for key in value:
                value[key] = _shorten(value[key], LONGEST_TEXT)
        else:
            for part in [value] if isinstance(value, Message) else value:
                shorten_texts(part)


def _shorten(text: str, longest: int) -> str:
    return text if len(text) <= longest else text[: longest - 1] + "…"


def ca_methods(router: CallRouter) -> Methods:
    """Return the methods of the service CA."""
    return {
        "GetRootCACertificate": lambda r: _call_authority(router, decode(api.GetRootCACertificateRequest, r)),
        "GetUnlockKey": lambda r: _call_authority(router, decode(api.GetUnlockKeyRequest, r)),
    }


def node_ca_methods(router: CallRouter, attempts: RateLimiter) -> Methods:
    """Return the methods of the service NodeCA. Failed anonymous attempts are limited."""

    async def rate_limited(message: api.Value) -> Any:
        origin = current_caller().origin
        if origin.local or origin.identity is not None:
            return await _call_authority(router, message)
        with attempts.attempt(origin.address):
            return await _call_authority(router, message)

    return {
        "IssueNodeCertificate": lambda r: rate_limited(decode(api.IssueNodeCertificateRequest, r)),
        "NodeCertificateStatus": lambda r: rate_limited(decode(api.NodeCertificateStatusRequest, r)),
    }


async def _call_authority(router: CallRouter, message: api.Value) -> Any:
    origin = current_caller().origin
    sender = ANONYMOUS if origin.identity is None else origin.identity.node_id
    return await router.call(sender, CARequest(origin, message))
