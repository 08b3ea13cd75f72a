"""Interoperability with Docker and Kubernetes.

`make interop` runs all chapters and prints each step. Arguments select chapters by a part of their name.

Docker's Engines join swarmlab, swarmlab's worker joins Docker, and swarmlab moves its tasks. These chapters need root,
to create hosts; the tests run them, too.

Each file kubernetes_*.py has `CHAPTERS`, which need neither root nor Docker. They get an empty `KubernetesPlane`, or
what the file's own `stage(steps)` yields. Its `missing()` may name what else the machine lacks.
"""

import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from pathlib import Path
from types import ModuleType

from interop import (
    container_ports,
    engines_join,
    hosts,
    leader_change,
    stock_empty,
    stock_home_lab,
    stock_leaders,
    stock_managers,
    stock_moves,
    stock_search,
    swarmlab_joins,
)
from interop.control_plane_stage import control_plane
from interop.host_logs import with_host_logs
from interop.steps import Steps
from kubernetes_plane import find_programs

Chapter = Callable[..., object]

STOCK = (stock_moves, stock_empty, stock_leaders, stock_managers, stock_home_lab, stock_search)
DOCKER = (engines_join, leader_change, swarmlab_joins, container_ports, *STOCK)
KUBERNETES = tuple(
    import_module(f"interop.{path.stem}") for path in sorted(Path(__file__).parent.glob("kubernetes_*.py"))
)


def find_missing(module: ModuleType) -> str:
    """Return what this machine lacks for the chapters of a file, with the remedy; '' if it can run them."""
    if module in DOCKER:
        return (lacking := hosts.missing()) and f"{lacking}; run '.ci/engine install' as root"
    if find_programs() is None:
        return "the programs of Kubernetes; run '.ci/kubernetes install'"
    return module.missing() if hasattr(module, "missing") else ""


def run_until_failure(module: ModuleType, chapters: Iterator[Chapter], steps: Steps) -> None:
    if module in DOCKER:
        with module.stage(steps) as stage, with_host_logs(stage):
            for chapter in chapters:
                chapter(stage)
    elif hasattr(module, "stage"):
        with module.stage(steps) as stage:
            for chapter in chapters:
                chapter(stage)
    else:
        with control_plane() as plane:
            for chapter in chapters:
                plane.start()
                plane.empty()
                chapter(plane)


def run_chapters(module: ModuleType, chapters: Sequence[Chapter], steps: Steps) -> list[str]:
    """Run each chapter once, and return the failures. After a failure, the other chapters get a new cluster."""
    begun: list[str] = []
    failures = []

    def remaining() -> Iterator[Chapter]:
        for chapter in chapters[len(begun) :]:
            begun.append(name_of(chapter))
            steps.title(begun[-1])
            yield chapter

    while (before := len(begun)) < len(chapters):
        try:
            run_until_failure(module, remaining(), steps)
        except Exception as error:
            traceback.print_exc()
            cause = str(error).partition("\n")[0] or type(error).__name__
            if len(begun) == before:
                return [*failures, f"{module.__name__}: no cluster for {len(chapters) - before} chapters: {cause}"]
            failures.append(f"{begun[-1]}: {cause}")
    return failures


def name_of(chapter: Chapter) -> str:
    return f"{chapter.__module__}.{chapter.__name__}"


def main(words: list[str]) -> int:
    """Run the chapters. Return 0 on success, 1 if one fails, 3 if this machine cannot run all of them."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))
    start = time.monotonic()
    finished = 0
    failures: list[str] = []
    times = []
    #: {what is missing: files that need it}
    skipped: dict[str, list[str]] = {}
    steps = Steps(lambda text: print(text, flush=True))
    for module in (*DOCKER, *KUBERNETES):
        every = getattr(module, "CHAPTERS", ())
        chapters = [each for each in every if not words or any(word in name_of(each) for word in words)]
        if not chapters:
            continue
        if lacking := find_missing(module):
            skipped.setdefault(lacking, []).append(module.__name__.removeprefix("interop."))
            continue
        file_start = time.monotonic()
        try:
            failures += run_chapters(module, chapters, steps)
        except KeyboardInterrupt:
            print("\nstopped; everything was deleted", file=sys.stderr)
            return 130
        finished += len(chapters)
        times.append(f"{time.monotonic() - file_start:5.0f} s  {module.__name__} ({len(chapters)})")
    print("", *times, sep="\n", flush=True)
    for failure in failures:
        print(f"FAILED: {failure}", file=sys.stderr)
    if finished and not failures:
        what = f"the {'other' if skipped else 'selected'} chapters ({finished})" if words or skipped else "all chapters"
        print(f"\n{what} work ({time.monotonic() - start:.0f} s)")
    for lacking, files in skipped.items():
        print(f"interop: NOT RUN: {', '.join(files)}: this machine lacks {lacking}", file=sys.stderr)
    if not finished and not skipped:
        print(f"interop: no chapter has a name with {' or '.join(words)}", file=sys.stderr)
        return 2
    return 1 if failures else 3 if skipped else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
