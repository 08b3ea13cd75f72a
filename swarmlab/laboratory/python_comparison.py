"""Runs the comparison of `swarmlab ab` from Python, in the caller's process."""

import copy
import inspect
import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

from msgspec.structs import asdict, replace

from swarmlab import api
from swarmlab.framework.output_lock import lock_directories
from swarmlab.laboratory.ab.advice import with_advice
from swarmlab.laboratory.ab.chance import find_chance_in_object
from swarmlab.laboratory.ab.next_test import with_next_tests
from swarmlab.laboratory.ab.planning import Experiment, plan_experiment
from swarmlab.laboratory.ab.request import ArmChoices, TrialRequest
from swarmlab.laboratory.ab.trial import Trial
from swarmlab.laboratory.ab.trial_folder import TRIAL_COLUMNS, TrialFolder
from swarmlab.laboratory.ab.trial_report import TrialPlan, TrialReport
from swarmlab.laboratory.experiment.execution.backends import RunJob, SerialBackend
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs
from swarmlab.laboratory.experiment.execution.results import require_own_tables
from swarmlab.laboratory.experiment.execution.run_reuse import ReuseSettings, ReusingBackend
from swarmlab.laboratory.experiment.period_tables import NODES, TASKS, read_table
from swarmlab.laboratory.experiment.platforms.profiles import KUBE
from swarmlab.laboratory.experiment.run_host import list_specs
from swarmlab.laboratory.experiment.runs import (
    Arm,
    EndlessPreemption,
    FailedRun,
    Run,
    RunResult,
    advise_on_speed,
)
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.module_files import to_module_file
from swarmlab.laboratory.object_digests import hash_object, list_edited_modules
from swarmlab.laboratory.python_run import to_inputs, to_parameters
from swarmlab.laboratory.reports.aim_text import baseline_lines, verdict_lines
from swarmlab.laboratory.reports.report_text import (
    describe_conditions,
    list_next_tests,
    list_winner_commands,
    reader_notes,
    to_plain_lines,
)
from swarmlab.laboratory.run_isolation import RunIsolation, keep_caches_empty
from swarmlab.plugin import QUEUE_PREFIX, Strategy
from swarmlab.plugin_host.discovery.frozen_code import use_frozen_sources
from swarmlab.plugin_host.discovery.loading import Catalog, load_installed
from swarmlab.plugin_host.discovery.python_arguments import (
    PathArgument,
    StrategyArgument,
    find_free_name,
    list_plugins,
    to_path,
    to_plugin,
    to_queue,
    to_strategy,
)

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, repr=False)
class ComparisonResult:
    """Result of `compare`. `pandas.DataFrame` takes `rows` and `runs` as they are."""

    #: "better", "same", "worse" or "inconclusive"; the worst of all candidates.
    verdict: str
    #: The sentences with which the report of `ab` begins.
    summary: str
    #: A dictionary for each candidate, baseline and metric: `workload`, `arm`, `title`, `baseline_arm`,
    #: `baseline_title`, and the JSON report's `effects` fields.
    rows: list[dict[str, Any]]
    #: A dictionary for each run, with `workload`, `arm`, `seed`, `title` and all metrics. Only the decision times
    #: depend on the machine.
    runs: list[dict[str, Any]]
    #: The notes below the table of `ab`.
    notes: tuple[str, ...]
    #: The last lines of the report of `ab`, which say how to deploy the winner.
    winner: tuple[str, ...] = ()
    #: Number of reused runs. Their decision and run times in `rows` were measured at an earlier time.
    reused: int = field(default=0, compare=False)
    #: The directory with the runs, if any.
    output: Path | None = field(default=None, compare=False)

    @property
    def task_periods(self) -> list[dict[str, Any]]:
        """The rows of `task_periods.csv` in `output`, of all runs. Raises NotFound without that directory."""
        return self._read_table(TASKS.file)

    @property
    def node_periods(self) -> list[dict[str, Any]]:
        """The same for `node_periods.csv`."""
        return self._read_table(NODES.file)

    def _read_table(self, file: str) -> list[dict[str, Any]]:
        if self.output is None:
            raise api.NotFound(f"this result has no {file}; repeat the A/B test with output=DIR")
        return read_table(self.output / file)

    def __repr__(self) -> str:
        return "\n".join([self.summary, *self.notes, f"verdict: {self.verdict}", *self.winner])


class ComparisonInterrupted(KeyboardInterrupt):
    """The user has interrupted `compare`. `result` covers the finished seeds."""

    def __init__(self, result: ComparisonResult) -> None:
        super().__init__("the A/B test was interrupted; the attribute `result` covers the finished seeds")
        self.result = result


def compare(
    workload: PathArgument = "",
    cluster: PathArgument = "",
    *,
    baseline: StrategyArgument | list[StrategyArgument] | None = "spread",
    candidate: StrategyArgument | list[StrategyArgument] | None = None,
    plugins: object = (),
    baseline_plugins: object = (),
    candidate_plugins: object = (),
    parameters: Mapping[str, Any] | None = None,
    baseline_parameters: Mapping[str, Any] | None = None,
    candidate_parameters: Mapping[str, Any] | None = None,
    rebalance: StrategyArgument | None = None,
    baseline_rebalance: StrategyArgument | None = None,
    candidate_rebalance: StrategyArgument | None = None,
    queue: object = None,
    baseline_queue: object = None,
    candidate_queue: object = None,
    metrics: str | Iterable[str] = (),
    gates: str | Iterable[str] = (),
    seeds: int | None = None,
    windows: int | None = None,
    first_seed: int = 1,
    all_seeds: bool = False,
    floor: float = 0.01,
    confidence: float = 0.95,
    preemption_cost: str = "0",
    checkpoint: str = "0",
    move_time: str = "0",
    platform: str = "",
    warmup: str = "0",
    horizon: str = "0",
    skip_estimates: bool = False,
    accept_metrics: bool = False,
    output: PathArgument | None = None,
    resume: bool = False,
    cache: bool = True,
) -> ComparisonResult:
    """Return the result of `swarmlab ab` with these flags. `floor` and `confidence` are fractions, such as 0.95.

    Strategies, plugins and queues are as for `run_workload`, except that each run gets its own copy of an instance,
    and imports a module again from its file.
    `baseline=None` selects the platform's scheduler, as `ab` does without `--baseline`.
    `cache=False` is `--no-cache`.

    Raises:
        NotFound: A file does not exist.
        InvalidSpec: An argument is invalid, state would pass from run to run, or there is nothing to compare.
        PluginError: A strategy or plugin is invalid, or has raised an exception, which is the cause of this one.
        KeyboardInterrupt: You have interrupted it. The attribute `result` covers the finished seeds.
    """
    _check_numbers(seeds, windows, floor, confidence)
    if baseline in ([], ()):
        raise api.InvalidSpec("baseline is an empty list, wanted: at least one strategy")
    if resume and not output:
        raise api.InvalidSpec("resume is set without output, wanted: output=DIR, which stores the runs")
    own = _OwnCode()
    shared = Arm(
        strategy="",
        rebalance=own.add_strategy(rebalance or "", "rebalance", "rebalance"),
        parameters=to_parameters(parameters),
        plugins=tuple(own.add_plugin(one, to_plugin) for one in list_plugins(plugins)),
        queue=own.add_plugin(queue or "", to_queue, QUEUE_PREFIX),
    )
    baselines = own.add_arms(
        "baseline", baseline, baseline_plugins, baseline_parameters, baseline_rebalance, baseline_queue
    )
    candidates = own.add_arms(
        "candidate", candidate, candidate_plugins, candidate_parameters, candidate_rebalance, candidate_queue
    )
    if candidates.to_arms(shared) == baselines._replace(strategies=()).to_arms(shared):
        raise api.InvalidSpec("nothing to compare, wanted: a candidate, candidate_plugins or another difference")
    durations = {"checkpoint": checkpoint, "move_time": move_time, "warmup": warmup, "horizon": horizon}
    inputs = to_inputs(workload, cluster, platform, preemption_cost, **durations)
    request = TrialRequest(
        inputs=[inputs],
        shared=shared,
        baselines=baselines,
        candidates=candidates,
        seeds=seeds,
        windows=windows,
        first_seed=first_seed,
        all_seeds=all_seeds,
        metrics=(metrics,) if isinstance(metrics, str) else tuple(metrics),
        gates=(gates,) if isinstance(gates, str) else tuple(gates),
        floor=floor,
        confidence=confidence,
        accepts_metrics=accept_metrics,
        has_estimates=not skip_estimates,
    )
    with keep_caches_empty(own.arguments):  # Planning instantiates the plugins.
        experiment = plan_experiment(request, _LOG.warning, own.catalog)
    [plan] = experiment.plans
    if baseline == "spread" and plan.setting.platform == KUBE.name:
        note = "The baseline spread replaces kube-scheduler; baseline=None compares with the cluster as it is"
        plan = replace(plan, notes=(note, *plan.notes))
    reuse = ReuseSettings(_LOG.warning, cache, to_path(output, "output") if output else None, resume)
    with lock_directories(reuse.directory), use_frozen_sources(experiment.snapshot.sources):
        return _run_trial(experiment, plan, own, reuse)


def _run_trial(experiment: Experiment, plan: TrialPlan, own: _OwnCode, reuse: ReuseSettings) -> ComparisonResult:
    folder = _open_folder(reuse.directory, experiment, plan) if reuse.directory else None
    objects = own.hash_objects() if folder else []
    edited = list(map(hash_object, list_edited_modules(experiment.snapshot.sources))) if folder else []

    def create_job(arm: str, run: Run) -> RunJob:
        job = experiment.create_job(arm, run)
        used = {*list_specs(run), *run.measures}
        digests = [digest for name, digest in objects if name in used]
        return replace(job, objects=(*digests, *(edited if job.sources else ())))

    store = partial(folder.add, 0) if folder else None
    trial = Trial(plan, create_job, own_chance=own.chance, period_tables=bool(folder), on_result=store)
    run_job = partial(_run_job, own.catalog, RunIsolation(own.arguments, experiment.snapshot.sources))
    with closing(ReusingBackend(lambda: SerialBackend(run_job), RunResult, reuse)) as backend:
        report = trial.run(backend)
    if folder:
        folder.finish()
    outcomes = {arm.name: trial.outcomes(arm.name) for arm in plan.arms}
    report = with_advice(report, trial, own.catalog).with_decision_times(outcomes)
    report = with_next_tests(report, partial(_write_call, plan))
    result = _to_result(report, backend.reused, reuse.directory)
    if report.interrupted:
        raise ComparisonInterrupted(result)
    runs = [run for arm in plan.arms for run in trial.outcomes(arm.name).values()]
    for advice in advise_on_speed(runs, "skip_estimates=True"):
        _LOG.warning(advice)
    return result


def _write_call(plan: TrialPlan, inputs: Mapping[str, str]) -> str:
    """Return the arguments of `compare` that change, as a `CommandWriter`."""
    durations = {"warmup": plan.setting.warmup, "horizon": plan.setting.horizon, "move-time": plan.setting.move_time}
    arguments = []
    for name, value in inputs.items():
        if value or name in ("workload", "cluster"):
            arguments.append(f"{name}={value!r}")
        elif durations.get(name):
            arguments.append(f"{name.replace('-', '_')}='0'")
        elif name == "windows" and plan.window:
            arguments.append("windows=None")
    return f"compare({', '.join(arguments)}, ...)"


def _open_folder(directory: Path, experiment: Experiment, plan: TrialPlan) -> TrialFolder:
    require_own_tables(directory, TRIAL_COLUMNS)
    folder = TrialFolder(directory, [plan.setting.workload], plan.titles)
    check_outputs([("output", path) for path in folder.list_outputs()], experiment.list_inputs)
    folder.begin()
    return folder


def _check_numbers(seeds: int | None, windows: int | None, floor: float, confidence: float) -> None:
    for name, count in ("seeds", seeds), ("windows", windows):
        if count is not None and not (isinstance(count, int) and count >= 1):
            raise api.InvalidSpec(f"{name} is {count!r}, wanted: a whole number from 1 on")
    if seeds and windows:
        raise api.InvalidSpec("seeds and windows are both given, wanted: one of them, since each window has one seed")
    for name, share, least in ("floor", floor, 0), ("confidence", confidence, 0.5):
        if not least <= share < 1:
            raise api.InvalidSpec(f"{name} is {share!r}, wanted: a share of at least {least} and less than 1")


def _run_job(catalog: Catalog, isolation: RunIsolation, job: RunJob) -> RunResult | FailedRun:
    """Execute a run. Its errors reach the caller with their traceback, except the one that is a verdict."""
    with job.freeze(), isolation.isolate(job.run):
        try:
            return simulate(job.run, own=catalog, spool=job.spool)
        except EndlessPreemption as error:
            return error.to_failed_run()


def _to_result(named: TrialReport, reused: int, output: Path | None) -> ComparisonResult:
    """Return sentences that call each arm by its title, and tables that call it by its name."""
    report, workload, titles = named.for_readers(), named.plan.setting.workload, named.plan.titles
    lines = [report.replay.describe()] if report.replay else []
    lines += verdict_lines(report) + baseline_lines(report)
    failures = (f"{one.arm} failed at seed {one.seed}: {one.error}" for one in report.failures)
    return ComparisonResult(
        verdict=report.verdict,
        summary="\n".join([*lines, describe_conditions(report)]),
        rows=[
            {
                "workload": workload,
                "arm": one.candidate,
                "title": titles[one.candidate],
                **asdict(effect),
                "baseline_arm": one.baseline,
                "baseline_title": titles[one.baseline],
            }
            for one in named.without_misleading_intervals().all_comparisons
            for effect in one.effects
        ],
        runs=[
            {"workload": workload, "arm": run.arm, "seed": run.seed, "title": titles[run.arm], **run.metrics}
            for run in named.runs
        ],
        notes=(*failures, *reader_notes(report), *filter(None, to_plain_lines(list_next_tests(report)))),
        winner=tuple(filter(None, to_plain_lines(list_winner_commands(report)))),
        reused=reused,
        output=output and output.absolute(),
    )


class _OwnCode:
    """The caller's objects, under names that are unique in all arms and hide nothing that is installed."""

    def __init__(self) -> None:
        self._installed = load_installed()
        self._strategies: dict[str, tuple[type[Strategy], str]] = {}
        self._plugins: dict[str, tuple[object, str]] = {}
        self.catalog = Catalog(self._strategies, self._plugins)
        #: All arguments with code, also the modules that their files replace.
        self.arguments: list[object] = []
        #: As `own` of `find_chance`.
        self.chance: dict[str, str] = {}
        #: {kind: {name in the catalog: the object}}
        self._given: dict[str, dict[str, object]] = {}

    def add_arms(
        self,
        side: str,
        strategies: object,
        plugins: object,
        parameters: Mapping[str, Any] | None,
        rebalance: object,
        queue: object,
    ) -> ArmChoices:
        """Return the choices for the arguments of `compare` that begin with "baseline" or "candidate"."""
        if not isinstance(strategies, list | tuple):
            strategies = [strategies] if strategies else []
        return ArmChoices(
            strategies=[self.add_strategy(one, side, "score") for one in strategies],
            rebalancers=[self.add_strategy(rebalance, "rebalance", "rebalance")] if rebalance else (),
            plugins=[self.add_plugin(one, to_plugin) for one in list_plugins(plugins)],
            queues=[self.add_plugin(queue, to_queue, QUEUE_PREFIX)] if queue else (),
            parameter_sets=[to_parameters(parameters)],
        )

    def add_strategy(self, given: object, argument: str, method: str) -> str:
        """Return the name or file of a strategy. The arguments are as for `to_strategy`."""
        self.arguments.append(given)
        strategy = to_strategy(to_module_file(given), argument, method)
        if isinstance(strategy, str):
            return strategy
        name = strategy.__name__ if strategy.name in self._installed.strategies else strategy.name
        if inspect.isroutine(given) and given.__name__.isidentifier():
            name = given.__name__
        name = self._reserve("strategy", name, given, self._installed.strategies)
        self._strategies.setdefault(name, (strategy, ""))
        return name

    def add_plugin(self, given: object, convert: Callable[[object], tuple[str, object]], prefix: str = "") -> str:
        """Return the name or file of a plugin or queue. Its name in the catalog begins with `prefix`."""
        self.arguments.append(given)
        name, plugin = convert(to_module_file(given))
        if plugin is None:
            return name

        def create(_cls: type) -> object:
            _, fresh = convert(given if isinstance(given, ModuleType) else copy.deepcopy(given))
            return fresh() if isinstance(fresh, type) else fresh

        name = self._reserve("plugin", prefix + name, given, self._installed.plugins)
        # Each host instantiates a class, so no state passes from one run to the next.
        self._plugins[name] = type(name, (), {"__new__": create}), ""
        return name.removeprefix(prefix)

    def hash_objects(self) -> list[tuple[str, str]]:
        """Return (name, hash) of each object."""
        return [(name, hash_object(given)) for known in self._given.values() for name, given in known.items()]

    def _reserve(self, kind: str, wanted: str, given: object, installed: Collection[str]) -> str:
        known = self._given.setdefault(kind, {})
        name = next((name for name, one in known.items() if one is given), find_free_name(wanted, {*known, *installed}))
        known[name] = given
        if source := find_chance_in_object(given):
            self.chance[name] = source
        return name
