"""Markdown report for a comment on a pull request."""

import re
from collections.abc import Iterable, Mapping, Sequence
from html import escape

from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import BETTER, INCONCLUSIVE, SAME, WORSE, MetricChange
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.reports.aim_text import aim_lines, detail_lines, without_aims
from swarmlab.laboratory.reports.overview import ReportOverview, ResultCell, to_overview, to_sweep_overview
from swarmlab.laboratory.reports.report_text import (
    FAILED,
    WAITS_TITLE,
    CommandBlock,
    comparison_heading,
    describe_arm,
    describe_conditions,
    describe_verdict,
    format_arm,
    format_change,
    format_number,
    format_recorded,
    largest_groups,
    list_next_tests,
    list_winner_commands,
    name_baselines,
    reader_notes,
    to_overall_verdict,
    to_shown_verdict,
)

#: First line of each comment. The next run finds the comment by it and replaces it.
MARKER = "<!-- swarmlab-ab -->"
#: Maximum length in bytes. GitHub allows 65,536 characters (error: "body is too long, maximum is 65536"). The rest is
#: for texts that the GitHub action adds to the marker.
LIMIT = 65_536 - 256
#: Maximum number of failures that are listed.
FAILURES = 10
#: Most characters of a sentence.
_LONGEST = 1000
SIGNS = {BETTER: "✅", SAME: "✅", WORSE: "❌", INCONCLUSIVE: "❔", "passed": "✅", FAILED: "❌"}
_CUT = "\nThis comment has no room for all of the report; --html writes the rest.\n"


def markdown_of(report: TrialReport, limit: int = LIMIT) -> str:
    """Return the report. Details are left out if it would exceed `limit` bytes."""
    title = f"### {_sign(to_overall_verdict(report.verdict, report), *report.comparisons)} {_headline(report)}"
    commands = _commands([*list_next_tests(report), *list_winner_commands(report)])
    return _join([title, *_overview(to_overview(report)), *commands], {"Details": _details(report)}, limit)


def markdown_of_sweep(sweep: SweepReport) -> str:
    """Return the overview of several workloads as one comment, with the details of each."""
    verdict = to_overall_verdict(sweep.verdict, *sweep.reports)
    sign = _sign(verdict, *(one for report in sweep.reports for one in report.comparisons))
    title = f"## {sign} {len(sweep.reports)} workloads: {verdict}"
    details = {
        f"{name}: {to_overall_verdict(report.verdict, report)}": [
            *_details(without_aims(report)),
            *_commands(list_winner_commands(report)),
        ]
        for name, report in zip(sweep.workloads, sweep.reports, strict=True)
    }
    details["Objectives"] = _paragraphs(aim_lines(sweep.reports, sweep.workloads))
    next_tests = dict.fromkeys(block for report in sweep.reports for block in list_next_tests(report))
    return _join([title, *_overview(to_sweep_overview(sweep)), *_commands(next_tests)], details, LIMIT)


def _join(head: Sequence[str], details: Mapping[str, Sequence[str]], limit: int) -> str:
    """Return the comment with as many of the collapsed sections as fit."""
    text = "\n".join([MARKER, *head]).encode(errors="backslashreplace")
    room = limit - len(_CUT)
    if len(text) > room:
        return f"{text[: room - 5].decode(errors='ignore')} ...\n{_CUT}"
    ending = ""
    for title, lines in details.items():
        summary = f"<details><summary>{escape(title).replace('@', '&#64;&#8203;')}</summary>"
        section = "\n".join(["", summary, "", *lines, "</details>", ""]).encode(errors="backslashreplace")
        if not lines:
            continue
        if len(text) + len(section) <= room:
            text += section
        else:
            ending = _CUT
    return text.decode() + ending


def _shorten(text: str, most: int = _LONGEST) -> str:
    return text if len(text) <= most else f"{text[:most]} ..."


def _paragraphs(texts: Iterable[str]) -> list[str]:
    return [line for text in texts for line in (_escaped(_shorten(text)), "")]


def _overview(overview: ReportOverview) -> list[str]:
    """The notes stand above the table, since they may name the bug that explains it."""
    lines = ["", *_paragraphs(overview.headline), *(f"* {_escaped(_shorten(note))}" for note in overview.notes), ""]
    if overview.rows:
        table = [["metric", *map(_escaped, overview.arms)], ["---"] * (len(overview.arms) + 1)]
        table += [[_escaped(row.title), *map(_cell, row.cells)] for row in overview.rows]
        lines += [*(f"| {' | '.join(cells)} |" for cells in table), ""]
    return [*lines, _code(overview.caption), ""]


def _cell(cell: ResultCell) -> str:
    verdict = f"{SIGNS[cell.verdict]} {cell.verdict}" if cell.verdict else ""
    return " ".join(filter(None, [f"**{cell.value}**" if cell.change else cell.value, _escaped(cell.change), verdict]))


def _details(report: TrialReport) -> list[str]:
    lines = _paragraphs([*([report.replay.describe()] if report.replay else []), *detail_lines(report)])
    lines += [_code(describe_conditions(report)), ""]
    for comparison in report.all_comparisons:
        if report.plan.pair_count > 1:
            verdict = to_shown_verdict(report, comparison)
            sign = _sign(verdict, comparison)
            lines += [f"#### {sign} {_escaped(comparison_heading(comparison))}: {verdict}", ""]
        lines += [*_table(comparison.judged), *_waits(report, comparison)]
        lines += ["Not judged:", "", *_table(comparison.others)] if comparison.others else []
    return [*lines, *_failures(report), *_paragraphs(reader_notes(report)), *_arms(report)]


def _commands(blocks: Iterable[CommandBlock]) -> list[str]:
    lines = []
    for heading, commands, sentences in blocks:
        if heading:
            fence = "`" * max([3, *(len(run) + 1 for line in commands for run in re.findall("`+", line))])
            lines += [_escaped(heading), "", f"{fence}sh", *commands, fence, ""]
        lines += [_escaped(" ".join(sentences)), ""] if sentences else []
    return lines


def _sign(verdict: str, *comparisons: Comparison) -> str:
    """Return the sign of a verdict. A good one with caveats gets a warning."""
    return "⚠️" if verdict in (BETTER, SAME) and any(one.caveats for one in comparisons) else SIGNS[verdict]


def _headline(report: TrialReport) -> str:
    if len(report.comparisons) == 1:
        [comparison] = report.comparisons
        verdict = describe_verdict(report)
        return f"{_escaped(comparison.candidate)} against {_escaped(name_baselines(report))}: {verdict}"
    return f"{len(report.comparisons)} candidates against {_escaped(name_baselines(report))}"


def _table(effects: Sequence[MetricChange]) -> list[str]:
    if not effects:
        return []
    rows = [
        f"| {_escaped(effect.metric)} | {format_arm(effect, 'baseline')} | {format_arm(effect, 'candidate')} "
        f"| {format_change(effect)} | {SIGNS.get(effect.verdict, '')} {effect.verdict} |"
        for effect in effects
    ]
    return ["| metric | baseline | candidate | change | verdict |", "| --- | ---: | ---: | ---: | --- |", *rows, ""]


def _waits(report: TrialReport, comparison: Comparison) -> list[str]:
    rows = [
        f"| {_escaped(wait.metric)} | {format_recorded(report, wait)} | {format_number(wait.baseline)} "
        f"| {format_number(wait.candidate)} | {format_change(wait)} | {SIGNS[wait.verdict]} {wait.verdict} |"
        for wait in largest_groups(comparison)
    ]
    head = ["| of | log | baseline | candidate | change | verdict |", "| --- | ---: | ---: | ---: | ---: | --- |"]
    hidden = len(comparison.waits) - len(rows)
    lines = [f"{WAITS_TITLE.capitalize()}:", "", *head, *rows, ""] if rows else []
    return [*lines, f"{hidden} more mean waits are not shown; --html has all.", ""] if hidden else lines


def _failures(report: TrialReport) -> list[str]:
    if not report.failures:
        return []
    shown = [
        f"* {_escaped(failure.arm)} at seed {failure.seed}: {_code(_shorten(failure.error, 500))}"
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
    for sign in "\\`*_[]|~#$@":
        text = text.replace(sign, f"\\{sign}" if sign != "@" else "@\u200b")
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;").replace("\n", " ")
