"""HTML report: the verdict, a playable picture or Gantt chart, tables and plots; one file that loads nothing else."""

import math
from collections.abc import Iterable, Mapping, Sequence, Sized
from html import escape
from itertools import accumulate
from typing import TYPE_CHECKING

from swarmlab.api.quantities import count_of
from swarmlab.laboratory.ab.comparison import Comparison
from swarmlab.laboratory.ab.metric_changes import MetricChange
from swarmlab.laboratory.ab.summary import join_texts
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports import run_charts
from swarmlab.laboratory.reports.aim_text import aim_lines, detail_lines, without_aims
from swarmlab.laboratory.reports.chart import ChartGrid
from swarmlab.laboratory.reports.chart_svg import to_html
from swarmlab.laboratory.reports.gantt import MAX_PERIODS, gantt_html
from swarmlab.laboratory.reports.mean_charts import bar_chart, choose_chart_metrics, describe_means, measure_bars
from swarmlab.laboratory.reports.overview import ReportOverview, ResultCell, to_overview, to_sweep_overview
from swarmlab.laboratory.reports.placement_charts import ShownLoad, distinguishes_nodes, placement_charts
from swarmlab.laboratory.reports.report_text import (
    WAITS_TITLE,
    CommandBlock,
    comparison_heading,
    describe_arm,
    describe_conditions,
    describe_verdict,
    format_arm,
    format_change,
    format_recorded,
    largest_groups,
    list_next_tests,
    list_winner_commands,
    name_baselines,
    reader_notes,
    to_overall_verdict,
    to_shown_verdict,
)
from swarmlab.laboratory.reports.sweep_charts import MAX_GUARDRAILS, MAX_OBJECTIVES, sweep_curves

if TYPE_CHECKING:
    from swarmlab.serving.page import Scene

#: Boxes of all Gantt charts together. They take about 20 MB.
MAX_GANTT_PERIODS = 4 * MAX_PERIODS
#: Metrics with bars, and with lines over time, right below the verdict. The others are in the details.
MAX_LEADING_CHARTS = 4
_NO_PLAYBACK = "There is no playback with several workloads. To get one, repeat the command with a single --workload."
#: Number of arms whose placements stand side by side.
_MAX_COLUMNS = 4
_FIGURES = "<th class=number>baseline<th class=number>candidate<th class=number>change<th>verdict"
_SIDE_LOSS = "<span class=worse>(worse)</span>"
_STYLE = """
:root { color-scheme: light dark; --ink: #22272e; --faint: #b3bac4; --paper: #ffffff; --card: #f5f6f8;
  --better: #1f7d44; --worse: #c23030; --inconclusive: #94650a; --same: #66707d; }
@media screen and (prefers-color-scheme: dark) { :root { --ink: #dfe4ea; --faint: #59636f; --paper: #16191d;
  --card: #20252b; --better: #57c983; --worse: #f07878; --inconclusive: #e0ac45; --same: #98a3b0; } }
* { box-sizing: border-box; }
body { margin: 0 auto; max-width: 64rem; padding: 1.5rem; color: var(--ink); background: var(--paper);
  font: 15px/1.5 system-ui, sans-serif; }
h1 { font-size: 1.5rem; margin: 0 0 .25rem; }
h2 { font-size: 1.15rem; margin: 2.5rem 0 .5rem; }
h3 { font-size: 1rem; margin: 1.75rem 0 .25rem; }
code { font: 13px/1.5 ui-monospace, monospace; overflow-wrap: anywhere; }
pre { background: var(--card); border-radius: .5rem; padding: .75rem; white-space: pre-wrap; }
.scene { display: block; width: min(100vw - 3rem, 88rem); height: min(60rem, 100svh - 1rem);
  margin: 1rem 0 .5rem calc(50% - min(50vw - 1.5rem, 44rem)); border: 1px solid var(--faint); border-radius: .5rem; }
.plot { --ground: var(--card); border-radius: .5rem; padding: .75rem; margin: .5rem 0; overflow-x: auto; }
.plot svg { display: block; width: 100%; min-width: 36rem; height: auto; }
.cells { display: grid; grid-template-columns: repeat(var(--columns), 1fr); }
.plot .cells svg { min-width: 0; }
.keys { display: flex; flex-wrap: wrap; gap: 0 1rem; font-size: 12px; overflow-wrap: anywhere; }
.plot .keys svg { display: inline; width: 24px; min-width: 0; margin-right: .25rem; }
.gantt canvas { display: block; width: 100%; cursor: crosshair; touch-action: pan-y; }
.gantt .bar { display: flex; flex-wrap: wrap; gap: .4rem; align-items: center; font-size: 13px; }
.gantt .bar span span { display: inline-block; margin-left: .6rem; padding-left: .25rem; border-left: .9rem solid; }
.gantt .title { margin: .75rem 0 .25rem; white-space: nowrap; overflow: hidden; text-overflow: ellipsis; }
.gantt output { margin-left: 1rem; }
.table { --ground: var(--paper); overflow-x: auto; margin: 0 0 1.25rem; }
/* A shadow marks each edge with more beyond it. A cover scrolls with the content, and hides it at the end. */
@media screen { .table, .plot { background:
  linear-gradient(var(--ground) 0 0) left / 16px 100% no-repeat local,
  linear-gradient(var(--ground) 0 0) right / 16px 100% no-repeat local,
  linear-gradient(to right, var(--same), transparent) left 1px top / 12px 100% no-repeat,
  linear-gradient(to left, var(--same), transparent) right 1px top / 12px 100% no-repeat, var(--ground); } }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums; }
th, td { text-align: left; padding: .3rem .75rem .3rem 0; border-bottom: 1px solid var(--faint); white-space: nowrap; }
th { font-weight: 600; } td { vertical-align: top; }
.name { white-space: normal; overflow-wrap: anywhere; min-width: 7rem; }
.number { text-align: right; }
.verdict { font-weight: 600; }
.better, .passed { color: var(--better); } .worse, .failed { color: var(--worse); }
.inconclusive { color: var(--inconclusive); } .same { color: var(--same); }
.note { color: var(--same); } p.note { overflow-wrap: anywhere; }
.overview td { white-space: normal; border: 0; padding-bottom: 0; } .overview b { white-space: nowrap; }
.overview .definition td { padding: 0 0 .3rem; border-bottom: 1px solid var(--faint); font-size: .87em; }
.definition span { display: block; position: sticky; left: 0; width: min(100%, 100vw - 3rem); }
summary { cursor: pointer; margin: .75rem 0; overflow-wrap: anywhere; }
@media screen and (max-width: 46rem) {
  .gantt output { display: block; margin: 0; min-height: 3em; font-size: 13px; white-space: normal; }
  .cells { grid-template-columns: repeat(auto-fit, minmax(min(100%, var(--least)), 1fr)); } }
@media print { body { padding: 0; font-size: 12px; } h1 { font-size: 1.1rem; } h2, h3, .note { break-after: avoid; }
  .scene { width: 100%; height: 50rem; margin: .5rem 0; } .scene, .plot, table { break-inside: avoid; } }
"""


def html_report(report: TrialReport, outcomes: Mapping[str, Mapping[int, RunResult]], scene: Scene | str = "") -> str:
    """Return the page.

    Args:
        report: The comparison.
        outcomes: {arm: {seed: result}}
        scene: What the picture plays, or why there is none.
    """
    verdict = describe_verdict(report)
    title = f"{_title(report)}: {verdict}"
    curves = _sweep_curves([report], [""]) if len(report.comparisons) > 1 else []
    head = [*_overview(_title(report), verdict, to_overview(report)), *_commands(list_next_tests(report))]
    return to_document(title, [*head, *_body(report, outcomes, scene, [*curves, *_winners(report)])])


def sweep_html(sweep: SweepReport, outcomes: Sequence[Mapping[str, Mapping[int, RunResult]]]) -> str:
    """Return the page of several workloads: their table and curves, then each report without its playable picture."""
    title = f"{_title(sweep.reports[0])} on {len(sweep.reports)} workloads"
    verdict = to_overall_verdict(sweep.verdict, *sweep.reports)
    body = [
        *_overview(title, verdict, to_sweep_overview(sweep)),
        *_commands(dict.fromkeys(block for report in sweep.reports for block in list_next_tests(report))),
        *_sweep_curves(sweep.reports, sweep.workloads),
        "<h2>Each workload</h2>",
        "<p class=note>The worst verdict counts. Each workload is an A/B test with its own confidence level.</p>",
        f"<p class=note>{_NO_PLAYBACK}</p>" if not all(map(_has_jobs, outcomes)) else "",
        *(f"<p>{escape(line)}</p>" for line in aim_lines(sweep.reports, sweep.workloads)),
    ]
    for name, report, runs in zip(sweep.workloads, sweep.reports, outcomes, strict=True):
        summary = f"<summary>{escape(name)}: {_verdict_html(describe_verdict(report))}</summary>"
        body += [f"<details>{summary}", *_body(without_aims(report), runs, ""), *_winners(report), "</details>"]
    return to_document(f"{title}: {verdict}", body)


def _overview(title: str, verdict: str, overview: ReportOverview) -> list[str]:
    head = "".join(f"<th class=name>{escape(arm)}" for arm in overview.arms)
    rows = "".join(
        f"<tr><td class=name>{escape(row.title)}{''.join(map(_overview_cell, row.cells))}"
        f"<tr class=definition><td colspan={1 + len(row.cells)}><span class=note>{escape(row.definition)}</span>"
        for row in overview.rows
    )
    has_side_loss = any(cell.is_side_loss for row in overview.rows for cell in row.cells)
    # With several candidates, the worst verdict would hide the winners.
    word = f": {_verdict_html(verdict)}" if not overview.has_several_candidates else ""
    return [
        f"<h1>{escape(title)}{word}</h1>",
        f"<p>{'<br>'.join(map(escape, overview.headline))}</p>",
        f"<div class=table><table class=overview><tr><th>metric{head}{rows}</table></div>" if rows else "",
        f"<p class=note>{_SIDE_LOSS}: this metric is no part of the candidate's verdict.</p>" if has_side_loss else "",
        f"<p class=note>{escape(overview.caption)}</p>",
        f"<ul>{''.join(f'<li>{escape(note)}' for note in overview.notes)}</ul>" if overview.notes else "",
        f"<p class=note>The details have {count_of(overview.more_notes, 'more note')}.</p>"
        if overview.more_notes
        else "",
    ]


def _overview_cell(cell: ResultCell) -> str:
    mark = _SIDE_LOSS if cell.is_side_loss else _verdict_html(cell.verdict)
    return f"<td><b>{cell.value}</b> {mark}<br><span class=note>{escape(cell.change)}</span>"


def jobs_html(runs: Mapping[str, RunResult]) -> str:
    """Return a page with the Gantt charts and the waits of {name: run with jobs}."""
    title = f"Jobs of {' and '.join(runs)}"
    waits = _plot(run_charts.wait_chart({name: [run] for name, run in runs.items()}))
    return to_document(title, [f"<h1>{escape(title)}</h1>", gantt_html(runs), "<h2>Waits</h2>", waits])


def _title(report: TrialReport) -> str:
    names = [comparison.candidate for comparison in report.comparisons]
    return f"{f'{len(names)} candidates' if len(names) > 2 else ' and '.join(names)} against {name_baselines(report)}"


def _sweep_curves(reports: Sequence[TrialReport], workloads: Sequence[str]) -> list[str]:
    parts = []
    note = (
        "<p class=note>Points are means over the seeds. Bars are the simultaneous intervals of their distance from "
        "the baseline. A point on a dotted vertical line has no interval. "
        f"At most {MAX_OBJECTIVES} objectives and {MAX_GUARDRAILS} guardrails have a chart; the details have all.</p>"
    )
    for place, (title, grid) in enumerate(one for one in sweep_curves(reports, workloads) if one.grid.charts):
        parts += [f"<h2>{escape(title)}</h2>", "" if place else note, _plot(grid)]
    return parts


def _has_jobs(outcomes: Mapping[str, Mapping[int, RunResult]]) -> bool:
    return any(run.jobs for runs in outcomes.values() for run in runs.values())


def _gantt_section(outcomes: Mapping[str, Mapping[int, RunResult]], seed: int) -> list[str]:
    """Return the Gantt charts of as many arms as a page can hold, and the names of the others."""
    started = {arm: runs[seed] for arm, runs in outcomes.items() if seed in runs and runs[seed].periods}
    sums = accumulate(min(len(run.periods), MAX_PERIODS) for run in started.values())
    charted = {arm: started[arm] for arm, boxes in zip(started, sums, strict=True) if boxes <= MAX_GANTT_PERIODS}
    notes = []
    if idle := [arm for arm in outcomes if arm not in started]:
        notes.append(f"There is no chart of {join_texts(idle)}: the run has failed, or has started no job.")
    if others := [arm for arm in started if arm not in charted]:
        notes.append(
            f"There is no chart of {join_texts(others)}: a page holds {MAX_GANTT_PERIODS:,} job starts. To get one, "
            f"add --output DIR, and run 'swarmlab sim show DIR/ARM/seed-{seed} --html FILE'."
        )
    return [
        f"<h2>Jobs at seed {seed}</h2>",
        *(f"<p class=note>{escape(note)}</p>" for note in notes),
        gantt_html(charted) if charted else "",
    ]


def _jobs(outcomes: Mapping[str, Mapping[int, RunResult]]) -> list[str]:
    """Return the Gantt charts of one seed, and the waits at the seeds that have jobs in all arms."""
    arms = {arm: runs for arm, runs in outcomes.items() if any(run.jobs for run in runs.values())}
    seeds = sorted(
        set.intersection(*({seed for seed in runs if runs[seed].jobs} for runs in arms.values())) if arms else ()
    )
    if not seeds:
        return []
    parts = _gantt_section(outcomes, seeds[0])
    waits = run_charts.wait_chart(
        {arm: [runs[seed] for seed in seeds if arm in arms] for arm, runs in outcomes.items()}
    )
    where = f"{len(seeds)} seeds" if len(seeds) > 1 else f"seed {seeds[0]}"
    parts += [f"<h2>Waits at {where}</h2>", _plot(waits)]
    return parts


def _body(
    report: TrialReport, outcomes: Mapping[str, Mapping[int, RunResult]], scene: Scene | str, more: Sequence[str] = ()
) -> list[str]:
    """Return the pictures of the runs, `more` below the first ones, and all else in a collapsed section."""
    # Runs of another version may have no series. Their arm stays, since its position decides the colours.
    runs = {arm: [run for run in found.values() if run.at] for arm, found in outcomes.items()}
    top, bottom = _curves(report, runs) if any(runs.values()) else ([], [])
    details = [
        f"<p{' class=worse' if gap.objection else ''}>{escape(gap.describe())}</p>" if (gap := report.replay) else "",
        *(f"<p>{escape(line)}</p>" for line in detail_lines(report)),
        f"<p><code>{escape(describe_conditions(report))}</code></p>",
        *(_waits(report, comparison) for comparison in report.comparisons if comparison.waits),
        *(_section(report, comparison, outcomes) for comparison in report.all_comparisons),
        *bottom,
        _failures(report),
        _about(report),
    ]
    return [
        *top,
        *more,
        "<details><summary>Details: all metrics, seeds and notes</summary>",
        *details,
        "</details>",
        _picture(scene),
        *_jobs(outcomes),
    ]


def _curves(report: TrialReport, runs: Mapping[str, Sequence[RunResult]]) -> tuple[list[str], list[str]]:
    """Return the plots over time: those that belong right below the verdict, and the others."""
    seeds = [{one.run.seed for one in found} for found in runs.values() if found]
    common = set.intersection(*seeds)
    seed = min(common or seeds[0])
    if common:  # Otherwise a seed at which one arm has failed would count only in the means of the others.
        runs = {arm: [one for one in found if one.run.seed in common] for arm, found in runs.items()}
    firsts = {arm: one for arm, found in runs.items() for one in found if one.run.seed == seed}
    example = next(iter(firsts.values()))
    # A metric that is 0 in all runs would have an empty chart.
    with_values = {name for run in report.runs for name, value in run.metrics.items() if value}
    metrics = [name for name in choose_chart_metrics(report.comparisons) if name in with_values]
    deciding = run_charts.deciding_panels(metrics, example)
    # A single batch has only level lines.
    varying = [
        one for one in deciding if any(len(set(run.series.get(one.series[0], ()))) > 1 for run in firsts.values())
    ]
    leading, further = varying[:MAX_LEADING_CHARTS], varying[MAX_LEADING_CHARTS:]
    bars = [bar_chart(report, name) for name in metrics]
    height, means = 0.7 + measure_bars(report), describe_means(report)
    lines = (
        "Lines are means over the seeds, bands show minimum and maximum. A run that has ended keeps its final state."
    )
    placement, *other_placements = _placements(firsts, seed)
    top = [
        placement,
        _plot_section(
            "Mean of each arm", means + _mention_others(bars), ChartGrid(bars[:MAX_LEADING_CHARTS], height), 2
        ),
        _plot_section("What decided", lines + _mention_others(varying), run_charts.over_time_charts(runs, leading), 2),
    ]
    usual = run_charts.over_time_charts(runs, [*further, *run_charts.usual_panels(example, deciding)])
    return top, [
        _plot_section("Means of further metrics", means, ChartGrid(bars[MAX_LEADING_CHARTS:], height), 2),
        *other_placements,
        _plot_section("Over time", lines, usual, 1),
    ]


def _mention_others(charts: Sized) -> str:
    """Return a sentence about those beyond `MAX_LEADING_CHARTS`, if there are any."""
    others = len(charts) - MAX_LEADING_CHARTS
    return f" The details have {count_of(others, 'more chart')}." if others > 0 else ""


def _placements(runs: Mapping[str, RunResult], seed: int) -> list[str]:
    """Return the sections with heat maps of the nodes. The first is the most telling one that has all arms."""
    note = f"At seed {seed}. After a run ends, its final state is shown."
    if any(run.outages for run in runs.values()):
        note += " A short failure is drawn wider than it was."
    of_loads = f"CPU or memory, whichever is fuller. {note}"
    texts: dict[ShownLoad, tuple[str, str]] = {
        "usage": ("Utilization of each node", of_loads),
        "reservation": ("Reserved share of each node", of_loads),
        "tasks": ("Tasks on each node", note),
    }
    grids = {load: placement_charts(runs, load) for load in texts}
    loads = sorted(texts, key=lambda load: (-len(grids[load].charts), not distinguishes_nodes(runs, load)))
    return [_plot_section(*texts[load], grids[load], _MAX_COLUMNS) for load in loads]


def _plot_section(title: str, note: str, grid: ChartGrid, most_columns: int) -> str:
    """Return the charts in rows of about equal length; nothing if there are none."""
    if not grid.charts:
        return ""
    rows = math.ceil(len(grid.charts) / most_columns)
    grid = grid._replace(columns=math.ceil(len(grid.charts) / rows))
    return f"<h2>{title}</h2><p class=note>{note}</p>{_plot(grid)}"


def to_document(title: str, body: Sequence[str]) -> str:
    """Return a page in the style of the reports, from a title as text and parts of a body as HTML."""
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{escape(title)}</title><style>{_STYLE}</style></head>\n"
        "<body>\n" + "\n".join(filter(None, body)) + "\n</body></html>\n"
    )


def _picture(scene: Scene | str) -> str:
    """Return the page of the scene, in a frame that keeps its style and script apart from the report."""
    if isinstance(scene, str):
        return f"<p class=note>There is no playback of a run: {escape(scene)}.</p>" if scene else ""
    from swarmlab.serving.page import page_html  # Reports of jobs can save this import.

    # In single quotes, since the scene is full of double ones.
    document = page_html(scene).replace("&", "&amp;").replace("'", "&#39;")
    names = join_texts([panel.strategy for panel in scene.panels])
    choice = " The menu above each side chooses its strategy." if len(scene.panels) > 2 else ""
    return (
        "<h2>Playback</h2>"
        f"<p class=note>{escape(scene.name)} The numbers in this playback cover only that seed.{choice}</p>\n"
        f"<iframe class=scene sandbox=allow-scripts title=\"{escape(names)}\" srcdoc='{document}'></iframe>"
    )


def _section(report: TrialReport, comparison: Comparison, outcomes: Mapping[str, Mapping[int, RunResult]]) -> str:
    parts = []
    if report.plan.pair_count > 1:
        verdict = to_shown_verdict(report, comparison)
        parts.append(f"<h2>{escape(comparison_heading(comparison))}: {_verdict_html(verdict)}</h2>")
    if comparison.judged:
        parts.append(_table(comparison.judged))
    if comparison.others:
        parts.append(f"<details><summary>Not judged</summary>{_table(comparison.others)}</details>")
    if comparison.seeds:
        parts += [
            "<h3>Changes and their simultaneous intervals</h3><p class=note>Metrics with * are not judged.</p>",
            _plot(run_charts.change_chart(comparison)),
            "<h3>Each seed</h3>",
            _plot(run_charts.seed_charts(comparison, outcomes)),
        ]
    return "\n".join(parts)


def _waits(report: TrialReport, comparison: Comparison) -> str:
    def table(waits: Sequence[MetricChange]) -> str:
        rows = (
            f"<tr><td>{escape(one.metric)}<td class=number>{format_recorded(report, one)}{_figures(one)}"
            for one in waits
        )
        return f"<div class=table><table><tr><th>of<th class=number>log{_FIGURES}{''.join(rows)}</table></div>"

    shown = largest_groups(comparison)
    text = f"<h2>{escape(comparison.candidate)}: {WAITS_TITLE}</h2>{table(shown)}"
    if len(shown) < len(comparison.waits):
        text += f"<details><summary>All accounts and users</summary>{table(comparison.waits)}</details>"
    return text


def _table(effects: Sequence[MetricChange]) -> str:
    rows = "\n".join(f"<tr><td>{escape(effect.metric)}<td>{effect.better}{_figures(effect)}" for effect in effects)
    return f"<div class=table><table><tr><th>metric<th>better{_FIGURES}\n{rows}</table></div>"


def _figures(effect: MetricChange) -> str:
    """Return the cells below `_FIGURES`."""
    texts = (format_arm(effect, "baseline"), format_arm(effect, "candidate"), escape(format_change(effect)))
    return "".join(f"<td class=number>{text}" for text in texts) + f"<td>{_verdict_html(effect.verdict)}"


def _plot(grid: ChartGrid) -> str:
    return f"<div class=plot>{to_html(grid)}</div>" if grid.charts else ""


def _verdict_html(verdict: str) -> str:
    return f'<span class="verdict {verdict}">{verdict}</span>' if verdict else ""


def _failures(report: TrialReport) -> str:
    rows = [
        f"<li>{escape(failure.arm)} at seed {failure.seed}: <code>{escape(failure.error)}</code>"
        for failure in report.failures
    ]
    return f"<h2>Runs that failed</h2><ul>{''.join(rows)}</ul>" if rows else ""


def _winners(report: TrialReport) -> list[str]:
    parts = _commands(list_winner_commands(report))
    return ["<h2>In your cluster</h2>", *parts] if parts else []


def _commands(blocks: Iterable[CommandBlock]) -> list[str]:
    parts = []
    for heading, commands, sentences in blocks:
        if heading:
            text = escape("\n".join(commands))
            parts.append(f"<p>{escape(heading)}</p><pre><code>{text}</code></pre>")
        if sentences:
            parts.append(f"<p>{escape(' '.join(sentences))}</p>")
    return parts


def _about(report: TrialReport) -> str:
    arms = [f"<li>{escape(arm.name)}: <code>{escape(describe_arm(arm))}</code>" for arm in report.plan.arms]
    notes = "".join(f"<p class=note>{escape(note)}</p>" for note in reader_notes(report))
    return (
        f"<h2>What was run</h2><ul>{''.join(arms)}</ul><p><code>{escape(report.command)}</code></p>{notes}"
        f"<p class=note>swarmlab {escape(report.version)}</p>"
    )
