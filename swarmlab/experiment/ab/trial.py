"""Runs a comparison of arms, from the first seed to the verdict and the sentence that explains it."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from swarmlab import api
from swarmlab.experiment.ab.comparison import (
    BETTER,
    INCONCLUSIVE,
    SAME,
    WORSE,
    Comparison,
    ComparisonRules,
    MetricChange,
    compare_arms,
    interim_looks,
)
from swarmlab.experiment.backends import Backend, RunJob
from swarmlab.experiment.measures import ADVISORY, find_metric, metric_info
from swarmlab.experiment.paired_runs import PairedRuns
from swarmlab.experiment.runs import Arm, FailedRun, Run, RunResult

if TYPE_CHECKING:
    from swarmlab.experiment.versions import CodeVersion


class TrialPlan(api.Value, frozen=True, kw_only=True):
    """Arms, seeds and rules of a comparison. Equal plans give equal reports on every backend."""

    #: The baseline, then the candidates, with names from `name_arms`.
    arms: tuple[Arm, ...]
    #: Cluster, workload, warm-up and horizon of all runs. Its strategy and seed are not used.
    setting: Run
    seeds: int = 30
    first_seed: int = 1
    rules: ComparisonRules = ComparisonRules()
    #: Stop as soon as every verdict is clear.
    early: bool = True
    #: Each seed runs the next part of the workload, of this length in whole seconds; 0: all of it.
    window: api.Duration = api.Duration(0)
    #: All seeds run the same recorded tasks. They show the chance within a run, which decides the verdict, but not how
    #: the result varies with the workload. So readers get no intervals.
    same_tasks: bool = False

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


class SeedMetrics(api.Value, frozen=True, kw_only=True):
    """Metrics of one run, without those that depend on the machine."""

    arm: str
    seed: int
    metrics: Mapping[str, float]


def worst_verdict(verdicts: Iterable[str]) -> str:
    """Return the verdict that counts for several candidates or workloads."""
    return min(verdicts, key=(WORSE, INCONCLUSIVE, SAME, BETTER).index)


class TrialReport(api.Value, frozen=True, kw_only=True):
    """Result of a comparison."""

    plan: TrialPlan
    #: The worst of all candidates' verdicts.
    verdict: str
    comparisons: tuple[Comparison, ...]
    failures: tuple[FailedSeed, ...] = ()
    #: The successful runs, by arm and seed.
    runs: tuple[SeedMetrics, ...] = ()
    #: Number of seeds that were run.
    seeds: int
    #: Whether the user stopped it.
    interrupted: bool = False
    #: Notes of the runs, such as tasks that fit on no machine.
    notes: tuple[str, ...] = ()
    #: Command that repeats the comparison, and version that ran it.
    command: str = ""
    version: str = ""

    def for_readers(self) -> "TrialReport":
        """Return the report without intervals that a reader would take for the variation between workloads."""
        if not self.plan.same_tasks:
            return self
        return replace(self, comparisons=tuple(comparison.without_intervals() for comparison in self.comparisons))


class Trial:
    """Runs a plan and stores the results."""

    def __init__(
        self,
        plan: TrialPlan,
        versions: Mapping[str, "CodeVersion"] | None = None,
        *,
        samples: bool = False,
        scene: bool = False,
        on_result: Callable[[str, RunResult], None] = lambda _arm, _result: None,
    ) -> None:
        """Create a trial.

        Args:
            plan: What to run.
            versions: {arm: version} for arms that run other code.
            samples: The runs of the first seed record their samples.
            scene: Those of the baseline and the first candidate record their scene.
            on_result: Called with the arm and the whole result of each successful run.
        """
        self._samples, self._on_result = samples, on_result
        self._scene_arms = [arm.name for arm in plan.arms[:2] if scene and not arm.ref]
        self.plan = plan
        self._versions = dict(versions or {})
        self._arms = {arm.name: arm for arm in plan.arms}
        self._runs = PairedRuns(self._arms, self._create_job, self._without_unused_rows)
        #: {arm: {seed: result}}
        self.results = self._runs.results
        self._analyses: list[int] = []
        self._interrupted = False

    def run(self, backend: Backend[RunResult], progress: Callable[[float], None] | None = None) -> TrialReport:
        """Run seeds until all verdicts are clear, or all seeds are done. After Ctrl-C, return a partial report.

        Args:
            backend: Executes the runs.
            progress: Called with the completed share of all runs.

        Raises:
            InvalidSpec: The cluster, the workload or the parameters of a strategy are invalid.
        """
        plan = self.plan
        total = plan.seeds * len(plan.arms)
        done = 0
        try:
            for count in interim_looks(plan.seeds, early=plan.early):
                before = self._analyses[-1] if self._analyses else 0
                for job, result in self._runs.run(range(plan.first_seed + before, plan.first_seed + count), backend):
                    self._check(result)
                    if isinstance(result, RunResult):
                        self._on_result(job.arm, result)
                    done += 1
                    if progress is not None:
                        progress(done / total)
                    if not self._can_compare():
                        break
                self._analyses.append(count)
                report = self.report()
                # An arm without any result until now will not get one from more seeds.
                if not self._can_compare() or all(
                    each.verdict != INCONCLUSIVE or not each.seeds for each in report.comparisons
                ):
                    break
        except KeyboardInterrupt:
            self._interrupted = True
            return self.report()
        return report

    def _without_unused_rows(self, result: RunResult) -> RunResult:
        """Drop the rows that no report shows. Those of a long log would take gigabytes for all seeds."""
        if result.run.seed == self.plan.first_seed:
            return result
        return replace(result, periods=(), jobs=() if self.plan.same_tasks else result.jobs)

    def _can_compare(self) -> bool:
        """Return whether the baseline and a candidate still run."""
        baseline, *candidates = (arm not in self._runs.ended for arm in self._arms)
        return baseline and any(candidates)

    def _create_job(self, arm: str, seed: int) -> RunJob:
        run, version = self._arms[arm].run(self.plan.setting_at(seed), seed), self._versions.get(arm)
        if seed == self.plan.first_seed:
            run = replace(run, samples=self._samples, scene=arm in self._scene_arms)
        return RunJob(arm=arm, run=version.run(run) if version else run, python=version.python if version else "")

    def _check(self, result: RunResult | FailedRun) -> None:
        """Raise `InvalidSpec` at the first run if a metric does not exist, or if the run fails at every seed."""
        if isinstance(result, RunResult):
            for name in (
                *(each.name for each in self.plan.rules.measures),
                *(gate.metric for gate in self.plan.rules.gates),
            ):
                find_metric(name, result.metrics)
        elif result.hopeless:
            raise api.InvalidSpec(result.error)

    def report(self) -> TrialReport:
        """Return the report for the results so far."""
        plan = self.plan
        baseline, *candidates = plan.arms
        comparisons = tuple(self._compare(baseline, arm, len(candidates)) for arm in candidates)
        return TrialReport(
            plan=plan,
            verdict=worst_verdict(comparison.verdict for comparison in comparisons),
            comparisons=comparisons,
            failures=tuple(
                FailedSeed(arm=arm.name, seed=seed, error=result.error)
                for arm in plan.arms
                for seed, result in sorted(self.results[arm.name].items())
                if isinstance(result, FailedRun)
            ),
            runs=tuple(
                SeedMetrics(arm=arm.name, seed=seed, metrics=_comparable_metrics(run))
                for arm in plan.arms
                for seed, run in self.outcomes(arm.name).items()
            ),
            seeds=len({seed for results in self.results.values() for seed in results}),
            interrupted=self._interrupted,
            notes=self._notes(),
        )

    def _notes(self) -> tuple[str, ...]:
        """Return the notes of each arm's first run. Those of other seeds are similar."""
        found: dict[str, list[str]] = {}
        for arm in self.plan.arms:
            for seed, run in list(self.outcomes(arm.name).items())[:1]:
                for note in run.notes:
                    found.setdefault(f"at seed {seed}: {note}", []).append(arm.name)
        return tuple(f"{', '.join(arms)} {note}" for note, arms in found.items())

    def outcomes(self, arm: str) -> dict[int, RunResult]:
        """Return {seed: result} for the successful runs of an arm, sorted by seed."""
        return self._runs.successes(arm)

    def _compare(self, baseline: Arm, candidate: Arm, candidates: int) -> Comparison:
        pairs = self._runs.pairs(baseline.name, candidate.name)
        comparison = compare_arms(
            candidate.name,
            [(one.metrics, other.metrics) for one, other in pairs.values()],
            seen=self._analysed_pairs(pairs),
            planned=self.plan.seeds,
            rules=self.plan.rules,
            candidates=candidates,
            identical=bool(pairs) and all(one.log_sha256 == other.log_sha256 for one, other in pairs.values()),
        )
        summary = verdict_sentence(comparison, baseline.name, has_windows=bool(self.plan.window))
        rejected = [min(run.metrics.get("rejected", 0.0) for run in pair) for pair in pairs.values()]
        if rejected and (share := sum(rejected) / len(rejected)) > 0.5:
            summary += f" This says little, since {_number(100 * share)} % of the tasks fit on no machine."
        return replace(comparison, summary=summary)

    def _analysed_pairs(self, seeds: Collection[int]) -> list[int]:
        """Return the number of pairs at each analysis, without failed seeds. The last one is the current number."""
        found = [sum(seed < self.plan.first_seed + count for seed in seeds) for count in self._analyses]
        return sorted({*found, len(seeds)} - {0})


def _comparable_metrics(run: RunResult) -> dict[str, float]:
    return {name: float(value) for name, value in sorted(run.metrics.items()) if name not in ADVISORY}


#: Maximum number of metrics in the sentence. The tables have the others.
_METRICS = 2


#: {rest of a metric's name: text}
_PARTS = {"cpu": "CPU load", "memory": "memory load", "tasks": "number of tasks"}


_RESOURCES = {"cpu": "CPU", "memory": "memory"}


def verdict_sentence(comparison: Comparison, baseline: str, *, has_windows: bool = False) -> str:
    """Return a sentence such as `new is worse than old: the number of moved tasks is 12 instead of 3`."""
    name = comparison.candidate
    if not comparison.effects:
        return f"{name} cannot be compared with {baseline}: no seed has results of both."
    more = "windows or a longer trace" if has_windows else "seeds"
    if comparison.gates:
        return _gate_sentence(comparison, baseline, more)
    judged = comparison.judged
    if comparison.verdict == SAME:
        if maybe := [_describe_possible_gain(effect) for effect in judged if effect.verdict == INCONCLUSIVE]:
            return f"{name} is not worse than {baseline}, and may be better: {_join(maybe)}. More {more} can decide."
        return f"{name} is as good as {baseline}: no judged metric differs by an amount that matters."
    reasons = [effect for effect in judged if effect.verdict == comparison.verdict]
    if comparison.verdict == INCONCLUSIVE:
        names = ", ".join(effect.metric for effect in reasons) or "the judged metrics"
        return f"It is unclear whether {name} is better or worse than {baseline}: more {more} are needed for {names}."
    text = f"{name} is {comparison.verdict} than {baseline}: {_describe_changes(reasons)}"
    gains = [effect for effect in judged if effect.verdict == BETTER]
    if comparison.verdict == WORSE and gains:
        text += f". But {_describe_changes(gains)}"
    price = next((effect for effect in comparison.effects if effect.metric == "moves" and not effect.counts), None)
    if comparison.verdict == BETTER and price is not None and price.verdict == WORSE:
        text += f". For that, it moves {_number(price.candidate)} tasks instead of {_number(price.baseline)}"
    return f"{text}."


def _describe_possible_gain(effect: MetricChange) -> str:
    """Return the best end of a metric's interval, such as `nodes_used by up to 7.8 %`."""
    share, amount = (effect.change_low, effect.low) if effect.better == "lower" else (effect.change_high, effect.high)
    if share is not None:
        return f"{effect.metric} by up to {100 * abs(share):.1f} %"
    return effect.metric if amount is None else f"{effect.metric} by up to {_number(abs(amount))}"


def _gate_sentence(comparison: Comparison, baseline: str, more: str) -> str:
    name = comparison.candidate
    wanted = {SAME: "kept", WORSE: "failed"}.get(comparison.verdict, INCONCLUSIVE)
    figures = [figure for figure in comparison.gate_figures if figure.verdict == wanted]
    found = [figure.gate.text for figure in figures]
    changes = _describe_changes([figure.effect for figure in figures])
    if comparison.verdict == SAME:
        if len(found) > _METRICS:
            return f"{name} keeps all {len(found)} limits against {baseline}."
        return f"{name} keeps {_join(found)} against {baseline}: {changes}."
    if comparison.verdict == WORSE:
        return f"{name} breaks {_join(found)} against {baseline}: {changes}."
    return f"It is unclear whether {name} keeps {_join(found)} against {baseline}: {changes}. More {more} are needed."


def _describe_changes(effects: Sequence[MetricChange]) -> str:
    """Describe one metric of each kind, at most `_METRICS`, those with the largest relative change first."""
    kinds: dict[str, MetricChange] = {}
    for effect in sorted(effects, key=lambda one: -abs(one.change) if one.change is not None else float("-inf")):
        kinds.setdefault(effect.metric.partition("_")[0], effect)
    return _join([describe_change(effect) for effect in list(kinds.values())[:_METRICS]])


def describe_metric(metric: str) -> str:
    """Return a metric in words, such as `the number of moved tasks`; its name if there are none."""
    first, _, rest = metric.partition("_")
    if first == "pending":
        part = f"{rest.rpartition('p')[2]}th percentile"
    elif first in ("allocation", "fragmentation", "stranded"):
        part = _RESOURCES.get(rest, rest)
    else:
        part = _PARTS.get(rest, f"{rest} load")
    return (metric_info(metric).text or metric).format(part)


def describe_change(effect: MetricChange) -> str:
    """Return the change of a metric in words, such as `the number of moved tasks is 12 instead of 3`."""
    info = metric_info(effect.metric)
    new, old = (_number(info.factor * value) for value in (effect.candidate, effect.baseline))
    return f"{describe_metric(effect.metric)} is {new}{info.unit} instead of {old}{info.unit}"


def _number(value: float) -> str:
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def _join(texts: Sequence[str]) -> str:
    return " and ".join([", ".join(texts[:-1]), texts[-1]] if len(texts) > 1 else texts)
