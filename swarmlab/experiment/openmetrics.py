"""Exports a comparison as OpenMetrics series for Prometheus."""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import replace

from swarmlab import api
from swarmlab.experiment.comparison import BETTER, WORSE, Comparison, MetricChange
from swarmlab.experiment.measures import ADVISORY
from swarmlab.experiment.report_text import describe_conditions
from swarmlab.experiment.run_series import START, RunSeries, unique_run_name, with_series
from swarmlab.experiment.runs import Arm, Interrupted, RunResult
from swarmlab.experiment.simulate import simulate
from swarmlab.experiment.trial import TrialReport, describe_metric
from swarmlab.metrics.arm_sample import ArmLabels, ArmSample, arm_labels
from swarmlab.metrics.registry import Labels, MetricsSnapshot
from swarmlab.sim.arm_recorder import ArmRecorder, sample_interval

if TYPE_CHECKING:
    from swarmlab.manager.virtual_cluster import VirtualCluster
    from swarmlab.sim import SimCluster

#: {metric without its resource: series of a live cluster}
_PLACEMENT = {
    "imbalance": "swarmlab_placement_imbalance_ratio",
    "allocation": "swarmlab_placement_allocated_ratio",
    "stranded": "swarmlab_placement_fragmentation_ratio",
}
_RESOURCES = ("cpu", "memory", "tasks")
#: Series of a result that are measures of its arm, besides the judged ones, if the run is not repeated.
_MEASURES = ("imbalance_tasks", "packing", "nodes_used", "waiting", "moves")


def comparison_series(
    report: TrialReport,
    outcomes: Mapping[str, Mapping[int, RunResult]],
    labels: Mapping[str, str],
    on_note: Callable[[str], None],
    *,
    unique: bool = False,
) -> RunSeries:
    """Return the series of each arm's cluster at the first seed, then the results over all seeds.

    Args:
        report: The comparison.
        outcomes: {arm: {seed: result}}
        labels: Added to all series; `run` is the name of the run.
        on_note: Called with a sentence for each arm whose nodes have numbers in place of names.
        unique: A name from `labels` gets a digest, as the default name does.
    """
    arms = report.plan.arms
    words = labels.get("run") or f"{'-'.join(arm.name for arm in arms[1:3])}-vs-{arms[0].name}"
    logs = [result.log_sha256 for results in outcomes.values() for result in results.values()]
    name = unique_run_name(words, report.plan, logs, sorted(labels.items()))
    run = RunSeries(words if "run" in labels and not unique else name, labels)
    of = {arm.name: arm_labels(run.name, arm.name, "" if place else "baseline") for place, arm in enumerate(arms)}
    seeds = [set(results) for results in outcomes.values() if results]
    seed = min(set.intersection(*seeds), default=None) if seeds else None
    judged = {effect.metric for comparison in report.comparisons for effect in comparison.judged}
    for position, arm in enumerate(arms):
        if seed is not None and seed in outcomes[arm.name]:
            result = outcomes[arm.name][seed]
            try:
                samples = with_series(_repeat(report, arm, result), result, {"packing", *judged})
            except (api.SwarmlabError, Interrupted) as error:
                on_note(f"the nodes of {arm.name} have numbers in place of names: {error}")
                samples = with_series(_numbered_samples(result), result, {*_MEASURES, *judged})
            run.add_arm(of[arm.name], position, samples)
            _add_cluster(run, arm.name, samples, result)
    results, end = run.add_writer(), run.last_time
    for comparison in report.comparisons:
        results.add_snapshot(end, _comparison_metrics(of[comparison.candidate], comparison, _conditions(report, seed)))
    effects = (effect for comparison in report.comparisons for effect in comparison.effects)
    means: dict[Labels, float] = {
        (run.name, arms[0].name, effect.metric): effect.baseline for effect in effects if effect.metric not in ADVISORY
    }
    results.add_snapshot(end, {"swarmlab_experiment_outcome": means})
    return run


def _repeat(report: TrialReport, arm: Arm, result: RunResult) -> dict[float, ArmSample]:
    """Repeat a run, and return its samples: a result has neither the names of nodes nor services.

    Raises:
        StateError: The run cannot be repeated. Also the errors of `simulate`.
    """
    if arm.ref or report.interrupted:
        raise api.StateError("it runs another version of swarmlab" if arm.ref else "the comparison was interrupted")
    recorders: list[ArmRecorder] = []

    def watch(cluster: "VirtualCluster | SimCluster", end: api.Duration) -> None:
        recorders.append(ArmRecorder(cluster, sample_interval(end)))

    # Naming a metric leaves out the costly ones.
    if simulate(replace(result.run, metrics=("moves",)), watch=watch).log_sha256 != result.log_sha256:
        raise api.StateError("its repeated run makes other decisions")
    return recorders[0].finish()


def _numbered_samples(result: RunResult) -> dict[float, ArmSample]:
    """Return the samples that a result has itself."""
    found = {}
    for place, at in enumerate(result.at):
        nodes = {f"node-{number:03}": tasks[place] for number, tasks in enumerate(result.heat)}
        empty = sum(not tasks for tasks in nodes.values())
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
        writer.add_snapshot(seconds, found)


def _conditions(report: TrialReport, seed: int | None) -> str:
    """Return how sure the verdicts are, and what was run."""
    sure = f"{100 * report.plan.rules.confidence:g} % confidence"
    if report.plan.same_tasks:
        sure += " for these recorded tasks alone, so there are no intervals"
    pictures = "" if seed is None else f" The pictures show seed {seed}."
    return f"Judged with {sure}, on {describe_conditions(report)}.{pictures}"


def _comparison_metrics(labels: ArmLabels, comparison: Comparison, conditions: str) -> MetricsSnapshot:
    """Return the verdicts on a candidate, its means, and its known differences from the baseline."""
    run, arm, _ = labels
    effects = [effect for effect in comparison.effects if effect.metric not in ADVISORY]
    effects.sort(
        key=lambda one: (not one.counts, one.verdict != comparison.verdict, one.verdict not in (BETTER, WORSE))
    )

    def bounds(of: Callable[[MetricChange], tuple[float | None, ...]]) -> dict[Labels, float]:
        return {
            (run, arm, effect.metric, bound): value
            for effect in effects
            for bound, value in zip(("low", "mean", "high"), of(effect), strict=True)
            if value is not None
        }

    return {
        "swarmlab_experiment_info": {(*labels, comparison.verdict, comparison.summary, conditions): 1},
        "swarmlab_experiment_measure_position": {
            (*labels, one.metric, "yes" if one.counts else "no", one.verdict or "none", _describe(one)): position
            for position, one in enumerate(effects)
        },
        "swarmlab_experiment_outcome": {(run, arm, effect.metric): effect.candidate for effect in effects},
        "swarmlab_experiment_difference_ratio": bounds(lambda one: (one.change_low, one.change, one.change_high)),
        "swarmlab_experiment_difference": bounds(lambda one: (one.low, one.difference, one.high)),
    }


def _describe(effect: MetricChange) -> str:
    """Return a metric's name, its better direction and its meaning."""
    words = describe_metric(effect.metric)
    direction = f" ({effect.better} is better)" if effect.better else ""
    return effect.metric + direction + (f", {words}" if words != effect.metric else "")
