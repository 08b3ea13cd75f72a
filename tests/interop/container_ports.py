"""Containers of swarmlab behind a published port of another machine, with HAProxy in front, and `dig` as client."""

import contextlib
import json
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from fleet.inspected_node import InspectedNode
from interop.engines_join import CREATE, IMAGE
from interop.hosts import Hosts, tool, until
from interop.steps import Steps

from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.ports.hosts import NETWORK
from swarmlab.studies.bench.ports.hosts_streams import (
    FILE_SERVER,
    STREAM_SERVER,
    ServerAddresses,
    are_serving,
    transfer,
    write_files,
)

#: Length of the websocket, the events and the long poll.
SECONDS = float(os.environ.get("LONG_POLL_SECONDS", "10"))
#: Containers run the Python of this machine.
PYTHON_FOLDERS = ("/usr", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(Path(STREAM_SERVER[-1]).parent))
#: Answers each question with the address 192.0.2.7.
DNS_SERVER = """
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 53))
while True:
    query, client = server.recvfrom(512)
    header, record = bytes.fromhex("8180 0001 0001 0000 0000"), bytes.fromhex("c00c 0001 0001 0000003c 0004 c0000207")
    server.sendto(query[:2] + header + query[12:] + record, client)
"""
HAPROXY = """
defaults
    mode http
    timeout connect 5s
    timeout client 1h
    timeout server 1h
listen files
    bind 127.0.0.1:8085
    option httpchk HEAD /
    server entry {entry}:8085 check
    server worker {worker}:8085 check
listen streams
    bind 127.0.0.1:8086
    server entry {entry}:8086
"""


class Stage(NamedTuple):
    """A manager without tasks, a worker with an Engine, and a host for clients."""

    hosts: Hosts
    manager: InspectedNode
    steps: Steps


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    """Create the two nodes."""
    steps.title("published ports of containers, between machines")
    with Hosts("entry", "worker", "clients") as hosts:
        hosts.start_engines("worker")
        cluster = NodeCluster(hosts, nodes=("entry", "worker"), executor="process", kind=InspectedNode)
        cluster["worker"].executor = "docker"
        cluster.create(drain=True)
        yield Stage(hosts, cluster["entry"], steps)


def mounts(*more: str) -> list[str]:
    """Return the flags that give a container Python, and these folders."""
    folders = (path for path in dict.fromkeys((*PYTHON_FOLDERS, *more)) if Path(path).exists())
    return [word for path in folders for word in ("--mount", f"type=bind,source={path},target={path},readonly")]


def dig_asks_each_address(stage: Stage) -> None:
    """It drops an answer from another address than the one that it has asked."""
    stage.steps.step("a DNS server behind a port of UDP, and a node with four addresses")
    entry, clients = stage.hosts["entry"], stage.hosts["clients"]
    clients.run(tool("ip"), "addr", "add", "fd00:77::3/64", "dev", "eth0", "nodad")
    entry.run(tool("ip"), "addr", "add", f"{NETWORK}.101/24", "dev", "eth0")
    for address in ("fd00:77::1", "fd00:77::101"):
        entry.run(tool("ip"), "addr", "add", f"{address}/64", "dev", "eth0", "nodad")
    stage.manager.cli(
        *CREATE, "--name", "dns", "--publish", "53:53/udp", *mounts(), IMAGE, sys.executable, "-c", DNS_SERVER
    )
    for address in (entry.address, f"{NETWORK}.101", "fd00:77::1", "fd00:77::101", stage.hosts["worker"].address):
        answer = clients.run(tool("dig"), "+short", "+tries=1", "+timeout=20", "+noedns", f"@{address}", "shop.test")
        stage.steps.checked(answer.strip() == "192.0.2.7", f"{address} answers {answer.strip()}")
    stage.manager.cli("service", "rm", "dns")


def transfers_arrive_whole(stage: Stage) -> None:
    """The clients of `bench requests --hosts --events streams`, also through HAProxy."""
    stage.steps.step("downloads, a slow reader, a websocket, server-sent events and a long poll")
    entry, worker, clients = (stage.hosts[name] for name in ("entry", "worker", "clients"))
    folder = worker.home / "files"
    checksum = write_files(folder)
    for name, port, program in (("files", 8085, (*FILE_SERVER, str(folder))), ("streams", 8086, STREAM_SERVER)):
        ports = ("--publish", f"{port}:80", "--publish", f"mode=host,published={port + 10},target=80")
        stage.manager.cli(*CREATE, "--name", name, "--env", "PORT=80", *ports, *mounts(str(folder)), IMAGE, *program)
    ways = {
        "published": ServerAddresses(f"{entry.address}:8085", f"{entry.address}:8086"),
        "haproxy": ServerAddresses("127.0.0.1:8085", "127.0.0.1:8086"),
        "direct": ServerAddresses(f"{worker.address}:8095", f"{worker.address}:8096"),
    }
    config = clients.home / "haproxy.cfg"
    config.write_text(HAPROXY.format(entry=entry.address, worker=worker.address))
    clients.start(tool("haproxy"), "-f", str(config), log="haproxy.log")
    for way, addresses in ways.items():
        until(lambda addresses=addresses: are_serving(clients, addresses, checksum), what=f"{way} answers")
    for way, result in transfer(clients, ways, checksum, SECONDS).items():
        wholes = [result[kind]["whole"] for kind in ("downloads", "slow_download")]
        lasting = [result[kind] for kind in ("websocket", "events", "long_poll")]
        stage.steps.checked(wholes == [100, 1] and all(lasting), f"{way}: {json.dumps(result)}")
    stage.manager.cli("service", "rm", "files", "streams")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (dig_asks_each_address, transfers_arrive_whole)
