"""Simulated workloads: metrics, stored results, determinism and errors."""

import gzip
import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.api import SECOND, InvalidSpec, NotFound, Resources, seconds
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main
from swarmlab.laboratory.experiment.execution.results import load, save
from swarmlab.laboratory.experiment.meters.decision_log import DecisionLog
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.meters.run_metrics import ClusterSample
from swarmlab.laboratory.experiment.runs import Interrupted, Run, RunResult
from swarmlab.laboratory.experiment.simulate import simulate, simulate_trace
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, TaskKind, Trace, TraceMachine
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.studies.strategy_search.default_task import CLUSTER, WORKLOAD

SCENARIO = Path(__file__).resolve().parents[3] / "examples" / "scenarios" / "rejoin.yml"
GIB, CPU = 1 << 30, 10**9
#: Enough load for pending tasks and all kinds of decisions.
BUSY = Run(
    cluster="6x4cpu/8GiB",
    workload="poisson:rate=1/s,tasks=60,cpu=choice:1:2,lifetime=exponential:20s",
    strategy="random",
    metrics=("tasks",),  # Estimates of spare capacity take most of the time.
)


def a_trace(kinds: tuple[TaskKind, ...], *rows: tuple[int, int, int]) -> Trace:
    """Return a trace. Rows are (arrival in seconds, kind, lifetime in seconds or ENDLESS)."""
    at, kind, lifetime = (np.array(column, np.int64) for column in zip(*rows, strict=True))
    lifetime = np.where(lifetime == ENDLESS, ENDLESS, lifetime * SECOND)
    return Trace("made-up", kinds, at * SECOND, kind.astype(np.int32), lifetime, np.arange(len(at), dtype=np.int32))


def run_trace(run: Run, trace: Trace, machines: int, **more: Any) -> RunResult:
    made = [TraceMachine(name=f"w{number}", resources=Resources(4 * CPU, 4 * GIB)) for number in range(machines)]
    trace = replace(trace, machines=tuple(made))
    return simulate_trace(run, trace, Host.load(run.strategy, with_default_plugins(()), strict=True), **more)


def test_metrics_of_a_constant_load() -> None:
    """Three packed tasks of half a machine on three machines; a fourth one fits nowhere. Values are calculated."""
    half = TaskKind(name="half", resources=Resources(2 * CPU, GIB))
    huge = TaskKind(name="huge", resources=Resources(8 * CPU, GIB))
    trace = a_trace((half, huge), *((0, kind, ENDLESS) for kind in (0, 0, 0, 1)))
    run = Run(workload="steady", strategy="binpack", warmup=seconds(2), horizon=seconds(100))
    outcome = run_trace(run, trace, machines=3)
    found = {name: round(value, 4) for name, value in outcome.metrics.items() if name not in ADVISORY}
    assert found == {
        # 4, 2 and 0 of 4 CPUs; 2, 1 and 0 of 4 GiB.
        "allocation_cpu": 0.5,
        "allocation_memory": 0.25,
        "imbalance_cpu": 0.8165,
        "imbalance_memory": 0.8165,
        "imbalance_tasks": 0.8165,
        "peak_cpu": 2.0,
        "peak_memory": 2.0,
        "fairness_cpu": 0.6,
        "fairness_memory": 0.6,
        # Both kinds are typical. A quarter of the tasks fits nowhere; the others cannot use memory next to 4 used CPUs.
        "fragmentation_cpu": 0.125,
        "fragmentation_memory": 0.3125,
        "stranded_cpu": 0.0,
        "stranded_memory": 0.2222,
        "packing": 0.75,
        "nodes_used": 2.0,
        "tasks": 3.0,
        "waiting": 1.0,
        "unplaced": 0.0,
        "unfinished": 0.25,
        "rejected": 0.25,
        # No task arrived after the warm-up.
        "placed": 0.0,
        "pending_seconds_p50": 0.0,
        "pending_seconds_p90": 0.0,
        "pending_seconds_p99": 0.0,
        "moves": 0.0,
        "restarts": 0.0,
        "disruption": 0.0,
        # Two machines can hold the three tasks, and all three machines can hold six.
        "compaction": 0.6667,
        "inflation": 2.16,
    }
    [share, note] = outcome.notes
    assert share.startswith("Tasks that fit on no machine: 1, ")
    assert note.startswith("1 task of huge fits on no machine: no suitable node (insufficient resources on 3 nodes")
    assert len(outcome.heat) == 3
    assert len(outcome.at) == len(outcome.heat[0]) == len(outcome.series["tasks"]) == 300


def test_waiting_times_include_tasks_that_are_still_pending() -> None:
    """On one machine, the second task waits for the end of the first, and the third is still pending at the end."""
    full = TaskKind(name="full", resources=Resources(4 * CPU, GIB))
    trace = a_trace((full,), (0, 0, 20), (10, 0, 50), (30, 0, 50))
    outcome = run_trace(Run(workload="queue", strategy="spread", horizon=seconds(60)), trace, machines=1)
    waited = [outcome.metrics[f"pending_seconds_p{share}"] for share in (50, 99)]
    assert waited == [10, 30]
    assert (outcome.metrics["placed"], outcome.metrics["unplaced"]) == (2, pytest.approx(1 / 3))


def test_machines_start_late_and_shrink() -> None:
    """The second task waits for the second machine. The first one no longer fits, and stays pending."""
    full = TaskKind(name="full", resources=Resources(4 * CPU, GIB))
    trace = a_trace((full,), (0, 0, ENDLESS), (5, 0, ENDLESS))
    trace.machines = tuple(
        TraceMachine(name=f"w{number}", resources=Resources(4 * CPU, 4 * GIB)) for number in range(2)
    )
    trace.events = (
        MachineEvent(at=seconds(20), machine=1, event="start"),
        MachineEvent(at=seconds(60), machine=0, event="resize", resources=Resources(CPU, 4 * GIB)),
    )
    host = Host.load("spread", with_default_plugins(()), strict=True)
    outcome = simulate_trace(Run(workload="late", strategy="spread", horizon=seconds(100)), trace, host)
    assert {name: outcome.metrics[name] for name in ("placed", "restarts", "unplaced")} == {
        "placed": 2,
        "restarts": 1,
        "unplaced": pytest.approx(1 / 3),
    }
    assert outcome.metrics["pending_seconds_p50"] == 15
    run = Run(workload="late", strategy="spread", horizon=seconds(100), warmup=seconds(70))
    host = Host.load("spread", with_default_plugins(()), strict=True)
    outcome = simulate_trace(run, trace, host)
    assert (outcome.metrics["placed"], outcome.metrics["restarts"]) == (0, 0), (
        "all placements and restarts were during the warm-up"
    )


def test_log_does_not_depend_on_the_hash_seed(tmp_path: Path) -> None:
    """Processes with different hash seeds write the same log. Another seed of the run gives another log."""
    here = simulate(BUSY, log=tmp_path / "here")
    code = (
        "import sys, msgspec; from pathlib import Path; from swarmlab.laboratory.experiment.runs import Run;"
        "from swarmlab.laboratory.experiment.simulate import simulate;"
        "print(simulate(msgspec.json.decode(sys.argv[1], type=Run), log=Path(sys.argv[2])).log_sha256)"
    )
    there = tmp_path / "there.gz"
    output = subprocess.run(
        [sys.executable, "-c", code, msgspec.json.encode(BUSY).decode(), str(there)],
        env={**os.environ, "PYTHONHASHSEED": "4242"},
        capture_output=True,
        check=True,
        text=True,
    ).stdout
    assert output.strip() == here.log_sha256
    text = (tmp_path / "here").read_bytes()
    assert gzip.decompress(there.read_bytes()) == text
    assert hashlib.sha256(text).hexdigest() == here.log_sha256
    assert simulate(replace(BUSY, seed=1)).log_sha256 != here.log_sha256


def test_stored_results_are_read_unchanged(tmp_path: Path) -> None:
    """The manifest lists the scenario file as an input, and a large log is compressed."""
    log = tmp_path / "log"
    outcome = simulate(Run(workload=str(SCENARIO), strategy="rebalance", seed=5), log=log)
    assert (outcome.metrics["moves"], outcome.metrics["unmet"]) == (2, 0)
    log.write_bytes(log.read_bytes() * 200)
    save(outcome, tmp_path / "out", log)
    assert load(tmp_path / "out") == outcome
    assert sorted(path.name for path in (tmp_path / "out").iterdir()) == [
        "decisions.jsonl.gz",
        "heat.csv",
        "manifest.json",
        "metrics.csv",
        "node_ids.csv",
        "series.csv",
    ]
    manifest = json.loads((tmp_path / "out" / "manifest.json").read_text())
    assert manifest["inputs"] == {str(SCENARIO): hashlib.sha256(SCENARIO.read_bytes()).hexdigest()}
    assert (manifest["format"], manifest["run"]["seed"]) == (1, 5)


def test_missing_and_damaged_results_are_reported(tmp_path: Path) -> None:
    with pytest.raises(NotFound, match="no results found"):
        load(tmp_path)
    save(simulate(replace(BUSY, horizon=seconds(5))), tmp_path)
    (tmp_path / "metrics.csv").write_text("metric,value\ntasks,many\n")
    with pytest.raises(InvalidSpec, match="cannot read the results: could not convert string to float: 'many'"):
        load(tmp_path)


def test_interrupted_run_gives_partial_results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After Ctrl-C, the command stores the metrics so far and returns the exit code of interrupted programs."""

    def progress(share: float) -> None:
        if share >= 0.5:
            raise KeyboardInterrupt

    with pytest.raises(Interrupted) as caught:
        simulate(BUSY, progress=progress)
    outcome = caught.value.outcome
    assert 0.5 <= outcome.done < 0.52
    assert 100 < len(outcome.at) < 200

    # Ctrl-C may also interrupt a sample.
    readings = iter(range(1000))

    def moment(*fields: Any, **named: Any) -> ClusterSample:
        if next(readings) == 100:
            raise KeyboardInterrupt
        return ClusterSample(*fields, **named)

    with monkeypatch.context() as patched:
        patched.setattr("swarmlab.laboratory.experiment.meters.run_metrics.ClusterSample", moment)
        with pytest.raises(Interrupted) as caught:
            simulate(BUSY)
    assert len(caught.value.outcome.at) == len(caught.value.outcome.heat[0]) == 100

    def interrupted(*_: object, **__: object) -> RunResult:
        raise Interrupted(outcome)

    monkeypatch.setattr("swarmlab.laboratory.experiment.simulate.simulate_with_host", interrupted)
    words = ["--workload", BUSY.workload, "--cluster", BUSY.cluster, "--output", str(tmp_path / "out")]
    assert main(["sim", "run", *words]) == Exit.INTERRUPTED
    assert load(tmp_path / "out").done == outcome.done


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["--workload", "poisson:rate=1/s"], Exit.INVALID, "has no machines, wanted: a cluster such as"),
        (["--workload", "poisson:rat=1/s", "--cluster", "1x1cpu/1GiB"], Exit.INVALID, "unknown setting 'rat'"),
        (["--workload", "none.csv", "--cluster", "1x1cpu/1GiB"], Exit.NOT_FOUND, "none.csv: no such file"),
        (["--workload", "poisson:tasks=1", "--cluster", "-3x1cpu/1GiB"], Exit.NOT_FOUND, "-3x1cpu/1GiB: no such file"),
        (
            ["--workload", "poisson:tasks=1", "--cluster", "1x1cpu/1GiB", "--warmup", "1h"],
            Exit.INVALID,
            "the warm-up is 3600 s, wanted: 0 or more, and less than the run of",
        ),
        (["--workload", str(SCENARIO), "--cluster", "1x1cpu/1GiB"], Exit.INVALID, "a scenario has its own cluster"),
        (["--scenario", str(SCENARIO), "--cluster", "1x1cpu/1GiB"], Exit.USAGE, "--cluster needs --workload"),
        (["--scenario", str(SCENARIO), "--workload", "x"], Exit.USAGE, "cannot be combined"),
        (["--workload", "poisson", "--log", "l", "--output", "o"], Exit.USAGE, "--log and --output cannot be combined"),
        (["--workload", "poisson", "--log", "/no/such/log"], Exit.STATE, "--log: /no/such/log: its directory does not"),
    ],
)
def test_invalid_options_are_reported(
    words: list[str], code: Exit, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["sim", "run", *words]) == code
    assert message in capsys.readouterr().err


def test_a_log_is_compressed_in_any_case_of_its_suffix(tmp_path: Path) -> None:
    outcome = simulate(BUSY, log=tmp_path / "log.GZ")
    save(outcome, tmp_path / "out", tmp_path / "log.GZ")
    lines = gzip.decompress((tmp_path / "out" / "decisions.jsonl.gz").read_bytes())
    assert hashlib.sha256(lines).hexdigest() == outcome.log_sha256


def test_log_hashes_its_lines() -> None:
    log = DecisionLog()
    log(seconds(1), "scheduler", "placed", {"tasks": 1})
    line = b'{"at":1000000000,"component":"scheduler","event":"placed","tasks":1}\n'
    assert log.sha256 == hashlib.sha256(line).hexdigest()


def test_nodes_that_join_get_rows_of_the_heat_map() -> None:
    """Their rows are empty until then, and the earlier nodes keep theirs."""
    outcome = simulate(Run(workload=str(SCENARIO.with_name("two-join.yml")), strategy="rebalance"))
    before = next(place for place, at in enumerate(outcome.at) if at > 15)
    assert [row[before] for row in outcome.heat] == [4, 4, 4, 0, 0]
    assert sorted(row[-1] for row in outcome.heat) == [2, 2, 2, 3, 3]


def test_a_run_without_all_series_has_the_same_values_for_the_others() -> None:
    run = Run(workload=WORKLOAD, cluster=CLUSTER, strategy="best-fit", metrics=("waiting",))
    whole, part = simulate(run), simulate(replace(run, all_series=False))
    assert {"waiting", "allocation_gpu", "fragmentation_gpu"} <= set(part.series) < set(whole.series)
    assert part.series == {name: whole.series[name] for name in part.series}
    assert part.log_sha256 == whole.log_sha256
