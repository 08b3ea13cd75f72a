"""Metrics of batch work, and metrics that a run leaves out."""

import pytest

from swarmlab.api import seconds
from swarmlab.laboratory.experiment.meters.measures import measure_of
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate

NAMES = ("completion_seconds_mean", "completion_seconds_p99", "slowdown_mean", "makespan_seconds", "use_cpu")


@pytest.fixture
def work(tmp_path):
    """Return a run of two jobs on two CPUs: the first takes both for 100 s, so the second waits for 90 s."""
    file = tmp_path / "jobs.csv"
    file.write_text("arrival,lifetime,count,cpus\n0,100,2,1\n10,50,1,1\n")

    def run(horizon=0, **more):
        settings = {"cluster": "1x2cpu/1GiB", "strategy": "spread", "horizon": seconds(horizon), **more}
        return simulate(Run(workload=str(file), **settings)).metrics

    return run


def test_jobs_have_the_metrics_of_papers(work):
    found = work(200)
    # Tasks start a second after their placement.
    assert [found[name] for name in NAMES] == pytest.approx([120, 140, (1 + 140 / 50) / 2, 150, 250 / 300], rel=0.02)
    assert {name: measure_of(name).better for name in NAMES} == dict.fromkeys(NAMES, "lower") | {"use_cpu": "higher"}


def test_a_job_that_still_waits_could_start_at_the_end_of_the_run(work):
    found = work(15)
    assert [found[name] for name in NAMES[:4]] == pytest.approx([(100 + 55) / 2, 100, (1 + 55 / 50) / 2, 100], rel=0.02)


def test_services_and_endless_tasks_are_no_jobs(tmp_path):
    run = Run(workload="services:count=2 + poisson:tasks=3,lifetime=endless", cluster="2x9cpu/99GiB", strategy="spread")
    assert not set(NAMES) & set(simulate(run).metrics)


def test_a_run_leaves_out_costly_metrics_that_are_not_named(work):
    assert "compaction" in work(15)
    assert not {"compaction", "inflation"} & set(work(15, metrics=("packing",)))
    assert {"compaction", "inflation"} & set(work(15, metrics=("inflation",))) == {"inflation"}
