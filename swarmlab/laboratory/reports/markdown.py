"""Markdown report for a comment on a pull request."""

import re
from collections.abc import Sequence

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial import TrialReport
from swarmlab.laboratory.reports.aim_text import aim_lines, verdict_lines, without_aims
from swarmlab.laboratory.reports.report_text import (
    WAITS_TITLE,
    describe_arm,
    describe_conditions,
    fold_equal_rows,
    format_change,
    format_gate_figure,
    format_number,
    format_recorded,
    largest_groups,
    list_winner_commands,
    reader_notes,
)

#: First line of each comment. The next run finds the comment by it and replaces it.
MARKER = "<!-- swarmlab-ab -->"
#: Maximum length in bytes. GitHub allows 65,536 characters (error: "body is too long, maximum is 65536"). The rest is
#: for texts that the GitHub action adds to the marker.
LIMIT = 65_536 - 256
#: Maximum number of failures that are listed.
FAILURES = 10
#: The same for the lines about the aims of a sweep.
_AIM_LINES = 10
SIGNS = {BETTER: "✅", SAME: "✅", WORSE: "❌", INCONCLUSIVE: "❔", "kept": "✅", "failed": "❌"}


def markdown_of(report: TrialReport, limit: int = LIMIT) -> str:
    """Return the report. Details and rows are left out if it would exceed `limit` bytes."""
    for details, rows in ((True, None), (False, None), (False, 50), (False, 5), (False, 0)):
        text = _text(report, details=details, rows=rows)
        if len(text.encode(errors="backslashreplace")) <= limit:
            return text
    return text.encode(errors="backslashreplace")[: limit - 5].decode(errors="ignore") + " ...\n"


def markdown_of_sweep(sweep: SweepReport) -> str:
    """Return the reports of several workloads as one comment, below their verdict and their aim."""
    sign = _sign(sweep.verdict, *(one for report in sweep.reports for one in report.comparisons))
    lines = [MARKER, f"## {sign} {len(sweep.reports)} workloads: {sweep.verdict}", ""]
    for line in aim_lines(sweep.reports, sweep.workloads)[:_AIM_LINES]:
        lines += [_escaped(line[:1000]), ""]
    head = "\n".join(lines)
    limit = (LIMIT - len(head.encode(errors="backslashreplace"))) // len(sweep.reports)
    return head + "".join(markdown_of(without_aims(report), limit).removeprefix(MARKER) for report in sweep.reports)


def _text(report: TrialReport, *, details: bool, rows: int | None) -> str:
    lines = [MARKER, f"### {_sign(report.verdict, *report.comparisons)} {_headline(report)}", ""]
    lines += [report.replay.describe(), ""] if report.replay else []
    for line in verdict_lines(report):
        lines += [_escaped(line[:1000]), ""]
    lines += [_code(describe_conditions(report)), ""]
    for comparison in report.comparisons:
        if len(report.comparisons) > 1:
            sign = _sign(comparison.verdict, comparison)
            lines += [f"#### {sign} {_escaped(comparison.candidate)}: {comparison.verdict}", ""]
        lines += _gates(comparison)
        judged, equal = fold_equal_rows(report, comparison.judged)
        lines += _table(judged[:rows])
        lines += [_escaped(equal[:1000]), ""] if equal else []
        if rows is not None and len(judged) > rows:
            lines += [f"{len(judged) - rows} more metrics are not shown.", ""]
        lines += _waits(report, comparison, len(comparison.waits) if rows is None else rows)
        if details and comparison.others:
            lines += ["<details><summary>Not judged</summary>", "", *_table(comparison.others), "</details>", ""]
    lines += _failures(report)
    lines += [f"<sub>{' '.join(map(_escaped, reader_notes(report)))}</sub>", ""]
    if details:
        lines += ["<details><summary>What was run</summary>", "", *_arms(report), "</details>", ""]
    return "\n".join([*lines, *_winners(report)])


def _winners(report: TrialReport) -> list[str]:
    lines = []
    for heading, one in list_winner_commands(report):
        if heading:
            fence = "`" * max([3, *(len(run) + 1 for line in one.commands for run in re.findall("`+", line))])
            lines += [_escaped(heading), "", f"{fence}sh", *one.commands, fence, ""]
        lines += [_escaped(" ".join(one.needs)), ""] if one.needs else []
    return lines


def _sign(verdict: str, *comparisons: Comparison) -> str:
    """Return the sign of a verdict. A good one with caveats gets a warning."""
    return "⚠️" if verdict in (BETTER, SAME) and any(one.caveats for one in comparisons) else SIGNS[verdict]


def _headline(report: TrialReport) -> str:
    if len(report.comparisons) == 1:
        [comparison] = report.comparisons
        return f"{_escaped(comparison.candidate)} against {_escaped(report.plan.arms[0].name)}: {comparison.verdict}"
    return f"{len(report.comparisons)} candidates against {_escaped(report.plan.arms[0].name)}"


def _gates(comparison: Comparison) -> list[str]:
    if not comparison.gates:
        return []
    rows = [
        f"| `{one.gate.text}` | {SIGNS[one.verdict]} {one.verdict} | {format_gate_figure(one)} |"
        for one in comparison.gate_figures
    ]
    return ["| gate | | measured |", "| --- | --- | --- |", *rows, ""]


def _table(effects: Sequence[MetricChange]) -> list[str]:
    if not effects:
        return []
    rows = [
        f"| {_escaped(effect.metric)} | {format_number(effect.baseline)} | {format_number(effect.candidate)} "
        f"| {format_change(effect)} | {SIGNS.get(effect.verdict, '')} {effect.verdict} |"
        for effect in effects
    ]
    return ["| metric | baseline | candidate | change | verdict |", "| --- | ---: | ---: | ---: | --- |", *rows, ""]


def _waits(report: TrialReport, comparison: Comparison, most: int) -> list[str]:
    rows = [
        f"| {_escaped(wait.metric)} | {format_recorded(report, wait)} | {format_number(wait.baseline)} "
        f"| {format_number(wait.candidate)} | {format_change(wait)} | {SIGNS[wait.verdict]} {wait.verdict} |"
        for wait in largest_groups(comparison, most)
    ]
    head = ["| of | log | baseline | candidate | change | verdict |", "| --- | ---: | ---: | ---: | ---: | --- |"]
    hidden = len(comparison.waits) - len(rows)
    lines = [f"{WAITS_TITLE.capitalize()}:", "", *head, *rows, ""] if rows else []
    return [*lines, f"{hidden} more mean waits are not shown.", ""] if hidden else lines


def _failures(report: TrialReport) -> list[str]:
    if not report.failures:
        return []
    shown = [
        f"* {_escaped(failure.arm)} at seed {failure.seed}: {_code(failure.error[:500])}"
        for failure in report.failures[:FAILURES]
    ]
    more = [f"* and {len(report.failures) - FAILURES} more"] if len(report.failures) > FAILURES else []
    return ["**Failed runs**, which are not included above:", "", *shown, *more, ""]


def _arms(report: TrialReport) -> list[str]:
    rows = [f"* {_escaped(arm.name)}: {_code(describe_arm(arm))}" for arm in report.plan.arms]
    return [*rows, "", "```", report.command.replace("```", ""), "```", "", f"swarmlab {report.version}", ""]


def _code(text: str) -> str:
    """Return the text as inline code in a single line."""
    return f"`{' '.join(text.replace('`', chr(39)).split())}`"


def _escaped(text: str) -> str:
    """Return the text without effects in Markdown or HTML, and without mentions of users."""
    for sign in "\\`*_[]|~#@":
        text = text.replace(sign, f"\\{sign}" if sign != "@" else "@\u200b")
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;").replace("\n", " ")
