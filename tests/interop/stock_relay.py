"""A relay in front of a manager's Docker socket. It holds up each write of its client, so that others can act then."""

import contextlib
import re
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

_WRITE = re.compile(rb"POST \S*/(?:services|nodes)/(\w+)/update")
_NODE_LIST = re.compile(rb"GET \S*/nodes ")


class DockerRelay(socketserver.ThreadingUnixStreamServer):
    """Forwards the connections at `path` to the socket `engine`.

    `on_write` gets the id of the service or node twice: with False before the Engine receives the request, and with
    True before the client receives the answer.
    """

    daemon_threads = True

    def __init__(self, path: Path, engine: Path, on_write: Callable[[str, bool], None]) -> None:
        super().__init__(str(path), socketserver.BaseRequestHandler)
        self._engine, self._on_write = engine, on_write
        #: How often the client has listed the nodes. swarmlab does that every 2 s, so this is a clock of its speed.
        #: It also lists them after each event, so at most one reading a second counts.
        self.readings, self._counted_at = 0, 0.0

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        with self:
            threading.Thread(target=self.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                self.shutdown()

    def finish_request(self, request: socket.socket, client_address: object) -> None:  # type: ignore[override]
        unanswered: list[str] = []

        def on_request(data: bytes) -> None:
            if _NODE_LIST.match(data) and time.monotonic() >= self._counted_at + 1:
                self.readings, self._counted_at = self.readings + 1, time.monotonic()
            if write := _WRITE.match(data):
                self._on_write(write[1].decode(), False)
                unanswered.append(write[1].decode())

        def on_answer(_: bytes) -> None:
            if unanswered:
                self._on_write(unanswered.pop(), True)

        with socket.socket(socket.AF_UNIX) as engine:
            if engine.connect_ex(str(self._engine)) == 0:  # Otherwise the manager has no power.
                answers = threading.Thread(target=_copy, args=(engine, request, on_answer), daemon=True)
                answers.start()
                _copy(request, engine, on_request)
                answers.join()


def _copy(source: socket.socket, target: socket.socket, on_data: Callable[[bytes], None]) -> None:
    with contextlib.suppress(OSError):  # A killed process resets its connections.
        while data := source.recv(1 << 18):
            on_data(data)
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
