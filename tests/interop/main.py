"""Interoperability with Docker and Kubernetes.

`make interop` runs all chapters and prints each step. Arguments select chapters by a part of their name. Chapters
mostly wait, so $JOBS files run side by side, each with its own cluster.

Docker's Engines join swarmlab, swarmlab's worker joins Docker, and swarmlab moves its tasks. These chapters need root,
to create hosts; the tests run them, too.

Each file kubernetes_*.py has `CHAPTERS`, which need neither root nor Docker. They get an empty `KubernetesPlane`, or
what the file's own `stage(steps)` yields. Its `missing()` may name what else the machine lacks.
"""

import asyncio
import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from itertools import groupby
from pathlib import Path
from subprocess import PIPE, STDOUT
from types import ModuleType
from typing import NamedTuple

from interop import (
    container_ports,
    engines_join,
    hosts,
    leader_change,
    stock_deployments,
    stock_empty,
    stock_home_lab,
    stock_leaders,
    stock_managers,
    stock_moves,
    stock_predictions,
    stock_reboots,
    stock_search,
    stock_updates,
    swarmlab_joins,
)
from interop.control_plane_stage import control_plane
from interop.host_logs import with_host_logs
from interop.steps import Steps
from support.kubernetes.plane import find_programs

Chapter = Callable[..., object]

STOCK = (stock_moves, stock_empty, stock_leaders, stock_managers, stock_home_lab, stock_search)
STOCK += (stock_deployments, stock_predictions, stock_reboots, stock_updates)
DOCKER = (engines_join, leader_change, swarmlab_joins, container_ports, *STOCK)
KUBERNETES = tuple(
    import_module(f"interop.{path.stem}") for path in sorted(Path(__file__).parent.glob("kubernetes_*.py"))
)
FAILED = "FAILED: "
#: In bytes. A failure may print all objects of a cluster in one line.
LONGEST_LINE = 2**26
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
#: The signal that has stopped the run, if any.
_signals: list[int] = []


class ChapterFile(NamedTuple):
    """The selected chapters of one file, and the module that creates their cluster."""

    name: str
    module: ModuleType
    chapters: tuple[Chapter, ...]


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
            if _signals:  # The removal of the cluster has failed.
                raise KeyboardInterrupt from error
            cause = str(error).partition("\n")[0] or type(error).__name__
            if len(begun) == before:
                return [*failures, f"{module.__name__}: no cluster for {len(chapters) - before} chapters: {cause}"]
            failures.append(f"{begun[-1]}: {cause}")
    return failures


def name_of(chapter: Chapter) -> str:
    return f"{chapter.__module__}.{chapter.__name__}"


def select_files(words: Sequence[str]) -> Iterator[ChapterFile]:
    """Yield the chapters whose names have one of the words; without words, all."""
    for module in (*DOCKER, *KUBERNETES):
        chapters = (each for each in module.CHAPTERS if not words or any(word in name_of(each) for word in words))
        for name, of_file in groupby(chapters, lambda each: each.__module__):
            yield ChapterFile(name.removeprefix("interop."), module, tuple(of_file))


async def run_in_process(file: ChapterFile, turns: asyncio.Semaphore) -> list[str]:
    """Run the chapters of a file in their own process, print its lines under that name, and return the failures."""
    command = (sys.executable, "-u", "-m", "interop.main", *map(name_of, file.chapters))
    failures = []
    async with turns:
        # In its own session, Ctrl-C does not reach the commands that remove its hosts.
        process = await asyncio.create_subprocess_exec(
            *command, stdout=PIPE, stderr=STDOUT, start_new_session=True, limit=LONGEST_LINE
        )
        try:
            async for raw in process.stdout:
                line = raw.decode(errors="replace").rstrip()
                print(f"{file.name:19} | {line}", flush=True)
                if line.startswith(FAILED):
                    failures.append(line.removeprefix(FAILED))
        except BaseException:
            process.terminate()
            raise
        finally:
            rest, _ = await process.communicate()
            print(rest.decode(errors="replace"), end="")
    return failures or ([f"{file.name}: ended with {process.returncode}"] if process.returncode else [])


async def run_side_by_side(files: Sequence[ChapterFile], jobs: int) -> list[str]:
    """Run so many files at a time, and return the failures. Those with the most chapters begin."""
    turns, task = asyncio.Semaphore(jobs), asyncio.current_task()

    def cancel(number: int) -> None:  # After a KeyboardInterrupt, asyncio would not wait for the processes.
        _signals.append(number)
        task.cancel()

    for number in STOP_SIGNALS:
        asyncio.get_running_loop().add_signal_handler(number, cancel, number)
    alone = [file for file in files if file.module is stock_updates]  # Its containers need two cores to keep up.
    others = sorted((file for file in files if file not in alone), key=lambda file: -len(file.chapters))
    runs = []
    for batch in (alone, others):
        async with asyncio.TaskGroup() as group:
            runs += [group.create_task(run_in_process(file, turns)) for file in batch]
    return [failure for run in runs for failure in run.result()]


def stop(number: int, _: object) -> None:
    """Interrupt the run once. A further signal would interrupt the removal of the clusters."""
    if not _signals:
        _signals.append(number)
        raise KeyboardInterrupt


def main(words: list[str]) -> int:
    """Run the chapters. Return 0 on success, 1 if one fails, 2 for wrong arguments, 3 if some cannot run here."""
    jobs = os.environ.get("JOBS", "4")
    if not jobs.isdecimal() or int(jobs) < 1:
        print(f"interop: JOBS is {jobs!r}, wanted: a whole number of 1 or more", file=sys.stderr)
        return 2
    for number in STOP_SIGNALS:
        signal.signal(number, stop)
    start = time.monotonic()
    files = []
    #: {what is missing: files that need it}
    skipped: dict[str, list[str]] = {}
    for file in select_files(words):
        if lacking := find_missing(file.module):
            skipped.setdefault(lacking, []).append(file.name)
        else:
            files.append(file)
    try:
        if len(files) == 1:
            failures = run_chapters(files[0].module, files[0].chapters, Steps(lambda text: print(text, flush=True)))
        else:
            failures = asyncio.run(run_side_by_side(files, int(jobs)))
    except KeyboardInterrupt, asyncio.CancelledError:
        print("\nstopped", file=sys.stderr)
        return 128 + _signals[0]
    for failure in failures:
        print(f"{FAILED}{failure}", file=sys.stderr)
    if files and not failures:
        which = "the other" if skipped else "the selected" if words else "all"
        print(
            f"\n{which} chapters ({sum(len(file.chapters) for file in files)}) work ({time.monotonic() - start:.0f} s)"
        )
    for lacking, names in skipped.items():
        print(f"interop: NOT RUN: {', '.join(names)}: this machine lacks {lacking}", file=sys.stderr)
    if not files and not skipped:
        print(f"interop: no chapter has a name with {' or '.join(words)}", file=sys.stderr)
        return 2
    return 1 if failures else 3 if skipped else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
