"""Keeps a debugger out of plugin processes: its threads and connection would escape their limits."""

import logging
import multiprocessing
import shlex
import sys
from contextlib import AbstractContextManager, nullcontext
from functools import cache

from swarmlab.plugin_host.calls.debugger_search import is_debugged

_log = logging.getLogger(__name__)


def without_debugger() -> AbstractContextManager[object]:
    """Return a context in which pydevd does not attach itself to new processes."""
    return getattr(sys.modules.get("pydevd"), "skip_subprocess_arg_patch", nullcontext)()


@cache
def warn_of_breakpoints(flag: str, spec: str) -> None:
    """Under a debugger, warn once that breakpoints in `spec` have no effect, since it runs in a plugin process.

    `flag` is the option that loads `spec` in the suggested `sim run` command.
    """
    if is_debugged() and multiprocessing.parent_process() is None:
        command = f"swarmlab sim run {flag} {shlex.quote(spec)} --workload poisson:tasks=100 --cluster 10x16cpu/64GiB"
        _log.warning("Breakpoints in %s have no effect, because it runs isolated. They work in: %s", spec, command)
