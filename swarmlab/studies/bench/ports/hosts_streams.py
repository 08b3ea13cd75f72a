"""Long and large transfers from a node without their task: whether they arrive whole, and what memory relays need."""

import json
import os
import sys
import zlib
from collections import Counter
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.studies.bench.polling import STEP_SECONDS, wait_until
from swarmlab.studies.bench.ports.hosts import NetworkHost
from swarmlab.studies.bench.ports.hosts_cluster import (
    CLIENTS,
    MANAGERS,
    WORKERS,
    PortsHarness,
    receive_result,
    start_clients,
)
from swarmlab.studies.bench.ports.stream_client import LARGE_FILE, SMALL_FILE

_CLIENT = str(Path(__file__).with_name("stream_client.py"))
#: Programs of the tasks. The first one serves the directory that follows it.
FILE_SERVER = ("sh", "-c", 'exec "$0" -m http.server --directory "$1" "$PORT"', sys.executable)
STREAM_SERVER = (sys.executable, "-P", str(Path(__file__).with_name("stream_server.py")))
_FILES_PORT, _STREAMS_PORT = 8085, 8086
#: Rounds in which the ways have turns, and the downloads of each.
_ROUNDS, _DOWNLOADS = 5, 20
_SMALL_BYTES, _LARGE_BYTES = 30 * 10**6, 5 * 10**9
#: Time for the large file, on a busy machine.
_LARGE_SECONDS = 600.0


class ServerAddresses(NamedTuple):
    """HOST:PORT at which clients reach the two servers."""

    files: str
    streams: str


def measure_streams(cluster: PortsHarness, seconds: float) -> dict[str, Any]:
    """Measure transfers at a published port, and straight from their tasks.

    Returns:
        published, direct: the result of `transfer`. relay_megabytes_before, relay_megabytes: the most memory that a
        relay has had before the transfers, and at their end.
    """
    folder, entry = cluster.hosts[WORKERS[0]].home / "files", cluster.hosts[MANAGERS[0]].address
    checksum, placement = write_files(folder), ("--constraint", f"node.hostname=={WORKERS[0]}")
    with (
        cluster.service("files", f"{_FILES_PORT}:80", (*FILE_SERVER, str(folder)), *placement) as files,
        cluster.service("streams", f"{_STREAMS_PORT}:80", STREAM_SERVER, *placement) as streams,
    ):
        ways = {
            "published": ServerAddresses(f"{entry}:{_FILES_PORT}", f"{entry}:{_STREAMS_PORT}"),
            "direct": ServerAddresses(*files.values(), *streams.values()),
        }
        # Only a published port lets its clients wait until the programs listen.
        wait_until(lambda: are_serving(cluster.hosts[CLIENTS], ways["published"], checksum), "the servers answer")
        before = cluster.relay_megabytes()
        results = transfer(cluster.hosts[CLIENTS], ways, checksum, seconds)
        return {**results, "relay_megabytes_before": before, "relay_megabytes": cluster.relay_megabytes()}


def write_files(folder: Path) -> int:
    """Write the files of the web server into a new folder. Return the checksum of the small one."""
    folder.mkdir()
    content = os.urandom(_SMALL_BYTES)
    (folder / SMALL_FILE).write_bytes(content)
    with (folder / LARGE_FILE).open("wb") as file:
        file.truncate(_LARGE_BYTES)  # It needs no space on the disk.
    return zlib.crc32(content)


def are_serving(host: NetworkHost, addresses: ServerAddresses, checksum: int) -> bool:
    """Return whether both servers answer a client on this host."""
    has_file = _run(host, "downloads", addresses.files, 1, checksum)["whole"] == 1
    return has_file and bool(_run(host, "lasting", addresses.streams, 1)["long_poll"])


def transfer(
    host: NetworkHost, ways: Mapping[str, ServerAddresses], checksum: int, seconds: float
) -> dict[str, dict[str, Any]]:
    """Run all clients on a host. The downloads of the ways have turns; the other transfers go on meanwhile.

    Returns:
        {way: downloads, slow_download: the numbers of `whole` and `broken` ones, and their `seconds`; websocket,
        events, long_poll: whether it was whole after `seconds`}
    """
    with ExitStack() as stack:
        lasting = {
            way: stack.enter_context(start_clients(host, _CLIENT, "lasting", addresses.streams, str(seconds)))
            for way, addresses in ways.items()
        }
        downloads = {way: Counter[str]() for way in ways}
        for _ in range(_ROUNDS):
            for way, addresses in ways.items():
                downloads[way].update(_run(host, "downloads", addresses.files, _DOWNLOADS, checksum))
        slow = {way: _run(host, "slow", addresses.files, _LARGE_BYTES) for way, addresses in ways.items()}
        return {
            way: {
                "downloads": _rounded(downloads[way]),
                "slow_download": _rounded(slow[way]),
                **json.loads(receive_result(lasting[way], seconds + STEP_SECONDS)),
            }
            for way in ways
        }


def _run(host: NetworkHost, kind: str, address: str, *numbers: int) -> dict[str, Any]:
    with start_clients(host, _CLIENT, kind, address, *map(str, numbers)) as messages:
        result: dict[str, Any] = json.loads(receive_result(messages, _LARGE_SECONDS))
    return result


def _rounded(values: Mapping[str, float]) -> dict[str, float]:
    return {name: round(value, 1) for name, value in values.items()}
