"""Runs a comparison of arms, from the first seed to the verdict."""

from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import chain

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.laboratory.ab.aims import require_known_aims
from swarmlab.laboratory.ab.baselines import join_baselines, worst_verdict
from swarmlab.laboratory.ab.caveats import RunPairs, describe_obstacles, describe_setting, find_caveats
from swarmlab.laboratory.ab.chance import find_chance
from swarmlab.laboratory.ab.comparison import UNTESTED, Comparison, compare_arms, require_direction
from swarmlab.laboratory.ab.idle_costs import list_idle_costs
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricPairs, with_plain_intervals
from swarmlab.laboratory.ab.missing_values import (
    LOWER_BOUND,
    describe_stateful,
    find_stateful,
    judge_lower_bounds,
    judge_missing_values,
    prefer_plugin_metrics,
)
from swarmlab.laboratory.ab.own_definitions import (
    describe_uncounted,
    find_partial_expectations,
    judge_definitions,
    without_expectations,
)
from swarmlab.laboratory.ab.reasons import DifferenceFinder, describe_overload, describe_waits
from swarmlab.laboratory.ab.regression import UNJUDGED, count_effective, is_later_version, judge_version
from swarmlab.laboratory.ab.site_replay import (
    ReplayGap,
    RunWaits,
    describe_blind_spot,
    measure_gap,
    summarize_waits,
    to_mean_waits,
    to_metric_name,
)
from swarmlab.laboratory.ab.summary import (
    describe_main_change,
    describe_objection,
    describe_possible_loss,
    describe_untested,
    verdict_sentence,
    with_aim_summary,
    with_headline,
)
from swarmlab.laboratory.ab.trial_report import (
    MORE_INSTANCES,
    FailedSeed,
    SeedMetrics,
    TrialPlan,
    TrialReport,
)
from swarmlab.laboratory.ab.untested import find_untested
from swarmlab.laboratory.ab.verdict_rule import BY_PRICE, OPEN_GAIN
from swarmlab.laboratory.experiment.execution.backends import Backend, RunJob
from swarmlab.laboratory.experiment.execution.paired_runs import PairedRuns, require_most_work
from swarmlab.laboratory.experiment.meters.measures import ADVISORY, find_metric
from swarmlab.laboratory.experiment.runs import Arm, ArmAims, FailedRun, Run, RunResult, is_about_site
from swarmlab.laboratory.traces.notes import (
    ABOUT_INPUT,
    ABOUT_PLACEMENT,
    Note,
    NoteCode,
    to_notes,
)
from swarmlab.laboratory.traces.sources import split_workload

_FAR_OFF = "the replay is far from the log"


class Trial:
    """Runs a plan and stores the results."""

    def __init__(
        self,
        plan: TrialPlan,
        to_job: Callable[[str, Run], RunJob] = lambda arm, run: RunJob(arm=arm, run=run),
        *,
        samples: bool = False,
        scene: bool = False,
        period_tables: bool = False,
        on_result: Callable[[str, RunResult], None] | None = None,
        own_chance: Mapping[str, str] | None = None,
    ) -> None:
        """Create a trial.

        Args:
            plan: What to run.
            to_job: As `Experiment.create_job`.
            samples: The runs of the first seed record their samples.
            scene: They also record their scene.
            period_tables: All runs record them, for `on_result`.
            on_result: Called with the arm and the whole result of each successful run.
            own_chance: As `own` of `find_chance`.
        """
        self._own_chance = own_chance
        self._differences = _create_finders(plan)
        self._samples, self._period_tables, self._on_result = samples, period_tables, on_result
        self._scene_arms = [arm.name for arm in plan.arms if scene and not arm.ref]
        self.plan = plan
        self._to_job = to_job
        self._arms = {arm.name: arm for arm in plan.arms}
        self._runs = PairedRuns(self._arms, self._create_job, self._without_unused_rows)
        #: {arm: {seed: result}}
        self.results = self._runs.results
        #: {arm: {seed: waits}} in a question about a site.
        self._waits: dict[str, dict[int, RunWaits]] = {arm: {} for arm in self._arms}
        self._analyses: list[int] = []
        self._interim_report: TrialReport | None = None
        self._interrupted = False
        #: As in `Run`. The runs show them.
        self._stateful: tuple[str, ...] = ()

    def run(self, backend: Backend[RunResult], progress: Callable[[float], None] | None = None) -> TrialReport:
        """Run seeds until all verdicts are final, or all seeds are done. After Ctrl-C, return a partial report.

        Args:
            backend: Executes the runs.
            progress: Called with the completed share of all runs.

        Raises:
            InvalidSpec: The cluster, the workload or the parameters of a strategy are invalid.
        """
        plan = self.plan
        total = plan.seeds * len(plan.arms)
        done, shown = 0, 0.0

        def show_progress(unfinished: float) -> None:
            nonlocal shown
            shown = max(shown, (done + unfinished) / total)
            if progress is not None:
                progress(shown)

        backend.on_progress = show_progress
        try:
            backend.cancel()  # An earlier test may have left runs. This may fork, and so precedes a progress bar.
            show_progress(0.0)
            for count in plan.analyses:
                for job, result in self._run_seeds(count, backend):
                    self._check(job.arm, result)
                    for baseline, finder in self._differences.items():
                        if job.arm == baseline or not plan.is_baseline(job.arm):
                            finder.add(job.arm, job.run.seed, result.reasons if isinstance(result, RunResult) else None)
                    if isinstance(result, RunResult) and result.jobs and is_about_site(plan.arms):
                        self._waits[job.arm][job.run.seed] = summarize_waits(result)
                    if isinstance(result, RunResult) and self._on_result is not None:
                        self._on_result(job.arm, result)
                    done = sum(map(len, self.results.values()))
                    show_progress(0.0)
                    if not self._can_compare():
                        break
                self._check_baselines()
                self._analyses.append(count)
                report = self.report()
                if not self._can_compare() or all(map(self._is_final, report.all_comparisons)):
                    break
                self._interim_report = report
        except KeyboardInterrupt:
            self._interrupted = True
            self._check_baselines()
            return self.report()
        return report

    def describe_interim_estimates(self) -> list[str]:
        """Return a line for each candidate with its main change at the last interim analysis, for a progress bar."""
        if self._interim_report is None:
            return []
        lines = []
        for comparison in self._interim_report.comparisons:
            if estimate := describe_main_change(comparison):
                whose = f" of {self._arms[comparison.candidate].label}" if self.plan.pair_count > 1 else ""
                whom = f" against {self._arms[comparison.baseline].label}" if self.plan.baseline_count > 1 else ""
                lines.append(f"Interim estimate{whose}{whom}, {count_of(comparison.seeds, 'seed')}: {estimate}")
        return lines

    def _check_baselines(self) -> None:
        for arm in self.plan.baselines:
            require_most_work(self.outcomes(arm.name).values())

    def _run_seeds(self, count: int, backend: Backend[RunResult]) -> Iterator[tuple[RunJob, RunResult | FailedRun]]:
        """Execute the missing runs of the first seeds. Repeat all if a measuring copy disagrees with its original."""
        all_seeds = range(self.plan.first_seed, self.plan.first_seed + self.plan.seeds)
        seeds, later_seeds = all_seeds[:count], all_seeds[count:]
        yield from self._runs.run(seeds, backend, later_seeds)
        found = find_stateful({arm: self.outcomes(arm) for arm in self._arms}, self.plan.measure_owners)
        if not found.issubset(self._stateful):
            self._stateful, self._differences = tuple(sorted(found.union(self._stateful))), _create_finders(self.plan)
            for arm, results in self.results.items():
                for seed in self.outcomes(arm):
                    del results[seed]
            backend.cancel()
            yield from self._runs.run(seeds, backend, later_seeds)

    def _without_unused_rows(self, result: RunResult) -> RunResult:
        """Drop the rows that no report shows. Those of a long log would take gigabytes for all seeds."""
        result = replace(result, packed_tables={})
        if result.reasons is not None:
            result = replace(result, reasons=replace(result.reasons, placements=(), initial=()))
        if result.run.seed == self.plan.first_seed:
            return result
        return replace(result, periods=(), jobs=() if self.plan.same_tasks else result.jobs)

    def _is_final(self, comparison: Comparison) -> bool:
        """Return whether more seeds are of no use. An arm without any result until now will not get one.

        "Same" is final only if the arms cannot differ: the seeds so far may lack the rare situation in which they do.
        "Better" rests on such a "same" of the guardrails, and a verdict by the price on one of the aim.
        """
        is_clear = comparison.verdict == WORSE or (comparison.verdict == BETTER and self._has_equal_seeds(comparison))
        if is_clear and comparison.basis != BY_PRICE:
            return True
        if comparison.lost_effects:
            return False  # It may act at a later seed.
        if comparison.basis == UNJUDGED:
            return True
        if comparison.cannot_differ and (comparison.verdict == SAME or comparison.basis == UNTESTED):
            return True
        return not comparison.seeds or bool(self._chance(comparison.baseline, comparison.candidate))

    def _has_equal_seeds(self, comparison: Comparison) -> bool:
        """Return whether all seeds have the same input, and their other ties have changed no metric of either arm."""
        if self.plan.has_intervals:
            return False
        for arm in comparison.baseline, comparison.candidate:
            first, *others = self.outcomes(arm).values()
            if len(split_workload(first.run.workload)) > 1 or "|" in first.run.cluster:
                return False  # A generator or a transform may draw a rare event, such as a node failure.
            if any(_comparable_metrics(run) != _comparable_metrics(first) for run in others):
                return False
        return True

    def _explain_equality(self, candidate: Arm, runs: RunPairs) -> str:
        """Return why a candidate that has made the baseline's decisions must do so at every seed; or nothing."""
        if candidate.name not in self.plan.placing_alike:
            return ""
        if not {self.plan.arms[0].name, candidate.name} & set(self.plan.rebalancing_arms):
            return "both place tasks with the same code and settings, and neither moves any"
        if all(new.reasons and not new.reasons.has_replicas for _, new in runs):
            return "they differ only in their moves, and the workload has no services, whose replicas alone can move"
        return ""

    def _chance(self, baseline: str, candidate: str) -> str:
        """Return how the candidate or the baseline uses chance, if all seeds run the same tasks; otherwise nothing."""
        for arm in (candidate, baseline) if self.plan.same_tasks else ():
            if source := find_chance(self._create_job(arm, self.plan.first_seed).run, self._own_chance):
                return f"{self._arms[arm].label} is randomized ({source})"
        return ""

    def _can_compare(self) -> bool:
        """Return whether all baselines and a candidate still run."""
        ended = self._runs.ended
        return not any(map(self.plan.is_baseline, ended)) and len(ended) < len(self.plan.candidates)

    def _create_job(self, arm: str, seed: int) -> RunJob:
        run = self._arms[arm].run(self.plan.setting_at(seed), seed)
        run = replace(run, reasons=True, period_tables=self._period_tables, stateful_measures=self._stateful)
        if seed == self.plan.first_seed:
            run = replace(run, samples=self._samples, scene=arm in self._scene_arms)
        return self._to_job(arm, run)

    def _check(self, arm: str, result: RunResult | FailedRun) -> None:
        """Raise `InvalidSpec` at the first run if a metric or its direction is unknown, or if all seeds will fail."""
        if isinstance(result, RunResult):
            if result.metrics.get("unfinished") and not self.plan.is_baseline(arm):
                return  # It may lack a metric because of its undone work; `compare_arms` decides.
            for name in self.plan.rules.named_metrics:
                if name in self._stateful and name not in result.metrics:
                    raise api.InvalidSpec(describe_stateful(name, self._arms[arm]))
                find_metric(name, result.metrics)
            for measure in self.plan.rules.measures:
                name = find_metric(measure.name, result.metrics)
                require_direction(name, measure.better or result.describe(name).better)
            if result.aims and not self.plan.rules.named_metrics:
                own = result.reasons.unequal_measures if result.reasons else {}
                require_known_aims(result.aims.plugins, [*result.metrics, *own])
        elif result.hopeless:
            raise api.InvalidSpec(result.error)

    def report(self) -> TrialReport:
        """Return the report for the results so far."""
        plan = self.plan
        replay = measure_gap([waits for _, waits in sorted(self._waits[plan.arms[0].name].items())])
        comparisons = tuple(
            join_baselines([self._compare(baseline, arm, replay) for baseline in plan.baselines])
            for arm in plan.candidates
        )
        partial = self._find_partial_expectations()
        seeds = {seed for results in self.results.values() for seed in results}
        if self._interrupted:
            seeds.intersection_update(*(self.results[arm] for arm in self._arms if arm not in self._runs.ended))
        return TrialReport(
            plan=plan,
            verdict=worst_verdict(comparison.verdict for comparison in comparisons),
            replay=replay,
            comparisons=comparisons,
            failures=tuple(
                FailedSeed(
                    arm=arm.name,
                    seed=seed,
                    error=result.error,
                    never_ends=result.never_ends,
                    traceback=result.traceback,
                )
                for arm in plan.arms
                for seed, result in sorted(self.results[arm.name].items())
                if isinstance(result, FailedRun)
            ),
            runs=tuple(
                SeedMetrics(
                    arm=arm.name,
                    seed=seed,
                    metrics=_comparable_metrics(without_expectations(run, partial))
                    | self._wait_metrics(arm.name, seed),
                    held_back=run.held_back,
                    failed_estimates=run.failed_estimates,
                )
                for arm in plan.arms
                for seed, run in self.outcomes(arm.name).items()
            ),
            seeds=len(seeds),
            interrupted=self._interrupted,
        ).with_notes([*to_notes(NoteCode.PLAN, plan.notes), *self._list_run_notes()])

    def _mean_waits(self, arm: str, seeds: Collection[int]) -> list[dict[str, float]]:
        """Return the waits of the groups at each seed; nothing unless all of these runs have them."""
        waits = self._waits[arm]
        return to_mean_waits([waits[seed].simulated for seed in seeds]) if waits.keys() >= set(seeds) else []

    def _wait_metrics(self, arm: str, seed: int) -> dict[str, float]:
        return {to_metric_name(group): wait for run in self._mean_waits(arm, [seed]) for group, wait in run.items()}

    def _list_run_notes(self) -> list[Note]:
        """Return the notes of each arm's first run. Those of other seeds are similar, but a long task may be rare."""
        merged: dict[tuple[int, str], Note] = {}
        for arm in self.plan.arms:
            effective = count_effective(self.outcomes(arm.name).values())
            own = [(seed, note) for seed, run in self.outcomes(arm.name).items() for note in run.coded_notes]
            first_seed = next(iter(self.outcomes(arm.name)), None)
            first_late = next((pair for pair in own if pair[1].code == NoteCode.LATE_TOTALS), None)
            for seed, note in own:
                if seed != first_seed and (seed, note) != first_late:
                    continue
                if (note.plugin, note.hook) in effective:
                    continue  # It is idle only at some seeds.
                others = merged.get((seed, note.text), note).arms
                merged[seed, note.text] = replace(note, seed=seed, arms=(*others, arm.label))
        notes = []
        for note in merged.values():
            if note.code == NoteCode.MOVE_LIMIT:
                continue  # The first sentence has the halts and budgets of all seeds.
            is_shared = len(note.arms) == len(self._arms)
            if is_shared and note.code in ABOUT_INPUT:
                notes.append(replace(note, arms=()))
            elif is_shared and is_about_site(self.plan.arms):  # There are many notes, and the names are long.
                notes.append(replace(note, arms=("All arms",)))
            else:
                notes.append(note)
        return sorted(notes, key=lambda note: note.code not in ABOUT_PLACEMENT)

    def outcomes(self, arm: str) -> dict[int, RunResult]:
        """Return {seed: result} for the successful runs of an arm, sorted by seed."""
        return self._runs.successes(arm)

    def _find_partial_expectations(self) -> set[str]:
        """Return the expectations that count in no arm, since some arm is not checked against them."""
        return find_partial_expectations([run for arm in self._arms for run in [*self.outcomes(arm).values()][:1]])

    def _compare(self, baseline: Arm, candidate: Arm, replay: ReplayGap | None) -> Comparison:
        # Baselines can be ranked only on the same seeds.
        shared = set.intersection(*(set(self.outcomes(arm.name)) for arm in self.plan.baselines))
        pairs = self._runs.pairs(baseline.name, candidate.name)
        pairs = {seed: prefer_plugin_metrics(*pair) for seed, pair in pairs.items() if seed in shared or not shared}
        partial = self._find_partial_expectations()
        for seed, (old, new) in pairs.items():
            pairs[seed] = without_expectations(old, partial), without_expectations(new, partial)
        runs, rules = list(pairs.values()), self.plan.rules
        _require_places(runs)
        if runs:
            rules = replace(rules, directions=runs[0][0].directions, measured_by=runs[0][1].measured_by)
            rules = replace(rules, inferred=runs[0][0].custom | runs[0][1].custom)
            rules = replace(rules, has_speeds=any(run.has_speeds for pair in runs for run in pair))
        # A candidate has the same objective against all baselines.
        first, is_version = self.plan.arms[0], is_later_version(baseline, candidate)
        aims = _read_aims(first, candidate, [*self._runs.pairs(first.name, candidate.name).values()] or runs)
        if is_version and not self.plan.accepts_metrics:
            aims = aims[0], aims[0]
        metrics = [(one.metrics, other.metrics) for one, other in runs]
        waits = list(zip(self._mean_waits(baseline.name, pairs), self._mean_waits(candidate.name, pairs), strict=False))
        comparison = compare_arms(
            candidate.label,
            metrics,
            seen=self._analysed_pairs(pairs),
            planned=self.plan.seeds,
            rules=rules,
            aims=aims,
            candidates=self.plan.pair_count,
            identical=bool(pairs) and all(_has_equal_decisions(*pair) for pair in runs),
            has_horizon=bool(self.plan.setting.horizon),
            waits=waits,
        )
        comparison = self._with_plain_intervals(judge_lower_bounds(comparison, runs), metrics, waits)
        if comparison.identical and baseline is first:
            comparison = replace(comparison, cannot_differ=self._explain_equality(candidate, runs))
        losses = find_caveats(comparison, runs)
        doubts = list(self._describe_doubts(baseline, candidate, runs, is_identical=comparison.identical))
        if comparison.verdict == SAME or _needs_seeds(comparison):
            comparison = replace(comparison, untested=find_untested(self.plan, baseline, candidate, runs))
        # Thresholds may pass an idle hook, but no code whose moves never ran.
        is_untested = any(one.can_move or not comparison.gates for one in comparison.untested)
        if not is_untested:
            doubts += [one.describe() for one in comparison.untested or list_idle_costs(runs)]
        # Tasks without any size fit on one node.
        packs = any(effect.metric == "nodes_used" and effect.verdict == BETTER for effect in comparison.judged)
        needs_load = not (is_version or comparison.untested or any(effect.is_own for effect in comparison.judged))
        if (
            (packs or (comparison.verdict == SAME and needs_load))
            and runs
            and (reasons := runs[0][1].reasons)
            and reasons.missing_load
        ):
            doubts.append(f"this says little, since {reasons.missing_load}")
        if replay is not None and replay.objection:
            doubts.insert(0, f"this may not hold for the real site, since {_FAR_OFF}: {replay.objection}")
            comparison = comparison.with_further_reason(_FAR_OFF)
        comparison = replace(comparison, caveats=(*doubts, *losses), losses=losses)
        comparison = judge_missing_values(comparison, (baseline, candidate), runs, self._stateful)
        if is_version and runs:
            comparison = judge_version(comparison, self.plan, runs, self._stateful)
        elif runs:
            comparison = judge_definitions(comparison, self.plan, (baseline, candidate), runs, self._stateful)
        uncounted = [
            text
            for arm in (baseline, candidate)
            for text in describe_uncounted(arm, self.outcomes(arm.name).values(), partial)
        ]
        comparison = replace(comparison, warnings=(*comparison.warnings, *uncounted))
        if overruled := self._overrule(baseline.name, candidate.name, comparison):
            comparison = overruled
        elif comparison.basis in (UNJUDGED, LOWER_BOUND):
            comparison = with_headline(comparison, describe_objection(comparison, baseline.label, ""))
        elif is_untested:
            comparison = _to_untested(comparison, baseline.label)
        else:
            summary = verdict_sentence(
                comparison,
                baseline.label,
                has_windows=bool(self.plan.window),
                same_tasks=self.plan.same_tasks,
                has_instances=self.plan.has_instances,
            )
            comparison = with_headline(comparison, summary)
        if self.plan.missing and comparison.basis == UNJUDGED:
            comparison = replace(comparison, basis="")  # CI would fail, although new code is only reported.
        return replace(
            with_aim_summary(comparison),
            candidate=candidate.name,  # Only the sentences have its title.
            baseline=baseline.name,
            possible_loss=describe_possible_loss(comparison) if self.plan.has_intervals else "",
            first_difference=self._differences[baseline.name].describe(candidate.name),
            overload_cause=describe_overload(comparison, runs, (baseline.label, candidate.label)),
            wait_cause=describe_waits(runs, (baseline.label, candidate.label)),
        )

    def _with_plain_intervals(self, comparison: Comparison, metrics: MetricPairs, waits: MetricPairs) -> Comparison:
        if not self.plan.has_intervals:
            return comparison
        error = 1.0 - self.plan.rules.confidence
        return replace(
            comparison,
            effects=tuple(with_plain_intervals(effect, metrics, error) for effect in comparison.effects),
            waits=tuple(with_plain_intervals(wait, waits, error) for wait in comparison.waits),
        )

    def _describe_doubts(self, baseline: Arm, candidate: Arm, runs: RunPairs, *, is_identical: bool) -> Iterator[str]:
        """Yield a clause for each thing that weakens the comparison itself."""
        models = [arm.label for arm in (baseline, candidate) if arm.is_site_model]
        if len(models) == 2 and runs and (clause := describe_blind_spot(*runs[0], is_identical=is_identical)):
            yield clause
        if self.plan.missing:
            yield f"{self.plan.missing}, so the baseline ran without the new code, and any verdict passes"
        yield from describe_obstacles(candidate.label, [new for _, new in runs])
        yield from describe_obstacles(baseline.label, [old for old, _ in runs])
        codes = {note.code for run in chain(*runs) for note in run.coded_notes}
        if len(models) == 1 and NoteCode.SITE_LIMITS in codes:
            yield f"the site's limits held back jobs only under {models[0]}"
        yield from describe_setting(runs)

    def _overrule(self, baseline: str, candidate: str, comparison: Comparison) -> Comparison | None:
        """Return the comparison with another verdict, if failed runs or chance make that of the metrics void."""
        advice = ""
        failures = [
            result
            for seed, result in self.results[candidate].items()
            if isinstance(result, FailedRun) and not isinstance(self.results[baseline].get(seed), FailedRun)
        ]
        if any(failure.never_ends for failure in failures):
            reason = "it leaves work unfinished, and preempts jobs forever"
            comparison = comparison.without_gains().with_verdict(WORSE, reason)
        elif not comparison.seeds or (comparison.undone and comparison.verdict == WORSE):
            return None
        elif not comparison.identical and (chance := self._chance(baseline, candidate)):
            fails = comparison.verdict == WORSE or comparison.basis == UNJUDGED
            comparison = comparison.without_verdicts(f"{chance}, and may be lucky or unlucky on one trace")
            if fails and is_later_version(self._arms[baseline], self._arms[candidate]):
                comparison = replace(comparison, basis=UNJUDGED)
            advice = f" {MORE_INSTANCES}"
        elif failures and comparison.verdict != WORSE:
            reason = f"it failed at {len(failures)} of {len(failures) + comparison.seeds} seeds"
            comparison = comparison.with_verdict(INCONCLUSIVE, reason)
        else:
            return None
        return with_headline(comparison, describe_objection(comparison, self._arms[baseline].label, advice))

    def _analysed_pairs(self, seeds: Collection[int]) -> list[int]:
        """Return the number of pairs at each analysis, without failed seeds. The last one is the current number."""
        found = [sum(seed < self.plan.first_seed + count for seed in seeds) for count in self._analyses]
        return sorted({*found, len(seeds)} - {0})


def _needs_seeds(comparison: Comparison) -> bool:
    """Return whether only noise leaves the verdict open. More seeds would not make idle code act."""
    return comparison.verdict == INCONCLUSIVE and comparison.basis in ("", OPEN_GAIN) and not comparison.undone


def _to_untested(comparison: Comparison, baseline: str) -> Comparison:
    """Return the comparison as inconclusive, without advice on seeds."""
    owners = ", ".join(one.owner for one in comparison.untested)
    comparison = comparison.with_verdict(INCONCLUSIVE, f"untested: {owners}", UNTESTED)
    return with_headline(replace(comparison, seeds_needed=0, open_losses=()), describe_untested(comparison, baseline))


def _create_finders(plan: TrialPlan) -> dict[str, DifferenceFinder]:
    return {baseline.name: DifferenceFinder([baseline, *plan.candidates]) for baseline in plan.baselines}


def _has_equal_decisions(one: RunResult, other: RunResult) -> bool:
    return one.log_sha256 == other.log_sha256 and len({one.later_sha256, other.later_sha256} - {""}) <= 1


def _require_places(runs: RunPairs) -> None:
    """Raise InvalidSpec if both arms leave the same large part of the workload without a node."""
    texts = [run.reasons.placeless if run.reasons else "" for run in chain(*runs)]
    if texts and all(texts) and all(old.metrics["unplaced"] == new.metrics["unplaced"] for old, new in runs):
        raise api.InvalidSpec(f"no comparison on this input: {texts[0]}")


def _read_aims(baseline: Arm, candidate: Arm, runs: RunPairs) -> tuple[ArmAims, ArmAims]:
    """Return the aims of both arms. A version that reports none has those of the other arm's equal strategies."""
    old, new = (run.aims for run in runs[0]) if runs else (None, None)
    is_alike = (baseline.strategy, baseline.rebalance) == (candidate.strategy, candidate.rebalance)
    unknown = ArmAims(strategies=known.strategies) if is_alike and (known := old or new) else ArmAims()
    return old or unknown, new or unknown


def _comparable_metrics(run: RunResult) -> dict[str, float]:
    return {name: float(value) for name, value in sorted(run.metrics.items()) if name not in ADVISORY}
