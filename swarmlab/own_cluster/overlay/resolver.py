"""The name server of the containers on overlays, at the gateway of each. Their Engine passes queries on to it."""

import asyncio
import random
import socket
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial

import dns.exception
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rdatatype
import dns.rrset

from swarmlab import api
from swarmlab.own_cluster.overlay.host import ResolverConfig, read_resolver_config
from swarmlab.own_cluster.overlay.name_probes import PROBE
from swarmlab.own_cluster.overlay.names import NameAnswer, NameScope, NameTable, NoAnswer
from swarmlab.own_cluster.overlay.state import OverlayState

#: Time for all outside name servers, since an Engine waits for 4 s; and that after which the next one is queried too.
_FORWARD_SECONDS, _NEXT_SERVER_SECONDS = 3.9, 1.8
#: An Engine answers these types for the names of its containers, and forwards the others.
_OWN_TYPES = (dns.rdatatype.A, dns.rdatatype.AAAA, dns.rdatatype.MX, dns.rdatatype.PTR)
#: Time that a TCP client has for its next query.
_IDLE_SECONDS = 10.0
#: Most queries that wait for outside servers, most TCP clients, and most answers in the cache.
_MAX_FORWARDS, _MAX_CLIENTS, _MAX_CACHED = 256, 256, 4096
#: Orders of an answer with several addresses that the cache keeps.
_ORDERS = 16
#: Most addresses in an answer, so that it fits into a message.
_MAX_ADDRESSES = 4000
_RETRIED = (dns.rcode.SERVFAIL, dns.rcode.REFUSED)


def build_answer(query: bytes, names: NameTable, scope: NameScope, *, is_stream: bool) -> tuple[bytes | None, bool]:
    """Return the answer to a query, None if it is for outside servers, and whether the order of addresses varies.

    Raises:
        DNSException: The bytes are no query.
    """
    request = dns.message.from_wire(query)
    response = dns.message.make_response(request, recursion_available=True, our_payload=1232)
    if request.opcode() != dns.opcode.QUERY or len(request.question) != 1:
        response.set_rcode(dns.rcode.NOTIMP)
        return response.to_wire(), False
    question = request.question[0]
    name = question.name.to_text(omit_final_dot=True)
    answer = names.look_up(name, scope._replace(networks=()))
    if question.rdtype in _OWN_TYPES or answer is NoAnswer.UNKNOWN:
        answer = names.look_up(name, scope)
    texts: list[str] = []
    if answer is NoAnswer.FORWARD:
        return None, False
    if not isinstance(answer, NameAnswer):
        response.set_rcode(dns.rcode.REFUSED if answer is NoAnswer.REFUSE else dns.rcode.NXDOMAIN)
    elif question.rdtype == dns.rdatatype.A:
        texts = random.sample(answer.addresses, min(len(answer.addresses), _MAX_ADDRESSES))
    elif question.rdtype == dns.rdatatype.PTR and answer.name:
        # A label has at most 63 characters, and a task's name may have a longer one.
        texts = [".".join(label[:63] for label in answer.name.split(".")) + "."]
    if texts:
        response.answer.append(dns.rrset.from_text_list(question.name, api.NAME_TTL, "IN", question.rdtype, texts))
    limit = 65535 if is_stream else max(512, request.payload)
    try:
        return response.to_wire(max_size=limit), len(texts) > 1
    except dns.exception.TooBig:
        # Clients without TCP use what fits: a record takes 16 bytes.
        fitting = texts[: max(1, (limit - len(query) - 11) // 16)]
        response.answer = [dns.rrset.from_text_list(question.name, api.NAME_TTL, "IN", question.rdtype, fitting)]
        response.flags |= dns.flags.TC
        return response.to_wire(), True


class Resolver:
    """Answers queries over UDP and TCP. Its sockets may share their addresses with those of its successor."""

    def __init__(self, group: asyncio.TaskGroup, on_probe: Callable[[str], None]) -> None:
        #: Receives the network of each probe that arrives.
        self._on_probe = on_probe
        self._group = group
        self._names = NameTable(OverlayState())
        #: {(network, gateway): what closes its sockets}
        self._listeners: dict[tuple[str, str], ExitStack] = {}
        #: {(scope, whether over TCP, query without its id): answers without an id, or None for outside servers}.
        #: Decoding and encoding take most of the time.
        self._cache: dict[tuple[NameScope, bool, bytes], list[bytes | None]] = {}
        self._forwards = self._clients = 0
        self._config = 0.0, ResolverConfig()

    def use(self, names: NameTable) -> None:
        self._names = names
        self._cache.clear()

    async def listen(self, gateways: Mapping[str, str]) -> dict[str, str]:
        """Listen at exactly these gateways, by network. Return {network: error} where that fails."""
        for key in self._listeners.keys() - gateways.items():
            self._listeners.pop(key).close()
        errors = {}
        for network_id, gateway in sorted(gateways.items() - self._listeners.keys()):
            try:
                self._listeners[network_id, gateway] = await self._open(network_id, gateway)
            except OSError as error:
                errors[network_id] = f"the DNS server cannot listen on {gateway}:{api.RESOLVER_PORT}: {error.strerror}"
        return errors

    async def _open(self, network_id: str, gateway: str) -> ExitStack:
        loop = asyncio.get_running_loop()
        with ExitStack() as stack:
            datagrams = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            datagrams.setblocking(False)
            datagrams.bind((gateway, api.RESOLVER_PORT))
            server = await asyncio.start_server(
                partial(self._serve, network_id), gateway, api.RESOLVER_PORT, reuse_port=True
            )
            stack.callback(server.close)
            loop.add_reader(datagrams, self._receive, network_id, datagrams)
            stack.callback(loop.remove_reader, datagrams)
            return stack.pop_all()

    def _answer(self, query: bytes, client: str, network_id: str, *, is_stream: bool) -> bytes | None:
        """Return the answer; None if outside servers have it. Raises `DNSException`."""
        scope = self._names.scope(client, network_id)
        key = scope, is_stream, query[2:]
        if len(self._cache) >= _MAX_CACHED:
            self._cache.clear()
        answers = self._cache.get(key, [])
        if len(answers) < _ORDERS:
            answer, varies = build_answer(query, self._names, scope, is_stream=is_stream)
            self._cache[key] = [*answers, answer] if varies else [answer] * _ORDERS
        else:
            # The oldest order is replaced now and then, so that no address stays last for long.
            answer = (
                answers.pop(0) if answers[0] is not answers[1] and random.random() < 0.1 else random.choice(answers)
            )
        return query[:2] + answer[2:] if answer is not None else None

    def _receive(self, network_id: str, datagrams: socket.socket) -> None:
        # Other bytes than a query get no answer. Neither does a client that has gone.
        with suppress(OSError, dns.exception.DNSException):
            query, client = datagrams.recvfrom(4096)
            if query == PROBE:
                self._on_probe(network_id)
                return
            answer = self._answer(query, client[0], network_id, is_stream=False)
            if answer is not None:
                datagrams.sendto(answer, client)
            elif self._forwards < _MAX_FORWARDS:
                self._forwards += 1
                self._group.create_task(self._forward_datagram(query, datagrams, client))
            else:
                datagrams.sendto(_failure(query), client)

    async def _forward_datagram(self, query: bytes, datagrams: socket.socket, client: tuple[str, int]) -> None:
        try:
            with suppress(OSError):  # The network has gone.
                datagrams.sendto(await self._forward(query, is_stream=False), client)
        finally:
            self._forwards -= 1

    async def _serve(self, network_id: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._clients += 1
        try:
            with suppress(OSError, EOFError, dns.exception.DNSException):
                client = (writer.get_extra_info("peername") or ("",))[0]
                while self._clients <= _MAX_CLIENTS:
                    async with asyncio.timeout(_IDLE_SECONDS):
                        query = await _read_message(reader)
                        answer = self._answer(query, client, network_id, is_stream=True)
                        answer = answer or await self._forward(query, is_stream=True)
                        writer.write(len(answer).to_bytes(2) + answer)
                        await writer.drain()
        finally:
            self._clients -= 1
            writer.close()

    async def _forward(self, query: bytes, *, is_stream: bool) -> bytes:
        """Return the answer of the first name server of this machine that has one."""
        if time.monotonic() > self._config[0]:
            self._config = time.monotonic() + api.NAME_TTL, read_resolver_config()
        servers = self._config[1].nameservers[:3] or ("127.0.0.1",)
        return await query_servers(servers, query, _query_tcp if is_stream else _query_udp)


async def query_servers(servers: Sequence[str], query: bytes, send: Callable[[str, bytes], Awaitable[bytes]]) -> bytes:
    """Return the first good answer. A slow server can still give it after the next one has got the query."""
    answers: asyncio.Queue[bytes] = asyncio.Queue()

    async def query_server(server: str) -> None:
        try:
            answers.put_nowait(await send(server, query))
        except OSError, EOFError:
            answers.put_nowait(b"")

    answer, unanswered = b"", len(servers)
    tasks: list[asyncio.Task[None]] = []
    with suppress(TimeoutError):
        async with asyncio.timeout(_FORWARD_SECONDS), asyncio.TaskGroup() as group:
            while unanswered and (len(answer) < 4 or answer[3] & 0xF in _RETRIED):
                if len(tasks) < len(servers):
                    tasks.append(group.create_task(query_server(servers[len(tasks)])))
                with suppress(TimeoutError):
                    async with asyncio.timeout(_NEXT_SERVER_SECONDS):
                        answer = await answers.get() or answer
                        unanswered -= 1
            for task in tasks:
                task.cancel()
    return answer or _failure(query)


async def _query_udp(server: str, query: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    family, kind, _, _, address = socket.getaddrinfo(server, 53, type=socket.SOCK_DGRAM, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(family, kind) as connection:
        connection.setblocking(False)
        connection.connect(address)
        connection.send(query)
        while (answer := await loop.sock_recv(connection, 65535))[:2] != query[:2]:
            continue
        return answer


async def _query_tcp(server: str, query: bytes) -> bytes:
    reader, writer = await asyncio.open_connection(server, 53)
    try:
        writer.write(len(query).to_bytes(2) + query)
        return await _read_message(reader)
    finally:
        writer.close()


async def _read_message(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(2)))


def _failure(query: bytes) -> bytes:
    response = dns.message.make_response(dns.message.from_wire(query), recursion_available=True)
    response.set_rcode(dns.rcode.SERVFAIL)
    return response.to_wire()
