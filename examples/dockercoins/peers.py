"""Connections between the services, and their servers."""

import http.client
import os
import signal
import socket
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

#: Seconds until an unreachable peer is tried again.
RETRY_SECONDS = 0.5
TIMEOUT_SECONDS = 5.0


def port(default: int) -> int:
    """Return $PORT, which the process executor sets for a published port, or the default port."""
    return int(os.environ.get("PORT", default))


def addresses(name: str, number: int) -> list[tuple[str, int]]:
    """Return the possible addresses of a peer, `redis` for instance. The first that answers is used.

    $REDIS may have them, as `host:port` words. By default, plain processes find it at its published port on their own
    node, and containers by its name.
    """
    words = os.environ.get(name.upper(), f"127.0.0.1:{number} {name}:{number}").split()
    return [(host, int(port)) for host, _, port in (word.rpartition(":") for word in words)]


def delay() -> None:
    """Simulate work of $DELAY_MS, a tenth of a second by default."""
    time.sleep(int(os.environ.get("DELAY_MS", "100")) / 1000)


def connect(places: list[tuple[str, int]]) -> socket.socket:
    """Connect to the first address that answers. Raises OSError if none does."""
    trouble: OSError | None = None
    for place in places:
        try:
            return socket.create_connection(place, timeout=TIMEOUT_SECONDS)
        except OSError as error:
            trouble = error
    raise trouble or OSError("no address given")


class Peer:
    """An HTTP service, with a persistent connection."""

    def __init__(self, name: str, number: int) -> None:
        self._places = addresses(name, number)
        self._connection: http.client.HTTPConnection | None = None

    def ask(self, method: str, path: str, body: bytes | None = None) -> bytes:
        """Return the body of the response. Raises OSError if there is none."""
        try:
            if self._connection is None:
                self._connection = http.client.HTTPConnection("peer")
                self._connection.sock = connect(self._places)
            self._connection.request(method, path, body)
            answer = self._connection.getresponse()
            data = answer.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise OSError(str(error) or type(error).__name__) from error
        if answer.status != 200:
            raise OSError(f"{method} {path}: {answer.status} {answer.reason}")
        return data

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None


class Store:
    """Client of the store, with the part of the Redis protocol that is used here."""

    def __init__(self) -> None:
        self._places = addresses("redis", 8003)
        self._socket: socket.socket | None = None
        self._file = None

    def do(self, *words: bytes | str | int) -> int | bytes | None:
        """Return the result of a command. Raises OSError if there is none, or for an error."""
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        request = b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in encoded)
        try:
            if self._socket is None:
                self._socket = connect(self._places)
                self._file = self._socket.makefile("rb")
            self._socket.sendall(request)
            return self._answer()
        except (OSError, ValueError) as error:
            self.close()
            raise OSError(str(error)) from error

    def close(self) -> None:
        """Close the connection."""
        if self._socket is not None:
            self._file.close()
            self._socket.close()
            self._socket = None

    def _answer(self) -> int | bytes | None:
        line = self._file.readline()
        if not line.endswith(b"\r\n"):
            raise OSError("the store closed the connection")
        kind, rest = line[:1], line[1:-2]
        if kind == b":":
            return int(rest)
        if kind == b"+":
            return rest
        if kind == b"$":
            return None if rest == b"-1" else self._file.read(int(rest) + 2)[:-2]
        raise OSError(f"unexpected response of the store: {line!r}")


class Handler(BaseHTTPRequestHandler):
    """Base class of request handlers: keeps connections open, and does not log each request."""

    protocol_version = "HTTP/1.1"

    def give(self, body: bytes, kind: str = "application/octet-stream", status: int = 200) -> None:
        """Send the response."""
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Do not log requests."""


def serve(name: str, number: int, handler: type[Handler]) -> None:
    """Serve until the stop signal."""

    class Server(ThreadingHTTPServer):
        daemon_threads = True
        allow_reuse_address = True

    with Server(("", number), handler) as server:
        log(f"{name} listens on {number}")
        end_on_signal()
        server.serve_forever()


def end_on_signal() -> None:
    """Exit on SIGTERM. The first process of a container ignores the signal otherwise.

    Exit at once, without Python's cleanup. It sometimes aborts if threads wait for a client, and the container then
    ends with exit code 139, as after a crash.
    """
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))


def log(text: str) -> None:
    """Print a line to the service's log."""
    print(text, flush=True)  # noqa: T201 - standard output is the log


def run_forever(step: Callable[[], None]) -> None:
    """Repeat `step` forever. Log a missing peer once, and wait for it."""
    missing = ""
    while True:
        try:
            step()
        except OSError as error:
            if str(error) != missing:
                missing = str(error)
                log(f"waiting: {missing}")
            time.sleep(RETRY_SECONDS)
        else:
            missing = ""
