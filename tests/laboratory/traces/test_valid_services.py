"""Each importer gives services that a cluster accepts, and the public samples run."""

import gzip
from itertools import islice

import numpy as np
import pytest

from swarmlab import api
from swarmlab.api.validation import check_service_spec
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory.experiment.players.trace_objects import service_spec
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import NO_JOB, is_service, with_columns

REAL = find_data()
MACHINES = "2x128cpu/1024GiB/gpu=8"


def count_placed(workload, cluster=MACHINES, trace=None, **more):
    run = Run(workload=workload, cluster=cluster, strategy="spread", metrics=("placed",), **more)
    return simulate(run, trace=trace).metrics["placed"]


@pytest.mark.parametrize(
    ("rows", "names"),
    [
        (["shop.web,1,1GiB", "shop web,1,1GiB", "shop_web,1,1GiB"], ["shop_web-2", "shop_web-3", "shop_web"]),
        (["Web,1,1GiB", "web,1,1GiB"], ["Web", "web-2"]),
        ([f"{'x' * 70}{end},1,1GiB" for end in "ab"], ["x" * 53, "x" * 53 + "-2"]),
        (["网页,1,1GiB", "-a-,1,1GiB"], ["service", "a"]),
        (["tiny,0.0001,1MiB"], ["tiny"]),
    ],
)
def test_the_services_of_a_table_run(tmp_path, rows, names):
    file = tmp_path / "tasks.csv"
    file.write_text("\n".join(["arrival,service,cpus,memory", *(f"0,{row}" for row in rows)]))
    trace = open_trace(str(file))
    assert [kind.name for kind in trace.kinds] == names
    assert any(note.startswith("services ") for note in trace.about["notes"])
    assert count_placed(str(file)) == len(rows)


def test_the_services_of_a_generator_run():
    assert count_placed("poisson:rate=1/s,tasks=2,cpu=0.5,max-per-node=1") == 2


def test_only_a_kind_that_becomes_a_service_is_renamed(tmp_path):
    file = tmp_path / "tasks.csv"
    file.write_text("arrival,cpus,memory,max_replicas\n0,0.5,1GiB,1\n0,1.5,1GiB,\n")
    assert [kind.name for kind in open_trace(str(file)).kinds] == ["0_5cpu-1GiB", "1.5cpu-1GiB"]


#: {files of the public data, with their settings: the machines for them; empty: their own}
SAMPLES = {
    "google2011_sample": "",
    "azure_v1_vm": MACHINES,
    "alibaba/gpu_v2025_dlrm_instances.csv.gz": " + ".join(f"{MACHINES}/rdma=100@role={role}" for role in ("CN", "HN")),
    "openb/openb_pod_list_*.csv": "",
    "queues/*.swf.gz?per=job": "",
    "queues/itp06.csv.gz": MACHINES,
    "swf/[Nl]*.swf": "",
    "swf/CTC*.swf": "512x1cpu/1024GiB",
}


@pytest.fixture
def real():
    if not REAL.is_dir():
        pytest.skip(f"{REAL}: no public traces found; set SWARMLAB_DATA to their folder")
    return REAL


@pytest.mark.parametrize(("sample", "cluster"), SAMPLES.items(), ids=SAMPLES)
def test_each_public_sample_runs(real, sample, cluster):
    """All its services are valid, and its first tasks run for an hour. Whole logs would take minutes."""
    pattern, sign, settings = sample.partition("?")
    files = sorted(real.glob(pattern))
    assert files
    for file in files:
        trace = open_trace(f"{file}{sign}{settings}")
        for place in np.unique(trace.kind[trace.job == NO_JOB]).tolist():
            if is_service(trace.kinds[place]):
                check_service_spec(service_spec(trace.kinds[place], 1))
        is_whole = file.name == "google2011_sample"
        first = trace if is_whole else with_columns(trace, tasks=np.flatnonzero(trace.batch < 20))
        assert count_placed(str(file), cluster, first, horizon=int(first.at[0]) + api.HOUR) > 0, file


def test_the_day_of_planetlab_runs(real, tmp_path):
    """The sample has a row for each of the published files."""
    with gzip.open(real / "usage/planetlab-20110303.csv.gz", "rt") as rows:
        for number, row in enumerate(islice(rows, 20)):
            (tmp_path / f"planet{number}.example.org_slice").write_text(row.replace(",", "\n"))
    assert count_placed(f"planetlab:{tmp_path}", horizon=api.HOUR) == 20
