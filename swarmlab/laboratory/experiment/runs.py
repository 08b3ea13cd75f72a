"""Arms, settings and results of runs."""

import io
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple

from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.logins import hide_logins
from swarmlab.control_plane.virtual.move_obstacles import MoveObstacles
from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.laboratory.experiment.meters.measures import AVAILABILITY, MAKESPAN, MetricInfo, metric_info
from swarmlab.laboratory.experiment.period_tables import (
    NODES,
    TASKS,
    PackedTable,
    RunKey,
    TableLayout,
    parse_table,
    read_table,
    unpack_csv,
)
from swarmlab.laboratory.traces.notes import ABOUT_INPUT, ABOUT_PLACEMENT, ABOUT_PLUGINS, Note, select_texts
from swarmlab.plugin.simulated_jobs import JobPeriod, JobResult
from swarmlab.plugin_host.discovery.arm_names import format_arm_name
from swarmlab.plugin_host.processes.checkout import Checkout


class CandidateLimits(api.Value, frozen=True, kw_only=True):
    """Limits of the process that runs the strategies and plugins of a run which do not ship with swarmlab."""

    #: Real time of one call. If the process is not confined, a strategy can set more with `deadline_seconds`.
    decision: api.Duration = api.Duration(10 * api.SECOND)
    #: Real time of all calls; 0: no limit.
    run: api.Duration = api.Duration(10 * api.MINUTE)
    #: Bytes that the process may allocate; 0: half of the machine's memory, as on a live cluster.
    memory: int = 2 << 30
    #: Whether the process may only compute: it reads Python, the installed packages and its own file, writes no file,
    #: opens no connection and starts no process. If the system cannot ensure that, the run is refused.
    confined: bool = False
    #: Whether they run in the caller's process, where a debugger reaches them and no limit holds.
    in_process: bool = False


#: Limits for files of the user, who can stop a long run.
OWN_FILES = CandidateLimits(run=api.Duration(0), memory=0)

#: Default cluster and workload for queues: jobs of 1 to 24 tasks that keep about 85 % of the CPUs busy.
JOB_CLUSTER = "8x4cpu/16GiB"
JOB_WORKLOAD = (
    "poisson:rate=24/h,tasks=1000,batch=choice:1:1:2:4:8:24,lifetime=exponential:10m"
    " | jobs:users=6,priorities=3,request=uniform:1:3"
)

NO_COST = (api.Duration(0), api.Duration(0))
_LARGEST_COST = 24 * api.HOUR


def parse_preemption_cost(text: str) -> tuple[api.Duration, api.Duration]:
    """Parse `40s`, or `40s,60s` for jobs of one task and of several. Raises InvalidSpec."""
    costs = [api.parse_duration(part) for part in text.split(",")]
    if len(costs) > len(NO_COST) or not all(0 <= cost <= _LARGEST_COST for cost in costs):
        raise api.InvalidSpec(f"preemption cost {text!r}, wanted: one or two durations from 0 to 24h, such as 40s,60s")
    return costs[0], costs[-1]


#: Why a run has no result. "refused": a strategy or plugin raised an exception, or returned something invalid.
FailureStatus = Literal["failed", "refused", "too-slow", "too-large"]


COST, AFFINITY, USAGE = "swarmlab_cost", "swarmlab_affinity", "swarmlab_usage"
MEASURE, METRICS = "swarmlab_measure", "swarmlab_metrics"
#: The hooks from whose results a metric is computed.
DEFINITIONS = (MEASURE, METRICS, COST, AFFINITY, USAGE)
#: The hooks that say how long simulated work takes.
MODELS = ("swarmlab_speed", "swarmlab_start_delay")

#: Value of `Run.metrics` for all metrics but `compaction` and `inflation`: it names only those of jobs.
WITHOUT_ESTIMATES = ("wait_seconds_mean",)


#: In a workload or cluster, it stands for the seed of the run: `{seed}`, or `{seed:02d}` with leading zeros.
SEED = re.compile(r"\{seed(?::0([1-9])d?)?\}")


def fill_seed(text: str, seed: int) -> str:
    """Return the workload or cluster of one seed."""
    return SEED.sub(lambda field: str(seed).zfill(int(field[1] or 0)), text)


#: Who places new tasks: the arm's strategy, the platform's scheduler, or the strategy for the tasks that have opted in.
#: Empty: the strategy, and a platform decides only about failover and moves.
Placer = Literal["", "strategy", "platform", "opt-in"]
#: When tasks begin on the nodes that the input names. "input": always; "events": if anything arrives or fails;
#: "empty": never. `resolve` replaces "moves" by "input" if a candidate moves tasks, and otherwise by "events". It does
#: the same by default, except that the platform's scheduler alone stands for the cluster as it is.
Start = Literal["", "moves", "input", "events", "empty"]


class Run(api.Value, frozen=True, kw_only=True):
    """Settings of a run. Equal settings give equal results in every process and Python version."""

    #: Value of `--cluster`: a number and a shape, or a trace with machines. Empty: the workload's machines.
    cluster: str = ""
    #: Value of `--workload`: a trace, a generator, or a scenario file (*.yml) with its own cluster.
    workload: str
    strategy: str
    #: Name or file of the strategy that moves tasks; empty: `strategy`, if it does.
    rebalance: str = ""
    #: Parameters of the strategy, of plugins as PLUGIN.KEY, and of the rebalancer as rebalancer.KEY.
    parameters: Mapping[str, str] = field(default_factory=dict)
    plugins: tuple[str, ...] = ()
    #: Name or file of the queue of jobs; empty: each job starts as soon as it fits.
    queue: str = ""
    #: Running time that a preemption adds to a job of one task, and to one of several.
    preemption_cost: tuple[api.Duration, api.Duration] = NO_COST
    #: Running time between the checkpoints of a job, to which a stop sets it back; 0: it keeps all progress.
    checkpoint: api.Duration = api.Duration(0)
    #: Time for which the new task of a move loads its node before it can run.
    move_time: api.Duration = api.Duration(0)
    #: Value of `--platform`: whose rules for failover and moves apply. Empty: the workload selects it.
    platform: str = ""
    #: Whether the platform also decides who places tasks. `resolve` then sets `placer`, which 0.8.0 did not store.
    follows_placer: bool = False
    placer: Placer = ""
    #: The installed strategies and the files that the workload selects itself. They follow from it, in each arm.
    named_strategies: tuple[str, ...] = ()
    seed: int = 0
    #: Changes all random choices except the workload. This shows how much the metrics vary by chance.
    luck: int = 0
    #: Time at the start that is not measured.
    warmup: api.Duration = api.Duration(0)
    #: Virtual time at which the run ends; 0: at the end of the workload. Jobs alone end it with the last one.
    horizon: api.Duration = api.Duration(0)
    start: Start = ""
    #: Objective of `optimal` for the comparison of plans with the best ones; empty: no comparison.
    regret: str = ""
    limits: CandidateLimits = OWN_FILES
    #: Metrics that are needed; empty: all. Costly ones are left out if they are not named.
    metrics: tuple[str, ...] = ()
    #: {plugin: its options} whose copies measure the run in place of `plugins`. They observe, and decide nothing.
    measures: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    #: More of them, with the commit that has their code.
    baseline_measures: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    baseline_checkout: Checkout | None = None
    #: {hook beside `swarmlab_measure`: those of the copies whose results replace those of `plugins`, if any}
    shared_hooks: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: Metrics and `MODELS` that only `plugins` can give, since they read the state of hooks that decide.
    stateful_measures: tuple[str, ...] = ()
    #: The commit from which its strategies and plugins import modules and read files; None: the working copy.
    checkout: Checkout | None = None
    #: Measure balance, stranded capacity, packing and the heat map. They take half of the time of each sample.
    all_series: bool = True
    #: Record `RunResult.samples`, and `RunResult.scene`. Neither changes a decision or a metric.
    samples: bool = False
    scene: bool = False
    #: The same for `RunResult.reasons`.
    reasons: bool = False
    #: The same for `RunResult.task_periods` and `node_periods`.
    period_tables: bool = False

    @property
    def strategies(self) -> tuple[str, ...]:
        """The strategy that places tasks, and the one that moves them if the run names one."""
        return (self.strategy, self.rebalance) if self.rebalance else (self.strategy,)

    @property
    def table_key(self) -> RunKey:
        """The workload, arm and seed in the tables of a run outside an A/B test."""
        return hide_logins(self.workload), _short(self.queue or self.strategy), self.seed

    @property
    def decision_seed(self) -> int:
        """Seed of all random choices except the workload.

        A confined strategy could try small seeds until it finds the one of its random generator or of the nodes' ids,
        and so foresee the workload. Therefore these do not depend on the run's seed then.
        """
        return (0 if self.limits.confined else self.seed) + (self.luck << 40)


class UserResult(NamedTuple):
    """Result of the jobs of a user: a row of `users.csv`."""

    user: str
    jobs: int
    wait_seconds_mean: float
    slowdown_mean: float
    #: Mean share of the cluster that the user held while having jobs, of the resource with the highest one.
    share: float


class RunNode(NamedTuple):
    """A node of a run: a row of `node_ids.csv`."""

    #: As in the decision log. It depends on the seed, since ties go to the lowest id.
    id: str
    name: str


class MachineOutage(NamedTuple):
    """A time in which a machine had failed. The managers notice a failure later, and a short one not at all."""

    node: str
    start_seconds: float
    end_seconds: float


class RunScene(api.Value, frozen=True, kw_only=True):
    """What a page needs to play a run."""

    #: The `Scene` as JSON, so that runs without one need not import the page.
    json: str = ""
    #: {metric of which a result has only the last value: (second, value) in the order of time}
    series: Mapping[str, tuple[tuple[float, float], ...]] = field(default_factory=dict)
    #: The scene shows the cluster of this second at its start.
    opening: float = 0.0
    #: The name that the placing strategy declares; empty in results from before 0.14.0.
    strategy: str = ""
    #: Why there is no scene; empty if there is one.
    refusal: str = ""


class WaitCause(NamedTuple):
    """Time for which the tasks of a service or job were pending with one error."""

    owner: str
    text: str
    seconds: float
    #: Errors that differ only in their numbers of nodes have the same one.
    cause: api.PendingCause | None = None


class NodeOverload(NamedTuple):
    """An instant at which the tasks of a node want more than it has."""

    share: float
    hostname: str
    resource: str
    #: The services or kinds of tasks that use most of it, the largest first.
    users: tuple[str, ...]


class RunDefinitions(api.Value, frozen=True, kw_only=True):
    """What the own plugins of a run define, beside the definitions that all arms share."""

    #: The custom metrics and the `MODELS` for which they have had a result. A renamed metric has both names.
    own: tuple[str, ...] = ()
    #: Those of `RunReasons.unequal_measures` for which they have a definition.
    redefined: tuple[str, ...] = ()
    #: The metrics and models whose copy has raised an exception.
    failed: tuple[str, ...] = ()
    #: A shared hard term that refuses a node which their own terms allow; or empty.
    relaxed_rule: str = ""
    #: In a run of an earlier commit: an own hard term that refuses a node which the shared terms allow; or empty.
    stricter_rule: str = ""
    #: {plugin with a cost function: SHA-256 of its options and its code, without its other hooks}
    costs: Mapping[str, str] = {}
    #: Whether a strategy has read those cost functions.
    has_read_costs: bool = False


class RunReasons(api.Value, frozen=True):
    """Record of a run from which a comparison explains its verdict."""

    #: Compressed blocks, for `read_placements`.
    placements: tuple[bytes, ...] = ()
    #: After the warm-up, the longest first.
    waits: tuple[WaitCause, ...] = ()
    #: (service, node) of the tasks that ran before the start.
    initial: tuple[tuple[str, str], ...] = ()
    #: The highest one among the samples.
    overload: NodeOverload | None = None
    #: Those notes of the run that are about its files.
    input_notes: tuple[str, ...] = ()
    #: A clause about the load that the workload does not state; or empty.
    missing_load: str = ""
    #: Whether the workload has replicas of services, which alone can move.
    has_replicas: bool = True
    #: A sentence if much of someone's own cluster has no node at the end; or empty.
    placeless: str = ""
    #: Whether the input names the nodes of its tasks, and whether they began there.
    names_nodes: bool = False
    has_start: bool = False
    #: Those notes of the run that say where tasks are at its start and at its end.
    placement_notes: tuple[str, ...] = ()
    #: Those that point to a bug in a plugin.
    plugin_notes: tuple[str, ...] = ()
    #: {metric or model that the run's own plugins give otherwise than `Run.measures` do: its plugin}
    unequal_measures: Mapping[str, str] = {}
    #: The custom metrics of those copies whose `swarmlab_observe` has failed.
    unobserved_measures: tuple[str, ...] = ()
    #: The metrics that `swarmlab_metrics` has added.
    plugin_metrics: tuple[str, ...] = ()
    #: (plugin, hook) of the user's hooks that have had an effect; None in results from before 0.9.0.
    effective_hooks: tuple[tuple[str, str], ...] | None = None
    #: {plugin or strategy: its deciding hooks}, if none of them has had an effect.
    idle_plugins: Mapping[str, tuple[str, ...]] = {}
    #: {one of those: the labels, services and nodes that it names and the run lacks, in words}
    unknown_names: Mapping[str, tuple[str, ...]] = {}
    #: The name that the placing strategy declares.
    strategy: str = ""
    #: Whether the workload deploys its tasks on empty nodes, and nothing arrives, ends, fails or has usage after that.
    only_deploys: bool = False
    #: Names of the parameters that a separate rebalancing strategy has taken.
    mover_parameters: tuple[str, ...] = ()
    #: {strategy or plugin that can move tasks: {code of a guard that has refused one of its moves: the reason}}
    movers: Mapping[str, Mapping[str, str]] = {}
    #: Those of which a plan has accepted a move; None in results from before 0.13.0.
    accepted_movers: tuple[str, ...] | None = None
    #: None in results from before 0.14.0.
    definitions: RunDefinitions | None = None


class JobClassResult(NamedTuple):
    """Result of the jobs that have a size, a user or another property in common: a row of `job_classes.csv`."""

    #: Such as "jobs of queue short".
    name: str
    #: The property: "size", "length", "arrival", "service", "queue", "priority", "user" or "account".
    by: str
    jobs: int
    #: Sum of their delays: the time from arrival to end, without the running time in the workload.
    delay_seconds: float
    #: Sum of those running times.
    running_seconds: float
    #: The part of that sum which is left when the run ends.
    unfinished_seconds: float = 0.0


class ArmAims(api.Value, frozen=True, kw_only=True):
    """The aims that the parts of an arm declare. Each is "spread", "pack", "METRIC:lower" or "METRIC:higher"."""

    #: {plugin or queue: its aim}
    plugins: Mapping[str, str] = {}
    #: The same for the strategy that moves tasks, and then for the one that places them.
    strategies: Mapping[str, str] = {}
    #: The plugins with the hook `swarmlab_measure`.
    measuring: tuple[str, ...] = ()


class RunResult(api.Value, frozen=True, kw_only=True):
    """Result of a run."""

    run: Run
    #: {metric: value}. Only advisory metrics, such as decision times, depend on the machine.
    metrics: Mapping[str, float]
    #: SHA-256 of the decision log.
    log_sha256: str
    #: The same for the later decisions that affect totals; empty without totals, and in results of earlier versions.
    later_sha256: str = ""
    #: {`Period`: its end}; empty in results of earlier versions.
    ends: Mapping[str, api.Duration] = {}
    #: {series: values}, one value for each time in `at`. Plots use them.
    series: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    #: Times of the samples, in virtual seconds.
    at: tuple[float, ...] = ()
    #: Tasks on each node at those times, in the order of the cluster. Large clusters have at most 200 nodes here.
    heat: tuple[tuple[int, ...], ...] = ()
    #: Name of the node of each row of `heat`; empty in results of earlier versions.
    heat_nodes: tuple[str, ...] = ()
    #: All nodes, sorted by id.
    nodes: tuple[RunNode, ...] = ()
    #: (seconds since 1970, placement) for the dashboards, if the run requests them.
    samples: tuple[tuple[float, ArmSample], ...] = ()
    #: Recorded together with `samples`, since a short outage can fall between two samples.
    outages: tuple[MachineOutage, ...] = ()
    #: If the run requests it, and has no jobs. Those have a Gantt chart of their `periods`.
    scene: RunScene | None = None
    #: If the run requests them.
    reasons: RunReasons | None = None
    #: Notes on the validity of the metrics, such as tasks that fit on no machine.
    notes: tuple[str, ...] = ()
    #: The same with their codes; empty in results of earlier versions.
    coded_notes: tuple[Note, ...] = ()
    #: Notes about input that is lost or cannot be true. With any, the run is no basis for a verdict.
    doubts: tuple[str, ...] = ()
    #: The guards and budgets that blocked moves. The notes name them, too.
    held_back: MoveObstacles = MoveObstacles()
    #: The inputs that the queue or the reader of the site ignores. The notes name them, too.
    unmodelled: tuple[str, ...] = ()
    #: Whether its inputs let machines fail; None in results of earlier versions.
    has_outages: bool | None = None
    #: Completed share of the run; below 1 after an interruption.
    done: float = 1.0
    #: Whether no task runs or waits at the end of the series; False in results from before 0.14.0.
    ends_empty: bool = False
    #: The rows of `jobs.csv` in order of arrival; empty if the workload has no jobs.
    jobs: tuple[JobResult, ...] = ()
    #: Names of those that fit on no machine, and so never enter the queue.
    rejected_jobs: tuple[str, ...] = ()
    #: The rows of `periods.csv`, sorted by start.
    periods: tuple[JobPeriod, ...] = ()
    #: The rows of `users.csv`, sorted by name; empty if no job has a user.
    users: tuple[UserResult, ...] = ()
    #: By each property in which the jobs differ.
    classes: tuple[JobClassResult, ...] = ()
    #: {plugin that sets speeds or adds metrics: SHA-256 of its options and file}; None in results of earlier versions.
    job_models: Mapping[str, str] | None = None
    #: {measure of a plugin: "lower", "higher" or ""}
    directions: Mapping[str, str] = field(default_factory=dict)
    #: The custom metrics of `swarmlab_metrics`, whose names suggest their directions.
    inferred: tuple[str, ...] = ()
    #: {measure: its plugin}; empty in results of earlier versions.
    measured_by: Mapping[str, str] = field(default_factory=dict)
    #: None in results of earlier versions.
    aims: ArmAims | None = None
    #: Metrics whose true values may be higher, since work was not finished; None in results of earlier versions.
    lower_bounds: tuple[str, ...] | None = None
    #: Estimates that have failed. The notes say why.
    failed_estimates: tuple[str, ...] = ()
    #: Whether the estimates took most of a long run. That depends on the machine, so it is no note.
    has_slow_estimates: bool = False
    #: Likewise, a sentence for each filter or score that has slowed it down, with the line that prevents a shortcut.
    slow_hooks: tuple[str, ...] = ()
    #: Whether a plugin has given a job another speed than 1.
    has_speeds: bool = False
    #: As in `ScenarioResult`; None for other workloads, and in results from before 0.14.0.
    strategy_expectations: Mapping[str, int] | None = None
    #: The sources of `task_periods` and `node_periods`: {file: its rows}, or in a loaded result their directory.
    packed_tables: Mapping[str, PackedTable] = {}
    table_directory: str = ""

    @property
    def task_periods(self) -> list[dict[str, Any]]:
        """The rows of `task_periods.csv`. Raises NotFound if the run has not recorded them."""
        return self._read_table(TASKS)

    @property
    def node_periods(self) -> list[dict[str, Any]]:
        """The rows of `node_periods.csv`. Raises NotFound if the run has not recorded them."""
        return self._read_table(NODES)

    def _read_table(self, layout: TableLayout) -> list[dict[str, Any]]:
        if self.table_directory:
            return read_table(Path(self.table_directory, layout.file))
        if layout.file not in self.packed_tables:
            raise api.NotFound(
                f"this result has no {layout.file}, which swarmlab records from 0.14.0 on; "
                "repeat the run with --output DIR, or with period_tables=True in run_workload"
            )
        parts = unpack_csv(layout, self.packed_tables[layout.file], self.run.table_key)
        return parse_table(line for part in parts for line in io.StringIO(part, newline=""))

    @property
    def definitions(self) -> RunDefinitions:
        """Those of `reasons`; empty if they are unknown."""
        return (self.reasons and self.reasons.definitions) or RunDefinitions()

    @property
    def custom(self) -> dict[str, str]:
        """{custom metric: its direction}, also in results from before 0.11.0, which lack `inferred`."""
        added = self.reasons.plugin_metrics if self.reasons else ()
        names = self.inferred or [name for name in added if name not in ("energy_kwh", "power_cost")]
        return {name: "" if name in AVAILABILITY else metric_info(name).better for name in names} | {**self.directions}

    def describe(self, metric: str) -> MetricInfo:
        """Return the meaning of one of its metrics."""
        return metric_info(metric, self.custom.get(metric))

    def with_metrics(self, metrics: Mapping[str, float]) -> RunResult:
        """Return a copy with further metrics. NumPy's numbers become plain ones, which have another text form."""
        return replace(self, metrics={**self.metrics, **{name: float(value) for name, value in metrics.items()}})

    def without_metric(self, metric: str) -> RunResult:
        """Return a copy that lacks this metric."""
        return replace(self, metrics={name: value for name, value in self.metrics.items() if name != metric})

    def is_lower_bound(self, metric: str) -> bool:
        """Return whether the metric is one of `lower_bounds`, also in a result of an earlier version."""
        if self.lower_bounds is None:
            return metric == MAKESPAN and bool(self.metrics.get("unfinished_work")) and not self.metrics.get("rejected")
        return metric in self.lower_bounds

    def with_notes(self, *, before: Iterable[Note] = (), after: Iterable[Note] = ()) -> RunResult:
        """Return a copy with further notes, also in the fields that have only their texts."""
        notes, reasons = (*before, *self.coded_notes, *after), self.reasons
        if reasons is not None:
            reasons = replace(
                reasons,
                input_notes=select_texts(notes, ABOUT_INPUT),
                placement_notes=select_texts(notes, ABOUT_PLACEMENT),
                plugin_notes=select_texts(notes, ABOUT_PLUGINS),
            )
        return replace(self, coded_notes=notes, notes=tuple(map(str, notes)), reasons=reasons)


def advise_on_speed(results: Sequence[RunResult], remedy: str = "--skip-estimates") -> list[str]:
    """Return what has slowed these runs down: lines of the user, or the estimates, which `remedy` skips."""
    sentences = sorted({sentence for result in results for sentence in result.slow_hooks})
    if any(result.has_slow_estimates for result in results):
        sentences.append(f"compaction and inflation took most of a run's time; {remedy} leaves them out if not judged")
    return sentences


class FailedRun(api.Value, frozen=True, kw_only=True):
    """Error of a run without a result."""

    error: str
    #: The run fails at every seed.
    hopeless: bool = False
    status: FailureStatus = "failed"
    #: The error is `EndlessPreemption`, which a comparison counts as undone work.
    never_ends: bool = False
    #: The author's frames, if a strategy or plugin has raised an exception.
    traceback: str = ""


class EndlessPreemption(api.PluginError):
    """A queue keeps preempting jobs, and none of them ends."""

    def to_failed_run(self) -> FailedRun:
        """Return the result that stands for the run in a comparison."""
        return FailedRun(error=str(self), status="refused", never_ends=True)


class Interrupted(KeyboardInterrupt):
    """The user interrupted a run. `outcome` is the result so far."""

    def __init__(self, outcome: RunResult) -> None:
        super().__init__("the run was interrupted")
        self.outcome = outcome


class Arm(api.Value, frozen=True, kw_only=True):
    """Strategy with its parameters and plugins, from this or another version of the code."""

    #: Name in files for programs, unique in the experiment. It stays the same from release to release.
    name: str = ""
    #: Name for readers, if `name` lacks something that sets the arm apart.
    title: str = ""
    strategy: str
    #: As in `Run`.
    rebalance: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict)
    plugins: tuple[str, ...] = ()
    queue: str = ""
    #: Whether the queue declares that it models the scheduler of a real site.
    is_site_model: bool = False
    #: As in `Run`; empty: the one that all arms share.
    cluster: str = ""
    #: Commit, tag or branch whose code runs the arm; empty: the current code.
    ref: str = ""
    #: As in `Run`.
    luck: int = 0
    #: From `resolve`: who places its tasks, and the defaults that its strategy has as the model of the platform.
    placer: Placer = ""
    platform_parameters: Mapping[str, str] = field(default_factory=dict)

    @property
    def label(self) -> str:
        """The name for readers."""
        return self.title or self.name

    def run(self, setting: Run, seed: int) -> Run:
        """Return the run of this arm. All that it does not have itself comes from `setting`."""
        return replace(
            setting,
            workload=fill_seed(setting.workload, seed),
            cluster=fill_seed(self.cluster or setting.cluster, seed),
            strategy=self.strategy,
            rebalance=self.rebalance,
            parameters={**self.platform_parameters, **self.parameters},
            placer=self.placer,
            plugins=self.plugins,
            queue=self.queue,
            seed=seed,
            luck=self.luck,
        )


def is_about_site(arms: Sequence[Arm]) -> bool:
    """Return whether the baseline stands for a real site: it has that site's queue, or the machines are in question."""
    return arms[0].is_site_model or any(arm.cluster for arm in arms)


def name_arms(
    arms: Iterable[Arm], moving_plugins: Collection[str] = (), declared: Mapping[str, str] | None = None
) -> tuple[Arm, ...]:
    """Name each arm uniquely: strategy, version, and the rebalancers, queues, clusters and settings that differ.

    If the strategies are equal and the queues are not, the queue stands in place of the strategy. So it does
    in a question about a site. Of the plugins only `moving_plugins` count, since scripts read the names of the others.
    The titles have all plugins that may differ, and the paths of files with equal names. They call a strategy by its
    name in `declared`, which is {file of a strategy: its `name`}, unless something else has that name, too.
    """
    arms = tuple(arms)
    specs = {spec for arm in arms for spec in (arm.strategy, arm.rebalance, arm.queue, *arm.plugins)}

    def to_declared(spec: str) -> str:
        return (declared or {}).get(spec) or _short(spec)

    def shorten(spec: str) -> str:
        for to_name in (to_declared, _short):
            if len({other.removeprefix("./") for other in specs if to_name(other) == to_name(spec)}) == 1:
                return to_name(spec)
        return spec.removeprefix("./")

    names, titles = (
        _list_names(arms, _short, moving_plugins),
        _list_names(arms, shorten, set(map(shorten, specs)), by_version=len({arm.ref for arm in arms}) > 1),
    )
    return tuple(
        replace(arm, name=name, title="" if title == name else title)
        for arm, name, title in zip(arms, names, titles, strict=True)
    )


def name_runs(results: Sequence[RunResult]) -> list[str]:
    """Return the names that these runs would have as candidates against the first one's strategy without plugins."""
    runs = [result.run for result in results]
    declared = {result.run.strategy: result.scene.strategy for result in results if result.scene}
    arms = [
        Arm(
            strategy=run.strategy,
            rebalance=run.rebalance,
            parameters=run.parameters,
            plugins=run.plugins,
            queue=run.queue,
        )
        for run in runs
    ]
    bare = Arm(strategy=runs[0].strategy, parameters=runs[0].parameters)
    return [arm.label for arm in name_arms([*arms, bare], declared=declared)[:-1]]


def _list_names(
    arms: Sequence[Arm], shorten: Callable[[str], str], named_plugins: Collection[str], *, by_version: bool = False
) -> list[str]:
    common = {
        key: value for key, value in arms[0].parameters.items() if all(arm.parameters.get(key) == value for arm in arms)
    }
    names: list[str] = []
    for arm in arms:
        own = {key: value for key, value in arm.parameters.items() if key not in common}
        words, additions = [shorten(arm.strategy)], []
        if arm.queue and (is_about_site(arms) or any(other.queue != arm.queue for other in arms)):
            words = [*(words if any(other.strategy != arm.strategy for other in arms) else ()), shorten(arm.queue)]
        if arm.rebalance and any(other.rebalance != arm.rebalance for other in arms):
            additions.append(shorten(arm.rebalance))
        plugins = [shorten(one) for one in arm.plugins if by_version or any(one not in other.plugins for other in arms)]
        additions += [one for one in plugins if one in named_plugins]
        name = format_arm_name(words, additions, own, arm.ref)
        if any(other.cluster != arm.cluster for other in arms) and arm.cluster:
            name += f" on {arm.cluster if arm.cluster[0].isdecimal() else Path(arm.cluster).name}"
        number = 2
        unique = name
        while unique in names:
            unique, number = f"{name} ({number})", number + 1
        names.append(unique)
    return names


def _short(strategy: str) -> str:
    """Return `Mine` for `./mine.py:Mine`, and `mine` for `./mine.py`."""
    path, _, name = strategy.partition(":")
    return name or (Path(path).stem if path.endswith(".py") or "/" in path else path)
