"""Pool of processes that share the imports of their parent, and end with it."""

import gc
import multiprocessing
import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor, as_completed
from concurrent.futures.process import BrokenProcessPool
from importlib import import_module
from typing import TYPE_CHECKING, Self

from swarmlab import api
from swarmlab.framework.process.resources import can_fork
from swarmlab.framework.process.standard_streams import guard_standard_streams

if TYPE_CHECKING:
    from multiprocessing.sharedctypes import Synchronized

_ENDING_SIGNALS = (signal.SIGINT, signal.SIGHUP, signal.SIGTERM)
#: In a process of a pool: `ProcessPool.progress`.
_pool_progress: Synchronized[float] | None = None


class ProcessPool:
    """Pool of processes that ignore Ctrl-C, so that they print no tracebacks. `close` stops them.

    Where it is safe, they are forks of this process, and so share its imports and its server for plugins. Therefore
    create the pool before any thread, such as that of a progress bar.

    Args:
        count: Number of processes.
        modules: What all of them need. It is imported once for all forks.
    """

    def __init__(self, count: int, modules: Sequence[str] = ()) -> None:
        # `close` must not stop the processes of other pools.
        self._before = {child.pid for child in multiprocessing.active_children()}
        for module in modules:
            import_module(module)
        forks = can_fork()
        context = multiprocessing.get_context("fork" if forks else "spawn")
        self._progress = context.Value("d", 0.0)
        self._pool = ProcessPoolExecutor(count, context, initializer=_prepare_process, initargs=(self._progress,))
        if forks:
            # Until `_prepare_process`, a fork has the signal handlers of this process.
            blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _ENDING_SIGNALS)
            try:
                self._pool.submit(int)  # The executor forks all processes at its first call.
            except OSError as error:
                self.close()  # Otherwise this process would wait at its exit for those that have started.
                raise api.Precondition(f"cannot start {count} processes: {error.strerror}; try fewer --jobs") from error
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def progress(self) -> float:
        """The sum of what its processes have passed to `add_progress`."""
        return float(self._progress.get_obj().value)  # Without the lock, which a killed process may hold.

    def submit[A, R](self, function: Callable[[A], R], argument: A) -> Future[R]:
        """Call the function in a process, after all earlier calls have begun.

        If a process is killed, for example for lack of memory, all unfinished and later futures raise
        BrokenProcessPool.
        """
        try:
            return self._pool.submit(function, argument)
        except BrokenProcessPool as error:
            failed = Future[R]()
            failed.set_exception(error)
            return failed

    def map_unordered[A, R](self, function: Callable[[A], R], arguments: Sequence[A]) -> Iterator[tuple[A, Future[R]]]:
        """Call the function with each argument, and yield (argument, future) in the order of completion."""
        pending = {self.submit(function, argument): argument for argument in arguments}
        for future in as_completed(pending):
            yield pending.pop(future), future

    def close(self) -> None:
        """Stop all processes, also busy ones."""
        for child in multiprocessing.active_children():
            if child.pid not in self._before:
                child.terminate()
        # A process may have sent half of a result. The executor waits for the rest while its own end of the pipe is
        # open, and has no public way to close that.
        if results := getattr(self._pool, "_result_queue", None):
            results._writer.close()
        self._pool.shutdown(cancel_futures=True)


def _prepare_process(progress: Synchronized[float]) -> None:
    """Ignore the signals that a terminal sends to all processes. The parent handles them, and ends this one."""
    global _pool_progress
    _pool_progress = progress
    guard_standard_streams()
    gc.freeze()  # In a fork, a collection would write to all objects of the parent, and so copy its memory.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _ENDING_SIGNALS)
    threading.Thread(target=_end_with_parent, daemon=True).start()


def _end_with_parent() -> None:
    """End this process if the parent is killed. It would wait for its next job forever."""
    parent = multiprocessing.parent_process()
    assert parent is not None, "this is a process of a pool"
    parent.join()
    os._exit(1)


def add_progress(amount: float) -> None:
    """Add to the `progress` of the pool to which this process belongs."""
    assert _pool_progress is not None, "this is a process of a pool"
    with _pool_progress.get_lock():
        _pool_progress.value += amount
