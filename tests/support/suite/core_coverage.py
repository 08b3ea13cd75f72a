"""Line coverage of the packages without I/O, by their fast tests: a tracer makes simulations much slower.

As a plugin of pytest, this module traces only those tests. As a program, it ends `make coverage`: each
package of `CORES` in test_tidy.py, the strategies and the plugins must reach `REQUIRED_PERCENT`, each by itself.

Not counted are the modules with I/O that `NOT_CORES` names, those of `UNTRACED`, and the search for ROADEF, which numba
compiles to machine code.
"""

import io
import pkgutil
import sys
import threading
from collections.abc import Generator
from importlib import import_module
from pathlib import Path
from typing import Any

import coverage
import pytest
from test_tidy import CORES, NOT_CORES

from support.suite.durations import function_of, read_durations

REQUIRED_PERCENT = 90
#: {folder: package that it is installed as}
PACKAGES = {f"swarmlab/{name}": f"swarmlab.{name.replace('/', '.')}" for name in sorted(CORES)} | {
    "strategies": "swarmlab_strategies",
    "plugins": "swarmlab_plugins",
}
#: The program of the solver's process, which has no tracer.
UNTRACED = ("strategies/optimal/cpsat.py",)
# These run while the trace of a formula has replaced the tracer.
UNTRACED += ("swarmlab/plugin_host/formulas/symbols.py", "swarmlab/plugin_host/formulas/arguments.py")
#: Files whose tests are traced whatever their duration, since no faster test reaches the same code.
ALWAYS_TRACED = (
    "attached/swarm/test_attached_swarm.py",
    "control_plane/ca/test_ca_scenarios.py",
    "control_plane/manager/dispatcher/test_dispatcher_scenarios.py",
    "control_plane/recording/test_recorded_usage.py",
    "control_plane/recording/test_replayer.py",
    "laboratory/experiment/test_job_models.py",
    "laboratory/experiment/test_job_queues.py",
    "scheduling/scheduler/test_local_data.py",
    "strategies/gpu/test_fgd.py",
    "strategies/optimal/test_make_room.py",
    "strategies/optimal/test_optimal.py",
    "strategies/optimal/test_optimal_affinity.py",
    "strategies/slurm/test_slurm_queue.py",
)
#: A slow test is traced if all its cases together take less than this.
TRACED_SECONDS = 2.0
#: The tracers of the main thread and of new threads, while they are removed.
_TRACERS = pytest.StashKey[tuple]()


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, object, object]:
    """Measure the coverage of the cores' import. Then remove the tracer, which would slow down pytest itself."""
    if sys.gettrace() is None or not session.config.pluginmanager.hasplugin("_cov"):
        return (yield)
    for package in PACKAGES.values():
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
            import_module(module.name)
    session.config.stash[_TRACERS] = sys.gettrace(), threading.gettrace()
    _set_tracers(None, None)
    return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Trace a test, and its fixtures."""
    if _TRACERS not in item.config.stash:
        return (yield)
    _set_tracers(*item.config.stash[_TRACERS])
    try:
        return (yield)
    finally:
        _set_tracers(None, None)


pytest_runtest_setup = pytest_runtest_call


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtestloop(session: pytest.Session) -> Generator[None, object, object]:
    """Return the tracer, which coverage.py expects to find when it stops."""
    try:
        return (yield)
    finally:
        if _TRACERS in session.config.stash:
            _set_tracers(*session.config.stash[_TRACERS])


def _set_tracers(tracer: Any, thread_tracer: Any) -> None:
    sys.settrace(tracer)
    threading.settrace(thread_tracer)


def may_be_measured(file: Path) -> bool:
    """Return whether the fast tests of a file count."""
    path = file.relative_to(Path(__file__).parents[2])
    return any(map(path.is_relative_to, (*CORES, "strategies", *ALWAYS_TRACED)))


def is_measured(item: pytest.Item) -> bool:
    """Return whether a case of such a file counts. The result must depend neither on seeds nor on the machine."""
    if item.get_closest_marker("search") or item.get_closest_marker("live"):
        return False
    line = read_durations().get(function_of(item.nodeid)) if item.get_closest_marker("slow") else None
    return line is None or line.seconds < TRACED_SECONDS or item.path.as_posix().endswith(ALWAYS_TRACED)


def main() -> int:
    """Print the coverage of each package, and the files of those with too little. Return the exit code."""
    measured = coverage.Coverage()
    measured.load()
    print(f"Line coverage of the packages without I/O (each needs {REQUIRED_PERCENT} %):")
    status = 0
    for folder in PACKAGES:
        files = io.StringIO()
        omitted = ["*_pb2.py", *NOT_CORES, *UNTRACED]
        percent = measured.report(include=[f"{folder}/*"], omit=omitted, skip_covered=True, file=files)
        print(f"{percent:7.1f} %  {folder}")
        if percent < REQUIRED_PERCENT:
            print(f"FAILED: {folder} has too little coverage.\n{files.getvalue()}")
            status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
