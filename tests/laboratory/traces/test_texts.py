"""Generators, steps, machine shapes, our own file formats, and the texts of docs/guides/workloads.md."""

import hashlib
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.command_line import run_command

from swarmlab.api import HOUR, MINUTE, SECOND, InvalidSpec, Resources, generic_amount
from swarmlab.laboratory.traces import ENDLESS, MachineEvent, Trace, TraceMachine
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.detection import FORMATS
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.generation.distributions import LAWS
from swarmlab.laboratory.traces.generation.generators import GENERATORS
from swarmlab.laboratory.traces.sources import open_machines, open_trace
from swarmlab.laboratory.traces.steps.transforms import STEPS


def digest(trace: Trace) -> str:
    """Return a digest of everything that affects a run."""
    columns = (trace.at, trace.kind, trace.lifetime, trace.batch)
    words = repr((trace.kinds, trace.machines, trace.events)).replace(", image='', rules=None", "").encode()
    return hashlib.sha256(b"".join(column.astype("<i8").tobytes() for column in columns) + words).hexdigest()[:16]


def check_trace(trace: Trace) -> None:
    """Check the invariants of every trace."""
    assert np.all(np.diff(trace.at) >= 0)
    assert np.all(np.isin(np.diff(trace.batch, prepend=0), (0, 1)))
    assert np.all((trace.lifetime > 0) | (trace.lifetime == ENDLESS))
    assert set(trace.kind.tolist()) == set(range(len(trace.kinds)))
    assert len({kind.name for kind in trace.kinds}) == len(trace.kinds)
    assert list(trace.events) == sorted(trace.events, key=lambda event: event.at)


# Generators


@pytest.mark.parametrize(
    ("text", "tasks", "kinds", "wanted"),
    [
        ("poisson:rate=5/s,lifetime=10m,tasks=10k", 10_000, 1, "5bc8984d32b94dc7"),
        (
            "poisson:tasks=500,cpu=lognormal:1:2,memory=4GiB/cpu,batch=uniform:1:9,services=20",
            500,
            19,
            "6bee42f3ad59054d",
        ),
        ("diurnal:rate=100/h,span=3d,cpu=pareto:0.25:1.2,memory=choice:1GiB:2GiB", 7_214, 70, "77473ee5a2d96059"),
        ("bursts:tasks=2k,lifetime=lognormal:5m:2", 2_000, 1, "6ae440231f376cda"),
        ("services:count=50,replicas=pareto:1:1,generic=gpu=1,max-per-node=2,within=1h", 284, 50, "5cdd9ea9e3d8f53d"),
    ],
)
def test_same_text_and_seed_give_the_same_trace(text: str, tasks: int, kinds: int, wanted: str) -> None:
    trace = open_trace(text, seed=7)
    check_trace(trace)
    assert (len(trace), len(trace.kinds), digest(trace)) == (tasks, kinds, wanted)
    assert digest(open_trace(text, seed=8)) != wanted


def test_arrivals_have_the_wanted_rate() -> None:
    at = open_trace("poisson:rate=5/s,span=10h").at
    assert len(at) == pytest.approx(180_000, rel=0.01)
    gaps = np.diff(at) / SECOND
    assert (gaps.mean(), gaps.std()) == (pytest.approx(0.2, rel=0.01), pytest.approx(0.2, rel=0.01))
    hours = np.bincount(open_trace("diurnal:rate=1/s,span=10d,swing=0.8").at // HOUR % 24)
    assert hours[[0, 6, 12, 18]] / 36_000 == pytest.approx([0.2, 1.1, 1.8, 0.9], abs=0.05)
    bursts = open_trace("bursts:every=1h,size=50,width=0,span=100d")
    assert len(bursts) / 50 == pytest.approx(2_400, rel=0.05)
    assert np.all(np.bincount(bursts.batch) == 50)


@pytest.mark.parametrize(
    ("distribution", "mean", "median"),
    [
        ("10m", 600, 600),
        ("exponential:10m", 600, 416),
        ("uniform:0.5m:9.5m", 300, 300),
        ("lognormal:2m:1", 198, 120),
        ("pareto:1m:3", 90, 75.6),
        ("choice:1m:2m:6m", 180, 120),
    ],
)
def test_distributions_have_their_mean_and_median(distribution: str, mean: float, median: float) -> None:
    lifetimes = open_trace(f"poisson:tasks=200k,lifetime={distribution}").lifetime / SECOND
    assert (lifetimes.mean(), np.median(lifetimes)) == (pytest.approx(mean, rel=0.02), pytest.approx(median, rel=0.02))


# Steps

#: Batches of several tasks, some of them endless, on machines with failures.
BASE = (
    "poisson:tasks=400,rate=1/m,batch=uniform:1:6,lifetime=1h + services:count=5,within=2h"
    " | machines:8x4cpu/8GiB@rack=r1..r2 | failures:mtbf=1h,mttr=10m,by=rack"
)


def sizes(trace: Trace) -> list[int]:
    return np.bincount(trace.batch).tolist()


@settings(max_examples=3)
@given(share=st.integers(0, 100), seed=st.integers(0, 9))
def test_thin_keeps_whole_batches_and_inflate_repeats_them(share: int, seed: int) -> None:
    trace = open_trace(BASE, seed)
    thin = open_trace(f"{BASE} | thin:{share / 100}", seed)
    check_trace(thin)
    assert len(sizes(thin)) == round(share / 100 * len(sizes(trace)))
    left = list(zip(trace.at.tolist(), trace.kind.tolist(), strict=True))
    assert all((at, trace.kinds.index(thin.kinds[kind])) in left for at, kind in zip(thin.at, thin.kind, strict=True))
    more = open_trace(f"{BASE} | inflate:{1 + share / 100},within=5m", seed)
    check_trace(more)
    assert len(sizes(more)) == round((1 + share / 100) * len(sizes(trace)))
    assert len(open_trace(f"{BASE} | inflate:3", seed)) == 3 * len(trace)


@settings(max_examples=3)
@given(cut=st.integers(1, 200), seed=st.integers(0, 9))
def test_two_slices_contain_the_whole_trace(cut: int, seed: int) -> None:
    whole = open_trace(BASE, seed)
    first, rest = (open_trace(f"{BASE} | slice:{when}", seed) for when in (f"0-{cut}m", f"{cut}m-"))
    for part in (first, rest):
        check_trace(part)
    assert [*first.at, *(rest.at + cut * MINUTE)] == whole.at.tolist()
    assert sizes(first) + sizes(rest) == sizes(whole)
    # With running=keep, the second slice also has the tasks that run at the cut.
    ends = np.where(whole.lifetime == ENDLESS, np.iinfo(np.int64).max, whole.at + whole.lifetime)
    running = int(((whole.at < cut * MINUTE) & (ends > cut * MINUTE)).sum())
    assert len(open_trace(f"{BASE} | slice:{cut}m-,running=keep", seed)) == len(rest) + running
    assert machines_up(whole, cut * MINUTE) == machines_up(rest, 0)


def machines_up(trace: Trace, at: int) -> set[int]:
    """Return the machines that run just after `at`."""
    up = dict.fromkeys(range(len(trace.machines)), True)
    first = {event.machine: event.event for event in reversed(trace.events)}
    up |= {place: event != "start" for place, event in first.items()}
    up |= {event.machine: event.event == "start" for event in trace.events if event.at < at or event.at == at == 0}
    return {place for place, running in up.items() if running}


def test_scale_changes_times_lifetimes_and_sizes() -> None:
    trace = open_trace(BASE)
    half = open_trace(f"{BASE} | scale:0.5")
    assert np.abs(half.at - trace.at / 2).max() <= 1
    assert set(half.lifetime.tolist()) == {ENDLESS, HOUR // 2}
    assert [round(event.at / 2) for event in trace.events] == [event.at for event in half.events]
    dense = open_trace(f"{BASE} | scale:arrivals=0.5,lifetime=2,size=1.5")
    assert (dense.at.tolist(), set(dense.lifetime.tolist())) == (half.at.tolist(), {ENDLESS, 2 * HOUR})
    assert {kind.resources for kind in dense.kinds} == {Resources(1_500_000_000, 3 << 30)}
    assert set(open_trace(f"{BASE} | lifetimes:5m").lifetime.tolist()) == {5 * MINUTE}
    assert len(open_trace(f"{BASE} | first:7")) == 7
    late = (
        open_trace("poisson:tasks=50,batch=3,rate=1/h | jitter:10m").at
        - open_trace("poisson:tasks=50,batch=3,rate=1/h").at
    )
    assert 0 <= late.min() < late.max() <= 10 * MINUTE


def test_racks_fail_together_with_the_wanted_rate() -> None:
    trace = open_trace(
        "poisson:tasks=1 | machines:20x1cpu/1g@rack=r01..r10 | failures:mtbf=9h,mttr=1h,by=rack,span=1000d"
    )
    stops = [event for event in trace.events if event.event == "stop"]
    assert len(stops) == pytest.approx(20 * 2_400, rel=0.05)
    assert {event.machine for event in stops if event.at == stops[0].at} == {stops[0].machine, stops[0].machine + 10}


# Machines


def test_shapes_name_machines_with_resources_and_labels() -> None:
    machines, _ = open_machines("2x16cpu/64GiB/gpu=4/fpga=1@zone=a,rack=r09..r10+1x0.5cpu/512m")
    big = Resources(16 * SECOND, 64 << 30, (generic_amount("fpga", 1), generic_amount("gpu", 4)))
    assert machines == (
        TraceMachine(name="node-1", resources=big, labels={"zone": "a", "rack": "r09"}),
        TraceMachine(name="node-2", resources=big, labels={"zone": "a", "rack": "r10"}),
        TraceMachine(name="node-3", resources=Resources(SECOND // 2, 512 << 20)),
    )
    assert open_machines(f"{BASE}")[0][0].labels == {"rack": "r1"}


def test_machines_that_never_run_are_left_out(tmp_path: Path) -> None:
    (tmp_path / "machines.csv").write_text("name,cpus,memory\na,1,1GiB\nb,1,1GiB\nc,1,1GiB\n")
    (tmp_path / "events.csv").write_text("at,machine,event\n0,a,stop\n0,b,stop\n5,b,start\n5,c,stop\n")
    machines, notes = open_machines(str(tmp_path))
    assert [machine.name for machine in machines] == ["b", "c"]
    assert notes == [f"{tmp_path}: machines that are down or drained are left out: a"]
    (tmp_path / "events.csv").write_text("at,machine,event\n0,a,stop\n0,b,stop\n0,c,stop\n")
    with pytest.raises(InvalidSpec, match="none of the 3 machines runs"):
        open_machines(str(tmp_path))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("10", "wanted: NUMBERxCPUScpu/MEMORY"),
        ("0x1cpu/1g", "0 machines, wanted: from 1"),
        ("2x1cpu/1g@rack=r5..r1", "wanted: a series such as r1..r10"),
        ("poisson", "'poisson' has no machines"),
    ],
)
def test_invalid_machines_are_rejected(text: str, message: str) -> None:
    with pytest.raises(InvalidSpec, match=message):
        open_machines(text)


# Syntax of sources and steps


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no source, wanted: a file"),
        ("poison", r"'poison' is no file, format or generator, wanted: one of .*; did you mean 'poisson'\?$"),
        ("openb | first:5", "'openb' is a format, wanted: the path of a file or directory, or openb:PATH"),
        ("poisson:rate=5", "poisson: rate is '5', wanted: a rate such as 5/s"),
        ("poisson:rat=5/s", r"poisson: unknown setting 'rat', wanted: .*; did you mean 'rate'\?$"),
        ("poisson:tasks=1,tasks=2", "tasks is given twice"),
        ("poisson:lifetime=pareto:5m", "wanted: pareto:LEAST:ALPHA"),
        ("poisson:rate=1000000/s,span=100d", "more than 20000000 tasks"),
        ("poisson:rate=1/d,tasks=1M", "poisson: a time of .* years, wanted: at most 100"),
        ("poisson | scale:1000000 | scale:1000000", "scale: a time of .* years, wanted: at most 100"),
        (f"{'x' * 300}", "is no file, format or generator"),
        ("poisson | slcie:1h-", r"unknown transform 'slcie', wanted: one of .*; did you mean 'slice'\?$"),
        ("poisson | slice", "slice: no when, wanted: FROM-TO"),
        ("poisson | slice:2h-1h", "wanted: FROM-TO .* the earlier first"),
        ("poisson | inflate:0.5", "factor is 0.5, wanted: at least 1"),
        ("poisson | failures", "the workload has no machines"),
        ("services | machines:1x1cpu/1g + poisson | machines:1x1cpu/1g + services | thin:2", "share is '2'"),
    ],
)
def test_invalid_text_is_rejected_with_the_expected_form(text: str, message: str) -> None:
    with pytest.raises(InvalidSpec, match=message):
        open_trace(text)


def test_joined_workloads_keep_services_apart() -> None:
    trace = open_trace(
        "services:count=2 + services:count=2,cpu=4 + poisson:tasks=5 + poisson:tasks=5,cpu=2 + poisson:tasks=5"
    )
    assert Counter(trace.kinds[kind].name for kind in trace.kind) == {
        **dict.fromkeys(("task-1", "task-2", "task-1-2", "task-2-2"), 3),
        "task-1cpu-2GiB": 10,
        "task-2cpu-2GiB": 5,
    }


# Our own file formats


@pytest.mark.parametrize("name", ["trace.json", "trace.json.gz", "folder"])
def test_written_trace_is_read_unchanged(name: str, tmp_path: Path) -> None:
    text = f"{BASE} + poisson:tasks=9,generic=gpu=1,constraint=node.labels.rack==r1,max-per-node=3,cpu=0.1"
    trace, path = open_trace(text), tmp_path / name
    resize = MachineEvent(at=trace.span, machine=3, event="resize", resources=Resources(SECOND, 1 << 30))  # type: ignore[arg-type]
    trace.events = (*trace.events, resize)
    write = write_csv if name == "folder" else write_json
    write(trace, path)
    found = open_trace(str(path))
    assert (found.kinds, found.machines, found.events) == (trace.kinds, trace.machines, trace.events)
    assert digest(found) == digest(trace)
    if name != "folder":
        write_json(trace, tmp_path / f"again-{name}")
        assert (tmp_path / f"again-{name}").read_bytes() == path.read_bytes()


# The documentation


def test_page_has_all_names_and_its_command_lists_all_settings() -> None:
    docs = Path(__file__).parents[3] / "docs"
    page = (docs / "guides/workloads.md").read_text() + (docs / "reference/generators-and-transforms.md").read_text()
    listing = " ".join(run_command(["trace", "generate"]).out.split())
    for owner, known in (*GENERATORS.items(), *STEPS.items()):
        assert f"`{owner}`" in page
        for setting in known.settings:
            default = "required" if setting.default is None else setting.default
            assert " ".join(filter(None, (setting.name, default, setting.what))) in listing, f"{owner}: {setting.name}"
    assert [name for name in (*FORMATS, *LAWS) if f"`{name}" not in page] == []


def test_examples_of_the_page_are_valid(tmp_path: Path) -> None:
    docs = Path(__file__).parents[3] / "docs"
    page = (docs / "guides/workloads.md").read_text() + (docs / "reference/trace-formats.md").read_text()
    files = dict(re.findall(r"^```\w+ (example.json|tasks.csv)\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert [len(open_trace(str(tmp_path / name))) for name in ("example.json", "tasks.csv")] == [2, 4]
    shapes = re.findall(r"^    ([0-9]+x[0-9]\S+)$", page, re.MULTILINE)
    assert [len(open_machines(shape)[0]) for shape in shapes] == [3, 9200]
    assert open_trace("poisson | machines:100x16cpu/64GiB@rack=r1..r10 | failures:mtbf=90d,mttr=2h,by=rack").machines
    assert len(open_trace("services:count=200,replicas=pareto:1:1.2 + poisson:rate=3/s,cpu=0.5 | inflate:1.3")) > 13_000


def test_a_generated_workload_loads_no_reader_of_files() -> None:
    """Neither the readers of trace formats nor disk storage, which recordings need."""
    script = """
import sys
from swarmlab.laboratory.traces.sources import open_machines, open_trace
open_trace("poisson:tasks=5")
open_machines("3x1cpu/1GiB")
unneeded = "swarmlab.edges", "swarmlab.laboratory.traces.formats.detection"
print([name for name in sys.modules if name.startswith(unneeded)])
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=60, check=False)
    assert (done.stdout, done.stderr) == ("[]\n", "")


def test_a_simulation_of_a_file_loads_no_code_of_a_real_node(tmp_path) -> None:
    """Raft and certificates take a fifth of a short run."""
    (tmp_path / "tasks.csv").write_text("arrival,lifetime,cpus\n0,5,1\n")
    script = """
import sys
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
simulate(Run(workload="tasks.csv", strategy="spread", cluster="3x1cpu/1GiB"))
print([name for name in ("cryptography", "swarmlab.control_plane.raft") if name in sys.modules])
"""
    done = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("[]\n", "")
