"""Line coverage of the packages without I/O, by their fast tests: a tracer makes simulations much slower.

As a plugin of pytest, this module traces only those tests. As a program, it ends `make test COVERAGE=yes`: each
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

import coverage
import pytest
from durations import function_of, read_durations
from test_tidy import CORES, NOT_CORES

REQUIRED_PERCENT = 90
#: {folder: package that it is installed as}
PACKAGES = {f"swarmlab/{name}": f"swarmlab.{name.replace('/', '.')}" for name in sorted(CORES)} | {
    "strategies": "swarmlab_strategies",
    "plugins": "swarmlab_plugins",
}
#: The program of the solver's process, which has no tracer.
UNTRACED = ("strategies/optimal/cpsat.py",)
#: Files whose tests are traced whatever their duration, since no faster test reaches the same code.
ALWAYS_TRACED = (
    "attached/swarm/test_attached_swarm.py",
    "laboratory/experiment/test_job_models.py",
    "laboratory/experiment/test_job_queues.py",
    "strategies/gpu/test_fgd.py",
    "strategies/optimal/test_make_room.py",
    "strategies/optimal/test_optimal.py",
    "strategies/optimal/test_optimal_affinity.py",
    "strategies/slurm/test_slurm_queue.py",
)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Measure the coverage of the cores' import, but not of the imports of all tests.

    Each worker imports all tests, which takes twice as long with a tracer.
    """
    tracer = sys.gettrace()
    if tracer is None:
        return (yield)
    for package in PACKAGES.values():
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
            import_module(module.name)
    sys.settrace(None)
    try:
        return (yield)
    finally:
        sys.settrace(tracer)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object, object]:
    """Remove the tracer during all other tests."""
    tracer, thread_tracer = sys.gettrace(), threading.gettrace()
    if tracer is None or _is_measured(item):
        return (yield)
    sys.settrace(None)
    threading.settrace(None)  # type: ignore[arg-type]
    try:
        return (yield)
    finally:
        threading.settrace(thread_tracer)  # type: ignore[arg-type]
        sys.settrace(tracer)


def _is_measured(item: pytest.Item) -> bool:
    if item.get_closest_marker("search") is not None:  # With them, the result would depend on the seeds.
        return False
    path = item.path.relative_to(Path(__file__).parent)
    is_fast = function_of(item.nodeid) not in read_durations()
    return path.as_posix() in ALWAYS_TRACED or (any(map(path.is_relative_to, (*CORES, "strategies"))) and is_fast)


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
