"""Probes of the other machines, through a tunnel like those of the overlays.

A probe is an Ethernet frame that its receiver sends back at the same size. So it needs no addresses in any network,
and it finds a machine that no task could reach before one is placed there.
"""

import asyncio
import socket
import struct
from collections.abc import Iterator, Mapping
from contextlib import suppress
from random import Random

from swarmlab import api
from swarmlab.own_cluster.overlay.state import OverlaySite
from swarmlab.own_cluster.overlay.wanted import probe_mac

#: Ethernet type for local experiments. Source: IEEE 802.
_ETHER_TYPE = 0x88B5
#: Whether it is an answer, and the address of its sender.
_HEAD = struct.Struct("?4s")
#: Bytes of the smallest probe, and the MTUs of the path that are tried if only that one passes.
_SMALL, _STEPS = 68, (*range(600, 1500, 20), *range(1500, 9000, 500))
#: Rounds for which an answer shows that a machine is alive, and that a size passes; rounds after which a probe fails.
_ALIVE, _PASSES, _FAILS = 3, 6, 8
#: Mean seconds between two rounds, for each `_PEERS` peers.
_ROUND_SECONDS, _PEERS = 1.0, 100

#: (whether through WireGuard, address of a machine)
ProbedPeer = tuple[bool, str]


class ProbeHistory:
    """Which probes were answered, counted in rounds: a machine that stands still for a while blames no other one."""

    def __init__(self) -> None:
        self._round = 0
        #: {peer: (the sizes of the networks, the round since which it is probed with them)}
        self._peers: dict[ProbedPeer, tuple[frozenset[int], int]] = {}
        #: {peer: {size: the round of its last answer}}
        self._answers: dict[ProbedPeer, dict[int, int]] = {}

    def set_peers(self, peers: Mapping[ProbedPeer, frozenset[int]]) -> None:
        self._peers = {
            peer: (sizes, known[1] if (known := self._peers.get(peer)) and max(known[0]) == max(sizes) else self._round)
            for peer, sizes in peers.items()
        }
        self._answers = {peer: self._answers.get(peer, {}) for peer in peers}

    def __contains__(self, peer: ProbedPeer) -> bool:
        return peer in self._peers

    def draw_pause(self, rng: Random) -> float:
        """Return the seconds until the next round, with jitter.

        All machines begin to probe when the first overlay is created. With equal pauses, two of them would start their
        handshakes of WireGuard at once, which cancel each other, and then their retries too.
        """
        return _ROUND_SECONDS * max(1, len(self._peers) / _PEERS) * rng.uniform(0.5, 1.5)

    def next_round(self) -> Iterator[tuple[ProbedPeer, int]]:
        """Begin a round, and yield its probes with their sizes."""
        self._round += 1
        for peer, (sizes, _) in self._peers.items():
            largest = max(sizes)
            tried = {_SMALL, largest}
            if self._age(peer, largest) > 2 >= self._age(peer, _SMALL):
                steps = (step - api.tunnel_bytes(is_encrypted=peer[0]) for step in _STEPS)
                tried |= {size for size in (*sizes, *steps) if size < largest}
            yield from ((peer, size) for size in sorted(tried))

    def on_answer(self, peer: ProbedPeer, size: int) -> None:
        if peer in self._answers:
            self._answers[peer][size] = self._round

    def answering(self) -> frozenset[str]:
        """Return the addresses of the machines that are alive."""
        return frozenset(peer[1] for peer in self._peers if self._age(peer, _SMALL) <= _ALIVE)

    def failures(self) -> tuple[api.FailedProbe, ...]:
        """Return the peers that have not answered the largest probe for long."""
        return tuple(
            api.FailedProbe(
                peer[1],
                peer[0],
                max((one for one in self._answers[peer] if self._age(peer, one) <= _PASSES), default=0),
            )
            for peer, (sizes, since) in sorted(self._peers.items())
            if min(self._round - since, self._age(peer, max(sizes))) > _FAILS
        )

    def _age(self, peer: ProbedPeer, size: int) -> float:
        return self._round - self._answers[peer].get(size, -float("inf"))


class Prober:
    """Sends probes, and answers those of the other machines."""

    def __init__(self, site: OverlaySite) -> None:
        self.history = ProbeHistory()
        #: The address at which the other machines reach this one.
        self.address = ""
        self._tunnels = {is_encrypted: site.probe_tunnel(is_encrypted=is_encrypted) for is_encrypted in (False, True)}
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_ETHER_TYPE))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
        self._socket.setblocking(False)
        asyncio.get_running_loop().add_reader(self._socket, self._receive)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    async def send_round(self) -> None:
        for peer, size in list(self.history.next_round()):
            self._send(peer, size, is_answer=False)
            await asyncio.sleep(0)  # Answers come meanwhile, and would fill the socket.

    def _send(self, peer: ProbedPeer, size: int, *, is_answer: bool) -> None:
        is_encrypted, address = peer
        mac = bytes.fromhex(probe_mac(address).replace(":", ""))
        with suppress(OSError):  # The probe is lost, which is what it reports.
            frame = _HEAD.pack(is_answer, socket.inet_aton(self.address)).ljust(size, b"\0")
            self._socket.sendto(frame, (self._tunnels[is_encrypted], _ETHER_TYPE, 0, 0, mac))

    def _receive(self) -> None:
        with suppress(OSError, struct.error):  # Containers can send such frames to their bridges.
            frame, (device, *_) = self._socket.recvfrom(65535)
            is_answer, sender = _HEAD.unpack_from(frame)
            peer = device == self._tunnels[True], socket.inet_ntoa(sender)
            if device != self._tunnels[peer[0]] or peer not in self.history:
                return
            if is_answer:
                self.history.on_answer(peer, len(frame))
            else:
                self._send(peer, len(frame), is_answer=True)
