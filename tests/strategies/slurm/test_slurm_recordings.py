"""The queue `slurm` beside recordings of a real Slurm 22.05 on two made-up sites.

`campus` is the site of examples/slurm. `institute` has GPUs, and its log begins in the middle; only later jobs count.
Each `waits.csv` has the seconds from submission to start of each job in 13 runs: unchanged, and with three changes.
"""

import csv
import json
from functools import cache
from itertools import combinations, product
from pathlib import Path

import numpy as np
import pytest
from swarmlab_strategies.queues.slurm.accounting import SlurmAccounting
from swarmlab_strategies.queues.slurm.fair_share import rank_by_fair_tree

from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.sources import open_machines

CAMPUS = Path(__file__).parent / "campus"
SITE = Path(__file__).parents[3] / "examples" / "slurm"
INSTITUTE, BEGIN = CAMPUS.with_name("institute"), "2026-03-02T08:43:44"


def read_rows(path, delimiter="|"):
    return list(csv.DictReader(path.read_text().splitlines(), delimiter=delimiter))


def real_waits(site, name):
    rows = read_rows((CAMPUS if site == SITE else site) / "waits.csv", ",")
    return np.array([[float(row[run]) for row in rows] for run in rows[0] if run.startswith(name)])


def compared_rows(site):
    return [row for row in read_rows(site / "sacct.txt") if site == SITE or row["Submit"] >= BEGIN]


@cache
def replay(site, seed, cluster="slurm.conf", **settings):
    settings |= {name: file for name in ("associations", "qos", "sshare") if (file := site / f"{name}.txt").exists()}
    return simulate(
        Run(
            workload=f"{site}/sacct.txt" + f"?begin={BEGIN}" * (site == INSTITUTE),
            cluster=str(site / cluster),
            strategy="spread",
            queue="slurm",
            parameters={f"slurm.{key}": str(value) for key, value in settings.items()},
            seed=seed,
            plugins=("power",),
            all_series=False,
        )
    )


def simulated_waits(site, seeds, **changes):
    rows, first = compared_rows(site), min(row["Submit"] for row in read_rows(site / "sacct.txt"))
    submitted = np.array([row["Submit"] for row in rows], "datetime64[s]") - np.datetime64(first)
    runs = [{job.job: job.start_seconds for job in replay(site, seed, **changes).jobs} for seed in range(seeds)]
    return np.array([[starts[row["JobID"]] for row in rows] for starts in runs]) - submitted.astype(float)


def mean_distance(site, pairs):
    """Return the error for a user, that for a job, and the rank correlation."""
    users = np.unique([row["User"] for row in compared_rows(site)], return_inverse=True)[1]

    def distance(real, other):
        ranks = [np.sign(waits[:, None] - waits).sum(axis=1) for waits in (real, other)]
        errors = np.bincount(users, other - real), other - real
        return *(abs(error).sum() / real.sum() for error in errors), np.corrcoef(ranks)[0, 1]

    return np.mean([distance(*pair) for pair in pairs], axis=0)


@pytest.mark.parametrize("seeds", [2, pytest.param(5, marks=pytest.mark.long)])
@pytest.mark.parametrize("site", [SITE, INSTITUTE])
def test_waits_are_about_as_close_to_slurm_as_another_run_of_slurm(site, seeds):
    real, simulated = real_waits(site, "base"), simulated_waits(site, seeds)
    pairs = combinations(real, 2), product(real, simulated), combinations(simulated, 2)
    of_real, to_real, of_seeds = (mean_distance(site, own) for own in pairs)
    print(f"\n{site.name}: mean waits {real.mean(axis=1).round()}, replayed {simulated.mean(axis=1).round()}")
    print(f"user, job, ranks: real {of_real.round(3)}, replayed {to_real.round(3)}, between seeds {of_seeds.round(3)}")
    assert simulated.mean() == pytest.approx(real.mean(), rel=0.1)
    assert (to_real[:2] <= of_real[:2] + 0.1).all()
    assert to_real[2] >= 0.83


def test_seeds_whose_cycles_begin_alike_give_different_runs():
    """The first passes of backfill are a second apart. Two real runs differ by 80 s or more for each job."""
    one, other = (np.array([job.start_seconds for job in replay(SITE, seed).jobs]) for seed in (0, 8))
    assert abs(one - other).mean() > 20


def test_use_and_energy_are_those_of_the_log_on_the_nodes_of_the_site():
    rows, metrics = read_rows(SITE / "sacct.txt"), replay(SITE, 0).metrics
    seconds = [(np.datetime64(row["End"]) - np.datetime64(row["Start"])).astype(int) for row in rows]
    work = np.dot(seconds, [int(row["AllocCPUS"]) for row in rows])
    assert metrics["use_cpu"] == pytest.approx(work / 160 / metrics["makespan_seconds"], rel=0.001)
    assert metrics["energy_kwh"] == pytest.approx(work * 10 / 3.6e6, rel=0.001)


@pytest.mark.long
@pytest.mark.parametrize(
    ("site", "name", "change"),
    [
        (SITE, "two-more-nodes", {"cluster": "two-more-nodes.conf"}),
        (SITE, "no-fair-share", {"PriorityWeightFairshare": 0}),
        (SITE, "shallow-backfill", {"bf_max_job_test": 5}),
        (INSTITUTE, "one-more-gpu-node", {"cluster": "one-more-gpu-node.conf"}),
        (INSTITUTE, "no-fair-share", {"PriorityWeightFairshare": 0}),
        (INSTITUTE, "shallow-backfill", {"bf_max_job_test": 3}),
    ],
)
def test_a_change_has_the_effect_that_it_had_on_slurm(site, name, change):
    real = real_waits(site, name).mean() / real_waits(site, "base").mean() - 1
    simulated = simulated_waits(site, 5, **change).mean() / simulated_waits(site, 5).mean() - 1
    print(f"\n{site.name}, {name}: real {real:+.1%}, replayed {simulated:+.1%}")
    assert simulated == pytest.approx(real, abs=0.08)


@pytest.mark.parametrize(
    ("site", "associations"),
    [(CAMPUS, str(SITE / "associations.txt")), (CAMPUS, ""), (INSTITUTE, "")],
)
def test_fair_tree_gives_the_factors_of_sshare(site, associations):
    files = {"slurm.associations": associations, "slurm.qos": "", "slurm.sshare": str(site / "sshare.txt")}
    accounting = SlurmAccounting(files)
    for association in accounting.associations.values():
        association.usage = association.first_usage
    rank_by_fair_tree(accounting.root)
    real = {row["User"]: row["FairShare"] for row in read_rows(site / "sshare.txt") if row["User"]}
    assert {one.user: f"{one.fair_share:.6f}" for one in accounting.associations.values() if one.user} == real


def test_scontrol_shows_the_site_of_the_file():
    def describe(path):
        machines, notes = open_machines(str(path))
        partitions = list(json.loads(machines[0].labels["slurm.site"])["partitions"])
        return [(one.name, one.resources, {**one.labels, "slurm.site": ""}) for one in machines], partitions, notes

    assert describe(CAMPUS / "scontrol.txt") == describe(SITE / "slurm.conf")
    shown = replay(SITE, 0, CAMPUS / "scontrol.txt")
    assert (shown.jobs, shown.notes) == (replay(SITE, 0).jobs, replay(SITE, 0).notes)


@pytest.mark.long
def test_a_full_table_of_time_slots_ends_a_pass_of_backfill():
    """A single seed can be 15 % off."""
    real = real_waits(INSTITUTE, "shallow-backfill")
    assert simulated_waits(INSTITUTE, 5, bf_max_job_test=3).mean() == pytest.approx(real.mean(), rel=0.1)
