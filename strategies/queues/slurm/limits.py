"""Limits of QOS, associations and partitions.

If a limit is defined several times, the first definition applies, in this order: the partition's QOS, the job's QOS,
the job's association, and its ancestors. Group limits, such as GrpTRES, apply at every level of the tree.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from typing import NamedTuple

import numpy as np

from swarmlab.plugin import MINUTE, Ints

from .accounting import LIMITS, Association, LimitOwner, SlurmAccounting
from .config import SlurmConfig
from .job import SlurmJob
from .values import parse_list


class LimitCounter:
    """The total that the jobs under one limit currently use, in thousandths so that sums are exact."""

    def __init__(self) -> None:
        self.held = 0
        #: The sum over the jobs of amount x the time at which the job's time limit expires. Run-minute limits need it.
        self.weighted_ends = 0


class LimitClaim(NamedTuple):
    """A job's claim under one limit: the counter, the amount that the job adds, and the limit, in thousandths."""

    counter: LimitCounter
    amount: int
    most: float


class JobClaims(NamedTuple):
    """A job's claims under its limits, grouped by what the limit counts."""

    running: list[LimitClaim]
    run_minutes: list[LimitClaim]
    accruing: list[LimitClaim]
    #: For each limit on nodes: (number of its jobs on each node, maximum nodes). A node counts once, however many of
    #: those jobs it runs.
    nodes: list[tuple[Ints, float]]


class SlurmLimits:
    """Tracks usage under each limit, and finds the jobs that a limit holds back."""

    def __init__(self, config: SlurmConfig, accounting: SlurmAccounting) -> None:
        self._accounting = accounting
        for name, qos in accounting.classes.items():
            if "relative" in qos.flags:
                partition = next((one for one in config.partitions.values() if one.qos == name), config.cluster)
                qos.resolve_percentages(partition.tres)
        enforced = parse_list(config.text("AccountingStorageEnforce"))
        self._is_enforced = bool({"limits", "safe", "all", "2"} & set(enforced))
        if not self._is_enforced and any(owner.limits for owner in accounting.list_owners()):
            accounting.notes.append("Limits of associations and QOS are off: AccountingStorageEnforce lacks `limits`")
        #: Notes for the user about the Slurm rules that jobs have broken since the last report.
        self.unmodelled: list[str] = []
        self._counters: dict[Hashable, LimitCounter] = defaultdict(LimitCounter)
        self._on_nodes: dict[Hashable, Ints] = defaultdict(lambda: np.zeros(len(config.cluster.nodes), np.int64))
        self._claims: dict[SlurmJob, JobClaims] = {}
        #: Set when a limit on run minutes holds a job back. Such a hold ends as time passes, without any event.
        self.has_timed_hold = False
        self._has_held = False

    def add(self, job: SlurmJob, *, has_started: bool = False) -> None:
        """Look up and store the limits that apply to a job. Call it again if the job gets more than it requested.

        The log shows that each job did run. So a job that alone exceeds a limit waits only until no other job counts
        against that limit. A limit of 0 is ignored: it must have closed the account after its jobs ran.
        """
        claims = self._claims[job] = JobClaims([], [], [], [])
        queued = job.queued
        for owner, column, tres, most in self._list_limits(job) if self._is_enforced else ():
            scope, measure = LIMITS[column]
            amount = job.tres.get(tres, 0) if tres else (queued.requested or 0) if measure == "Wall" else 1
            if measure == "TRESRunMins":
                amount *= job.qos.usage_factor
            alone = amount * queued.estimate / MINUTE if measure == "TRESRunMins" else amount
            if alone > most and measure != "JobsAccrue" and not has_started:
                self._note_excess(column, "their association" if isinstance(owner, Association) else owner.name)
            if not amount or scope == "job" or not (most or measure == "JobsAccrue"):
                continue
            sharer = {"user": queued.user, "account": job.association.account, "own": job.association}.get(scope)
            key = owner, column, tres, sharer
            if (measure, tres) == ("TRES", "node"):
                claims.nodes.append((self._on_nodes[key], max(most, alone)))
            else:
                kind = {"TRESRunMins": claims.run_minutes, "JobsAccrue": claims.accruing}.get(measure, claims.running)
                kind.append(LimitClaim(self._counters[key], round(amount * 1000), most * 1000))
        for name in () if has_started else list_broken_rules(job):
            self._note_excess(name, f"partition {job.partition.name}")

    def remove(self, job: SlurmJob) -> None:
        """Drop the stored limits of a job, which must no longer count against any of them."""
        del self._claims[job]

    def is_held(self, job: SlurmJob, now: int) -> bool:
        """Return whether the start of a job would exceed a limit."""
        claims = self._claims[job]
        for counter, amount, most in claims.running:
            if counter.held + amount > most and counter.held:
                self._note_hold()
                return True
        for counter, amount, most in claims.run_minutes:
            remaining = counter.weighted_ends - counter.held * now
            if remaining > 0 and remaining + amount * job.queued.estimate > most * MINUTE:
                self.has_timed_hold = True
                self._note_hold()
                return True
        return False

    def restrict(self, job: SlurmJob, nodes: Ints) -> Ints:
        """Return the subset of `nodes`, in order, that the job may use under node limits and MaxCPUsPerNode."""
        offered = len(nodes)
        if most_cpus := job.partition.max_cpus_per_node:
            nodes = nodes[self._on_nodes[job.partition][nodes] <= max(0, most_cpus - _cpus_per_node(job))]
        for jobs, most in self._claims[job].nodes:
            if (spare := most - np.count_nonzero(jobs)) < job.queued.tasks:
                is_new = jobs[nodes] == 0
                nodes = nodes[~is_new | (is_new.cumsum() <= spare)]
        if len(nodes) < job.tres["node"] <= offered:
            self._note_hold()
        return nodes

    def lacks_nodes(self, job: SlurmJob) -> bool:
        """Return whether a limit on the number of nodes leaves fewer additional nodes than the job needs."""
        claims = self._claims[job].nodes
        return bool(claims) and any(np.count_nonzero(jobs) + job.tres["node"] > most for jobs, most in claims)

    def count_running(self, job: SlurmJob, nodes: Ints, end: int, sign: int) -> None:
        """Add a started job to its limit counters, or remove it with `sign=-1`. `end`: when its time limit expires."""
        claims = self._claims[job]
        for counter, amount, _ in claims.running + claims.run_minutes:
            counter.held += sign * amount
            counter.weighted_ends += sign * amount * end
        for jobs, _ in claims.nodes:
            jobs[nodes] += sign
        if job.partition.max_cpus_per_node:
            self._on_nodes[job.partition][nodes] += sign * _cpus_per_node(job)

    def can_accrue(self, job: SlurmJob) -> bool:
        """Return whether the JobsAccrue limits allow this job to start accruing age priority."""
        return all(counter.held + amount <= most for counter, amount, most in self._claims[job].accruing)

    def count_accruing(self, job: SlurmJob, sign: int) -> None:
        """Add a job that starts accruing age priority to its JobsAccrue counters, or remove it with `sign=-1`."""
        for counter, amount, _ in self._claims[job].accruing:
            counter.held += sign * amount

    def _list_limits(self, job: SlurmJob) -> Iterator[tuple[LimitOwner, str, str, float]]:
        """Yield (owner, column, resource, limit) for a job. An overridden limit is infinite, but still counts jobs."""
        classes = [self._accounting.find_qos(job.partition.qos), job.qos] if job.partition.qos else [job.qos]
        if "overpartqos" in job.qos.flags:
            classes.reverse()
        defined: set[tuple[str, str]] = set()
        for owner in dict.fromkeys([*classes, *job.association.path]):
            for (column, tres), most in owner.limits.items():
                if column.startswith("MaxJobsAccrueP") and owner is not job.qos:
                    continue
                factor = job.qos.limit_factor if LIMITS[column][1] == "TRES" and owner not in classes else 1
                # MaxJobsPU of a QOS corresponds to MaxJobs of an association.
                key = column if tres else column.removesuffix("PU"), tres
                yield owner, column, tres, np.inf if key in defined else most * factor
                if owner in classes or LIMITS[column][0] != "group":
                    defined.add(key)

    def _note_hold(self) -> None:
        """Note once that limits held jobs back. An A/B test uses this note to warn that other queues ignore limits."""
        if not self._has_held:
            self._has_held = True
            self._accounting.notes.append("Limits of the site held back some jobs")

    def _note_excess(self, limit: str, owner: str) -> None:
        self.unmodelled.append(f"Some jobs break {limit} of {owner}. They run here, but Slurm would refuse them")


def list_broken_rules(job: SlurmJob) -> Iterator[str]:
    """Yield the name of each partition setting under which Slurm would reject the job."""
    queued, partition = job.queued, job.partition
    for name, is_broken, flag in (
        ("MaxTime", 0 < partition.max_time < (queued.requested or 0), "partitiontimelimit"),
        ("MaxNodes", 0 < partition.max_nodes < job.tres["node"], "partitionmaxnodes"),
        ("MinNodes", job.tres["node"] < partition.min_nodes, "partitionminnodes"),
        ("MaxCPUsPerNode", 0 < partition.max_cpus_per_node < _cpus_per_node(job), ""),
    ):
        if is_broken and flag not in job.qos.flags:
            yield name
    for name, listed in partition.access.items():
        given = queued.qos if name.endswith("Qos") else queued.account
        own = [given.lower()] if name.endswith("Qos") else [above.account for above in job.association.path]
        if given and listed.isdisjoint(own) == name.startswith("Allow"):
            yield name


def _cpus_per_node(job: SlurmJob) -> int:
    return round(job.tres["cpu"] / job.tres["node"])
