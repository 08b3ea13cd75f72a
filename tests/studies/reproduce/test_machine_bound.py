"""Bounds for the machines that tasks need, compared with all possible placements."""

import itertools
import json
import random
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
import pytest

from swarmlab.api import HOUR, InvalidSpec, Resources, generic_amount
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.laboratory.traces import TaskKind, Trace, TraceMachine
from swarmlab.laboratory.traces.trace import build_trace
from swarmlab.studies.reproduce.bound_tasks import (
    TASKS,
    BoundInstance,
    BoundTask,
    MachineTime,
    TaskStay,
    bound_of,
    counted_lifetimes,
    machine_time,
    run_strategy,
)
from swarmlab.studies.reproduce.machine_bound import content_rows, find_prices

#: CPUs, memory and thousandths of two GPUs.
MACHINE = TraceMachine(
    name="m", resources=Resources(10, 12, (generic_amount("gpu_0", 1000), generic_amount("gpu_1", 1000)))
)


def a_kind(cpus: int, memory: int, gpu: int) -> TaskKind:
    generic = (generic_amount("gpu_any", gpu),) if gpu else ()
    return TaskKind(name=f"{cpus}-{memory}-{gpu}", resources=Resources(cpus, memory, generic))


def a_trace(tasks: Sequence[tuple[TaskKind, int, int]]) -> Trace:
    """Return a trace of (kind, arrival, lifetime)."""
    kinds = {kind.name: kind for kind, _, _ in tasks}
    number = np.array([list(kinds).index(kind.name) for kind, _, _ in tasks], np.int32)
    at, lifetime = (np.array([task[place] for task in tasks], np.int64) for place in (1, 2))
    return build_trace("test", list(kinds.values()), at, number, lifetime, np.arange(len(tasks)))


def bound(trace: Trace) -> float:
    lifetimes = [0] * len(trace.kinds)
    for kind, lifetime in zip(trace.kind.tolist(), counted_lifetimes(trace), strict=True):
        lifetimes[kind] += lifetime
    return find_prices(content_rows(MACHINE, trace.kinds), lifetimes).least_machine_time(lifetimes)


def fit_together(kinds: Sequence[TaskKind]) -> bool:
    """Return whether the machine can hold these tasks, by trying both GPUs for each share."""
    needs = [kind.resources for kind in kinds]
    if sum(need.nano_cpus for need in needs) > 10 or sum(need.memory_bytes for need in needs) > 12:
        return False
    gpus = [item.discrete_resource_spec.value for need in needs for item in need.generic]
    ways = [((1000, 1000),) if gpu == 2000 else ((gpu, 0), (0, gpu)) for gpu in gpus]
    return any(all(sum(column) <= 1000 for column in zip(*way, strict=True)) for way in itertools.product(*ways))


def groupings(tasks: Sequence[int]) -> Iterator[list[list[int]]]:
    """Yield all ways to divide tasks among machines."""
    if not tasks:
        yield []
        return
    for rest in groupings(tasks[1:]):
        yield [[tasks[0]], *rest]
        for at, group in enumerate(rest):
            yield [*rest[:at], [tasks[0], *group], *rest[at + 1 :]]


@pytest.mark.long
def test_no_placement_needs_less_than_the_bound() -> None:
    """All placements of five tasks, also with moves. The tightest of 40 bounds are reached."""
    closest = 0.0
    for seed in range(40):
        rng = random.Random(seed)
        kinds = [
            a_kind(rng.randint(1, 7), rng.randint(1, 7), rng.choice((0, 300, 460, 600, 1000, 2000))) for _ in range(3)
        ]
        tasks = [(rng.choice(kinds), rng.randint(0, 3) * (seed % 2), rng.randint(1, 5)) for _ in range(4)]
        trace = a_trace([*tasks, (kinds[0], 5, 1)])
        at, ends = trace.at.tolist(), (trace.at + trace.lifetime).tolist()
        times = []
        for groups in groupings(range(5)):
            running = ([task for task in group if at[task] <= now < ends[task]] for group in groups for now in set(at))
            if all(fit_together([trace.kinds[trace.kind[task]] for task in tasks]) for tasks in running):
                placed = [TaskStay(task, f"m{n}", at[task]) for n, group in enumerate(groups) for task in group]
                times.append(machine_time(trace, placed).used)
        assert 0 < bound(trace) <= min(times) * (1 + 1e-9), seed
        # With any number of moves that take no time, each instant has the fewest machines that hold its tasks.
        fewest = 0
        for now in range(trace.span):
            here = [task for task in range(5) if at[task] <= now < ends[task]]
            fewest += min(
                len(groups)
                for groups in groupings(here)
                if all(fit_together([trace.kinds[trace.kind[task]] for task in tasks]) for tasks in groups)
            )
        assert bound(trace) <= fewest * (1 + 1e-9) <= min(times) * (1 + 1e-9), seed
        closest = max(closest, bound(trace) / min(times))
    assert closest > 0.99


def test_two_large_shares_do_not_fit_on_one_gpu() -> None:
    """Four tasks with 60 % of a GPU need two machines with two GPUs each, although their sum is 2.4 GPUs."""
    trace = a_trace([(a_kind(1, 1, 600), 0, 10)] * 4 + [(a_kind(1, 1, 0), 10, 1)])
    assert bound(trace) == pytest.approx(20, rel=0.003)


def test_tasks_that_fit_on_no_machine_or_need_nothing_are_refused() -> None:
    with pytest.raises(InvalidSpec, match="a task of 11-1-0 fits on no machine"):
        content_rows(MACHINE, [a_kind(11, 1, 0)])
    with pytest.raises(InvalidSpec, match="a task of 0-0-0 reserves nothing"):
        content_rows(MACHINE, [a_kind(0, 0, 0)])


def test_machine_time_counts_each_moment_once() -> None:
    """Two tasks overlap on one machine. One more has no machine, and one waited for a minute."""
    minute = HOUR // 60
    trace = a_trace([(a_kind(1, 1, 0), at * minute, 10 * minute) for at in (0, 5, 6, 60)])
    placed = [TaskStay(0, "a", 0), TaskStay(1, "a", 5 * minute), TaskStay(2, "b", 7 * minute)]
    assert machine_time(trace, placed) == MachineTime(used=25 * minute, late=2, tasks=4)


@pytest.mark.parametrize(("leaves", "used", "late"), [(6, 6 + 6, 0), (3, 3 + 6, 1)], ids=["overlap", "gap"])
def test_a_moved_task_counts_on_both_machines(leaves: int, used: int, late: int) -> None:
    """The new task has its machine from 4 on. If the old one ends before that, the result does not count."""
    trace = a_trace([(a_kind(1, 1, 0), 0, 10), (a_kind(1, 1, 0), 20, 1)])
    stays = [TaskStay(0, "b", 4, 11), TaskStay(0, "a", 0, leaves), TaskStay(1, "a", 20)]
    assert machine_time(trace, stays) == MachineTime(used=used, late=late, moves=1, tasks=2)


def test_moves_of_a_run_save_machine_time_within_their_budget(tmp_path: Path) -> None:
    """Of a burst on 15 machines, one task stays on each. 120 tasks allow two moves."""
    rows = "".join(f"0,1,{60 if number % 8 else 100_000}\n" for number in range(119))
    (tmp_path / "burst.csv").write_text(f"at,cpus,lifetime\n{rows}7200,1,1\n36000,1,1\n")
    workload = f"csv:{tmp_path}/burst.csv?arrival=at&cpus=cpus&lifetime=lifetime"
    instance = BoundInstance(task="burst", cluster="15x8cpu/8GiB", workload=workload, seed=1)
    staying, moving = run_strategy(instance, "lasting"), run_strategy(instance, "lasting-moves")
    assert (staying.used, staying.moves, staying.late) == (15 * 10 * HOUR, 0, 0)
    assert (moving.moves, moving.late) == (2, 0)
    assert (13 * 10 + 2 * 2) * HOUR < moving.used < (13 * 10 + 2 * 2.2) * HOUR


def test_a_task_that_is_larger_than_a_machine_is_left_out(tmp_path: Path) -> None:
    (tmp_path / "large.csv").write_text("at,cpus,lifetime\n0,8,3600\n0,9,3600\n7200,1,1\n")
    workload = f"csv:{tmp_path}/large.csv?arrival=at&cpus=cpus&lifetime=lifetime"
    instance = BoundInstance(task="large", cluster="2x8cpu/8GiB", workload=workload, seed=1)
    assert run_strategy(instance, "best-fit") == MachineTime(used=HOUR, late=0, tasks=2)
    assert bound_of(instance) == pytest.approx(HOUR, rel=0.003)


def test_command_compares_a_strategy_of_a_file_with_the_bound(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    workload = "poisson:tasks=40,rate=20/h,cpu=choice:1:5:7,lifetime=exponential:3h"
    small = BoundTask(name="mixed", cluster="20x16cpu/32GiB", workloads=(workload, workload))
    monkeypatch.setitem(TASKS, "mixed", small)
    lazy = tmp_path / "lazy.py"
    lazy.write_text(
        "from swarmlab.plugin import Plan, Strategy\n\n\nclass Lazy(Strategy):\n"
        '    """Places nothing."""\n\n    name = "lazy"\n\n'
        "    def place(self, groups, view):\n        return Plan()\n"
    )
    words = ["reproduce", "bounds", "--seeds", "1", "--jobs", "1", "--quiet", "-o", "json"]
    assert main([*words, "--strategy", str(lazy)]) == Exit.ERROR
    captured = capsys.readouterr()
    *shipped, last = json.loads(captured.out)
    assert "Left out: azure" in captured.err
    assert {row["strategy"] for row in shipped} == {"binpack", "best-fit", "lasting"}
    assert all(row["machine_hours"] > row["bound_hours"] > 1 and not row["late"] for row in shipped)
    assert (last["machine_hours"], last["late"]) == (0, 40)
    assert main([*words, "--held-out", "-o", "json"]) == Exit.OK
    assert json.loads(capsys.readouterr().out)[0]["instances"][0]["seed"] == 1001
    assert main([*words, "--tasks", "openb"]) == Exit.NOT_FOUND
    assert main([*words, "--tasks", "opnb"]) == Exit.USAGE
