"""Reports read the results of runs, and both flags of `sim run` play a scenario in the same way."""

import json
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory.experiment import scenario_run
from swarmlab.laboratory.experiment import simulate as simulation
from swarmlab.laboratory.experiment.execution.results import load
from swarmlab.laboratory.experiment.meters.arm_recorder import SAMPLES
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.players import player
from swarmlab.laboratory.experiment.runs import Run

REJOIN = str(Path(__file__).resolve().parents[3] / "examples" / "scenarios" / "rejoin.yml")
#: Tasks wait at times, so a further event in the simulation would change its decisions.
TASKS = "poisson:rate=0.5/s,span=1m,lifetime=exponential:40s,cpu=choice:0.5:1:2"


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "matplotlib", None)


@pytest.mark.parametrize(
    ("words", "cluster", "picture"),
    [
        (["--workload", REJOIN], "SimCluster", "<iframe"),
        pytest.param(
            ["--workload", TASKS, "--cluster", "2x4cpu/16GiB"], "VirtualCluster", "<iframe", marks=pytest.mark.long
        ),
        pytest.param(
            ["--workload", f"{TASKS} | jobs", "--cluster", "1x4cpu/16GiB", "--queue=fcfs"],
            "PoolCluster",
            "class=gantt",
            marks=pytest.mark.long,
        ),
    ],
)
def test_ab_simulates_each_arm_and_seed_once(words, cluster, picture, monkeypatch):
    runs, create = [], player.RunMetrics

    def count(run, observed, *more, **named):
        runs.append((run.strategy, run.seed, type(observed).__name__))
        return create(run, observed, *more, **named)

    for module in scenario_run, player:
        monkeypatch.setattr(module, "RunMetrics", count)
    flags = "--candidate binpack --seeds 2 --jobs 1 --report-only --grafana --html page"
    assert run_command(["ab", *words, *flags.split()]).code == 0
    assert sorted(runs) == [(arm, seed, cluster) for arm in ("binpack", "spread") for seed in (1, 2)]
    assert "<div class=plot><svg" in Path("page").read_text(), "it needs no matplotlib"
    assert picture in Path("page").read_text()


@pytest.mark.parametrize(("workload", "cluster"), [(TASKS, "2x4cpu/16GiB"), (REJOIN, "")])
def test_samples_and_scene_change_nothing_else(workload, cluster):
    run = Run(workload=workload, cluster=cluster, strategy="rebalance", warmup=api.seconds(10))
    plain, recorded = simulation.simulate(run), simulation.simulate(replace(run, samples=True, scene=True))
    assert recorded.samples
    assert recorded.scene.json
    metrics = {name: (plain if name in ADVISORY else recorded).metrics[name] for name in recorded.metrics}
    without_recordings = replace(recorded, samples=(), outages=(), scene=None, metrics=metrics)
    assert replace(without_recordings, run=replace(recorded.run, samples=False, scene=False)) == plain


def test_a_scene_that_is_too_large_does_not_end_its_run(monkeypatch):
    monkeypatch.setattr("swarmlab.laboratory.experiment.meters.scene_observer.MAX_CHANGES", 0)
    result = simulation.simulate(Run(workload=TASKS, cluster="2x4cpu/16GiB", strategy="spread", scene=True))
    assert result.scene.refusal.endswith("at most 0 changes, and this run begins with more")


def test_a_run_far_beyond_its_planned_end_has_few_samples_and_a_steady_progress():
    Path("jobs.csv").write_text("job,arrival,lifetime,cpus\n" + "".join(f"{job},0,600,1\n" for job in range(10)))
    run, shares = Run(workload="jobs.csv", cluster="1x1cpu/8GiB", strategy="spread", queue="fcfs", samples=True), []
    assert SAMPLES <= len(simulation.simulate(run, progress=shares.append).samples) <= 2 * SAMPLES + 1
    assert list(dict.fromkeys(shares)) == [*(started / 10 for started in range(1, 10)), 0.995, 1.0]


def test_both_flags_play_a_scenario_alike():
    for flag in ("scenario", "workload"):
        words = f"--strategy rebalance --seed 3 --plugin zone --output {flag} --html {flag}.html".split()
        assert run_command(["sim", "run", f"--{flag}", REJOIN, *words]).code == 0
        assert load(Path(flag)).run.plugins == ("zone",)
    for file in ("{}/decisions.jsonl", "{}/heat.csv", "{}.html"):
        assert Path(file.format("scenario")).read_text() == Path(file.format("workload")).read_text()


def test_a_plugin_can_make_a_scenario_fail():
    Path("closed.py").write_text(
        "from swarmlab.plugin import *\n@hookimpl\ndef swarmlab_filter(nodes):\n"
        "    return Refusals(nodes.ready, 'closed')\n"
    )
    result = run_command(["sim", "run", "--scenario", REJOIN, "--plugin", "./closed.py", "--debug", "-o", "json"])
    assert result.code == 1, result.err
    assert json.loads(result.out)["failures"]
