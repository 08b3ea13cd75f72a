"""Published ports on several machines: every node answers, and nothing is readable between them."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.waiting import wait_until

from fleet.fleet_harness import FleetHarness
from fleet.inspected_node import InspectedNode

pytestmark = pytest.mark.xdist_group("fleet")

PORT, RELAY_PORT = 1234, 7377
#: Seconds between two requests, each of which starts a program.
PAUSE = 0.2
#: A text that only the answers of the service contain.
ANSWER = "plain-text-of-the-answer"
PROGRAM = (
    f"cd $SWARMLAB_SCRATCH_DIR && echo {ANSWER} $SWARMLAB_TASK_NAME > index.html && exec python3 -m http.server $PORT"
)
#: Writes all packets of the host's network card to a file.
SNIFFER = """
import socket, sys
packets = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.ntohs(3))
packets.bind(("eth0", 0))
print("ready", flush=True)
with open(sys.argv[1], "wb", buffering=0) as file:
    while True:
        file.write(packets.recv(65536))
"""
#: Connects to a relay as a client without a certificate, asks for a page, and prints what comes back.
STRANGER = """
import socket, ssl, sys
context = ssl.create_default_context()
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
try:
    with context.wrap_socket(socket.create_connection((sys.argv[1], int(sys.argv[2])), 10)) as link:
        link.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
        print(link.recv(1000))
except OSError as error:
    print(b"", type(error).__name__)
"""


def ask(member: InspectedNode, address: str = "localhost") -> str:
    """Return the answer to a request on this host; empty if there is none."""
    return member.host.run("curl", "-s", "-m", "20", f"http://{address}:{PORT}/", check=False).strip()


@contextmanager
def packets_of(member: InspectedNode, file: Path) -> Iterator[None]:
    """Write all packets of this host to `file`."""
    words = member.host.words(sys.executable, "-c", SNIFFER, str(file))
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as sniffer:
        assert sniffer.stdout is not None
        assert sniffer.stdout.readline() == "ready\n"
        yield
        sniffer.send_signal(signal.SIGKILL)


async def test_every_node_answers_and_nothing_is_readable_between_them(apart: FleetHarness, tmp_path: Path) -> None:
    manager, first, second = apart["m1"], apart["w1"], apart["w2"]
    command = ["any", "sh", "-c", PROGRAM]
    create = ["service", "create", "--name", "web", "--publish", f"{PORT}:80", "--constraint", "node.hostname==w1"]
    manager.cli(*create, *command)
    wait_until(lambda: ANSWER in ask(second), lambda: f"w2 does not answer\n{second.tail()}\n{first.tail()}", PAUSE)
    with packets_of(first, tmp_path / "packets"):
        assert ANSWER in ask(second)
    packets = (tmp_path / "packets").read_bytes()
    assert RELAY_PORT.to_bytes(2, "big") in packets
    assert ANSWER.encode() not in packets
    assert b"GET /" not in packets
    # The published port itself is open to everybody.
    assert ANSWER in ask(second, first.host.address)
    answer = second.host.run(sys.executable, "-c", STRANGER, first.host.address, str(RELAY_PORT))
    assert answer.startswith("b''"), answer
    manager.cli("service", "rm", "web")
    wait_until(lambda: not ask(second), lambda: "w2 answers for a removed service", PAUSE)


async def test_the_port_stays_open_while_the_daemon_of_a_node_is_killed_and_started(apart: FleetHarness) -> None:
    manager, second = apart["m1"], apart["w2"]
    create = ["service", "create", "--name", "web", "--publish", f"{PORT}:80", "--constraint", "node.hostname==w1"]
    manager.cli(*create, "any", "sh", "-c", PROGRAM)
    wait_until(lambda: ANSWER in ask(second), lambda: f"w2 does not answer\n{second.tail()}", PAUSE)
    second.kill()
    assert ANSWER in ask(second)
    second.start()
    await apart.until(apart.is_whole, "w2 is back")
    assert ANSWER in ask(second)
    manager.cli("service", "rm", "web")
    wait_until(lambda: not ask(second), lambda: "w2 answers for a removed service", PAUSE)
