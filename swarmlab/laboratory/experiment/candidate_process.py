"""Loads the strategies and plugins of a simulation. Those that do not ship with swarmlab run in a process of their own.

So no such code can change the simulation, its measures or its results.
"""

import os
import select
import socket
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.framework.process.owned_process import OwnedProcess, Program
from swarmlab.laboratory.experiment.runs import CandidateLimits
from swarmlab.plugin import Catalog
from swarmlab.plugin.hosting.file_import import FROZEN_SOURCES
from swarmlab.plugin.hosting.loading import has_other_packages, is_file, load_installed, may_be_replaced, split_spec
from swarmlab.plugin.hosting.processes.checkout import Checkout
from swarmlab.plugin.hosting.processes.confinement import check_confinement
from swarmlab.plugin.hosting.processes.plugin_process import PLUGIN_SERVER, CallLimits, PluginProcess
from swarmlab.plugin.hosting.processes.plugin_wire import LARGEST_REQUEST, ForkRequest, WaitRequest

#: Environment variables that a confined process gets.
CONFINED_ENVIRONMENT = (
    "LANG",
    "LC_ALL",
    "LD_LIBRARY_PATH",
    "PATH",
    "PYTHONHASHSEED",
    "PYTHONPATH",
    "SWARMLAB_PLUGINS",
    "TZ",
)
#: Time to end all plugin servers.
STOP_SECONDS = 10.0


class ForkServer:
    """Client of a process that forks plugin servers. Forks of this process may use it, too."""

    def __init__(self, environment: Mapping[str, str], *, reads_catalog: bool) -> None:
        flags = ("--installed",) if reads_catalog else ()
        program = Program(
            ("-m", "swarmlab.plugin.hosting.processes.plugin_fork_server", *flags), environment=environment
        )
        # Each packet is a whole request, so forks of this process can send theirs on the same connection.
        self._process = OwnedProcess(program.start, stop_seconds=STOP_SECONDS, kind=socket.SOCK_SEQPACKET)

    @property
    def has_ended(self) -> bool:
        """Whether the process has closed its connection, on which it sends nothing."""
        events = select.poll()
        events.register(self._process.connection, select.POLLIN)
        return bool(events.poll(0))

    def request(self, message: ForkRequest | WaitRequest, *connections: socket.socket) -> int | None:
        """Send a request and return the answer. Raises OSError if the process has ended."""
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                descriptors = [one.fileno() for one in (theirs, *connections)]
                socket.send_fds(self._process.connection, [msgspec.json.encode(message)], descriptors)
            answer = ours.recv(LARGEST_REQUEST)
        if not answer:
            raise ConnectionResetError(None, "the process that starts plugins has ended")
        return msgspec.json.decode(answer, type=int | None)


class ForkedProcess:
    """A plugin server that was forked."""

    def __init__(self, server: ForkServer, request: ForkRequest, connection: socket.socket) -> None:
        self._server = server
        self.pid = server.request(request, connection) or 0

    def wait(self, seconds: float) -> int | None:
        return self._server.request(WaitRequest(process=self.pid, seconds=seconds))

    def kill(self) -> None:
        with suppress(OSError):  # Then it has ended with the server.
            self._server.request(WaitRequest(process=self.pid, seconds=0, kill=True))


#: {confined: (what the server has inherited, server)}. Another environment or standard error needs another server.
_servers: dict[bool, tuple[object, ForkServer]] = {}


def are_built_in(specs: Sequence[str]) -> bool:
    """Return whether all these strategies and plugins ship with swarmlab."""
    shipped = load_installed(shipped=True)
    names = {*shipped.strategies, *shipped.plugins}
    return all(spec in names and not may_be_replaced(spec, shipped) for spec in specs)


@contextmanager
def open_catalog(specs: Sequence[str], limits: CandidateLimits, checkout: Checkout | None = None) -> Iterator[Catalog]:
    """Yield the catalog for these strategies and plugins. The process that some of them need ends with the context.

    Raises:
        Unsupported: The process cannot be confined on this system, but `limits` demands it.
    """
    if are_built_in(specs):
        yield load_installed(shipped=True)
        return
    if limits.in_process:
        assert not limits.confined, "only another process can be confined"
        yield load_installed()
        return
    if limits.confined:
        check_confinement()
    if limits.memory and sys.platform != "linux":
        raise api.Unsupported(f"a limit on the memory of a strategy needs Linux; this is {sys.platform}")
    files = tuple(str(Path(split_spec(spec)[0]).absolute()) for spec in specs if is_file(spec))
    request = ForkRequest(
        directory=str(Path.cwd()), memory=limits.memory, files=files if limits.confined else None, checkout=checkout
    )
    words = (*PLUGIN_SERVER.words, *([msgspec.json.encode(checkout).decode()] if checkout else []))
    sources = FROZEN_SOURCES.get()
    if limits.confined:  # It must not read the neighbors of its files.
        sources = {path: sources[path] for path in map(os.path.normpath, files) if path in sources}
    process = PluginProcess(
        lambda: api.Instant(time.monotonic_ns()),
        (lambda connection: ForkedProcess(fork_server(confined=limits.confined), request, connection))
        if sys.platform == "linux"  # A fork with numpy is not safe elsewhere.
        else Program(words).start,
        CallLimits(call=limits.decision, may_extend=not limits.confined, total=limits.run or None),
        sources,
    )
    with closing(process):
        yield load_installed(process)


def fork_server(*, confined: bool) -> ForkServer:
    """Return the server for the present environment, of which a confined process gets a small part.

    The first call starts it in the background. An early call saves the time that it needs for its imports.

    Raises:
        Unsupported: This system cannot confine a process.
    """
    environment = dict(os.environ)
    environment.pop("PYTEST_CURRENT_TEST", None)  # Else each test of a plugin would wait for a new server.
    if confined:
        check_confinement()
        environment = {name: environment[name] for name in CONFINED_ENVIRONMENT if name in environment}
    errors = os.fstat(2)
    known, inherited = _servers.get(confined), (environment, errors.st_dev, errors.st_ino)
    if known is None or known[0] != inherited or known[1].has_ended:
        # A confined process mostly has the file of a strategy, which needs no catalog.
        server = ForkServer(environment, reads_catalog=not confined or has_other_packages())
        known = _servers[confined] = inherited, server
    return known[1]
