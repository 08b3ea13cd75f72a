"""The plan of an A/B test, and its report."""

from collections.abc import Mapping, Sequence
from typing import ClassVar

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.virtual.move_obstacles import MoveObstacles
from swarmlab.laboratory.ab.comparison import Comparison, ComparisonRules
from swarmlab.laboratory.ab.intervals import interim_looks
from swarmlab.laboratory.ab.site_replay import (
    ReplayGap,
)
from swarmlab.laboratory.experiment.meters.measures import DECISION_TIMES
from swarmlab.laboratory.experiment.platforms.profiles import PROFILES
from swarmlab.laboratory.experiment.runs import Arm, Run, RunResult
from swarmlab.laboratory.traces.notes import (
    ABOUT_PLUGINS,
    Note,
    select_texts,
)

MORE_INSTANCES = "Give one file for each seed, as in app-{seed}.csv, or cut a long trace with --windows N."


class TrialPlan(api.Value, frozen=True, kw_only=True):
    """Arms, seeds and rules of a comparison. Equal plans give equal reports on every backend."""

    #: The baselines, then the candidates, with names from `name_arms`.
    arms: tuple[Arm, ...]
    #: An assumed objective is that of the first baseline.
    baseline_count: int = 1
    #: As in `Conditions`. The setting also says what is measured.
    setting: Run
    fallback: str = ""
    seeds: int = 30
    first_seed: int = 1
    rules: ComparisonRules = ComparisonRules()
    #: Stop as soon as each candidate is worse, or further seeds cannot differ.
    early: bool = True
    #: Each seed runs the next part of the workload, of this length in whole seconds; 0: all of it.
    window: api.Duration = api.Duration(0)
    #: All seeds run the same recorded tasks. They show the chance within a run, which decides the verdict, but not how
    #: the result varies with the workload. See `has_intervals`.
    same_tasks: bool = False
    #: Each seed reads other files.
    has_instances: bool = False
    #: Arms that can move running tasks.
    rebalancing_arms: tuple[str, ...] = ()
    #: {arm: the name of its strategy that moves tasks}. In the other rebalancing arms, only plugins do.
    movers: Mapping[str, str] = {}
    #: Sentences about the workload, for the report.
    notes: tuple[str, ...] = ()
    #: Candidates that have the first baseline's code and settings for all but moves.
    placing_alike: tuple[str, ...] = ()
    #: Whether a candidate adds to the baseline's strategy that it switches machines off.
    is_about_power: bool = False
    #: Whether an arm has a hook that scenarios refuse.
    needs_trace: bool = False
    #: What the commit of the baseline lacks, if the baseline runs without new code for that reason.
    missing: str = ""
    #: {plugin that measures all arms: the arm whose version and options it has}
    measure_owners: Mapping[str, str] = {}
    #: Whether an arm runs another version of swarmlab, so that the arms share only `swarmlab_measure`.
    has_other_swarmlab: bool = False
    #: Whether the candidates supply the definitions, and a later version of the baseline also the objective.
    accepts_metrics: bool = False
    #: Whether the baseline has plugins or a strategy without an aim, which the objective of `spread` need not fit.
    needs_objective: bool = False

    @property
    def baselines(self) -> tuple[Arm, ...]:
        return self.arms[: self.baseline_count]

    @property
    def candidates(self) -> tuple[Arm, ...]:
        return self.arms[self.baseline_count :]

    @property
    def titles(self) -> dict[str, str]:
        """The name of each arm on the screen, by the name that it has in tables."""
        return {arm.name: arm.label for arm in self.arms}

    @property
    def analyses(self) -> tuple[int, ...]:
        """The numbers of seeds after which the verdict is computed."""
        return interim_looks(self.seeds, early=self.early, error=(1.0 - self.rules.confidence) / self.pair_count)

    @property
    def pair_count(self) -> int:
        """The number of comparisons, which share the allowed error."""
        return self.baseline_count * len(self.candidates)

    def is_baseline(self, name: str) -> bool:
        return any(arm.name == name for arm in self.baselines)

    @property
    def has_intervals(self) -> bool:
        """Whether readers get intervals: the seeds vary the workload, or what varies on a real site, too."""
        return not self.same_tasks or any(arm.is_site_model for arm in self.arms)

    def describe_platform(self) -> str:
        """Return the end of a caption that names the platform; empty if the workload has none."""
        if not self.setting.platform:
            return ""
        reason = f", since {self.fallback}" if self.fallback else ""
        return f"; platform: {PROFILES[self.setting.platform].title}{reason}"

    def setting_at(self, seed: int) -> Run:
        """Return the setting of the runs of a seed."""
        if not self.window:
            return self.setting
        start, end = ((seed - self.first_seed + step) * self.window // api.SECOND for step in (0, 1))
        return replace(self.setting, workload=f"{self.setting.workload} | slice:when={start}s-{end}s,running=keep")


class FailedSeed(api.Value, frozen=True, kw_only=True):
    """Failed run. Its seed is not used for the comparison of its arm."""

    arm: str
    seed: int
    error: str
    #: As in `FailedRun`.
    never_ends: bool = False
    traceback: str = ""
    #: The `sim run` command that repeats the run.
    command: str = ""


class SeedMetrics(api.Value, frozen=True, kw_only=True):
    """Metrics of one run, without those that depend on the machine."""

    arm: str
    seed: int
    metrics: Mapping[str, float]
    held_back: MoveObstacles = MoveObstacles()
    #: As in `RunResult`.
    failed_estimates: tuple[str, ...] = ()


class TrialReport(api.Value, frozen=True, kw_only=True):
    """Result of a comparison."""

    internal_fields: ClassVar = ("coded_notes", "reused")

    plan: TrialPlan
    #: The worst of all candidates' verdicts.
    verdict: str
    #: In a question about a site whose log has waits.
    replay: ReplayGap | None = None
    #: One for each candidate, with the baseline that decides its verdict.
    comparisons: tuple[Comparison, ...]
    failures: tuple[FailedSeed, ...] = ()
    #: The successful runs, by arm and seed.
    runs: tuple[SeedMetrics, ...] = ()
    #: Number of seeds that were run; after an interruption, those that all arms have finished.
    seeds: int
    #: Number of runs that came from a store.
    reused: int = 0
    #: Whether the user stopped it.
    interrupted: bool = False
    #: Notes of the runs, such as tasks that fit on no machine.
    coded_notes: tuple[Note, ...] = ()
    notes: tuple[str, ...] = ()
    #: Those of them that point to a bug in a plugin.
    plugin_notes: tuple[str, ...] = ()
    #: For each arm, the command that repeats its first run.
    run_commands: tuple[str, ...] = ()
    #: Command that repeats the comparison, and version that ran it.
    command: str = ""
    version: str = ""

    @property
    def all_comparisons(self) -> list[Comparison]:
        """One for each candidate and baseline."""
        return [one for comparison in self.comparisons for one in comparison.by_baseline]

    def with_notes(self, notes: Sequence[Note]) -> TrialReport:
        """Return a copy with these notes, also in the fields that have only their texts."""
        texts, of_plugins = tuple(map(str, notes)), select_texts(notes, ABOUT_PLUGINS)
        return replace(self, coded_notes=tuple(notes), notes=texts, plugin_notes=of_plugins)

    def with_decision_times(self, outcomes: Mapping[str, Mapping[int, RunResult]]) -> TrialReport:
        """Return a copy whose runs also have the decision times in {arm: {seed: result}}."""
        runs = []
        for run in self.runs:
            result = outcomes[run.arm].get(run.seed)
            times = {name: result.metrics[name] for name in DECISION_TIMES if result and name in result.metrics}
            runs.append(replace(run, metrics={**run.metrics, **times}))
        return replace(self, runs=tuple(runs))

    def for_readers(self) -> TrialReport:
        """Return `without_misleading_intervals`, with the titles of the arms in place of their names."""
        report, plan = self.without_misleading_intervals(), self.plan
        labels = plan.titles
        arms = tuple(replace(arm, name=arm.label, title="") for arm in plan.arms)
        return replace(
            report,
            plan=replace(plan, arms=arms, rebalancing_arms=tuple(labels[arm] for arm in plan.rebalancing_arms)),
            comparisons=tuple(one.with_names(labels) for one in report.comparisons),
            failures=tuple(replace(one, arm=labels[one.arm]) for one in report.failures),
            runs=tuple(replace(one, arm=labels[one.arm]) for one in report.runs),
        )

    def without_misleading_intervals(self) -> TrialReport:
        """Return the report without intervals that a reader would take for the variation between workloads."""
        if self.plan.has_intervals:
            return self
        return replace(self, comparisons=tuple(comparison.without_intervals() for comparison in self.comparisons))
