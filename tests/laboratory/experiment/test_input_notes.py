"""Notes and advice for a trace that does not suit the cluster or the comparison."""

from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.sources import window_length


def write_tasks(folder: Path, *arrivals: str, gpu: str = "0") -> str:
    file = folder / "tasks.csv"
    file.write_text("arrival,lifetime,cpus,memory,gpu\n" + "".join(f"{at},1m,1,1GiB,{gpu}\n" for at in arrivals))
    return str(file)


def notes_of(workload: str, cluster: str = "1x8cpu/8GiB", warmup: int = 0) -> str:
    run = Run(workload=workload, strategy="spread", cluster=cluster, warmup=api.Duration(warmup), metrics=("tasks",))
    return " ".join(simulate(run).notes)


def test_a_note_names_the_resource_that_no_machine_has(tmp_path: Path) -> None:
    shared = write_tasks(tmp_path, "0s", gpu="0.5")
    assert "has gpu_any: in --cluster, write /gpu_0=1000/gpu_1=1000" in notes_of(shared, "1x8cpu/8GiB/gpu=4")
    assert "no machine" not in notes_of(shared, "1x8cpu/8GiB/gpu_0=1000/gpu_1=1000")
    whole = write_tasks(tmp_path, "0s", gpu="2")
    assert notes_of(whole).endswith("no machine has gpu: in --cluster, write /gpu=N")
    assert notes_of(whole, "1x8cpu/8GiB/gpu=1").endswith("(insufficient resources on 1 node)")


def test_the_first_line_says_that_most_tasks_fit_nowhere(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["ab", "--candidate", "binpack", "--seeds", "2", "--jobs", "1", "--cluster", "1x8cpu/8GiB", "--workload"]
    for gpu, is_said in (("1", True), ("0", False)):
        assert main([*words, write_tasks(tmp_path, "0s", "1s", gpu=gpu) + "?invalid=skip"]) == Exit.OK
        first = capsys.readouterr().out.splitlines()[0]
        assert first.endswith("since 100 % of the tasks fit on no machine.") == is_said


def test_a_late_first_arrival_is_named_with_the_step_that_removes_it(tmp_path: Path) -> None:
    late, step = write_tasks(tmp_path, "9h30m", "9h31m"), "| slice:9h30m-"
    assert f"`{step}`" in notes_of(late)
    with pytest.raises(api.InvalidSpec, match="slice:9h30m-"):
        window_length(late, 2)
    assert not notes_of(f"{late} {step}")
    assert window_length(f"{late} {step}", 2) == 31 * api.SECOND
    assert not notes_of(late, warmup=9 * api.HOUR)
