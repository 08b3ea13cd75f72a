"""Limits of QOS, associations and partitions.

Of each limit, the first definition counts: in the QOS of the partition, in that of the job, or in its association and
those above it. The limits of a group, such as GrpTRES, hold at each level of the tree.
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
    """What the jobs under one limit hold, in thousandths, so that sums are exact."""

    def __init__(self) -> None:
        self.held = 0
        #: Sum of each amount times the end of its job's time limit.
        self.weighted_ends = 0


class LimitClaim(NamedTuple):
    """What a job adds to a counter, and the most that this may reach."""

    counter: LimitCounter
    amount: int
    most: float


class JobClaims(NamedTuple):
    """The claims of a job, by what they count."""

    running: list[LimitClaim]
    run_minutes: list[LimitClaim]
    accruing: list[LimitClaim]
    #: (jobs on each node, most nodes). A node counts once, however many of these jobs it runs.
    nodes: list[tuple[Ints, float]]


class SlurmLimits:
    """Counts what jobs hold, and finds those that a limit holds back."""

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
        #: Notes about the rules that jobs have broken in this turn.
        self.unmodelled: list[str] = []
        self._counters: dict[Hashable, LimitCounter] = defaultdict(LimitCounter)
        self._on_nodes: dict[Hashable, Ints] = defaultdict(lambda: np.zeros(len(config.cluster.nodes), np.int64))
        self._claims: dict[SlurmJob, JobClaims] = {}
        #: Set when a limit on run minutes holds a job back. Such a hold ends without any event.
        self.has_timed_hold = False
        self._has_held = False

    def add(self, job: SlurmJob, *, has_started: bool = False) -> None:
        """Find the limits of a job; again after its start, if it got more than it requested.

        One that exceeds a limit by itself did run, so it waits only until it is alone. A limit of 0 holds no job back:
        it has closed the account after its jobs ran.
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
        """Forget a job that holds nothing."""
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
        """Return those of these nodes that the limits on nodes leave to a job, in the same order."""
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
        """Return whether a limit leaves fewer further nodes than a job needs."""
        claims = self._claims[job].nodes
        return bool(claims) and any(np.count_nonzero(jobs) + job.tres["node"] > most for jobs, most in claims)

    def count_running(self, job: SlurmJob, nodes: Ints, end: int, sign: int) -> None:
        """Count a job that has started, or with the sign -1 one that has ended. `end` is that of its time limit."""
        claims = self._claims[job]
        for counter, amount, _ in claims.running + claims.run_minutes:
            counter.held += sign * amount
            counter.weighted_ends += sign * amount * end
        for jobs, _ in claims.nodes:
            jobs[nodes] += sign
        if job.partition.max_cpus_per_node:
            self._on_nodes[job.partition][nodes] += sign * _cpus_per_node(job)

    def can_accrue(self, job: SlurmJob) -> bool:
        """Return whether the age of one more job may count."""
        return all(counter.held + amount <= most for counter, amount, most in self._claims[job].accruing)

    def count_accruing(self, job: SlurmJob, sign: int) -> None:
        """Count a job whose age begins to count, or with the sign -1 one that waits no more."""
        for counter, amount, _ in self._claims[job].accruing:
            counter.held += sign * amount

    def _list_limits(self, job: SlurmJob) -> Iterator[tuple[LimitOwner, str, str, float]]:
        """Yield (owner, column, resource, limit). A limit that another one overrides still counts the job."""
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
        """Add the note from which a comparison concludes that other queues have an advantage."""
        if not self._has_held:
            self._has_held = True
            self._accounting.notes.append("Limits of the site held back some jobs")

    def _note_excess(self, limit: str, owner: str) -> None:
        self.unmodelled.append(f"Some jobs break {limit} of {owner}. They run here, but Slurm would refuse them")


def list_broken_rules(job: SlurmJob) -> Iterator[str]:
    """Yield the settings by which its partition refuses a job."""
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
