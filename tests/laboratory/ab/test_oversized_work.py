"""Jobs that fit on no machine are stated as a share of the work, and no verdict rests on less than half of it."""

import json
from pathlib import Path

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.notes import NoteCode

JOBS = "job,arrival,lifetime,cpus,gpu"
SMALL, LARGE = "2x8cpu/8GiB", "2x16cpu/8GiB"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def save(*lines: str) -> str:
    Path("t.csv").write_text("\n".join(lines) + "\n")
    return "t.csv"


def compare(workload: str, *flags: str) -> int:
    return main(["ab", "--jobs", "1", "--workload", workload, *flags])


@pytest.mark.parametrize(
    ("lines", "cluster", "share"),
    [
        ((JOBS, "a,0,100,1,0", "b,0,25,12,0"), SMALL, "75 %"),
        (("kind,arrival,lifetime,cpus", "a,0,100,1", "b,0,25,12"), SMALL, "75 %"),
        # GPUs count where they are the larger share of the cluster, and not where no machine has any.
        ((JOBS, "a,0,100,1,1", "b,0,100,1,3"), "1x8cpu/8GiB/gpu=2", "75 %"),
        ((JOBS, "a,0,900,1,0", "b,0,100,1,3"), SMALL, "10 %"),
        ((JOBS, "a,0,900,1,0", "b,0,100,0,3"), SMALL, "10 %"),
        (("job,arrival,lifetime,cpus,memory", "a,0,900,1,1GiB", "b,0,100,1,1TiB"), SMALL, "10 %"),
        (("job,arrival,lifetime,cpus,memory", "a,0,900,0,1GiB", "b,0,100,0,1TiB"), "2x0cpu/8GiB", "10 %"),
        (("kind,arrival,lifetime,cpus", "a,0,100,4", "b,0,inf,12"), SMALL, "75 %"),
        ((JOBS, "a,0,100,4,0", "b,0,inf,12,0"), SMALL, "75 %"),
        ((JOBS, "a,0,100,1,0", "b,0,25,12,0", "late,9000,100,8,0"), SMALL, "75 %"),
        ((JOBS, "a,0,100000,8,0", "b,0,1,12,0"), SMALL, "under 0.1 %"),
        # Replicas stay pending, which metrics count.
        (("service,arrival,lifetime,cpus", "a,0,100,1", "b,0,25,12"), SMALL, ""),
    ],
)
def test_a_note_states_the_share(lines: tuple[str, ...], cluster: str, share: str) -> None:
    result = simulate(Run(workload=save(*lines), cluster=cluster, strategy="spread", horizon=1000 * 10**9))
    notes = [note.text for note in result.coded_notes if note.code == NoteCode.OVERSIZED]
    assert [f", {share} of the work" in note for note in notes] == ([True] if share else [])


@pytest.mark.parametrize(("seconds", "is_refused"), [(100, False), (101, True)])
def test_a_baseline_must_run_half_of_the_work(
    seconds: int, is_refused: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    file = save(JOBS, "a,0,200,8,0", f"b,0,{seconds},16,0")
    flags = "--seeds", "2", "--cluster", SMALL, "--candidate-cluster", LARGE
    assert (compare(file, *flags) == Exit.INVALID) == is_refused
    assert ("50.2 % of the work fits on no machine of the baseline" in capsys.readouterr().err) == is_refused
    assert compare(f"{file}?invalid=skip", *flags) != Exit.INVALID


def test_a_generator_must_fit_too(capsys: pytest.CaptureFixture[str]) -> None:
    workload = "poisson:tasks=20,cpu=1,lifetime=10s + poisson:tasks=4,cpu={},lifetime=1m"
    flags = "--seeds", "2", "--cluster", SMALL, "--candidate-cluster", LARGE
    assert compare(workload.format(16), *flags) == Exit.INVALID
    assert "a generator with smaller sizes" in " ".join(capsys.readouterr().err.split())
    assert compare(workload.format(8), *flags) != Exit.INVALID


def test_an_endless_pod_has_no_share() -> None:
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "big"},
        "spec": {"containers": [{"name": "main", "image": "box", "resources": {"requests": {"cpu": "12"}}}]},
    }
    Path("pod.json").write_text(json.dumps(pod))
    result = simulate(Run(workload="kubernetes:pod.json", cluster=SMALL, strategy="spread"))
    assert result.metrics["rejected"] == 1
    assert NoteCode.OVERSIZED not in [note.code for note in result.coded_notes]


def test_a_saved_trace_needs_the_setting_again() -> None:
    file = save(JOBS, "a,0,10,1,0", "b,0,100,16,0")
    assert main(["trace", "import", f"{file}?invalid=skip", "t.json"]) == Exit.OK
    flags = "--seeds", "2", "--cluster", SMALL, "--candidate", "binpack"
    assert (compare("t.json", *flags), compare("t.json?invalid=skip", *flags)) == (Exit.INVALID, Exit.OK)


def test_a_candidate_that_drops_most_of_the_work_is_worse() -> None:
    file = save(JOBS, "a,0,10,1,0", "b,0,100,16,0")
    assert compare(file, "--seeds", "2", "--cluster", LARGE, "--candidate-cluster", SMALL) == Exit.ERROR


def test_one_window_does_not_stop_a_comparison() -> None:
    file = save(JOBS, *(f"j{k},{100 * k},50,1,0" for k in range(9)), "big,10,50,16,0")
    assert compare(file, "--windows", "3", "--cluster", SMALL, "--candidate", "binpack") != Exit.INVALID


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ((JOBS, *(f"j{k},{100 * k},50,{16 if k % 2 else 1},0" for k in range(20))), "fits on no machine of the"),
        (("arrival,execution_duration,cpus", *(f"{k},5,1" for k in range(20))), "no column has run times"),
    ],
)
def test_evaluate_refuses_what_ab_refuses(
    lines: tuple[str, ...], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["evaluate", "binpack", "--workload", save(*lines), "--cluster", SMALL]) == Exit.INVALID
    assert words in " ".join(capsys.readouterr().err.split())
