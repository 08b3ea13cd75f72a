"""Loads the strategies and plugins of a simulation. Those that do not ship with swarmlab run in a process of their own.

So no such code can change the simulation, its measures or its results.
"""

import os
import select
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.process.owned_process import OwnedProcess, Program, StartProcess
from swarmlab.framework.process.system_calls import memfd_create
from swarmlab.laboratory.experiment.runs import OWN_FILES, CandidateLimits
from swarmlab.plugin_host.discovery.file_import import FROZEN_SOURCES
from swarmlab.plugin_host.discovery.loading import (
    SHIPPED,
    Catalog,
    has_other_packages,
    is_file,
    load_installed,
    may_be_replaced,
    raw_offers,
    split_spec,
)
from swarmlab.plugin_host.processes.checkout import Checkout
from swarmlab.plugin_host.processes.confinement import check_confinement
from swarmlab.plugin_host.processes.debuggers import without_debugger
from swarmlab.plugin_host.processes.plugin_process import PLUGIN_SERVER, CallLimits, PluginProcess
from swarmlab.plugin_host.processes.plugin_wire import MAX_REQUEST_BYTES, ForkRequest, LibraryImports, WaitRequest
from swarmlab.plugin_host.processes.process_exit import EXIT_SECONDS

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
#: Most fork servers for the libraries of an arm. Each adds those that a further run has imported.
_MAX_SERVERS = 4
#: Time to exit for code that has hung at an earlier exit. An experiment would wait for it after each run.
_SHORT_EXIT_SECONDS = 0.2


class ForkServer:
    """Client of a process that forks plugin servers. Forks of this process may use it, too."""

    def __init__(self, start: StartProcess) -> None:
        # Each packet is a whole request, so forks of this process can send theirs on the same connection.
        with without_debugger():
            self._process = OwnedProcess(start, stop_seconds=STOP_SECONDS, kind=socket.SOCK_SEQPACKET)

    @property
    def has_ended(self) -> bool:
        """Whether the process has closed its connection, on which it sends nothing."""
        events = select.poll()
        events.register(self._process.connection, select.POLLIN)
        return bool(events.poll(0))

    def with_libraries(self, request: ForkRequest, libraries: LibraryImports) -> ForkServer | None:
        """Return a fork of this server that has imported them; None if its own forks could not share them."""
        # A packet is too small for them.
        with os.fdopen(memfd_create("libraries"), "w+b") as file:
            file.write(msgspec.msgpack.encode(libraries))
            file.seek(0)
            server = ForkServer(lambda control: ForkedProcess(self, replace(request, preloads=True), control, file))
        return server if server._process.connection.recv(1) else None

    def request(self, message: ForkRequest | WaitRequest, *connections: socket.socket | IO[bytes]) -> int | None:
        """Send a request and return the answer. Raises OSError if the process has ended."""
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                descriptors = [theirs.fileno(), *(one.fileno() for one in connections)]
                socket.send_fds(self._process.connection, [msgspec.json.encode(message)], descriptors)
            answer = ours.recv(MAX_REQUEST_BYTES)
        if not answer:
            raise ConnectionResetError(None, "the process that starts plugins has ended")
        return msgspec.json.decode(answer, type=int | None)


class ForkedProcess:
    """A plugin server, or a further fork server, that was forked."""

    def __init__(self, server: ForkServer, request: ForkRequest, *connections: socket.socket | IO[bytes]) -> None:
        self._server = server
        self.pid = server.request(request, *connections) or 0

    def wait(self, seconds: float) -> int | None:
        began = time.monotonic()
        with suppress(OSError):  # Its exit code is lost with the server.
            while True:
                code = self._server.request(WaitRequest(process=self.pid))
                waited = time.monotonic() - began
                if code is not None or waited >= seconds:
                    return code
                time.sleep(0.005 + waited / 50)
        return None

    def kill(self) -> None:
        with suppress(OSError):  # Then it has ended with the server.
            self._server.request(WaitRequest(process=self.pid, kill=True))


class _SharedLibraries:
    """Forks the plugin servers of an arm from a process with the libraries that its earlier ones have imported.

    These are only the `SHARED_LIBRARIES`. No fork sees what another one changes in them.
    """

    def __init__(self) -> None:
        self._server = fork_server(confined=False)
        self._missing: LibraryImports | None = None
        self._servers_left = _MAX_SERVERS

    def start(self, request: ForkRequest, connection: socket.socket) -> ForkedProcess:
        """Start a plugin server. Raises OSError."""
        if self._server.has_ended:
            self._server = fork_server(confined=False)
        if self._missing is not None:
            server = self._server.with_libraries(request, self._missing)
            self._servers_left = self._servers_left - 1 if server else 0
            self._server, self._missing = server or self._server, None
        return ForkedProcess(self._server, request, connection)

    def add_imports_of(self, process: PluginProcess) -> None:
        """Let later plugin servers begin with the libraries of this one."""
        if not self._servers_left:
            return
        libraries = process.list_libraries()
        if libraries.modules:
            self._missing = libraries


#: {(strategies and plugins, their commit): their libraries}; None outside an experiment, when they may change.
_libraries: dict[object, _SharedLibraries] | None = None
#: {confined: (what the server has inherited, server)}. Another environment or standard error needs another server.
_servers: dict[bool, tuple[object, ForkServer]] = {}
#: The strategies and plugins of the processes that have hung at their exit.
_hanging: set[frozenset[str]] = set()


def share_libraries() -> None:
    """From now on, import the shared libraries of plugins once for this process and its forks."""
    global _libraries
    if _libraries is None:
        _libraries = {}


def release_libraries() -> None:
    """Undo `share_libraries`, and end its processes."""
    global _libraries
    _libraries = None
    _hanging.clear()


def _find_libraries(specs: Sequence[str], checkout: Checkout | None) -> _SharedLibraries | None:
    if _libraries is None:
        return None
    key = tuple(specs), checkout
    if key not in _libraries:
        _libraries[key] = _SharedLibraries()
    return _libraries[key]


def are_built_in(specs: Sequence[str]) -> bool:
    """Return whether all these strategies and plugins ship with swarmlab, and no package can replace one."""
    shipped = load_installed(shipped=True)
    names = {*shipped.strategies, *shipped.plugins}
    return all(spec in names and not may_be_replaced(spec, shipped) for spec in specs)


def are_shipped(specs: Sequence[str]) -> bool:
    """Return `are_built_in`, but start a process to find out whether an installed package really replaces one."""
    if not _list_shipped(load_installed(shipped=True)).issuperset(specs):
        return False
    with open_catalog(specs, OWN_FILES) as catalog:
        return _list_shipped(catalog).issuperset(specs)


def _list_shipped(catalog: Catalog) -> set[str]:
    offers = (*raw_offers(catalog.strategies).items(), *raw_offers(catalog.plugins).items())
    others = {name for name, (_, origin) in offers if origin not in SHIPPED}
    return {name for name, _ in offers} - others


@contextmanager
def open_catalog(
    specs: Sequence[str], limits: CandidateLimits, checkout: Checkout | None = None, seed: int | None = None
) -> Iterator[Catalog]:
    """Yield the catalog for these strategies and plugins. The process that some of them need ends with the context.

    `seed` is for the global random generators of that process. Those of this one belong to the calling program.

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
    sources = FROZEN_SOURCES.get()
    if limits.confined:  # It must not read the neighbors of its files.
        sources = {path: sources[path] for path in map(os.path.normpath, files) if path in sources}
    libraries = None
    start: StartProcess
    if sys.platform != "linux":  # A fork with numpy is not safe there.
        start = Program((*PLUGIN_SERVER.words, *([msgspec.json.encode(checkout).decode()] if checkout else []))).start
    elif not limits.confined and (libraries := _find_libraries(specs, checkout)):
        start = partial(libraries.start, request)
    else:
        start = partial(_fork, request, confined=limits.confined)
    is_trusted = not limits.confined
    call_limits = CallLimits(limits.decision, may_extend=is_trusted, total=limits.run or None, has_flags=is_trusted)
    exit_seconds = _SHORT_EXIT_SECONDS if frozenset(specs) in _hanging else EXIT_SECONDS
    call_limits = call_limits._replace(exit_seconds=exit_seconds if is_trusted else 0)
    process = PluginProcess(lambda: api.Instant(time.monotonic_ns()), start, call_limits, sources, seed)
    try:
        yield load_installed(process)
        if libraries is not None:
            libraries.add_imports_of(process)
    finally:
        process.close()
        if process.has_hung_at_exit:
            _hanging.add(frozenset(specs))


def _fork(request: ForkRequest, connection: socket.socket, *, confined: bool) -> ForkedProcess:
    return ForkedProcess(fork_server(confined=confined), request, connection)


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
        flags = ("--installed",) if not confined or has_other_packages() else ()
        words = ("-m", "swarmlab.plugin_host.processes.plugin_fork_server", *flags)
        server = ForkServer(Program(words, environment=environment).start)
        known = _servers[confined] = inherited, server
    return known[1]
