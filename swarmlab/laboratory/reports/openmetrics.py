"""Exports a comparison as OpenMetrics series for Prometheus."""

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.framework.metrics.arm_sample import ArmLabels, ArmSample, arm_labels
from swarmlab.framework.metrics.registry import Labels, MetricsSnapshot
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.site_replay import to_metric_name
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.meters.measures import ADVISORY, JOB_KINDS
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports.aim_text import aim_lines
from swarmlab.laboratory.reports.mean_charts import choose_chart_metrics
from swarmlab.laboratory.reports.overview import ResultCell, to_overview
from swarmlab.laboratory.reports.report_text import (
    describe_conditions,
    largest_groups,
)
from swarmlab.laboratory.reports.run_series import START, RunSeries, unique_run_name, with_series

#: {metric without its resource: series of a live cluster}
_PLACEMENT = {
    "imbalance": "swarmlab_placement_imbalance_ratio",
    "allocation": "swarmlab_placement_allocated_ratio",
    "stranded": "swarmlab_placement_stranded_ratio",
}
_RESOURCES = ("cpu", "memory", "tasks")
#: Series of a result that are measures of its arm, besides the judged ones, if it has no samples.
_MEASURES = ("imbalance_tasks", "packing", "nodes_used", "waiting", "moves")
#: Verdicts on candidates and gates, the worst first.
_SEVERITY = ("failed", WORSE, INCONCLUSIVE, SAME, "kept", BETTER)
#: With this many arms, a cell has room only for the interval of a change. With more, it has room for neither.
_CROWDED = 4
_YES = {True: "yes", False: "no"}


def comparison_series(
    report: TrialReport,
    outcomes: Mapping[str, Mapping[int, RunResult]],
    labels: Mapping[str, str],
    *,
    unique: bool = False,
) -> RunSeries:
    """Return the series of each arm's cluster at the first seed, then the results over all seeds.

    Args:
        report: The comparison.
        outcomes: {arm: {seed: result}}
        labels: Added to all series; `run` is the name of the run.
        unique: A name from `labels` gets a digest, as the default name does.
    """
    report = replace(report, comparisons=tuple(map(_with_waits_as_metrics, report.comparisons)))
    arms = report.plan.arms
    words = labels.get("run") or f"{'-'.join(arm.name for arm in report.plan.candidates[:2])}-vs-{arms[0].name}"
    logs = [result.log_sha256 for results in outcomes.values() for result in results.values()]
    name = unique_run_name(words, report.plan, logs, sorted(labels.items()))
    run = RunSeries(words if "run" in labels and not unique else name, labels)
    of = {
        arm.name: arm_labels(run.name, arm.name, "baseline" if report.plan.is_baseline(arm.name) else "", arm.title)
        for arm in arms
    }
    seeds = [set(results) for results in outcomes.values() if results]
    seed = min(set.intersection(*seeds), default=None) if seeds else None
    judged = {
        row.effect.metric for comparison in report.comparisons for row in _scorecard_rows(comparison) if row.judged
    }
    #: Measures with a sample other than 0.
    curves: set[str] = set()
    for position, arm in enumerate(arms):
        if seed is not None and seed in outcomes[arm.name]:
            result = outcomes[arm.name][seed]
            if result.samples:
                samples = with_series(dict(result.samples), result, {"packing", *judged})
            else:
                samples = with_series(_heat_samples(result), result, {*_MEASURES, *judged})
            run.add_arm(of[arm.name], position, samples, result)
            _add_cluster(run, arm.name, samples, result)
            for sample in samples.values():
                curves.update(measure for measure, value in sample.measures.items() if value)
    results, end = run.add_writer(), run.last_time
    # The candidates take turns in the scorecard, the worst first.
    for rank, comparison in enumerate(sorted(report.comparisons, key=lambda one: _SEVERITY.index(one.verdict))):
        own = of[comparison.candidate]
        info: dict[Labels, float] = {(*own, *_verdict(report, comparison), _conditions(report, seed)): 1}
        rows = _comparison_metrics(own, comparison, itertools.count(rank, len(report.comparisons)))
        results.add_snapshot(end, {"swarmlab_experiment_info": info, **rows})
    means: dict[Labels, float] = {
        (run.name, one.baseline, effect.metric): effect.baseline
        for one in report.all_comparisons
        for effect in one.effects
        if effect.metric not in ADVISORY
    }
    results.add_snapshot(end, {"swarmlab_experiment_outcome": means, **_overview_metrics(run.name, report)})
    results.add_snapshot(end, _chart_metrics(run.name, report, curves))
    return run


def _overview_metrics(run: str, report: TrialReport) -> MetricsSnapshot:
    """Return the texts of the overview. Their values are their positions."""
    overview = to_overview(report.for_readers())
    verdict = "failed" if report.failures else report.verdict if len(report.comparisons) == 1 else "none"
    lines = [
        ("headline", " ".join(overview.headline)),
        *(("note", note) for note in (*overview.notes, overview.caption)),
    ]
    cells = [
        (row.title, arm, _format_cell(cell, len(overview.arms)))
        for row in overview.rows
        for arm, cell in zip(overview.arms, row.cells, strict=True)
    ]
    return {
        "swarmlab_experiment_line_position": {(run, verdict, *line): place for place, line in enumerate(lines)},
        "swarmlab_experiment_cell_position": {(run, *cell): place for place, cell in enumerate(cells)},
    }


def _format_cell(cell: ResultCell, arms: int) -> str:
    change = cell.change
    if arms > _CROWDED:
        change = ""
    elif arms == _CROWDED:
        change = cell.interval or cell.change
    return " · ".join(filter(None, (cell.value, change, cell.verdict)))


def _chart_metrics(run: str, report: TrialReport, curves: Collection[str]) -> MetricsSnapshot:
    """Return the names and the order of the graphs. `curves` are the metrics that have values over time."""
    texts = {effect.metric: effect.info.text for one in report.comparisons for effect in one.effects}
    positions: dict[Labels, float] = {
        (run, metric, texts.get(metric, metric)): place
        for place, metric in enumerate(choose_chart_metrics(report.comparisons))
        if metric in curves
    }
    return {"swarmlab_experiment_chart_position": positions}


def _with_waits_as_metrics(comparison: Comparison) -> Comparison:
    waits = (replace(wait, metric=to_metric_name(wait.metric)) for wait in largest_groups(comparison))
    return replace(comparison, effects=(*comparison.effects, *waits))


def _heat_samples(result: RunResult) -> dict[float, ArmSample]:
    """Return samples without services, from the heat map."""
    found = {}
    for place, at in enumerate(result.at):
        nodes = {name: tasks[place] for name, tasks in zip(result.heat_nodes, result.heat, strict=True)}
        empty = sum(not tasks for tasks in nodes.values())
        if len(nodes) == len(result.nodes) and "nodes_used" in result.series:
            empty = len(nodes) - int(result.series["nodes_used"][place])  # Without tasks that belong to their node.
        found[round(START + at, 3)] = ArmSample(measures={"nodes_empty": empty}, nodes=nodes, services={})
    return found


def _add_cluster(run: RunSeries, arm: str, samples: Mapping[float, ArmSample], result: RunResult) -> None:
    """Add the series of the placement under the names that a live cluster has for them."""
    writer = run.add_writer(arm=arm)
    names = {f"{kind}_{resource}": (name, resource) for kind, name in _PLACEMENT.items() for resource in _RESOURCES}
    for seconds, sample in with_series(samples, result, names).items():
        found: dict[str, dict[Labels, float]] = {
            "swarmlab_node_tasks": {(node, node): tasks for node, tasks in sample.nodes.items()}
        }
        for measure, value in sample.measures.items():
            if measure in names:
                found.setdefault(names[measure][0], {})[names[measure][1],] = value
            elif measure == "nodes_used":
                found["swarmlab_placement_nodes_used"] = {(): value}
        if stranded := found.get(_PLACEMENT["stranded"]):
            found["swarmlab_placement_fragmentation_ratio"] = stranded  # The manual of 0.12.0 lists that name.
        writer.add_snapshot(seconds, found)


def _conditions(report: TrialReport, seed: int | None) -> str:
    """Return the aim, how sure the verdicts are, and what was run."""
    sure = f"{100 * report.plan.rules.confidence:g} % confidence"
    if report.plan.same_tasks:
        sure += " for these recorded tasks alone" + ("" if report.plan.has_intervals else ", so there are no intervals")
    pictures = "" if seed is None else f" The charts show seed {seed} alone."
    return " ".join(
        [*aim_lines([report.for_readers()]), f"Judged with {sure}, on {describe_conditions(report)}.{pictures}"]
    )


class _ScorecardRow(NamedTuple):
    """A measure, or a gate on it."""

    effect: MetricChange
    #: Whether it decides the verdict on the candidate.
    judged: bool
    verdict: str
    gate: str = ""

    @property
    def labels(self) -> Labels:
        """Values of the labels of its position, after those of the arm."""
        metric, better = self.effect.metric, self.effect.better
        words, percent = self.effect.info.text, self.effect.info.factor == 100
        notes = [
            *(["figures in %" if self.gate else "in %"] if percent else []),
            *([f"{better} is better"] if better and not self.gate else []),
        ]
        description = f"threshold {self.gate}" if self.gate else metric
        description += (f" ({', '.join(notes)})" if notes else "") + (f", the {words}" if words != metric else "")
        return metric, _YES[self.judged], self.verdict or "none", description, _YES[percent], self.gate


def _scorecard_rows(comparison: Comparison) -> list[_ScorecardRow]:
    """Return the rows of a candidate, the reasons of its verdict first, and those that are 0 in both arms last."""
    gates = [_ScorecardRow(one.effect, True, one.verdict, one.gate.text) for one in comparison.gate_figures]
    gates.sort(key=lambda row: _SEVERITY.index(row.verdict))
    undone = [
        _ScorecardRow(one, True, comparison.verdict) for one in comparison.effects if one.metric in comparison.undone
    ]
    left_out = {*ADVISORY, *comparison.undone, *(row.effect.metric for row in gates)}
    effects = [effect for effect in comparison.effects if effect.metric not in left_out]
    rows = [_ScorecardRow(effect, effect.counts and not gates, effect.verdict) for effect in effects]
    reason = None if gates else comparison.verdict
    with_jobs = any(effect.metric == "wait_seconds_mean" for effect in comparison.effects)
    rows.sort(
        key=lambda row: (
            not (row.effect.baseline or row.effect.candidate),
            not (row.judged and row.verdict == reason),
            row.effect.metric != "moves",
            not row.judged,
            with_jobs and not row.judged and row.effect.info.kind not in JOB_KINDS,
            row.verdict not in (BETTER, WORSE),
        )
    )
    return undone + gates + rows


def _verdict(report: TrialReport, comparison: Comparison) -> tuple[str, str]:
    """Return the verdict on a candidate as a word and as a sentence. A failed run comes first, as in the exit code."""
    arms = *(arm.name for arm in report.plan.baselines), comparison.candidate
    labels = {arm.name: arm.label for arm in report.plan.arms}
    failed = Counter(labels[failure.arm] for failure in report.failures if failure.arm in arms)
    failures = [f"{arm} failed at {count} seed{'s' if count > 1 else ''}." for arm, count in failed.items()]
    gap = [report.replay.describe()] if report.replay else []
    why = comparison.explanations if len(report.comparisons) == 1 else []  # The panel has no room for more.
    sentences = [*failures, *gap, comparison.summary, *why]
    return "failed" if failed else comparison.verdict, " ".join(filter(None, sentences))


def _comparison_metrics(labels: ArmLabels, comparison: Comparison, positions: Iterable[int]) -> MetricsSnapshot:
    """Return the rows of a candidate in the scorecard, its means, and its known differences from the baseline."""
    run, arm, _ = labels
    effects = [effect for effect in comparison.effects if effect.metric not in ADVISORY]

    def bounds(intervals: Mapping[Labels, tuple[float | None, ...]]) -> dict[Labels, float]:
        return {
            (run, arm, *key, bound): value
            for key, interval in intervals.items()
            for bound, value in zip(("low", "mean", "high"), interval, strict=True)
            if value is not None
        }

    rows = zip(_scorecard_rows(comparison), positions, strict=False)
    return {
        "swarmlab_experiment_measure_position": {(*labels, *row.labels): position for row, position in rows},
        "swarmlab_experiment_outcome": {(run, arm, effect.metric): effect.candidate for effect in effects},
        "swarmlab_experiment_difference_ratio": bounds(
            {(one.metric,): (one.change_low, one.change, one.change_high) for one in effects}
        ),
        "swarmlab_experiment_difference": bounds(
            {(one.metric,): (one.low, one.difference, one.high) for one in effects}
        ),
        "swarmlab_experiment_gate_figure": bounds(
            {
                (one.effect.metric, one.gate.text, one.of): (one.low, one.mean, one.high)
                for one in comparison.gate_figures
            }
        ),
    }
