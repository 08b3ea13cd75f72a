"""What every report begins with: a headline, one table with all arms, and at most three notes.

The terminal, Markdown, HTML and Grafana render this one model. All else is detail.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.api.quantities import count_of
from swarmlab.laboratory.ab.aims import GENERAL_AIMS, RunMeasures, find_levels
from swarmlab.laboratory.ab.comparison import UNTESTED, Comparison
from swarmlab.laboratory.ab.intervals import needs_normality
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.summary import describe_change, join_texts, mark_bound, summary_lines
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.ab.verdict_rule import OPEN_GAIN, TRADE_OFF
from swarmlab.laboratory.experiment.meters.measures import AVAILABILITY, metric_info
from swarmlab.laboratory.reports.aim_text import baseline_lines
from swarmlab.laboratory.reports.metric_definitions import define_metric
from swarmlab.laboratory.reports.report_text import (
    FAILED,
    format_change,
    format_difference,
    format_gate_figure,
    format_number,
    format_recorded,
    has_results,
    largest_groups,
    list_failures,
    reader_notes,
    to_shown_verdict,
)
from swarmlab.laboratory.traces.notes import (
    ABOUT_PLUGINS,
)

MAX_NOTES = 3
#: From this many rows on, a table of several candidates takes the room of one note, so that all fits a terminal.
_LONG_TABLE = 7
#: Fields of `MetricChange` that have the unit of the metric.
_AMOUNTS = ("baseline", "candidate", "difference", "low", "high")
#: Most accounts, and most users, whose waits have a row.
_MAX_GROUPS = 3
#: The metric that those rows divide.
_WAIT = "wait_seconds_mean"
#: {verdict of a gate: its word}
_GATE_WORDS = {"kept": "passed"}


class ResultCell(NamedTuple):
    """The mean of an arm. For a candidate, also the change from the baseline with its confidence interval."""

    value: str
    change: str = ""
    #: Empty if the metric has no part in the verdict on this candidate.
    verdict: str = ""
    #: The interval alone, for a narrow table; empty if `change` is as short.
    interval: str = ""
    #: Whether the metric is worse, although it has no part in the verdict.
    is_side_loss: bool = False


class ResultRow(NamedTuple):
    """A metric or a threshold, with a cell for each arm."""

    title: str
    cells: Sequence[ResultCell]
    #: What its metric measures.
    definition: str


class ReportOverview(NamedTuple):
    """The baselines are the first of `arms`. `caption` says what was run."""

    headline: Sequence[str]
    arms: Sequence[str]
    rows: Sequence[ResultRow]
    caption: str
    #: Likely bugs come first.
    notes: Sequence[str]
    #: Number of further notes, which the details have.
    more_notes: int
    baseline_count: int

    @property
    def has_several_candidates(self) -> bool:
        return len(self.arms) > self.baseline_count + 1


def to_overview(report: TrialReport) -> ReportOverview:
    """Return the overview of a result of `TrialReport.for_readers`."""
    plan, notes = report.plan, list_notes(report)
    report, common = _with_short_names(report)
    cluster = plan.arms[0].cluster or plan.setting.cluster
    caption = f"{_describe_sample(report)}: {plan.setting.workload}{f' on {cluster}' if cluster else ''}"
    caption += plan.describe_platform()
    caption += f"; candidates: {common}" if common else ""
    caption += _describe_hidden_waits(report)
    rows = list(_list_rows(report))
    is_long = len(report.comparisons) > 1 and len(rows) >= _LONG_TABLE
    return _create(report, _write_headline(report), rows, caption, notes, MAX_NOTES - 1 if is_long else MAX_NOTES)


def _with_short_names(report: TrialReport) -> tuple[TrialReport, str]:
    """Return the report with only the swept parameters as the candidates' names, and what those names had in common."""
    names = [one.candidate.split() for one in report.comparisons]
    common = [word for word in names[0] if all(word in other for other in names)]
    short = [[word for word in name if word not in common] for name in names]
    if not all(name and all("=" in word for word in name) for name in short):
        return report, ""
    comparisons = (
        one.with_names({one.candidate: " ".join(name)}) for one, name in zip(report.comparisons, short, strict=True)
    )
    return replace(report, comparisons=tuple(comparisons)), " ".join(common)


def to_sweep_overview(sweep: SweepReport) -> ReportOverview:
    """Return the overview of several workloads. The rows of one metric stand together."""
    pairs = list(zip(sweep.workloads, sweep.reports, strict=True))
    metrics = choose_table_metrics([comparison for report in sweep.reports for comparison in report.comparisons])
    rows = [(name, row) for name, report in pairs for row in _list_rows(report, metrics)]
    titles = list(dict.fromkeys(row.title for _, row in rows))
    rows.sort(key=lambda pair: titles.index(pair[1].title))
    own = {name: list_notes(report) for name, report in pairs}
    ranked = sorted(
        (place, note if all(note in each for each in own.values()) else f"On {name}: {note}")
        for name, notes in own.items()
        for place, note in enumerate(notes)
    )
    return _create(
        sweep.reports[0],
        [f"On {name}: {' '.join(_write_headline(report))}" for name, report in pairs],
        [row._replace(title=f"{row.title}, {name}") for name, row in rows],
        "; ".join(dict.fromkeys(_describe_sample(one) + one.plan.describe_platform() for one in sweep.reports))
        + _describe_hidden_waits(*sweep.reports),
        list(dict.fromkeys(note for _, note in ranked)),
    )


def _create(
    report: TrialReport,
    headline: Sequence[str],
    rows: Sequence[ResultRow],
    caption: str,
    notes: Sequence[str],
    most_notes: int = MAX_NOTES,
) -> ReportOverview:
    arms = [*(arm.name for arm in report.plan.baselines), *(one.candidate for one in report.comparisons)]
    return ReportOverview(
        headline, arms, rows, caption, notes[:most_notes], len(notes[most_notes:]), report.plan.baseline_count
    )


def _describe_sample(report: TrialReport) -> str:
    plan = report.plan
    text = count_of(report.seeds, "window" if plan.window else "seed")
    if not (plan.has_intervals and has_results(report)):
        return text
    is_rough = needs_normality(plan.seeds, (1.0 - plan.rules.confidence) / plan.pair_count)
    level = f"{'approximate ' if is_rough else ''}{100 * plan.rules.confidence:g} %"
    return f"{text}, {level} simultaneous confidence intervals"


def _describe_hidden_waits(*reports: TrialReport) -> str:
    """Return the end of a caption whose table lacks some accounts or users; otherwise nothing."""
    comparisons = [one for report in reports for one in report.comparisons]
    if all(len(largest_groups(one, _MAX_GROUPS)) == len(one.waits) for one in comparisons):
        return ""
    return f"; only the {_MAX_GROUPS} largest accounts and users have a row, the others are in the details"


def _write_headline(report: TrialReport) -> list[str]:
    """Return the verdict on one candidate. Of several, name the best for each objective."""
    comparisons = report.comparisons
    if len(comparisons) == 1:
        return summary_lines(comparisons[0])[:1] + baseline_lines(report)
    untested = [one.headline for one in comparisons if one.basis == UNTESTED]
    by_objective = _group_by_objective(comparisons)
    trades = [
        f"{one.candidate} is a trade-off against {one.baseline}." for one in comparisons if one.basis == TRADE_OFF
    ]
    baseline = "all baselines" if report.plan.baseline_count > 1 else report.plan.arms[0].name
    describe = _name_better if untested else _name_best  # An untested arm may be the best one.
    lines = [*untested, *(describe(name, rivals, baseline) for name, rivals in by_objective.items()), *trades]
    if report.plan.baseline_count > 1:
        return lines + baseline_lines(report) + _suggest_seeds(report)
    if others := _list_other_winners(comparisons):
        lines.append(f"Better than {baseline} in other metrics: {join_texts(others)}.")
    if losers := [one.candidate for one in comparisons if one.aim is not None and one.verdict == WORSE]:
        lines.append(f"Worse than {report.plan.arms[0].name}: {join_texts(losers)}.")
    gated = (SAME, "Passed the thresholds"), (WORSE, "Failed"), (INCONCLUSIVE, "Inconclusive"), (FAILED, "Failed runs")
    for verdict, words in gated:
        names = [one.candidate for one in comparisons if one.aim is None and to_shown_verdict(report, one) == verdict]
        if names:
            lines.append(f"{words}: {join_texts(names)}.")
    return lines + _suggest_seeds(report)


def _list_other_winners(comparisons: Sequence[Comparison]) -> list[str]:
    """Return the candidates that are better without a gain in an objective."""
    return [
        one.candidate
        for one in comparisons
        if one.verdict == BETTER and one.aim and not any(_list_gains(name, [one]) for name in one.aim.names)
    ]


def _group_by_objective(comparisons: Sequence[Comparison]) -> dict[str, list[Comparison]]:
    """Return {objective: the comparisons of the tested candidates that have it}, in the order of the headline."""
    by_objective: dict[str, list[Comparison]] = {}
    for one in comparisons:
        if one.aim is not None and one.basis != UNTESTED:
            for name in one.aim.names:
                by_objective.setdefault(name, []).append(one)
    return by_objective


def find_first_winner(report: TrialReport) -> Comparison:
    """Return the comparison of the best candidate for the first objective that has one; else the first comparison."""
    for objective, rivals in _group_by_objective(report.comparisons).items():
        if gains := _list_gains(objective, rivals):
            return _find_best(gains)[0]
    return report.comparisons[0]


def _suggest_seeds(report: TrialReport) -> list[str]:
    plan = report.plan
    undecided = [one for one in report.comparisons if one.verdict == INCONCLUSIVE and one.basis in ("", OPEN_GAIN)]
    needed = max((one.seeds_needed for one in undecided), default=0)
    if not needed or any((plan.window, plan.has_instances, plan.same_tasks)):
        return []
    return [f"More seeds can decide about {join_texts([one.candidate for one in undecided])}; try --seeds {needed}."]


def _list_gains(objective: str, rivals: Sequence[Comparison]) -> list[tuple[Comparison, MetricChange]]:
    return [
        (one, effect)
        for one in rivals
        if one.verdict == BETTER
        for effect in one.judged
        if effect.verdict == BETTER and _shows(effect, objective)
    ]


def _name_objective(objective: str) -> str:
    return GENERAL_AIMS[objective].words if objective in GENERAL_AIMS else objective.partition(":")[0]


def _name_better(objective: str, rivals: Sequence[Comparison], baseline: str) -> str:
    """Return the candidates with this objective that beat the baseline, without ranking them."""
    names = list(dict.fromkeys(one.candidate for one, _ in _list_gains(objective, rivals)))
    if not names:
        return f"For {_name_objective(objective)}, no tested candidate is shown to beat {baseline}."
    return f"Better than {baseline} for {_name_objective(objective)}: {join_texts(names)}."


def _name_best(objective: str, rivals: Sequence[Comparison], baseline: str) -> str:
    """Return the candidate with the best mean among those with this objective that beat the baseline."""
    gains, words = _list_gains(objective, rivals), _name_objective(objective)
    if not gains:
        return f"For {words}, no candidate is shown to beat {baseline}."
    best, effect = _find_best(gains)
    ties = [
        one.candidate
        for one, other in gains
        if other.metric == effect.metric and _to_merit(effect) - _to_merit(other) <= effect.floor
    ]
    names = join_texts([best.candidate, *(name for name in ties if name != best.candidate)])
    return f"Best for {words}: {names} ({describe_change(effect)})."


def _find_best(gains: Sequence[tuple[Comparison, MetricChange]]) -> tuple[Comparison, MetricChange]:
    """Return the gain with the best mean, among those of the most common metric."""
    metrics = [effect.metric for _, effect in gains]
    common = max(metrics, key=metrics.count)
    return max((pair for pair in gains if pair[1].metric == common), key=lambda pair: _to_merit(pair[1]))


def _to_merit(effect: MetricChange) -> float:
    return -effect.candidate if effect.better == "lower" else effect.candidate


def _shows(effect: MetricChange, objective: str) -> bool:
    return any(
        find_levels(
            objective if ":" in objective or objective in GENERAL_AIMS else f"{objective}:lower",
            RunMeasures([effect.metric], {}, {}),
        )
    )


def choose_table_metrics(comparisons: Sequence[Comparison]) -> list[str]:
    """Return the metrics of the objectives, then the guardrail metrics that differ, lost availability, and moves."""
    effects = [effect for one in comparisons for effect in one.effects]
    gated = {figure.effect.metric for one in comparisons for figure in one.gate_figures}
    judged = [effect for one in comparisons for effect in one.judged if not one.gates or effect.metric in one.undone]
    named = {name for one in comparisons if one.aim and one.aim.source == "named" for name in one.aim.names}
    objectives = []
    for comparison in comparisons:
        for one in comparison.effects:
            has_value = one.baseline or one.candidate
            is_informative = one in judged and (has_value or one.is_own or one.metric in named)
            if one.role == "aim" and (is_informative or (_is_significant(one) and not comparison.gates)):
                objectives.append(one)
    objectives.sort(key=lambda effect: not effect.is_own)
    guardrails = [effect for effect in judged if effect.verdict != SAME]
    outweighed = (effect for one in comparisons if not one.gates for effect in one.effects if effect.role == "harm")
    guardrails += [effect for effect in outweighed if effect.verdict == WORSE]
    guardrails += [effect for one in comparisons for effect in one.fewer_violations]
    costs = [cost for one in comparisons for cost in one.availability_costs[:1]]
    others = [one for one in effects if one.is_own or (one.metric == "moves" and (one.baseline or one.candidate))]
    shown = (*objectives, *guardrails, *costs, *others)
    return [*dict.fromkeys(one.metric for one in shown if one.metric not in gated)]


def _is_significant(effect: MetricChange) -> bool:
    is_higher = effect.low is not None and effect.low > 0.0
    is_lower = effect.high is not None and effect.high < 0.0
    return is_higher or is_lower or effect.verdict in (BETTER, WORSE)


def _list_rows(report: TrialReport, metrics: Sequence[str] | None = None) -> Iterator[ResultRow]:
    comparisons = report.comparisons

    def to_row(title: str, shown: MetricChange, cells: Sequence[ResultCell], unit: str = "") -> ResultRow:
        """Return the row with the cells of the baselines before those of the candidates."""
        means = {
            one.baseline: f"{format_number(effect.baseline)}{unit}" if unit else _format_value(effect, "baseline")
            for one in report.all_comparisons
            for effect in (*one.effects, *one.waits)
            if effect.metric == shown.metric
        }
        baselines = [ResultCell(means.get(arm.name, "")) for arm in report.plan.baselines]
        measured = _WAIT if unit else shown.metric  # The name of a wait is that of its account or user.
        definition = define_metric(measured, metric_info(_WAIT) if unit else shown.info)
        return ResultRow(title, [*baselines, *map(_with_baseline_name, cells, comparisons)], definition)

    figures = [{each.gate.text: each for each in one.gate_figures} for one in comparisons]
    for text, first in _merge(figures).items():
        cells = [
            ResultCell(
                _format_value(one.effect, "candidate"),
                format_gate_figure(one),
                _GATE_WORDS.get(one.verdict, one.verdict),
            )
            if (one := own.get(text))
            else ResultCell("")
            for own in figures
        ]
        yield to_row(text, first.effect, cells)
    effects = [{each.metric: each for each in one.effects} for one in comparisons]
    known, waits = (
        _merge(effects),
        [{each.metric: each for each in largest_groups(one, _MAX_GROUPS)} for one in comparisons],
    )
    for name in choose_table_metrics(comparisons) if metrics is None else metrics:
        if name in known and not (name == _WAIT and any(waits)):
            cells = [
                _to_cell(own.get(name), decides=not one.gates or name in one.undone)
                for one, own in zip(comparisons, effects, strict=True)
            ]
            title = known[name].info.text
            yield to_row(title, known[name], cells)
    for name, wait in _merge(waits).items():
        cells = [
            ResultCell(f"{format_number(each.candidate)} s", format_change(each), each.verdict)
            if (each := own.get(name))
            else ResultCell("")
            for own in waits
        ]
        log = f" (log: {recorded} s)" if (recorded := format_recorded(report, wait)) else ""
        yield to_row(f"mean wait of {name}{log}", wait, cells, " s")


def _with_baseline_name(cell: ResultCell, comparison: Comparison) -> ResultCell:
    if not (comparison.other_baselines and cell.change):
        return cell
    suffix = f" vs {comparison.baseline}"
    return cell._replace(change=cell.change + suffix, interval=cell.interval and cell.interval + suffix)


def _merge[T](tables: Iterable[Mapping[str, T]]) -> dict[str, T]:
    return {name: value for table in tables for name, value in table.items()}


def _to_cell(effect: MetricChange | None, *, decides: bool) -> ResultCell:
    if effect is None:
        return ResultCell("")
    if effect.metric in AVAILABILITY and abs(effect.baseline) < effect.floor:
        effect = effect.without_ratio()  # A ratio to nearly 0 says nothing.
    factor = effect.info.factor
    scaled = {name: factor * value for name in _AMOUNTS if (value := getattr(effect, name)) is not None}
    verdict = effect.verdict if effect.counts and decides else ""
    shown = replace(effect, **scaled).without_vague_ratio()
    change = format_change(shown)
    is_side_loss = effect.verdict == WORSE and not verdict
    return ResultCell(_format_value(effect, "candidate"), change, verdict, _format_range(shown), is_side_loss)


def _format_range(effect: MetricChange) -> str:
    """Return the confidence interval of the change, such as `-86..-63%`; empty if it has none."""
    if effect.rare_seeds:
        return format_change(replace(effect, rare_seeds=0, verdict=""))  # A "(?)" would read as inconclusive.
    if effect.low is None or effect.high is None or effect.low == effect.high:
        return ""
    if effect.change is None:
        return f"{format_difference(effect.low)}..{format_difference(effect.high)}"
    if effect.change_low is None or effect.change_high is None:
        return f"{100 * effect.change:+.0f}%"
    ends = (f"{100 * end:+.{0 if abs(end) >= 0.1 else 1}f}" for end in (effect.change_low, effect.change_high))
    return f"{'..'.join(ends)}%"


def _format_value(effect: MetricChange, arm: str) -> str:
    info = effect.info
    return mark_bound(f"{format_number(info.factor * getattr(effect, arm))}{info.unit}", effect, arm)


def list_notes(report: TrialReport) -> list[str]:
    """Return what a reader should know beside the headline, the most urgent first."""
    comparisons, is_single = report.comparisons, len(report.comparisons) == 1

    def of_each(texts: Callable[[Comparison], Iterable[str]]) -> list[str]:
        names: dict[str, list[str]] = {}
        for one in comparisons:
            for text in filter(None, texts(one)):
                names.setdefault(text, []).append(one.candidate)
        return [text if len(own) == len(comparisons) else f"{join_texts(own)}: {text}" for text, own in names.items()]

    bugs = [note.to_sentence() for note in report.coded_notes if note.code in ABOUT_PLUGINS]
    notes = [
        *(f"Failed: {line}" for line in list_failures(report)[:1]),
        *(["The A/B test was interrupted: these are partial results."] if report.interrupted else []),
        *bugs[:1],
        *of_each(lambda one: one.warnings),
        *of_each(lambda one: [one.possible_loss, "" if one.verdict == WORSE else one.why_no_gain]),
        *(hint for one in comparisons for hint in one.objective_hints),
        *bugs[1:],
        *([report.replay.describe()] if report.replay else []),
        *of_each(
            lambda one: [f"Caveat: {'; '.join(own)}."] if (own := one.losses if is_single else one.caveats) else []
        ),
        *filter(None, (one.standstill for one in comparisons)),
        *reader_notes(report, is_short=True),
        *of_each(_explain_verdict),
        *of_each(_explain_unplaced),
    ]
    return list(dict.fromkeys(notes))


def _explain_verdict(comparison: Comparison) -> Iterator[str]:
    """Yield the causes of a loss, and how to name another objective than the assumed one."""
    if comparison.verdict == WORSE:
        yield from (comparison.overload_cause, comparison.wait_cause, comparison.first_difference)
        yield comparison.why_no_gain
    elif comparison.verdict == INCONCLUSIVE:
        yield comparison.wait_cause
    aim = None if comparison.basis == UNTESTED else comparison.aim
    if aim is not None and (aim.unusable or (aim.source == "assumed" and not comparison.warnings)):
        yield comparison.aim_statement if comparison.verdict == BETTER else comparison.aim_summary


def _explain_unplaced(comparison: Comparison) -> Iterator[str]:
    """Yield why tasks are pending if some never got a node in either arm, unless the verdict's explanation has it."""
    has_unplaced = any(one.metric == "unplaced" and one.baseline and one.candidate for one in comparison.effects)
    if has_unplaced and comparison.wait_cause not in _explain_verdict(comparison):
        yield comparison.wait_cause
