"""Solves instances of the ROADEF machine reassignment challenge within a time limit or a number of changes."""

import fcntl
import json
import multiprocessing
import os
import random
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor, as_completed
from concurrent.futures.process import BrokenProcessPool
from contextlib import contextmanager
from multiprocessing.synchronize import Event
from pathlib import Path
from types import FrameType
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.text_encoding import decode_text
from swarmlab.framework.file_presence import describe_missing
from swarmlab.framework.output_files import write_output
from swarmlab.studies.reproduce.roadef import (
    Ints64,
    Search,
    assignment_text,
    cost_of,
    parse_assignment,
    parse_instance,
    violations,
)
from swarmlab.studies.reproduce.roadef.state import SearchState
from swarmlab.studies.reproduce.roadef.synthetic import synthetic_instance

#: The time limit of the challenge.
SECONDS = 300.0
#: Minimum time between two writes of an improved assignment.
WRITE_SECONDS = 5.0
#: Changes between two checks of the time, about 20 ms.
ROUNDS_AT_ONCE = 50_000
#: Time reserved for the final check and for writing, in addition to the time of the first check.
RESERVE_SECONDS, RESERVE_SHARE = 0.1, 0.03
#: Time until a running compiler lets the process exit.
COMPILER_SECONDS = 3.0
#: Share of the time by which additional seeds end earlier: the transfer of results takes time on a busy machine.
EARLIER_END_SHARE = 0.05

#: Called with the used share of the budget and the lowest cost so far. The last call has the share 1.0.
Progress = Callable[[float, int], None]


class SolverJob(api.Value, frozen=True, kw_only=True):
    """Instance with its time limit or number of changes."""

    instance: Path
    initial: Path
    #: Time limit, including reading, checking and writing. Ignored if `rounds` is given.
    seconds: float = SECONDS
    rounds: int | None = None
    seed: int = 0
    #: File for the assignment; None: do not write it.
    output: Path | None = None


class SolverResult(api.Value, frozen=True, kw_only=True):
    """Result of a job, verified by the checker."""

    instance: str
    initial_cost: int
    cost: int
    seconds: float
    cpu_seconds: float
    iterations: int
    seed: int
    #: Whether a signal stopped it early.
    interrupted: bool
    assignment: tuple[int, ...]


def solve_instance(job: SolverJob, progress: Progress | None = None, started: float | None = None) -> SolverResult:
    """Solve an instance. SIGINT and SIGTERM end the search early; the best assignment is still written.

    Args:
        job: Instance and limits.
        progress: Called regularly.
        started: Start of the time limit by `time.monotonic()`; None: now.

    Raises:
        InvalidSpec: A file is invalid, or the initial assignment violates a constraint.
        StateError: A file cannot be read or written.
    """
    start = time.monotonic() if started is None else started
    busy = time.process_time()
    instance = parse_instance(_read(job.instance), str(job.instance))
    initial = parse_assignment(_read(job.initial), str(job.initial), instance)
    writer = _Writer(job.output)
    check = time.monotonic()
    broken = violations(instance, initial, initial, most=3)
    if broken:
        raise api.InvalidSpec(f"{job.initial}: the initial assignment is invalid: {'; '.join(broken)}")
    initial_cost = cost_of(instance, initial, initial).total
    writer.write(initial)
    reserve = RESERVE_SECONDS + RESERVE_SHARE * job.seconds + 2 * (time.monotonic() - check)
    deadline = start + job.seconds - reserve
    changes_per_step = ROUNDS_AT_ONCE if job.rounds is None else min(50_000, max(100, job.rounds // 400))
    search = _create_search(
        lambda: Search(instance, initial, job.seed, changes_per_step), deadline if job.rounds is None else None
    )
    began, rounds = time.monotonic(), 0
    best, cost, interrupted = initial, initial_cost, False
    with _stoppable() as stopped:
        while search is not None and not stopped():
            if job.rounds is None:
                share = (time.monotonic() - began) / max(deadline - began, 1e-9)
            else:
                share = rounds / job.rounds if job.rounds else 1.0
            if share >= 1:
                break
            rounds += search.step(share)
            writer.write_if_due(search)
            if progress is not None:
                progress(share, search.best_cost)
        if search is not None:
            interrupted = stopped()
            best = search.best
            broken, cost = violations(instance, initial, best), cost_of(instance, initial, best).total
            assert not broken, f"the search violated constraints: {broken}"
            assert cost == search.best_cost, f"the search computed the cost {search.best_cost}, the checker {cost}"
            writer.write(best)
        if progress is not None:
            progress(1.0, cost)
    return SolverResult(
        instance=job.instance.name.removeprefix("model_").removesuffix(".txt"),
        cost=cost,
        initial_cost=initial_cost,
        seconds=round(time.monotonic() - start, 2),
        cpu_seconds=round(time.process_time() - busy, 2),
        iterations=rounds,
        seed=job.seed,
        interrupted=interrupted,
        assignment=tuple(best.tolist()),
    )


def _create_search(make: Callable[[], Search], deadline: float | None) -> Search | None:
    """Create the search. Return None if the time is over first: the first run compiles, which cannot be interrupted."""
    made: Future[Search] = Future()

    def run() -> None:
        try:
            with compile_once():
                made.set_result(make())
        except BaseException as error:
            made.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    left = None if deadline is None else max(0.0, deadline - time.monotonic())
    try:
        return made.result(None if left is None else max(left / 2, left - COMPILER_SECONDS))
    except TimeoutError:
        if made.done():
            raise
        return None


@contextmanager
def compile_once() -> Iterator[None]:
    """Context for the first search of a process: of several processes, one compiles while the others wait.

    The others use its compiled code from the disk. Otherwise each would compile for most of a minute.
    """
    try:
        path = Path(tempfile.gettempdir()) / f"swarmlab-compiling-{os.getuid()}"
        file = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    except OSError:  # Without a lock file, each process compiles.
        yield
        return
    try:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            # All waiting processes continue together.
            fcntl.flock(file, fcntl.LOCK_SH)
            fcntl.flock(file, fcntl.LOCK_UN)
        yield
    finally:
        os.close(file)


def solve_with_seeds(
    job: SolverJob, seeds: int, progress: Progress | None = None, started: float | None = None
) -> SolverResult:
    """Solve an instance with several seeds, each in a process, and return the best result.

    The seeds start with that of the job; among equal results the first seed wins. `started` and `progress` are as in
    `solve_instance`, and `progress` covers only the first seed.
    """
    start = time.monotonic() if started is None else started
    if seeds == 1:
        return solve_instance(job, progress, start)
    others = [
        replace(job, seed=job.seed + more, seconds=job.seconds * (1 - EARLIER_END_SHARE), output=None)
        for more in range(1, seeds)
    ]
    with _pool(seeds - 1) as pool, _stoppable():
        waiting = [pool.submit(solve_instance, other, None, start) for other in others]
        found = [solve_instance(job, progress, start), *(other for _, other in _completed(waiting))]
    best = min(found, key=lambda one: (one.cost, one.seed))
    _Writer(job.output).write(np.array(best.assignment, np.int64))
    return replace(
        best,
        seconds=round(time.monotonic() - start, 2),
        cpu_seconds=round(sum(one.cpu_seconds for one in found), 2),
        iterations=sum(one.iterations for one in found),
        interrupted=any(one.interrupted for one in found),
    )


def reassign_all(
    jobs: Sequence[SolverJob],
    processes: int,
    progress: Progress | None = None,
    done: Callable[[SolverResult], None] | None = None,
    seeds: int = 1,
) -> list[SolverResult]:
    """Solve several instances, and return the results in their order.

    After SIGINT or SIGTERM, running jobs end early and the others are skipped.

    Args:
        jobs: The instances.
        processes: Number of jobs that run at the same time.
        progress: Called for the current job if `processes` is 1.
        done: Called with each result.
        seeds: Number of seeds for each job if `processes` is 1.
    """
    found: dict[int, SolverResult] = {}
    if processes == 1:
        for number, job in enumerate(jobs):
            found[number] = solve_with_seeds(job, seeds, progress)
            if done is not None:
                done(found[number])
            if found[number].interrupted:
                break
        return list(found.values())
    with _pool(min(processes, len(jobs))) as pool, _stoppable() as stopped:
        waiting = {pool.submit(solve_instance, job): number for number, job in enumerate(jobs)}
        for future, one in _completed(as_completed(waiting)):
            number = waiting[future]
            found[number] = one
            if done is not None:
                done(found[number])
            if stopped() or found[number].interrupted:
                for other in waiting:
                    other.cancel()
    return [found[number] for number in sorted(found)]


def challenge_jobs(folder: Path) -> list[tuple[Path, Path]]:
    """Return the instances of a folder, `model_NAME.txt`, with their initial assignments, `assignment_NAME.txt`.

    Raises:
        StateError: The folder has no instance, or an assignment is missing.
    """
    models = sorted(folder.glob("model_*.txt"))
    if not models:
        raise api.StateError(f"{folder}: no model_*.txt found")
    pairs = [(model, model.with_name(model.name.replace("model_", "assignment_", 1))) for model in models]
    for model, initial in pairs:
        if not initial.is_file():
            reason = describe_missing(initial)
            raise api.StateError(f"{initial}: {reason}, wanted: the initial assignment for {model.name}")
    return pairs


def best_known(folder: Path) -> dict[str, int]:
    """Return {instance: lowest published cost} from the folder's `reference.json`; empty without this file."""
    path = folder / "reference.json"
    if not path.is_file():
        return {}
    try:
        return {name: int(one["best_listed"]) for name, one in json.loads(_read(path))["instances"].items()}
    except (ValueError, KeyError, TypeError) as error:
        wanted = '{"instances": {NAME: {"best_listed": COST}}}'
        raise api.InvalidSpec(f"{path}: {error!r}, wanted: {wanted}") from error


def relative_gap(found: SolverResult, best: int) -> float:
    """Return the distance from the best known cost, in per cent of the initial cost."""
    return 100 * (found.cost - best) / found.initial_cost


class _Writer:
    """Writes the assignment to a file. The file is replaced atomically, so that it is always complete."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._at, self._cost = time.monotonic(), -1

    def write_if_due(self, search: Search) -> None:
        """Write an improved assignment, at most every `WRITE_SECONDS`."""
        if self._path is None or search.best_cost == self._cost:
            return
        now = time.monotonic()
        if now - self._at >= WRITE_SECONDS:
            self._at, self._cost = now, search.best_cost
            self.write(search.best)

    def write(self, assignment: Ints64) -> None:
        """Write an assignment."""
        if self._path is None:
            return
        write_output(self._path, assignment_text(assignment).encode(), compress=False)


def _read(path: Path) -> bytes:
    """Return the text of a file in UTF-8."""
    try:
        return decode_text(path.read_bytes(), path).encode()
    except OSError as error:
        raise api.StateError(f"{path}: cannot read the file: {error.strerror}") from error


#: Events of the pools that this process owns or belongs to. A set event ends their jobs early.
_ended: list[Event] = []


def _join(ended: Event) -> None:
    _ended.append(ended)


@contextmanager
def _pool(processes: int) -> Iterator[ProcessPoolExecutor]:
    """Process pool whose jobs all end early if any of its processes receives a signal."""
    context = multiprocessing.get_context("spawn")
    ended = context.Event()
    _join(ended)
    try:
        with ProcessPoolExecutor(processes, context, initializer=_join, initargs=(ended,)) as pool:
            yield pool
    finally:
        _ended.remove(ended)


def _completed(futures: Iterable[Future[SolverResult]]) -> Iterator[tuple[Future[SolverResult], SolverResult]]:
    """Yield the results of a pool. Processes that a signal killed before their start have none."""
    for future in futures:
        try:
            if not future.cancelled():
                yield future, future.result()
        except BrokenProcessPool:
            if not any(ended.is_set() for ended in _ended):
                raise


@contextmanager
def _stoppable() -> Iterator[Callable[[], bool]]:
    """Context in which SIGINT and SIGTERM stop only the searches. Its value is a function that returns True then."""
    seen: list[int] = []

    def note(number: int, _: FrameType | None) -> None:
        seen.append(number)
        for ended in _ended:
            ended.set()

    before: dict[int, Any] = {number: signal.signal(number, note) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield lambda: bool(seen) or any(ended.is_set() for ended in _ended)
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


#: (machines, processes) of the largest instances in the challenge's set A and in its final set.
SIZES = ((100, 1_000), (5_000, 50_000))
#: Changes per measurement, and number of measurements. The median counts.
ROUNDS, TIMES = 200_000, 5


def scaling(seed: int, rounds: int = ROUNDS) -> dict[str, Any]:
    """Return the CPU time of a tried change in nanoseconds for each size, and the ratio of the two.

    A part of the ratio comes from the processor's cache, which can hold only the small instance.
    """
    found: dict[str, Any] = {}
    costs = []
    for machines, processes in SIZES:
        instance, initial = synthetic_instance(machines, processes, seed)
        start = time.process_time()
        state = SearchState(instance, initial, random.Random(seed), rounds)
        ready = time.process_time() - start
        state.set_prices(np.full(machines, 4.0), 1e4)
        times = []
        for _ in range(TIMES):
            start = time.process_time()
            state.anneal(1e4, rounds, 128, 40, priced=True)
            times.append(time.process_time() - start)
        costs.append(sorted(times)[TIMES // 2] / rounds * 1e9)
        found[f"ns_per_change_{machines}x{processes}"] = round(costs[-1], 1)
        found[f"seconds_to_begin_{machines}x{processes}"] = round(ready, 3)
    return found | {"ratio": round(costs[1] / costs[0], 2)}
