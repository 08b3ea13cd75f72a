"""Fork server: starts plugin servers in milliseconds by forking a process that has already imported everything.

Run as `python -m swarmlab.plugin_host.processes.plugin_fork_server`. The process and its forks end with the laboratory.
It has never seen a workload, so its forks cannot read one from memory. With `--installed`, it prepares the catalog of
installed packages. A fork can import the shared libraries of a plugin, and then become a fork server itself.
"""

import gc

if __name__ == "__main__":
    gc.disable()  # Until `main` enables it again, since imports create no garbage.

import os
import resource
import signal
import socket
import sys
import time
import traceback
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

import msgspec
import numpy as np

from swarmlab.framework.process.message_socket import connect_owner
from swarmlab.framework.process.resources import limit_memory
from swarmlab.framework.process.standard_streams import guard_standard_streams
from swarmlab.plugin import Group, NodeView, Placement, ServiceView, Strategy, TaskView
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.processes.confinement import confine, keep_apart, prepare_confinement
from swarmlab.plugin_host.processes.plugin_server import PluginServer
from swarmlab.plugin_host.processes.plugin_wire import (
    MAX_REQUEST_BYTES,
    ForkRequest,
    LibraryImports,
    WaitRequest,
    members_of,
    types_of,
)
from swarmlab.plugin_host.processes.process_exit import EXIT_SECONDS, flush_files
from swarmlab.plugin_host.processes.shared_libraries import import_generators, import_libraries

#: Time limit in seconds for importing the shared libraries. Loading a plugin has the same limit.
_IMPORT_SECONDS = 60


def main() -> None:
    """Fork plugin servers until the laboratory ends."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # SIGINT is meant for the forked plugin servers.
    _prepare_forks()
    flush_files()  # Otherwise each fork would write the buffered data again.
    gc.freeze()  # A collection in a fork would write to all objects, and so copy all memory.
    gc.set_threshold(20_000, 10, 10)
    gc.enable()
    _fork_on_requests(connect_owner())


def _fork_on_requests(control: socket.socket) -> None:
    #: {pid of a fork: seconds that it may take to exit}
    processes: dict[int, float] = {}
    while True:
        try:
            data, descriptors, _, _ = socket.recv_fds(control, MAX_REQUEST_BYTES, 3)
        except ConnectionResetError:  # The owner was interrupted before it read the ready byte that `_preload` sent.
            break
        if not data:
            break
        request: Any = msgspec.json.decode(data, type=ForkRequest | WaitRequest)
        if isinstance(request, ForkRequest):
            child = os.fork()
            if not child:
                control.close()
                os.close(descriptors[0])
                (_preload if request.preloads else _serve)(request, descriptors[1:])
            for descriptor in descriptors[1:]:
                os.close(descriptor)
            processes[child] = _find_exit_seconds(request)
            answer: int | None = child
        else:
            answer = _read_exit_code(request.process)
            if request.kill:
                _kill(request.process)
                del processes[request.process]
        with socket.socket(fileno=descriptors[0]) as reply, suppress(BrokenPipeError):
            reply.send(msgspec.json.encode(answer))
    _end_all(processes)
    os._exit(0)  # The laboratory waits for this, and nothing needs cleaning up.


def _prepare_forks() -> None:
    """Do the startup work of a plugin server once, so that the forks inherit it. No user code runs here."""
    if "--installed" in sys.argv:
        load_installed(shipped=True)
    prepare_confinement()
    import_generators()
    members_of(Strategy)
    for method in (Strategy.score, Strategy.place):
        types_of(method)
    for kind in (Group, Placement, NodeView, ServiceView, TaskView):
        msgspec.msgpack.Decoder(kind)  # Creating a decoder caches the field types on the class.


def _find_exit_seconds(request: ForkRequest) -> float:
    if request.preloads:
        return EXIT_SECONDS + 1  # A nested fork server first has to end its own forks.
    return EXIT_SECONDS if request.files is None else 0


def _end_all(processes: Mapping[int, float]) -> None:
    """Interrupt the remaining forks, {pid: seconds to exit}, and then kill them.

    Their owners may have left them behind, for example the workers of a pool after Ctrl-C.
    """
    began = time.monotonic()
    for process in processes:
        os.kill(process, signal.SIGINT)
    for process in sorted(processes, key=processes.__getitem__):
        while _read_exit_code(process) is None and time.monotonic() < began + processes[process]:
            time.sleep(0.002)
        _kill(process)


def _read_exit_code(process: int) -> int | None:
    """Return the exit code of a process; None if it runs."""
    # WNOWAIT: as long as the process is not reaped, no other process group can reuse its id.
    found = os.waitid(os.P_PID, process, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    if found is None:
        return None
    return found.si_status if found.si_code == os.CLD_EXITED else -found.si_status


def _kill(process: int) -> None:
    for kill in (os.kill, os.killpg):  # The process may not have created its own group yet.
        with suppress(ProcessLookupError, PermissionError):
            kill(process, signal.SIGKILL)
    os.waitpid(process, 0)


def _enter(request: ForkRequest) -> None:
    os.setsid()
    os.chdir(request.directory)
    if request.checkout is not None:
        request.checkout.enter()


def _preload(request: ForkRequest, descriptors: Sequence[int]) -> None:
    """In a fork, import the shared libraries, send one byte to signal readiness, and become a fork server.

    If the imports fail or cannot be shared, the process exits without sending the byte. Each plugin server then imports
    the libraries itself, and reports any error.
    """
    try:
        _enter(request)
        with os.fdopen(descriptors[1], "rb") as file:
            libraries = msgspec.msgpack.decode(file.read(), type=LibraryImports)
        signal.alarm(_IMPORT_SECONDS)
        can_share = import_libraries(libraries)
        signal.alarm(0)
        sys.stdout.flush()
        flush_files()
        if not can_share:
            os._exit(1)
        gc.freeze()
        control = socket.socket(fileno=descriptors[0])
        control.send(b"1")
    except BaseException:
        os._exit(1)
    _fork_on_requests(control)


def _serve(request: ForkRequest, descriptors: Sequence[int]) -> NoReturn:
    """Become a plugin server, with the limits of the request."""
    try:
        guard_standard_streams()  # Otherwise `print` in a plugin would fail once the command's output pipe closes.
        _enter(request)
        limit_memory(request.memory)
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        np.random.seed()  # Otherwise all forks would draw the same numbers.
        server = PluginServer(socket.socket(fileno=descriptors[0]))
        if request.files is None:
            os.dup2(2, 1)  # Redirect to stderr, so that a strategy's prints stay out of the command's output.
            keep_apart()
        else:
            null = os.open(os.devnull, os.O_RDWR)
            confine(map(Path, request.files))
            os.dup2(null, 1)
            os.dup2(null, 2)
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
        server.run()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    if request.files is not None:
        os._exit(0)  # A confined process has nothing to save, and gets no time outside its calls.
    sys.exit(0)


if __name__ == "__main__":
    main()
