"""Input past a limit is refused before it takes the memory, and input at the limit is accepted."""

import tracemalloc

import pytest

from swarmlab import api
from swarmlab.cli.laboratory.ab import sweeps
from swarmlab.cli.main import build_call, main
from swarmlab.formats.notation.errors import UsageError
from swarmlab.laboratory.traces.generation import generators
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.steps import job_groups
from swarmlab.sim import load_scenario

MIB = 1 << 20


@pytest.fixture
def little_memory():
    open_trace("poisson:tasks=1 | first:1")  # Imports do not count.
    tracemalloc.start()
    yield
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 20 * MIB


@pytest.mark.parametrize(
    ("workload", "message"),
    [
        ("poisson:tasks=21 | inflate:1000000", "inflate: 21,000,000 tasks or more, wanted: at most 20,000,000"),
        ("poisson:tasks=1 | inflate:2,within=36500d", "inflate: a time of 100 years"),
        ("poisson:tasks=1 | jitter:36500d", "jitter: a time of 100 years"),
        ("poisson:tasks=1 | machines:1x1cpu/1GiB | failures:span=36501d", "failures: a time of 100 years"),
        ("bursts:width=36500d", "bursts: a time of 100 years"),
        ("services:within=36501d", "services: a time of 100 years"),
        ("poisson:tasks=21M", "poisson: 21,000,000 tasks or more"),
        ("diurnal:tasks=21M,span=1000d", "diurnal: more than 20000000 tasks within the span"),
        ("poisson:span=1h,batch=10k", "poisson: 20,000,001 tasks or more"),
        ("bursts:span=1d,size=999999999999M", "bursts: 20,000,001 tasks or more"),
        ("poisson:tasks=1,services=2M", "poisson: 2,000,000 services, wanted: at most 1,000,000"),
        ("services:count=19M,replicas=1", "services: 19,000,000 services"),
        ("services:count=10,replicas=999999999999M", "services: 200,000,010 tasks or more"),
    ],
)
def test_a_workload_is_refused_early(workload, message, little_memory):
    with pytest.raises(api.InvalidSpec, match=message):
        open_trace(workload)


@pytest.mark.parametrize(
    ("workload", "tasks"),
    [
        ("poisson:tasks=100,batch=1M", 100),
        ("poisson:tasks=30M,rate=1/d,span=1s,batch=1k", 0),
        ("poisson:tasks=1 | machines:2x1cpu/1GiB@rack=r1..r1000000", 1),
    ],
)
def test_what_a_workload_leaves_out_takes_no_memory(workload, tasks, little_memory):
    assert len(open_trace(workload)) == tasks


@pytest.mark.parametrize(
    ("workload", "most"),
    [
        ("poisson:tasks={}", 12),
        ("poisson:tasks={},span=1h", 12),
        ("poisson:tasks=4 | inflate:{}", 3),
        ("poisson:tasks=4 + poisson:tasks={}", 8),
        ("services:count={},replicas=1", 5),
        ("poisson:tasks=1,services={}", 5),
        ("poisson:tasks=8 | jobs | workflows:size=4,needs={}", 2),
        ("poisson:tasks=8 | jobs | workflows:size=4,needs=3,width={}", 2),
    ],
)
def test_a_limit_is_exact(workload, most, monkeypatch):
    monkeypatch.setattr(generators, "MAX_TASKS", 12)
    monkeypatch.setattr(generators, "MAX_SERVICES", 5)
    monkeypatch.setattr(job_groups, "MAX_DEPENDENCIES", 10)
    assert len(open_trace(workload.format(most)))
    with pytest.raises(api.InvalidSpec, match=r"wanted: (at most|fewer)"):
        open_trace(workload.format(most + 1))


def test_a_large_source_may_be_joined_with_machines(tmp_path, monkeypatch):
    assert main(["trace", "generate", "poisson:tasks=3", str(tasks := tmp_path / "tasks.json")]) == 0
    (machines := tmp_path / "machines.csv").write_text("name,cpus,memory\nm,4,8GiB\n")
    monkeypatch.setattr(generators, "MAX_TASKS", 2)
    assert len(open_trace(f"{tasks} + {machines}")) == len(open_trace(f"{machines} + {tasks}")) == 3


@pytest.mark.parametrize(
    ("text", "most", "message"),
    [
        ("nodes: [{name: w, count: %d}]\nuntil: 1s", 100_000, "100,001 nodes, wanted at most 100,000"),
        ("nodes: [{name: w}]\nuntil: %dh", 8760, "until: 8761h, wanted at most 8760h; or simulate a workload"),
        ("nodes: [{name: w, count: 100}]\nuntil: %ds\nheartbeat: 1s", 1_000_000, "100,000,100 heartbeats"),
        ("nodes: [{name: w, count: 100}]\nuntil: %ds\nheartbeat: 0s", 5_000_000, "100,000,020 heartbeats"),
        ("nodes: [{name: w}]\nuntil: 1m\nevents: [{at: 1s, flap: w, times: %d}]", 100_000, "times: 100,001, wanted"),
        ("nodes: [{name: w}]\nuntil: 1m\nmanagers: 3\nload: {clients: %d, until: 1s}", 100_000, "clients: 100,001"),
    ],
)
def test_a_scenario_is_refused_before_it_runs(text, most, message, tmp_path):
    file = tmp_path / "large.yml"
    file.write_text(text % most)
    load_scenario(file)
    file.write_text(text % (most + 1))
    with pytest.raises(api.InvalidSpec, match=message):
        load_scenario(file)


@pytest.mark.parametrize(
    "flag", ["workload", "candidate", "candidate-rebalance", "candidate-queue", "candidate-cluster"]
)
def test_a_sweep_has_a_limit(flag):
    axes = [f"--sweep={key}=0,1,2,3,4,5,6,7,8,9" for key in "abcd"] + ["--workload=a"] * (flag != "workload")
    assert len(sweeps.parameter_points(build_call(["ab", *axes, f"--{flag}=a"]).options)) == 10_000
    with pytest.raises(UsageError, match=r"20,000 combinations .* at most 10,000"):
        sweeps.swept_workloads(build_call(["ab", *axes, f"--{flag}=a", f"--{flag}=b"]).options)


@pytest.mark.parametrize(
    "line", ["sim soak --seeds", "bench scheduler --nodes", "bench scheduler --tasks", "bench raft --managers"]
)
def test_a_flag_has_a_limit(line):
    with pytest.raises(UsageError, match="20000001"):
        build_call([*line.split(), "20000001"])
