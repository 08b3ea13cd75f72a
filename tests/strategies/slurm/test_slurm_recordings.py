"""The queue `slurm` beside recordings of a real Slurm 22.05 on the made-up site of examples/slurm.

`campus/waits.csv` has the seconds from submission to start of each job in 13 runs: unchanged, and with three changes.
"""

import csv
import json
from functools import cache
from pathlib import Path

import numpy as np
import pytest
from swarmlab_strategies.queues.slurm.accounting import SlurmAccounting
from swarmlab_strategies.queues.slurm.fair_share import rank_by_fair_tree

from swarmlab.experiment.runs import Run
from swarmlab.experiment.simulate import simulate
from swarmlab.traces.sources import open_machines

CAMPUS = Path(__file__).parent / "campus"
SITE = Path(__file__).parents[3] / "examples" / "slurm"


def read_rows(path, delimiter="|"):
    return list(csv.DictReader(path.read_text().splitlines(), delimiter=delimiter))


def real_waits(name):
    rows = read_rows(CAMPUS / "waits.csv", ",")
    return np.array([[float(row[run]) for row in rows] for run in rows[0] if run.startswith(name)])


@cache
def replay(seed, cluster=SITE / "slurm.conf", **settings):
    settings |= {"associations": SITE / "associations.txt", "qos": SITE / "qos.txt"}
    parameters = {f"slurm.{key}": str(value) for key, value in settings.items()}
    log = str(SITE / "sacct.txt")
    return simulate(
        Run(
            workload=log,
            cluster=str(cluster),
            strategy="spread",
            queue="slurm",
            parameters=parameters,
            seed=seed,
            plugins=("power",),
        )
    )


def simulated_waits(seeds, **changes):
    rows = read_rows(SITE / "sacct.txt")
    submitted = np.array([row["Submit"] for row in rows], "datetime64[s]").astype(float)
    runs = [{job.job: job.start_seconds for job in replay(seed, **changes).jobs} for seed in range(seeds)]
    return np.array([[starts[row["JobID"]] for row in rows] for starts in runs]) - (submitted - submitted.min())


def test_waits_are_about_as_close_to_slurm_as_another_run_of_slurm():
    real, simulated = real_waits("base"), simulated_waits(3)
    between_real = np.mean([abs(real[one] - real[other]) for one in range(4) for other in range(one)])
    assert simulated.mean() == pytest.approx(real.mean(), rel=0.1)
    assert abs(simulated[:, None] - real).mean() < between_real + 0.1 * real.mean()
    assert (simulated[0] != simulated[1]).any()


def test_use_and_energy_are_those_of_the_log_on_the_nodes_of_the_site():
    rows, metrics = read_rows(SITE / "sacct.txt"), replay(0).metrics
    seconds = [(np.datetime64(row["End"]) - np.datetime64(row["Start"])).astype(int) for row in rows]
    work = np.dot(seconds, [int(row["AllocCPUS"]) for row in rows])
    assert metrics["use_cpu"] == pytest.approx(work / 160 / metrics["makespan_seconds"], rel=0.001)
    assert metrics["energy_kwh"] == pytest.approx(work * 10 / 3.6e6, rel=0.001)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("two-more-nodes", {"cluster": SITE / "two-more-nodes.conf"}),
        ("no-fair-share", {"PriorityWeightFairshare": 0}),
        ("shallow-backfill", {"bf_max_job_test": 5}),
    ],
)
def test_a_change_has_the_effect_that_it_had_on_slurm(name, change):
    real = real_waits(name).mean() / real_waits("base").mean()
    assert simulated_waits(5, **change).mean() / simulated_waits(5).mean() == pytest.approx(real, abs=0.08)


@pytest.mark.parametrize("associations", [str(SITE / "associations.txt"), ""])
def test_fair_tree_gives_the_factors_of_sshare(associations):
    files = {"slurm.associations": associations, "slurm.qos": "", "slurm.sshare": str(CAMPUS / "sshare.txt")}
    accounting = SlurmAccounting(files)
    for association in accounting.associations.values():
        association.usage = association.first_usage
    rank_by_fair_tree(accounting.root)
    real = {row["User"]: row["FairShare"] for row in read_rows(CAMPUS / "sshare.txt") if row["User"]}
    assert {one.user: f"{one.fair_share:.6f}" for one in accounting.associations.values() if one.user} == real


def test_scontrol_shows_the_site_of_the_file():
    def describe(path):
        machines, notes = open_machines(str(path))
        partitions = list(json.loads(machines[0].labels["slurm.site"])["partitions"])
        return [(one.name, one.resources, {**one.labels, "slurm.site": ""}) for one in machines], partitions, notes

    assert describe(CAMPUS / "scontrol.txt") == describe(SITE / "slurm.conf")
    shown = replay(0, CAMPUS / "scontrol.txt")
    assert (shown.jobs, shown.notes) == (replay(0).jobs, replay(0).notes)


@pytest.mark.parametrize(
    ("setting", "real_mean"), [({}, 332), ({"PriorityWeightFairshare": 0}, 383), ({"bf_max_job_test": 3}, 408)]
)
def test_a_site_with_gpus_whose_log_begins_in_the_middle(setting, real_mean):
    """`real_mean` is the wait of the later jobs in real runs that got the setting when the log begins."""
    site, begin = CAMPUS.with_name("institute"), "2026-03-02T08:43:44"
    settings = setting | {name: site / f"{name}.txt" for name in ("associations", "qos", "sshare")}
    run = Run(
        workload=f"{site}/sacct.txt?begin={begin}",
        cluster=str(site / "slurm.conf"),
        strategy="spread",
        queue="slurm",
        parameters={f"slurm.{key}": str(value) for key, value in settings.items()},
    )
    submitted = {row["JobID"]: np.datetime64(row["Submit"]) for row in read_rows(site / "sacct.txt")}
    first = min(submitted.values())
    later = [job for job in simulate(run).jobs if submitted[job.job] >= np.datetime64(begin)]
    waits = [job.start_seconds - (submitted[job.job] - first).astype(int) for job in later]
    assert np.mean(waits) == pytest.approx(real_mean, rel=0.08)
