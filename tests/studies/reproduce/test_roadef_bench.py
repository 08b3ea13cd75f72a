"""Benchmark of the reassignment challenge: assignments are valid and have the reported cost, also after signals."""

import json
import multiprocessing
import os
import signal
import threading
import time
from pathlib import Path

import numpy as np
import pytest

from swarmlab.api import InvalidSpec, StateError
from swarmlab.studies.reproduce.roadef import (
    Instance,
    assignment_text,
    cost_of,
    parse_assignment,
    parse_instance,
    violations,
)
from swarmlab.studies.reproduce.roadef.synthetic import synthetic_instance
from swarmlab.studies.reproduce.roadef_runs import (
    SolverJob,
    best_known,
    challenge_jobs,
    reassign_all,
    relative_gap,
    solve_instance,
    solve_with_seeds,
)

# One process compiles the search.
pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("numba")]


def _text(instance: Instance) -> str:
    """Return the instance in the format of the challenge."""
    lines = [[instance.resources]]
    lines += np.stack([instance.transient.astype(int), instance.load_weight], axis=1).tolist()
    places = np.stack([instance.neighborhood, instance.location], axis=1)
    lines += [[instance.machines]]
    lines += np.concatenate([places, instance.capacity, instance.safety, instance.distance], axis=1).tolist()
    lines += [[instance.services]]
    for service, spread in enumerate(instance.spread.tolist()):
        needs = instance.dependencies[instance.dependencies[:, 0] == service, 1].tolist()
        lines += [[spread, len(needs), *needs]]
    lines += [[instance.processes]]
    work = np.concatenate([instance.service[:, None], instance.requirement, instance.move_cost[:, None]], axis=1)
    lines += work.tolist()
    lines += [[len(instance.balances)], *instance.balances.tolist()]
    lines += [[instance.process_move_weight, instance.service_move_weight, instance.machine_move_weight]]
    return "\n".join(" ".join(map(str, line)) for line in lines) + "\n"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Return a folder with two instances and their known costs."""
    for name, size in (("m1", (10, 60)), ("m2", (20, 150))):
        instance, initial = synthetic_instance(*size, 3, resources=4, slack=1.0)
        (tmp_path / f"model_{name}.txt").write_text(_text(instance))
        (tmp_path / f"assignment_{name}.txt").write_text(assignment_text(initial))
    known = {"instances": {"m1": {"best_listed": 1000}}}
    (tmp_path / "reference.json").write_text(json.dumps(known))
    return tmp_path


def _job(folder: Path, name: str = "m1", **fields: object) -> SolverJob:
    return SolverJob(
        instance=folder / f"model_{name}.txt",
        initial=folder / f"assignment_{name}.txt",
        **{"rounds": 20_000, "output": folder / "new.txt", **fields},  # type: ignore[arg-type]
    )


def _checked_cost(folder: Path, name: str = "m1") -> int:
    """Check the written assignment, and return its cost."""
    instance = parse_instance((folder / f"model_{name}.txt").read_bytes(), name)
    initial = parse_assignment((folder / f"assignment_{name}.txt").read_bytes(), name, instance)
    found = parse_assignment((folder / "new.txt").read_bytes(), "new", instance)
    assert violations(instance, initial, found) == []
    return cost_of(instance, initial, found).total


def test_short_run_lowers_the_cost(folder: Path) -> None:
    shares: list[float] = []
    found = solve_instance(_job(folder), lambda share, cost: shares.append(share))
    assert found.cost == _checked_cost(folder) < found.initial_cost
    assert (found.instance, found.seed, found.interrupted) == ("m1", 0, False)
    assert found.iterations >= 20_000
    assert shares == sorted(shares)
    assert (shares[0], shares[-1]) == (0, 1)


def test_same_seed_gives_the_same_assignment(folder: Path) -> None:
    one, two = solve_instance(_job(folder)), solve_instance(_job(folder))
    assert (one.assignment, one.cost, one.iterations) == (two.assignment, two.cost, two.iterations)
    assert solve_instance(_job(folder, seed=1)).assignment != one.assignment


def test_zero_changes_keep_the_initial_assignment(folder: Path) -> None:
    found = solve_instance(_job(folder, rounds=0))
    assert found.cost == found.initial_cost == _checked_cost(folder)
    assert found.iterations == 0


def test_run_with_a_time_limit(folder: Path) -> None:
    """The first job compiles the code, so that the next one can use its time. A busy machine needs a longer one."""
    solve_instance(_job(folder, rounds=1000))
    seconds = 1.5
    while (found := solve_instance(_job(folder, rounds=None, seconds=seconds))).iterations <= 1000:
        seconds *= 2
    assert found.cost == _checked_cost(folder) < found.initial_cost


@pytest.mark.long
def test_best_of_several_seeds_is_returned(folder: Path) -> None:
    alone = [solve_instance(_job(folder, seed=seed, rounds=3000)) for seed in (4, 5)]
    found = solve_with_seeds(_job(folder, seed=4, rounds=3000), 2)
    assert found.cost == min(one.cost for one in alone) == _checked_cost(folder)
    assert found.iterations == sum(one.iterations for one in alone)


@pytest.mark.long
def test_parallel_jobs_give_the_same_results(folder: Path) -> None:
    jobs = [
        SolverJob(instance=model, initial=initial, rounds=1000, output=None)
        for model, initial in challenge_jobs(folder)
    ]
    seen: list[str] = []
    found = reassign_all(jobs, 2, done=lambda one: seen.append(one.instance))
    assert [one.instance for one in found] == ["m1", "m2"]
    assert sorted(seen) == ["m1", "m2"]
    assert [one.assignment for one in reassign_all(jobs, 1)] == [one.assignment for one in found]


def test_gap_is_in_per_cent_of_the_initial_cost(folder: Path) -> None:
    found = solve_instance(_job(folder, rounds=0))
    assert best_known(folder) == {"m1": 1000}
    assert relative_gap(found, 1000) == pytest.approx(100 * (found.cost - 1000) / found.initial_cost)


def test_invalid_reference_file_is_rejected(folder: Path) -> None:
    (folder / "reference.json").write_text('{"instances": {"m1": {}}}')
    with pytest.raises(InvalidSpec, match=r"reference\.json: KeyError\('best_listed'\), wanted:"):
        best_known(folder)


def test_invalid_initial_assignment_is_rejected(folder: Path) -> None:
    (folder / "assignment_m1.txt").write_text("0 " * 60)
    with pytest.raises(
        InvalidSpec, match=r"assignment_m1\.txt: the initial assignment is invalid: machine 0, resource 0:"
    ):
        solve_instance(_job(folder))
    assert not (folder / "new.txt").exists()


def test_missing_files_are_reported(folder: Path) -> None:
    with pytest.raises(StateError, match=r"model_m9\.txt: cannot read the file: No such file"):
        solve_instance(_job(folder, name="m9"))
    with pytest.raises(StateError, match=r"nowhere/new\.txt: cannot write the file: No such file"):
        solve_instance(_job(folder, output=folder / "nowhere" / "new.txt"))
    with pytest.raises(StateError, match=r"nowhere: no model_\*\.txt found"):
        challenge_jobs(folder / "nowhere")
    (folder / "assignment_m2.txt").unlink()
    with pytest.raises(
        StateError, match=r"assignment_m2\.txt: no such file, wanted: the initial assignment for model_m2"
    ):
        challenge_jobs(folder)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_ends_the_search_with_the_best_assignment(folder: Path, number: signal.Signals) -> None:
    """The signal arrives during the search."""

    def interrupt(share: float, cost: int) -> None:
        if 0.3 < share < 1:
            os.kill(os.getpid(), number)

    before = signal.getsignal(number)
    found = solve_instance(_job(folder, rounds=100_000), interrupt)
    assert found.interrupted
    assert 30_000 < found.iterations < 100_000
    assert found.cost == _checked_cost(folder)
    assert signal.getsignal(number) == before


@pytest.mark.parametrize(
    ("processes", "seconds", "to_all"),
    [
        (1, 3.0, False),
        pytest.param(1, 0.3, True, marks=pytest.mark.long),
        pytest.param(2, 0.3, False, marks=pytest.mark.long),
        (2, 3.0, True),
    ],
    ids=["a race, later, to one", "a race, at once, to all", "two jobs, at once, to one", "two jobs, later, to all"],
)
def test_signal_ends_all_processes(folder: Path, processes: int, seconds: float, to_all: bool) -> None:
    """`kill` signals one process; `timeout` and a terminal signal all of them, even before they are ready."""

    before = signal.getsignal(signal.SIGTERM)

    def interrupt() -> None:
        # Wait until the search handles the signal. Earlier it would end the tests.
        while signal.getsignal(signal.SIGTERM) is before or not multiprocessing.active_children():
            time.sleep(0.01)
        time.sleep(seconds)
        others = multiprocessing.active_children() if to_all else []
        for number in (os.getpid(), *(other.pid for other in others)):
            os.kill(number or 0, signal.SIGTERM)

    jobs = [_job(folder, name, rounds=10**10, output=None) for name in ("m1", "m2")]
    alarm = threading.Thread(target=interrupt)
    alarm.start()
    found = reassign_all(jobs, processes, seeds=2)
    alarm.join()
    assert all(one.interrupted for one in found)
    # A process that is killed before it can handle signals has no result. The first of several seeds always has one.
    assert len(found) == processes or (to_all and processes == 2)
