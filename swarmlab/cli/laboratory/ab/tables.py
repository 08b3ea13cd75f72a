"""Prints the results of `ab`."""

from collections.abc import Iterator, Sequence
from functools import partial

from swarmlab.cli.output.formats import show, show_data
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.terminal import printable
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.gates import GateFigure
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.planning import MEAN_WAIT
from swarmlab.laboratory.ab.sweep import SweepReport, SweepRow
from swarmlab.laboratory.ab.trial import TrialReport
from swarmlab.laboratory.reports.aim_text import aim_lines, verdict_lines, without_aims
from swarmlab.laboratory.reports.report_text import (
    WAITS_TITLE,
    comparison_heading,
    describe_conditions,
    fold_equal_rows,
    format_brief_change,
    format_change,
    format_gate_figure,
    format_number,
    format_recorded,
    largest_groups,
    reader_notes,
    winner_lines,
)

#: Most accounts, and most users, without `-o wide`.
_GROUPS = 3
#: {verdict: its colour}
_STYLES = {BETTER: "green", "kept": "green", WORSE: "red", "failed": "red", INCONCLUSIVE: "yellow", SAME: "dim"}


def _describe_reason(comparison: Comparison) -> str:
    has_caveats = bool(comparison.caveats) and comparison.verdict != WORSE
    return comparison.reason + ("; but see the caveats above" if has_caveats else "")


EFFECTS: tuple[Column[MetricChange], ...] = (
    Column("METRIC", lambda effect: effect.metric),
    Column("BASE", lambda effect: format_number(effect.baseline)),
    Column("NEW", lambda effect: format_number(effect.candidate)),
    Column("CHANGE", format_change),
    Column("VERDICT", lambda effect: effect.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("BETTER", lambda effect: effect.better, wide=True),
    Column("MATTERS FROM", lambda effect: format_number(effect.floor) if effect.verdict else "", wide=True),
)
CANDIDATES: tuple[Column[Comparison], ...] = (
    Column("CANDIDATE", lambda comparison: comparison.candidate),
    Column("VERDICT", lambda comparison: comparison.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("WHY", _describe_reason, fold=True),
)
SWEEP: tuple[Column[SweepRow], ...] = (
    Column("METRIC", lambda row: row.effect.metric),
    Column("CANDIDATE", lambda row: row.candidate),
    Column("WORKLOAD", lambda row: row.workload, fold=True),
    Column("BASE", lambda row: format_number(row.effect.baseline)),
    Column("NEW", lambda row: format_number(row.effect.candidate)),
    Column("CHANGE", lambda row: format_change(row.effect)),
    Column("VERDICT", lambda row: row.verdict, style=lambda text: _STYLES.get(text, "")),
)
GATES: tuple[Column[GateFigure], ...] = (
    Column("GATE", lambda figure: figure.gate.text),
    Column("VERDICT", lambda figure: figure.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("MEASURED", format_gate_figure),
)


def print_sweep(sweep: SweepReport, output: str) -> None:
    """Print the report of each workload, and a table of all."""
    pairs = list(zip(sweep.workloads, sweep.reports, strict=True))
    lines = (f"{one.candidate} on {name}: {one.verdict}" for name, report in pairs for one in report.comparisons)
    if not show_data(lines, sweep, output):
        for name, report in pairs:
            print(f"== {printable(name)}")
            print_report(without_aims(report), output)
            print()
        print("== all workloads")
        for line in aim_lines(sweep.for_readers().reports, sweep.workloads):
            print(printable(line))
        show(sweep.rows, SWEEP, output=output)
        print(f"\nverdict: {sweep.verdict} (the worst of {len(pairs)} comparisons, each with its own confidence)")


def print_report(report: TrialReport, output: str) -> None:
    """Print the verdicts, tables and notes of one workload."""
    if not show_data((f"{one.candidate}: {one.verdict}" for one in report.comparisons), report, output):
        report = report.for_readers()
        if report.replay is not None:
            print(report.replay.describe(), end="\n\n")
        print(*map(printable, verdict_lines(report)), sep="\n")
        print(describe_conditions(report))
        is_single = len(report.comparisons) == 1
        for comparison in report.comparisons:
            if not is_single:
                print(f"\n{comparison_heading(report, comparison)}")
            _print_comparison(report, comparison, output)
            if not is_single:
                print(f"\n{_describe_verdict(comparison)}")
        if not is_single:
            print()
            show(report.comparisons, CANDIDATES, output=output)
        print()
        for note in reader_notes(report, is_short=output != "wide"):
            print(note)
        if is_single:
            print(_describe_verdict(report.comparisons[0]))
        for line in winner_lines(report):
            print(printable(line))


def _describe_verdict(comparison: Comparison) -> str:
    return f"verdict: {comparison.verdict} ({_describe_reason(comparison)})"


def _print_comparison(report: TrialReport, comparison: Comparison, output: str) -> None:
    if comparison.gates:
        print()
        show(comparison.gate_figures, GATES, output=output)
    if comparison.waits:
        _print_waits(report, comparison, output)
    judged, shown, lines = comparison.judged, comparison.others, list[str]()
    if output != "wide":
        judged, equal = fold_equal_rows(
            report, [one for one in judged if one.metric != MEAN_WAIT or not comparison.waits]
        )
        shown, lines = [], list(filter(None, [equal, *(() if comparison.waits else _describe_others(shown))]))
    heading = "\nmetrics; only the gates and undone work decide the verdict:" if comparison.gates else ""
    for title, effects in ((heading, judged), ("\nother metrics, not part of the verdict:", shown)):
        if effects:
            print(title)
            show(effects, EFFECTS, output=output)
    if lines:
        print("", *lines, sep="\n")


def _print_waits(report: TrialReport, comparison: Comparison, output: str) -> None:
    waits = list(comparison.waits) if output == "wide" else largest_groups(comparison, _GROUPS)
    recorded: list[Column[MetricChange]] = [Column("LOG", partial(format_recorded, report))] if report.replay else []
    print(f"\n{WAITS_TITLE}:")
    show(waits, (Column("OF", lambda wait: wait.metric), *recorded, *EFFECTS[1:]), output=output)
    if hidden := len(comparison.waits) - len(waits):
        print(f"-o wide shows {hidden:,} more, which have fewer jobs.")


def _describe_others(effects: Sequence[MetricChange]) -> Iterator[str]:
    """Yield a line for the metrics without a part in the verdict that are worse, and one for those that are better."""
    for verdict in (WORSE, BETTER):
        if changes := [format_brief_change(effect) for effect in effects if effect.verdict == verdict]:
            yield f"Not judged, but {verdict}: {', '.join(changes)}."
