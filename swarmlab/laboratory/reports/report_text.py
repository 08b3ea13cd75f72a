"""Texts that all reports of a comparison share."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import groupby, islice
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of, format_duration
from swarmlab.formats.notation.terminal import printable
from swarmlab.laboratory.ab.comparison import DOCKER_SWARM, KUBERNETES, OWN_CLUSTER, Comparison
from swarmlab.laboratory.ab.gates import GateFigure
from swarmlab.laboratory.ab.intervals import needs_normality
from swarmlab.laboratory.ab.metric_changes import INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.summary import join_texts, mark_bound
from swarmlab.laboratory.ab.trial_report import MORE_INSTANCES, FailedSeed, TrialReport
from swarmlab.laboratory.ab.untested import lacks_occasion_to_move
from swarmlab.laboratory.experiment.runs import Arm, is_about_site
from swarmlab.laboratory.traces.notes import Note, NoteRank
from swarmlab.laboratory.traces.sources import is_scenario
from swarmlab.plugin.move_rules import ONE_REPLICA, ONLY_REPLICA
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.discovery.registry import MOVER
from swarmlab.plugin_host.hooks.validation import constructor_parameters

#: Maximum number of notes in a report.
NOTES = 10
#: The same in a question about a site, where they name what the replay assumes or leaves out.
_SITE_NOTES = 40
#: Most accounts, and most users, in a short table.
MAX_GROUPS = 20
#: From this relative change on, the two values say more than a percentage.
_HUGE_CHANGE = 10.0
_CLUSTERS = {DOCKER_SWARM: "a Docker Swarm", KUBERNETES: "Kubernetes", OWN_CLUSTER: "the built-in orchestrator"}
WAITS_TITLE = "mean waits in seconds"
#: It stands in place of a verdict, as the exit code of a failed run does.
FAILED = "failed"


class CommandBlock(NamedTuple):
    """Commands for the reader to type, between a heading and further sentences. Without commands, it has no heading."""

    heading: str
    commands: Sequence[str]
    sentences: Sequence[str]


def format_number(value: float) -> str:
    """Format a number with three digits, or as a whole number from 100 on, so that tables fit a terminal."""
    value = round(value, 12)  # Rounding errors count as 0.
    if value == int(value) or abs(value) >= 100:
        return f"{value:,.0f}" if abs(value) < 1e9 else f"{value:.2e}"
    return f"{value:.3g}"


def format_difference(value: float) -> str:
    """Format a difference with its sign; 0 has none."""
    return f"{'+' if value > 0 else ''}{format_number(value)}"


def format_mean(mean: float | None, interval: tuple[float, float] | None, sign: str = "") -> str:
    """Return a mean with half the width of its interval, "95.26 ± 0.05"; with `sign` "+", also a plus."""
    if mean is None:
        return ""
    return f"{mean:{sign}.2f}" + (f" ± {(interval[1] - interval[0]) / 2:.2f}" if interval else "")


def format_values(effect: MetricChange) -> str:
    """Format the means of both arms as `0.05 to 88.7`."""
    return f"{format_arm(effect, 'baseline')} to {format_arm(effect, 'candidate')}"


def _is_huge(effect: MetricChange) -> bool:
    return abs(effect.change or 0.0) >= _HUGE_CHANGE


def format_arm(effect: MetricChange, arm: str) -> str:
    """Return the mean of "baseline" or "candidate"."""
    return mark_bound(format_number(getattr(effect, arm)), effect, arm)


def format_change(effect: MetricChange) -> str:
    """Format a change with its interval, or as the two values if the percentage is huge."""
    return format_values(effect) + _format_rare(effect) if _is_huge(effect) else format_interval(effect)


def format_interval(effect: MetricChange) -> str:
    """Format a change as `+12.8% (+0.1..+25.4)`, or as an absolute difference if the baseline may be 0."""
    effect = effect.without_vague_ratio()
    if effect.change is None:
        middle = format_difference(effect.difference)
        ends = _format_ends(effect.low, effect.high, format_difference)
    else:
        middle = f"{format_percent(effect.change)}%"
        ends = _format_ends(effect.change_low, effect.change_high, format_percent)
    ends = _format_rare(effect) or ends
    return middle + ends if effect.verdict else middle


def format_gate_figure(figure: GateFigure) -> str:
    """Format the figure that a gate limits, as `format_change` does."""
    if figure.of == "share" and _is_huge(figure.effect):
        return format_change(figure.effect)
    formatted = {"share": format_percent, "difference": format_difference, "value": format_number}[figure.of]
    rare = "" if figure.of == "value" else _format_rare(figure.effect)
    ends = rare or _format_ends(figure.low, figure.high, formatted)
    return formatted(figure.mean) + ("%" if figure.of == "share" else "") + ends


def _format_rare(effect: MetricChange) -> str:
    return f" (differs at {count_of(effect.rare_seeds, 'seed')})" if effect.rare_seeds else ""


def _format_ends(low: float | None, high: float | None, formatted: Callable[[float], str]) -> str:
    """Return ` (low..high)`; nothing if both look the same, and ` (?)` if neither is known."""
    if low is None and high is None:
        return " (?)"
    first, last = "-inf" if low is None else formatted(low), "+inf" if high is None else formatted(high)
    if first == last:
        return ""
    # Only an interval that includes 0 may seem to end there.
    if first == "0" and low is not None and low > 0:
        first = f"{100 * low:+.1g}"
    if last == "0" and high is not None and high < 0:
        last = f"{100 * high:+.1g}"
    return f" ({first}..{last})"


def format_percent(share: float) -> str:
    """Format a signed share in per cent, without the per cent sign."""
    value = 100 * share
    text = f"{value:+.0f}" if abs(value) >= 99.95 else f"{value:+.1f}"
    return "0" if float(text) == 0 else text


def format_recorded(report: TrialReport, wait: MetricChange) -> str:
    """Format the mean wait that the log has for one of `Comparison.waits`; empty if it has none."""
    recorded = report.replay.recorded_seconds.get(wait.metric) if report.replay else None
    return "" if recorded is None else format_number(recorded)


def largest_groups(comparison: Comparison, most: int = MAX_GROUPS) -> list[MetricChange]:
    """Return the waits of all jobs, and of the accounts and the users with the most jobs."""
    kinds = groupby(comparison.waits, key=lambda wait: wait.metric.partition(" ")[0])
    return [wait for _, waits in kinds for wait in islice(waits, most)]


def find_failures(report: TrialReport, comparison: Comparison) -> list[FailedSeed]:
    """Return the failed runs of the baselines and of one candidate."""
    return [one for one in report.failures if one.arm == comparison.candidate or report.plan.is_baseline(one.arm)]


def to_shown_verdict(report: TrialReport, comparison: Comparison) -> str:
    """Return the verdict on a candidate for readers. After a failed run it is `FAILED`, unless it is worse anyway."""
    return FAILED if comparison.verdict != WORSE and find_failures(report, comparison) else comparison.verdict


def to_overall_verdict(verdict: str, *reports: TrialReport) -> str:
    """Return the worst verdict of these reports for readers, as `to_shown_verdict` does."""
    return FAILED if verdict != WORSE and any(report.failures for report in reports) else verdict


def describe_verdict(report: TrialReport) -> str:
    """Return the verdict for a heading: "passed" in place of "same" if thresholds decided it."""
    verdict = to_overall_verdict(report.verdict, report)
    return "passed" if verdict == SAME and any(one.gates for one in report.comparisons) else verdict


def has_results(report: TrialReport) -> bool:
    """Return whether a candidate and its baseline have a common seed. Otherwise there are no intervals."""
    return any(comparison.seeds for comparison in report.all_comparisons)


def comparison_heading(comparison: Comparison) -> str:
    """Return the title of a comparison."""
    return f"{comparison.candidate} against {comparison.baseline}"


def name_baselines(report: TrialReport) -> str:
    """Return the names of all baselines."""
    return join_texts([arm.name for arm in report.plan.baselines])


def describe_conditions(report: TrialReport) -> str:
    """Return the workload, the cluster and the number of seeds."""
    plan = report.plan
    cluster = plan.arms[0].cluster or plan.setting.cluster
    where = f" on {cluster}" if cluster else ""
    seeds = f"{report.seeds} seed{'' if report.seeds == 1 else 's'}"
    if report.interrupted:
        seeds += f" of {plan.seeds}, interrupted"
    elif report.seeds < plan.seeds:
        seeds += f" of {plan.seeds}, stopped because {_why_stopped(report)}"
    return printable(f"{plan.setting.workload}{where}{plan.describe_platform()}; {seeds}")


def _why_stopped(report: TrialReport) -> str:
    if not all(comparison.seeds for comparison in report.comparisons):
        return "an arm failed at each seed"
    if report.failures and any(comparison.verdict == INCONCLUSIVE for comparison in report.comparisons):
        return "an arm failed"
    if all(comparison.cannot_differ for comparison in report.comparisons):
        return "nothing can differ"
    is_clear = not report.plan.same_tasks or (report.plan.has_intervals and report.verdict != INCONCLUSIVE)
    return "the verdict was clear" if is_clear else "more seeds would repeat the same tasks"


def list_failures(report: TrialReport, where: str = "") -> list[str]:
    """Return a line for each different error of an arm."""
    seeds: dict[tuple[str, str], list[int]] = {}
    for failure in report.failures:
        seeds.setdefault((failure.arm, failure.error), []).append(failure.seed)
    return [
        f"{arm} at seed {first}{f' and {len(more)} more' if more else ''}{where}: {error}"
        for (arm, error), (first, *more) in seeds.items()
    ]


def explain_failures(report: TrialReport) -> list[str]:
    """Return lines about the first exception of each arm: its traceback, and the command that repeats it."""
    lines, explained = list[str](), set[str]()
    for failure in report.failures:
        if failure.traceback and failure.arm not in explained:
            explained.add(failure.arm)
            lines += failure.traceback.splitlines()
            lines.append(f"Repeat this run of {failure.arm}: {failure.command}")
    return lines


def reader_notes(report: TrialReport, *, is_short: bool = False) -> list[str]:
    """Return the notes that explain the results. `is_short`: without those about the usual method."""
    plan = report.plan
    found = [
        f"{comparison.candidate} did less work, which can flatter any metric or threshold. Its gains are inconclusive."
        for comparison in report.comparisons
        if comparison.undone and comparison.verdict == WORSE
    ]
    found += _interval_notes(report, is_short=is_short)
    if plan.seeds == 1:
        found.append("One seed does not show how much the metrics vary between seeds.")
    found += [
        f"{comparison.candidate} and {comparison.baseline} made the same decisions at every seed."
        for comparison in report.all_comparisons
        if comparison.identical and not (comparison.cannot_differ or comparison.untested)
    ]
    if any(arm.queue for arm in plan.arms):
        found += [f"{arm.name} ran without a queue; --queue gives all arms one." for arm in plan.arms if not arm.queue]
    explained = {one.candidate for one in report.comparisons if one.standstill or lacks_occasion_to_move(one)}
    for arm in plan.arms:
        moves = {run.metrics.get("moves") for run in report.runs if run.arm == arm.name}
        if arm.name in plan.rebalancing_arms and arm.name not in explained and moves == {0.0}:
            found.append(_explain_no_moves(arm, report))
    if report.interrupted:
        found.append("The A/B test was interrupted: these are partial results.")
    if report.reused and not is_short:
        found.append(describe_reuse(report.reused))
    # Notes of the runs, such as tasks that fit on no machine.
    notes = _list_run_notes(report, explained)
    if is_short:
        ranked = sorted(notes, key=lambda note: note.rank)
        first = [note.to_sentence() for note in ranked if note.rank == NoteRank.PLACEMENT]
        last = [note.to_sentence() for note in ranked if NoteRank.PLACEMENT < note.rank < NoteRank.ROUTINE]
        return [*first, *found, *last]
    shown = notes[: _SITE_NOTES if is_about_site(plan.arms) else NOTES]
    found += [note.to_sentence() for note in shown]
    if hidden := len(notes) - len(shown):
        found.append(f"{hidden} more {'note is' if hidden == 1 else 'notes are'} not shown; --json has all.")
    return found


def _explain_no_moves(arm: Arm, report: TrialReport) -> str:
    reasons = {code for run in report.runs if run.arm == arm.name for code in run.held_back.refused}
    if reasons:
        text = "Its moves were refused. 'swarmlab help rebalancing-rules' explains the reasons."
    elif settings := _list_move_parameters(arm):
        flag = "--baseline-set" if report.plan.is_baseline(arm.name) else "--candidate-set"
        text = (
            f"Its moves are limited by {join_texts(settings)}, which {flag} changes; "
            "see 'swarmlab help built-in-strategies'."
        )
    else:
        text = "It may have proposed none. Only replicas of services can move, for example to a node that returns."
    may_be_single = not reasons or ONLY_REPLICA.code in reasons
    if may_be_single and ONE_REPLICA not in arm.parameters.get("rebalancer.allow", ""):
        text += " If a service has one replica, it needs --set rebalancer.allow=one-replica, which can cause downtime."
    return f"{arm.name} moved no task. {text}"


def _list_move_parameters(arm: Arm) -> list[str]:
    """Return KEY=VALUE for each parameter that a built-in rebalancing strategy adds to its placing parent class."""
    spec, built_in = arm.rebalance or arm.strategy, load_installed(shipped=True).strategies
    # `MOVER` has notes of its own, and another commit may have other parameters.
    if spec not in built_in or spec == MOVER or arm.ref:
        return []
    strategy, origin = built_in[spec]
    if "rebalance" not in vars(strategy):
        return []
    placing = constructor_parameters(strategy.__mro__[1], origin)
    defaults = constructor_parameters(strategy, origin)
    return [f"{key}={arm.parameters.get(key, defaults[key])}" for key in defaults if key not in placing]


def describe_reuse(count: int) -> str:
    """Return the sentence for a table with decision times."""
    return f"The decision and run times include {count_of(count, 'reused run')}, measured at an earlier time."


def _list_run_notes(report: TrialReport, explained: Collection[str]) -> list[Note]:
    """Return the notes of the runs with the flags of `ab`, but without those about the standstill of these arms."""
    notes, baselines = [], {arm.name for arm in report.plan.baselines}
    #: {note of the rebalancer: the arms that have it}
    standstills: dict[api.RebalanceNote, set[str]] = {}
    for run in report.runs:
        for each in run.held_back.list_standstill():
            standstills.setdefault(each, set()).add(run.arm)
    for note in report.coded_notes:
        standstill = note.standstill
        if standstill is None:
            notes.append(note)
        elif not (arms := standstills[standstill]) <= set(explained):
            flag = "--candidate-set" if not arms & baselines else "--set" if arms - baselines else "--baseline-set"
            notes.append(replace(note, text=standstill.format(flag)))
    return notes


def list_next_tests(report: TrialReport) -> list[CommandBlock]:
    """Return how to test the code that had no occasion to act. A command that serves several arms appears once."""
    found: dict[str, CommandBlock] = {}
    for one in report.comparisons:
        if one.next_command:
            found.setdefault(one.next_command, CommandBlock(one.next_step, (one.next_command,), ()))
        elif one.next_step:
            found.setdefault(one.next_step, CommandBlock("", (), (one.next_step,)))
    return list(found.values())


def list_winner_commands(report: TrialReport) -> list[CommandBlock]:
    """Return the commands that run the winners, or the reasons why a cluster cannot run them."""
    found: list[CommandBlock] = []
    for one in (one for comparison in report.comparisons for one in comparison.winner_commands):
        heading = f"To run {one.arm} on {_CLUSTERS[one.cluster]}:" if one.commands else ""
        if heading or not any(one.needs == other.sentences for other in found):
            found.append(CommandBlock(heading, one.commands, one.needs))
    return found


def to_plain_lines(blocks: Iterable[CommandBlock]) -> list[str]:
    """Return the blocks as plain text, each after an empty line."""
    lines = []
    for heading, commands, sentences in blocks:
        lines += ["", heading, *(f"    {line}" for line in commands)] if heading else [""]
        lines += sentences
    return lines


def describe_method(report: TrialReport) -> str:
    """Return a sentence for a paper that names the plain intervals, and the test behind the verdicts."""
    plan = report.plan
    if not has_results(report):
        return "No seed has results of both arms."
    if not plan.has_intervals or report.seeds < 2:
        return "Changes are measured on one instance, without confidence intervals."
    if needs_normality(plan.seeds, (1.0 - plan.rules.confidence) / plan.pair_count):
        test = "paired t-tests with Bonferroni correction"
    else:
        parts = ["the maximum statistic over the metrics", "an allowance for skew"]
        if plan.pair_count > 1:
            parts.append(f"Bonferroni correction for {plan.pair_count} comparisons")
        if len(plan.analyses) > 1:
            parts.append(f"linear alpha spending at {'/'.join(map(str, plan.analyses))} seeds")
        test = f"a sign-flip permutation test with {join_texts(parts)}"
    return (
        f"Arms are paired by seed ({report.seeds} seeds); brackets are unadjusted {100 * plan.rules.confidence:g} % "
        "confidence intervals (paired t for differences, Fieller for relative changes), and verdicts use simultaneous "
        f"intervals from {test}."
    )


def _confidence_notes(report: TrialReport, sure: str) -> Iterator[str]:
    """Yield how far the intervals of the judged metrics can be trusted."""
    plan, word = report.plan, "windows" if report.plan.window else "seeds"
    judged = [effect for comparison in report.comparisons for effect in comparison.judged]
    if rare := max((effect.rare_seeds for effect in judged), default=0):
        yield (
            f"Some judged metrics differ at only {rare} of {report.seeds} {word}, too few for an interval: "
            "the true change may be far larger."
        )
    if not any(effect.low or effect.high for effect in judged):
        is_tested = not all(comparison.untested for comparison in report.comparisons)
        if judged and is_tested and not rare and not any(effect.difference for effect in judged):
            yield f"No judged metric differed at these {word}. A rare difference needs more of them to show."
    elif needs_normality(plan.seeds, (1.0 - plan.rules.confidence) / plan.pair_count):
        yield (
            f"With {report.seeds if report.interrupted else plan.seeds} {word}, "
            "the intervals assume normally distributed differences, and are too narrow for "
            f"others. More {word} need no such assumption."
        )
    else:
        early = " They allow for stopping early." if len(plan.analyses) > 1 else ""
        which = "the other" if rare else "all"
        yield f"The intervals of {which} judged metrics are simultaneous, at {sure} confidence.{early}"


def _interval_notes(report: TrialReport, *, is_short: bool) -> list[str]:
    """Return what the intervals are about, or why there are none."""
    plan = report.plan
    sure = f"{100 * plan.rules.confidence:g} %"
    if (is_short and plan.has_intervals) or not has_results(report):
        return []
    if not plan.has_intervals:
        return [
            "There are no intervals (?): all seeds drew on the same recording, which says nothing about another day. "
            + MORE_INSTANCES,
            f"The verdicts hold for this recording alone. Their {sure} confidence covers only randomness within a run.",
        ][: 1 if is_short else None]
    found = list(_confidence_notes(report, sure))
    if plan.window:
        length = format_duration(plan.window)
        found.append(f"Each seed ran another {length} of the workload: the intervals are about periods like these.")
        found.append("A period inherits no backlog from the one before, so waits can be shorter than in one whole run.")
    elif plan.same_tasks:
        found.append(
            "Each seed ran the same jobs, with the scheduler's cycles at other times. The intervals cover that "
            "variation, but neither the error of the replay nor other days; --windows N compares on N parts of the log."
        )
    elif plan.has_instances:
        found.append("Each seed read its own files: the intervals are about instances like these.")
    elif is_scenario(plan.setting.workload):
        found.append("Each seed ran the same scenario: the intervals are about the randomness within it alone.")
    return found


def describe_arm(arm: Arm) -> str:
    """Return the strategy of an arm with all parameters and plugins."""
    return " ".join(
        [
            arm.strategy,
            *(f"{key}={value}" for key, value in arm.parameters.items()),
            *([f"rebalance {arm.rebalance}"] if arm.rebalance else []),
            *([f"queue {arm.queue}"] if arm.queue else []),
            *(f"plugin {plugin}" for plugin in arm.plugins),
            *([f"on {arm.cluster}"] if arm.cluster else []),
            *([f"at {arm.ref}"] if arm.ref else []),
        ]
    )
