"""Runs logs of jobs under the rules of two other simulators, and compares each job with their results.

Sources: pyss, in Gaussier, Glesser, Reis and Trystram, "Improving backfilling by using machine learning to predict
running times", SC 2015 (jad-darrous/predictsim); the simulator of Lucid, Hu et al., ASPLOS 2023
(S-Lab-System-Group/Lucid).
"""

import csv
import io
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.experiment.runs import Run, RunResult, parse_preemption_cost
from swarmlab.laboratory.experiment.simulate import simulate, simulate_trace
from swarmlab.laboratory.traces import ENDLESS
from swarmlab.laboratory.traces.files.csv_cells import unescape_cell
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.nodes.machines import parse_machines
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.trace import NO_JOB, job_bounds, report_notes, with_columns
from swarmlab.plugin import ClusterView, Group, NodeTable, Scores, Strategy
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host


class QueueRule(NamedTuple):
    """Rule of another simulator, or an own one, as a queue."""

    queue: str
    #: Its column in a file of expected results; for GPU jobs, the first word of its columns.
    column: str = ""
    parameters: Mapping[str, str] = {}
    #: Whether the requested times are the true run times.
    is_clairvoyant: bool = False
    #: Time that the other simulator adds to each job.
    extra: int = 0


BATCH_RULES = {
    "fcfs": QueueRule("fcfs", "fcfs"),
    "conservative": QueueRule("conservative", "conservative"),
    "easy": QueueRule("easy", "easy"),
    "easy++": QueueRule("easy++", "easypp"),
    "easy++-request": QueueRule("easy++", "easypp_req", {"easy++.steps": "false"}),
    "learned": QueueRule("learned", "learned"),
    "learned-ceiling": QueueRule("learned", "", {"learned.history": "0"}, is_clairvoyant=True),
}
GPU_RULES = {
    "fifo": QueueRule("fcfs", "fifo"),
    "sjf": QueueRule("sjf", "sjf"),
    "srtf": QueueRule("srtf", "srtf", extra=api.SECOND),
    "tiresias": QueueRule("tiresias", "tiresias", extra=api.SECOND),
}
#: {(name of a log, its jobs): {rule: mean bounded slowdown}}, from `metrics_complete` in predictsim. `learned` has the
#: best of the more than 5,000 settings there that do not use true run times.
PUBLISHED = {
    ("kth-sp2", 28_481): {"easy": 92.5765, "easy++": 63.5007, "easy++-request": 62.8569, "learned": 45.7975},
    ("sdsc-blue", 232_542): {"easy": 36.5234, "easy++": 20.9864, "easy++-request": 16.8269, "learned": 16.7537},
}
#: GPUs of a node in Lucid, and the cost of a preemption on one node and on several.
NODE_GPUS, _PREEMPTION_COST = 8, "40s,60s"
#: Times of a job that differ by no more seconds are equal.
TOLERANCE = 1e-3
#: Shorter jobs count as this many seconds in the slowdown.
_SHORTEST = 10.0


class ExpectedResults(NamedTuple):
    """Comparison with the results of another simulator."""

    #: Mean slowdown of batch jobs, or mean completion time of GPU jobs, by its results.
    mean: float
    #: Jobs with another wait; for GPU jobs, another first start, end or number of preemptions. Also missing ones.
    differing: list[str]


class FullestNode(Strategy):
    """Takes the node with the fewest free GPUs that has room, as Lucid's `consolidate` does."""

    name = "fullest-node"

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Scores:  # noqa: ARG002
        """Return the used share of the GPUs."""
        return Scores(1 - nodes.generic_free("gpu") / NODE_GPUS)


def run_batch_log(log: Path, rule: QueueRule) -> RunResult:
    """Run a log in the Standard Workload Format on the processors of its header. Raises as `simulate` does."""
    workload = f"swf:{log}" + (" | requests:1" if rule.is_clairvoyant else "")
    return simulate(Run(workload=workload, strategy="spread", queue=rule.queue, parameters=rule.parameters))


def run_gpu_log(log: Path, nodes: int, rule: QueueRule) -> RunResult:
    """Run a table of jobs that need only GPUs. The queue gets the true run times. Raises as `simulate` does."""
    trace = open_trace(f"csv:{log}?per={NODE_GPUS}")
    if ((trace.lifetime == ENDLESS) | (trace.job == NO_JOB)).any() or not all(
        kind.resources.generic for kind in trace.kinds
    ):
        raise api.InvalidSpec(f"{log}: a row is no job with GPUs and an end, wanted: job, submit_time, duration, gpus")
    # A job without a duration has a lifetime of 1 ns, which its extra time replaces.
    lifetime = trace.lifetime + rule.extra - (trace.lifetime == 1) * bool(rule.extra)
    longest = np.maximum.reduceat(lifetime, job_bounds(trace)[0]).tolist()
    jobs = [replace(job, requested=time) for job, time in zip(trace.jobs, longest, strict=True)]
    run = Run(
        workload=str(log),
        strategy=FullestNode.name,
        queue=rule.queue,
        preemption_cost=parse_preemption_cost(_PREEMPTION_COST),
        metrics=("completion_seconds_mean",),
        all_series=False,
    )
    machines = parse_machines(f"{nodes}x1024cpu/1024GiB/gpu={NODE_GPUS}")
    return simulate_trace(
        run,
        with_columns(trace, lifetime=lifetime, jobs=jobs, machines=machines, events=()),
        Host.load(FullestNode, strict=True, queue=rule.queue, catalog=load_installed(shipped=True)),
        notes=report_notes(trace.about),
    )


def read_expected(path: Path, columns: Sequence[str]) -> dict[str, list[float]] | None:
    """Return {job: its values in these columns}; None if the table lacks one. Raises NotFound or InvalidSpec."""
    reader = csv.DictReader(io.StringIO(read_text(path)))
    if "job" not in (reader.fieldnames or ()):
        raise api.InvalidSpec(f"{path}: no column job, wanted: a table with a row for each job")
    if not set(columns) <= set(reader.fieldnames or ()):
        return None
    try:
        return {unescape_cell(row["job"] or ""): [float(row[column]) for column in columns] for row in reader}
    except (TypeError, ValueError) as error:
        raise api.InvalidSpec(f"{path}:{reader.line_num}: wanted: numbers in {', '.join(columns)}") from error


def compare_waits(result: RunResult, path: Path, rule: QueueRule) -> ExpectedResults | None:
    """Compare with a table of waits in seconds; None if it has no column for the rule."""
    wanted = read_expected(path, [rule.column])
    if wanted is None:
        return None
    found, slowdowns = {}, []
    for job in result.jobs:
        if job.start_seconds is not None and job.end_seconds is not None:
            found[job.job], ran = [job.start_seconds - job.arrival_seconds], job.end_seconds - job.start_seconds
            slowdowns += [max(1.0, (wait + ran) / max(ran, _SHORTEST)) for wait in wanted.get(job.job, ())]
    return _compare(found, wanted, slowdowns, path)


def compare_gpu_jobs(result: RunResult, path: Path, rule: QueueRule) -> ExpectedResults | None:
    """Compare with a table of first starts, ends and preemptions; None if it has no columns for the rule."""
    wanted = read_expected(path, [f"{rule.column}_{name}" for name in ("start", "end", "preempted")])
    if wanted is None:
        return None
    found = {
        job.job: [job.start_seconds, job.end_seconds, job.preemptions]
        for job in result.jobs
        if job.start_seconds is not None and job.end_seconds is not None
    }
    stays = [wanted[job.job][1] - job.arrival_seconds for job in result.jobs if job.job in wanted]
    return _compare(found, wanted, stays, path)


def _compare(
    found: Mapping[str, Sequence[float]], wanted: Mapping[str, Sequence[float]], values: Sequence[float], path: Path
) -> ExpectedResults:
    if not values:
        raise api.InvalidSpec(f"{path}: no job of the log, wanted: the results of the same log")
    differing = [
        job
        for job in {**found, **wanted}
        if job not in found
        or job not in wanted
        or not all(abs(ours - theirs) <= TOLERANCE for ours, theirs in zip(found[job], wanted[job], strict=True))
    ]
    return ExpectedResults(math.fsum(values) / len(values), differing)


def has_ties(result: RunResult) -> bool:
    """Return whether two arrivals share an instant. Then pyss decides after each, and swarmlab after both."""
    return len({job.arrival_seconds for job in result.jobs}) < len(result.jobs)
