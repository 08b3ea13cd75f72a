"""Prints the results of `ab`."""

import re
import shutil
import sys
import textwrap
from collections.abc import Iterable, Sequence
from functools import partial

from swarmlab.api.quantities import count_of
from swarmlab.cli.output.formats import show, show_data
from swarmlab.cli.output.table import Column, on_terminal
from swarmlab.formats.notation.terminal import printable
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.reports.aim_text import aim_lines, detail_lines, without_aims
from swarmlab.laboratory.reports.overview import ReportOverview, ResultCell, to_overview, to_sweep_overview
from swarmlab.laboratory.reports.report_text import (
    FAILED,
    WAITS_TITLE,
    CommandBlock,
    comparison_heading,
    describe_conditions,
    find_failures,
    format_arm,
    format_change,
    format_number,
    format_recorded,
    list_next_tests,
    list_winner_commands,
    reader_notes,
    to_overall_verdict,
    to_plain_lines,
    to_shown_verdict,
)

_NO_BREAK = "\N{NO-BREAK SPACE}"
#: {verdict: its mark, where a word would not fit}
_MARKS = {BETTER: "✓", "passed": "✓", WORSE: "✗", "failed": "✗", INCONCLUSIVE: "?", SAME: "="}
#: {verdict: its colour}
_STYLES = {
    BETTER: "green",
    "kept": "green",
    "passed": "green",
    WORSE: "red",
    "failed": "red",
    INCONCLUSIVE: "yellow",
    SAME: "dim",
}


def _write_verdict(report: TrialReport, comparison: Comparison) -> str:
    if to_shown_verdict(report, comparison) == FAILED:
        return f"verdict: {FAILED} ({count_of(len(find_failures(report, comparison)), 'run')} without a result)"
    return f"verdict: {comparison.verdict} ({_describe_reason(comparison)})"


def _describe_reason(comparison: Comparison) -> str:
    has_caveats = bool(comparison.caveats) and comparison.verdict != WORSE
    reason = comparison.reader_reason or comparison.reason
    return reason + ("; but see the caveats above" if has_caveats else "")


EFFECTS: tuple[Column[MetricChange], ...] = (
    Column("METRIC", lambda effect: effect.metric),
    Column("BASE", lambda effect: format_arm(effect, "baseline")),
    Column("NEW", lambda effect: format_arm(effect, "candidate")),
    Column("CHANGE", format_change),
    Column("VERDICT", lambda effect: effect.verdict, style=lambda text: _STYLES.get(text, "")),
    Column("BETTER", lambda effect: effect.better, wide=True),
    Column("MATTERS FROM", lambda effect: format_number(effect.floor) if effect.verdict else "", wide=True),
)
#: (text, style) of the heading and of each cell.
_TableColumn = Sequence[tuple[str, str]]


def print_sweep(sweep: SweepReport, output: str) -> None:
    """Print the overview of all workloads; with `-o wide`, also the details of each."""
    pairs = list(zip(sweep.workloads, sweep.reports, strict=True))
    lines = (f"{one.candidate} on {name}: {one.verdict}" for name, report in pairs for one in report.comparisons)
    if show_data(lines, sweep, output):
        return
    sweep = sweep.for_readers()
    _print_overview(to_sweep_overview(sweep), has_details=output == "wide")
    if output == "wide":
        for name, report in zip(sweep.workloads, sweep.reports, strict=True):
            print(f"\n== {printable(name)}")
            _print_details(without_aims(report))
        print("", *map(printable, aim_lines(sweep.reports, sweep.workloads)), sep="\n")
    for list_blocks in (list_winner_commands, list_next_tests):
        _print_commands(dict.fromkeys(block for report in sweep.reports for block in list_blocks(report)))
    verdict = to_overall_verdict(sweep.verdict, *sweep.reports)
    print(f"verdict: {verdict} (the worst of {len(pairs)} A/B tests, each with its own confidence level)")


def print_report(report: TrialReport, output: str) -> None:
    """Print the overview and the verdicts; with `-o wide`, also the details."""
    if show_data((f"{one.candidate}: {one.verdict}" for one in report.comparisons), report, output):
        return
    report = report.for_readers()
    _print_overview(to_overview(report), has_details=output == "wide")
    if output == "wide":
        _print_details(report)
    for line in _list_verdicts(report, sys.maxsize if output == "wide" else _find_width()):
        print(printable(line))
    winners = list_winner_commands(report)
    if output != "wide" and sum(bool(one.winner_commands) for one in report.comparisons) > 1:
        # The commands of several winners are long, but a reader must see which of them cannot run.
        for block in winners:
            if not block.commands:
                print(*map(printable, block.sentences), sep="\n")
        if any(block.commands for block in winners):
            print("-o wide prints the commands that run the winners.")
        winners = []
    _print_commands([*winners, *list_next_tests(report)])


def _print_commands(blocks: Iterable[CommandBlock]) -> None:
    for line in to_plain_lines(blocks):
        print(printable(line))


def _find_width() -> int:
    return shutil.get_terminal_size().columns if on_terminal() else sys.maxsize


def _list_verdicts(report: TrialReport, width: int) -> list[str]:
    """Return a line for each candidate. If those of several are too wide, return one for each verdict."""
    comparisons = report.comparisons
    if len(comparisons) == 1:
        return [_write_verdict(report, comparisons[0])]
    lines = [f"{_write_verdict(report, one)} for {one.candidate}" for one in comparisons]
    if all(len(line) <= width for line in lines):
        return lines
    names: dict[str, list[str]] = {}
    for one in comparisons:
        names.setdefault(to_shown_verdict(report, one), []).append(one.candidate)
    return [f"verdict: {verdict} for {join_texts(own)}" for verdict, own in names.items()]


def wrap_with_units(text: str, width: int) -> list[str]:
    """Return the lines of a text. A number stays on one line with its unit, as in "39.8 %"."""
    joined = re.sub(r"(?<=[0-9]) (?=%|[A-Za-z]{1,3}\b)", _NO_BREAK, text)
    return [line.replace(_NO_BREAK, " ") for line in textwrap.wrap(joined, width, break_on_hyphens=False)]


def _print_overview(overview: ReportOverview, *, has_details: bool) -> None:
    width = _find_width()

    def print_text(text: str, style: str = "") -> None:
        for line in wrap_with_units(printable(text), width):
            _print_styled([(line, style)])

    for line in overview.headline:
        print_text(line, "bold")
    blocks = _lay_out_table(overview, width) if overview.rows else []
    origin = overview.arms[0] if overview.baseline_count == 1 else "the baseline that decides"
    changes = f"then the change from {origin}"
    if len(blocks) > 1 and overview.has_several_candidates and not has_details:
        blocks, changes = _lay_out_table(_without_changes(overview), width), "-o wide shows the intervals"
    for block in blocks:
        print()
        for parts in zip(*block, strict=True):
            _print_styled(parts)
    print()
    if overview.rows and overview.has_several_candidates:
        print_text(f"✓ better, ✗ worse, = same, ? inconclusive; {changes}", "dim")
    if not has_details:
        more = f", with {count_of(overview.more_notes, 'more note')}" if overview.more_notes else ""
        print_text(f"{overview.caption} (details{more}: -o wide)", "dim")
        for note in overview.notes:
            print_text(f"* {note}")


def _without_changes(overview: ReportOverview) -> ReportOverview:
    rows = []
    for row in overview.rows:
        cells = [ResultCell(cell.value, verdict=cell.verdict) for cell in row.cells]
        rows.append(row._replace(cells=cells))
    return overview._replace(rows=rows)


def _lay_out_table(overview: ReportOverview, width: int) -> list[list[_TableColumn]]:
    """Return the arms side by side. Those that do not fit continue in a further block."""
    rows, is_single = overview.rows, not overview.has_several_candidates
    titles = _pad(["METRIC", *(row.title for row in rows)])
    baseline, *columns = (
        _to_column(name, [row.cells[at] for row in rows], is_single=is_single) for at, name in enumerate(overview.arms)
    )
    blocks, free = list[list[_TableColumn]](), 0
    for column in columns:
        if free < len(column[0][0]):
            blocks.append([[(title, "") for title in titles], baseline])
            free = width - len(titles[0]) - len(baseline[0][0])
        blocks[-1].append(column)
        free -= len(column[0][0])
    return blocks


def _to_column(arm: str, cells: Sequence[ResultCell], *, is_single: bool) -> _TableColumn:
    """Return the heading and the cells of an arm, with equal widths."""
    values = [cell.value for cell in cells]
    if not any(cell.change or cell.verdict for cell in cells):
        texts = [arm, *values]
    elif is_single:
        parts = (
            _pad([arm, *values]),
            _pad(["CHANGE", *(cell.change for cell in cells)]),
            ["", *(cell.verdict for cell in cells)],
        )
        texts = ["  ".join(line) for line in zip(*parts, strict=True)]
    else:
        pairs = zip(_pad(values), cells, strict=True)
        texts = [
            arm,
            *(f"{value} {_MARKS.get(cell.verdict, ' ')} {cell.interval or cell.change}" for value, cell in pairs),
        ]
    styles = ["bold", *(_STYLES.get(cell.verdict, "") for cell in cells)]
    return [(f"  {text}", style) for text, style in zip(_pad(texts), styles, strict=True)]


def _pad(texts: Sequence[str]) -> list[str]:
    texts = [printable(text) for text in texts]
    return [text.ljust(max(map(len, texts))) for text in texts]


def _print_styled(parts: Sequence[tuple[str, str]]) -> None:
    if on_terminal():
        from rich.console import Console
        from rich.text import Text

        Console(highlight=False).print(Text.assemble(*parts), soft_wrap=True)
    else:
        print("".join(text for text, _ in parts).rstrip())


def _print_details(report: TrialReport) -> None:
    """Print all explanations, metrics and notes."""
    if report.replay is not None:
        print(report.replay.describe())
    for line in detail_lines(report):
        print(printable(line))
    print(describe_conditions(report))
    for comparison in report.all_comparisons:
        if report.plan.pair_count > 1:
            print(f"\n{printable(comparison_heading(comparison))}")
        if comparison.waits:
            log: list[Column[MetricChange]] = [Column("LOG", partial(format_recorded, report))] if report.replay else []
            print(f"\n{WAITS_TITLE}:")
            show(comparison.waits, (Column("OF", lambda wait: wait.metric), *log, *EFFECTS[1:]), output="wide")
        heading = "\nmetrics; only the thresholds and unfinished work decide the verdict:" if comparison.gates else ""
        for title, effects in (
            (heading, comparison.judged),
            ("\nother metrics, not part of the verdict:", comparison.others),
        ):
            if effects:
                print(title)
                show(effects, EFFECTS, output="wide")
    print("\nTo repeat the first run of each arm:")
    for command in report.run_commands:
        print(f"    {printable(command)}")
    print()
    for note in reader_notes(report):
        print(printable(note))
