"""`ab --paper`: writes figures as PDF and SVG, and the tables of means and of changes as LaTeX and CSV."""

import io
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryFile
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.output_files import write_together
from swarmlab.laboratory.ab.metric_changes import MetricChange
from swarmlab.laboratory.ab.sweep import SweepReport
from swarmlab.laboratory.experiment.meters.measures import DECISION_TIMES
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports import plots
from swarmlab.laboratory.reports.chart import Chart, ChartGrid, wrap_label
from swarmlab.laboratory.reports.difference_charts import difference_lines, difference_rows
from swarmlab.laboratory.reports.mean_charts import (
    ArmMean,
    MetricLabel,
    bar_chart,
    compute_means,
    describe_means,
    label_metric,
    line_chart,
    measure_bars,
)
from swarmlab.laboratory.reports.overview import choose_table_metrics
from swarmlab.laboratory.reports.report_text import (
    describe_method,
    describe_reuse,
    format_difference,
    format_number,
    to_shown_verdict,
)
from swarmlab.laboratory.reports.sweep_charts import list_slices
from swarmlab.laboratory.traces.files.csv_cells import write_csv_rows

#: Width of a figure in inches: one column of two.
_WIDTH = 3.4
#: Characters in a line of its legend.
_LEGEND_WIDTH = 44
_TIME_LABEL = MetricLabel("median decision time (ms)", 1, "lower")
#: {table: how it begins}. Other files of these names are the user's.
_BEGINNINGS = {
    "table.tex": "% swarmlab ",
    "table.csv": "workload,arm,role,verdict,",
    "table-changes.tex": "% swarmlab ",
    "table-changes.csv": "workload,arm,baseline_arm,",
}
#: The fields of `MetricChange` in table-changes.csv.
_CHANGE_FIELDS = ("metric", "difference", "t_low", "t_high", "change", "fieller_low", "fieller_high", "rare_seeds")
#: The small Greek letters in the order of Unicode, then the capital ones. pdfLaTeX has them only in formulas.
_GREEK_CODES = (*range(0x3B1, 0x3CA), *range(0x391, 0x3A2), *range(0x3A3, 0x3AA))
_GREEK = (
    r"\alpha \beta \gamma \delta \varepsilon \zeta \eta \theta \iota \kappa \lambda \mu \nu \xi o \pi \rho \varsigma "
    r"\sigma \tau \upsilon \varphi \chi \psi \omega "
    r"A B \Gamma \Delta E Z H \Theta I K \Lambda M N \Xi O \Pi P \Sigma T \Upsilon \Phi X \Psi \Omega"
)
_ESCAPES = {
    **{chr(code): f"${name}$" for code, name in zip(_GREEK_CODES, _GREEK.split(), strict=True)},
    **{sign: rf"\{sign}" for sign in "#$%&_{}"},
    **{sign: f"${sign}$" for sign in "<>|"},
    **{sign: f"{{{sign}}}" for sign in "[]*"},  # After a row's end, they would be its arguments.
    "\\": r"\textbackslash{}",
    "~": r"\textasciitilde{}",
    "^": r"\textasciicircum{}",
}


class _PaperRow(NamedTuple):
    """An arm on one workload."""

    workload: str
    arm: str
    title: str
    #: Empty for a baseline.
    verdict: str
    means: Mapping[str, ArmMean]
    #: {one of `DECISION_TIMES`: its mean}
    times: Mapping[str, float]
    lower_bounds: Sequence[str] = ()

    @property
    def seeds(self) -> str:
        """Those of the first metric, such as `1-4 6`."""
        seeds = next((set(one.seeds) for one in self.means.values()), set[int]())
        ends = (sorted(seed for seed in seeds if seed + step not in seeds) for step in (-1, 1))
        return " ".join(str(low) if low == high else f"{low}-{high}" for low, high in zip(*ends, strict=True))


def prepare_directory(directory: Path) -> list[Path]:
    """Create the directory, and return the paths of its tables.

    Raises Unsupported without matplotlib, and StateError if it has a table of the user's.
    """
    plots.require_matplotlib()
    try:
        directory.mkdir(parents=True, exist_ok=True)
        TemporaryFile(dir=directory).close()
        for name, beginning in _BEGINNINGS.items():
            if (path := directory / name).exists() and not path.read_bytes().startswith(beginning.encode()):
                raise api.StateError(f"--paper: swarmlab has not written {path}, wanted: another directory")
    except OSError as error:
        raise api.StateError(f"--paper: {directory}: {error.strerror}, wanted: a writable directory") from error
    return [directory / name for name in _BEGINNINGS]


def write_paper(
    directory: Path, named: SweepReport, outcomes: Sequence[Mapping[str, Mapping[int, RunResult]]]
) -> list[str]:
    """Write the files, and return their names. `outcomes` has the runs by the arms' titles. Raises StateError."""
    sweep = named.for_readers()
    comparisons = [one for report in sweep.reports for one in report.comparisons]
    gated = [figure.effect.metric for one in comparisons for figure in one.gate_figures]
    labels = {name: label_metric(sweep.reports, name) for name in (*gated, *choose_table_metrics(comparisons))}
    rows = list(_list_rows(named, outcomes, list(labels)))
    tables = {
        "table.tex": _to_latex(sweep, rows, labels),
        "table.csv": _to_csv(sweep, rows, list(labels)),
        "table-changes.tex": _changes_to_latex(sweep, labels),
        "table-changes.csv": _changes_to_csv(named),
    }
    stems: list[str] = []
    try:
        with write_together() as files:
            for name, text in tables.items():
                files.write(directory / name, text.encode(errors="backslashreplace"))
        for title, grid in _list_figures(_with_times(sweep, outcomes), {**labels, DECISION_TIMES[0]: _TIME_LABEL}):
            stem, figure = re.sub(r"\W+", "-", title, flags=re.ASCII).strip("-")[:100], plots.plot_charts(grid)
            stems.append(f"{stem}--{len(stems)}" if stem in stems else stem)
            for suffix in "pdf", "svg":
                plots.save_figure(figure, directory / f"{stems[-1]}.{suffix}")
    except OSError as error:
        raise api.StateError(f"--paper: {error.filename or directory}: {error.strerror}") from error
    return [*tables, *(f"{stem}.{{pdf,svg}}" for stem in stems)]


def _with_times(sweep: SweepReport, outcomes: Sequence[Mapping[str, Mapping[int, RunResult]]]) -> SweepReport:
    reports = (report.with_decision_times(runs) for report, runs in zip(sweep.reports, outcomes, strict=True))
    return replace(sweep, reports=tuple(reports))


def _list_figures(sweep: SweepReport, labels: Mapping[str, MetricLabel]) -> Iterator[tuple[str, ChartGrid]]:
    slices = list(list_slices(sweep.reports, sweep.workloads))
    for metric, label in labels.items():
        if not any(run.metrics.get(metric) for report in sweep.reports for run in report.runs):
            continue
        if not slices:
            chart = bar_chart(sweep.reports[0], metric, label)
            yield metric, ChartGrid([chart], 0.6 + measure_bars(sweep.reports[0]), width=_WIDTH, is_narrow=True)
            if rows := difference_rows(sweep.reports[0], metric, label):
                yield f"{metric} difference", _fit_rows(rows)
        for one in slices if len(sweep.reports) > 1 else (one._replace(where="") for one in slices):
            yield f"{metric} by {one.key} {one.where}", _fit_legend(line_chart(one, metric, label))
            if lines := difference_lines(one, metric, label):
                yield f"{metric} difference by {one.key} {one.where}", _fit_legend(lines)


def _fit_rows(chart: Chart) -> ChartGrid:
    """Return a figure that is high enough for the names of the rows, and for the label of the axis."""
    breaks = max(name.count("\n") for name in chart.y.ticks.values())
    height = 0.6 + 0.13 * chart.x.label.count("\n") + (0.25 + 0.16 * breaks) * len(chart.y.ticks)
    return ChartGrid([chart], height, width=_WIDTH, is_narrow=True)


def _fit_legend(chart: Chart) -> ChartGrid:
    """Return a figure that is high enough for the legend."""
    marks = [mark._replace(label=wrap_label(mark.label, _LEGEND_WIDTH)) for mark in chart.marks]
    height = 2.3 + 0.1 * sum(len(mark.label.splitlines()) for mark in marks)
    return ChartGrid([chart._replace(marks=marks)], height, width=_WIDTH, is_narrow=True)


def _list_rows(
    named: SweepReport, outcomes: Sequence[Mapping[str, Mapping[int, RunResult]]], metrics: Sequence[str]
) -> Iterator[_PaperRow]:
    reports = [report.without_misleading_intervals() for report in named.reports]
    for workload, report, runs in zip(named.workloads, reports, outcomes, strict=True):
        columns = {metric: compute_means(report, metric) for metric in metrics}
        verdicts = {one.candidate: to_shown_verdict(report, one) for one in report.comparisons}
        effects = [(one, effect) for one in report.all_comparisons for effect in one.effects]
        bounded = {(getattr(one, side), effect.metric) for one, effect in effects for side in effect.lower_bounds}
        for arm, title in report.plan.titles.items():
            own = runs[title]
            times = {
                name: [run.metrics[name] for run in own.values() if name in run.metrics] for name in DECISION_TIMES
            }
            means = {metric: column[arm] for metric, column in columns.items() if arm in column}
            mean_times = {name: fmean(ms) for name, ms in times.items() if ms}
            bounds = [metric for metric in means if (arm, metric) in bounded]
            yield _PaperRow(workload, arm, title, verdicts.get(arm, ""), means, mean_times, bounds)


def _to_csv(sweep: SweepReport, rows: Sequence[_PaperRow], metrics: Sequence[str]) -> str:
    text, first = io.StringIO(), sweep.reports[0]
    names = [metric + suffix for metric in metrics for suffix in ("", "_margin")]
    last = "seeds", "version", "command", "reused_runs", "lower_bounds", "title"
    write_csv_rows(text, [("workload", "arm", "role", "verdict", *names, *DECISION_TIMES, *last)])
    reused = {workload: report.reused for workload, report in zip(sweep.workloads, sweep.reports, strict=True)}
    for row in rows:
        head = row.workload, row.arm, "candidate" if row.verdict else "baseline", row.verdict
        numbers = [number for metric in metrics for number in row.means.get(metric, (None, None))[:2]]
        tail = row.seeds, first.version, first.command, reused[row.workload], " ".join(row.lower_bounds), row.title
        write_csv_rows(text, [(*head, *numbers, *map(row.times.get, DECISION_TIMES), *tail)])
    return text.getvalue()


def _to_latex(sweep: SweepReport, rows: Sequence[_PaperRow], labels: Mapping[str, MetricLabel]) -> str:
    first, skipped = sweep.reports[0], int(len(sweep.reports) == 1)
    head = ["workload", "arm", *(label.text for label in labels.values()), "decision time (ms)", "verdict"]
    body = [r"\toprule", " & ".join(map(_escape, head[skipped:])) + r" \\"]
    for workload in sweep.workloads:
        body.append(r"\midrule")
        for row in (block := [row for row in rows if row.workload == workload]):
            cells = [_escape(workload) if row is block[0] else "", _escape(row.title)]
            cells += [_format_cell(row, block, metric, label) for metric, label in labels.items()]
            cells += [
                " / ".join(dict.fromkeys(map(format_number, row.times.values()))) or "--",
                row.verdict or "baseline",
            ]
            body.append(" & ".join(cells[skipped:]) + r" \\")
    seeds = {row.workload: row.seeds for row in rows if row.means}
    each = [*seeds.values()][:1] if len({*seeds.values()}) == 1 else [f"{own} ({on})" for on, own in seeds.items()]
    caption = [
        *dict.fromkeys(map(describe_means, sweep.reports)),
        "Bold marks the best mean where a direction is declared.",
        "A verdict is the worst of the paired tests against each baseline, which use simultaneous intervals.",
        "Decision time is the median of a scheduling round, followed by the 99th percentile if that differs.",
        *(["It excludes a rebalancer's search for moves."] if first.plan.rebalancing_arms else []),
        *(["Some runs failed or were interrupted."] * any(one.failures or one.interrupted for one in sweep.reports)),
        f"Seeds {', '.join(each) or 'none'}; swarmlab {first.version}.",
    ]
    if reused := sum(report.reused for report in sweep.reports):
        caption.append(describe_reuse(reused))
    return _wrap_table(sweep, "swarmlab", caption, f"{'ll'[skipped:]}{'r' * (len(labels) + 1)}l", body)


def _changes_to_csv(named: SweepReport) -> str:
    text = io.StringIO()
    last = "lower_bounds", "title", "baseline_title"
    write_csv_rows(text, [("workload", "arm", "baseline_arm", "seeds", *_CHANGE_FIELDS, *last)])
    for workload, report in zip(named.workloads, named.reports, strict=True):
        for one in report.without_misleading_intervals().all_comparisons:
            head = workload, one.candidate, one.baseline, one.seeds
            titles = report.plan.titles[one.candidate], report.plan.titles[one.baseline]
            for effect in one.effects:
                values = [getattr(effect, field) for field in _CHANGE_FIELDS]
                write_csv_rows(text, [(*head, *values, " ".join(effect.lower_bounds), *titles)])
    return text.getvalue()


def _changes_to_latex(sweep: SweepReport, labels: Mapping[str, MetricLabel]) -> str:
    skipped = int(len(sweep.reports) == 1)
    head = ["workload", "arm", "baseline", "metric", "seeds", "difference", r"change (\%)"]
    body = [r"\toprule", " & ".join(head[skipped:]) + r" \\"]
    for workload, report in zip(sweep.workloads, sweep.reports, strict=True):
        body.append(r"\midrule")
        for one in report.all_comparisons:
            for effect in one.effects:
                if label := labels.get(effect.metric):
                    seeds = f"{one.seeds} ({effect.rare_seeds} differing)" if effect.rare_seeds else str(one.seeds)
                    names = workload, one.candidate, one.baseline, label.text, seeds
                    cells = [*map(_escape, names[skipped:]), *_format_changes(effect, label)]
                    body.append(" & ".join(cells) + r" \\")
    caption = list(dict.fromkeys(map(describe_method, sweep.reports)))
    caption.append("A dash marks a value that the runs do not bound.")
    return _wrap_table(sweep, "swarmlab-changes", caption, "llllrrr"[skipped:], body)


def _format_changes(effect: MetricChange, label: MetricLabel) -> tuple[str, str]:
    """Return the difference and the relative change. Lower bounds tell neither."""
    if effect.lower_bounds:
        return "--", "--"
    difference = _format_estimate(label.factor, effect.difference, effect.t_low, effect.t_high)
    if effect.t_low is not None and effect.fieller_low is None:
        return difference, "--"  # The baseline's mean may be 0.
    return difference, _format_estimate(100, effect.change, effect.fieller_low, effect.fieller_high)


def _format_estimate(factor: float, *values: float | None) -> str:
    """Return an estimate, followed by the ends of its interval if it has one."""
    scaled = [round(factor * value, 9) for value in values if value is not None]
    numbers = list(map(format_difference, scaled))
    if len(set(numbers)) < len(set(scaled)):  # A narrow interval needs more digits.
        decimals = max(0, 1 - math.floor(math.log10(max(scaled) - min(scaled))))
        numbers = [f"{value:+.{decimals}f}" for value in scaled]
    middle, *ends = [number.replace(",", "").replace("-", "$-$") for number in numbers] or ["--"]
    return f"{middle} [{', '.join(ends)}]" if ends else middle


def _wrap_table(sweep: SweepReport, name: str, caption: Sequence[str], columns: str, body: Sequence[str]) -> str:
    first = sweep.reports[0]
    lines = [
        f"% swarmlab {first.version}",
        *(f"% {line}" for line in first.command.splitlines()),
        r"% Needs \usepackage{booktabs,graphicx}.",
        r"\begin{table*}",
        r"\centering",
        rf"\caption{{{_escape(' '.join(caption))}}}",
        rf"\label{{tab:{name}}}\smallskip",
        r"\resizebox{\ifdim\width>\linewidth\linewidth\else\width\fi}{!}{%",
        rf"\begin{{tabular}}{{{columns}}}",
        *body,
        r"\bottomrule",
        r"\end{tabular}}",
        r"\end{table*}",
    ]
    return "\n".join(lines) + "\n"


def _format_cell(row: _PaperRow, block: Sequence[_PaperRow], metric: str, label: MetricLabel) -> str:
    """Return a mean and its margin. All of a block have the decimals that give the smallest mean three digits."""
    if metric not in row.means:
        return "--"
    means = [label.factor * other.means[metric].mean for other in block if metric in other.means]
    sizes = [abs(mean) for mean in means if mean] or [100]
    decimals = max(0, 2 - math.floor(math.log10(max(min(sizes), max(sizes) / 10))))
    mean, margin, _ = row.means[metric]
    text, lowest, highest = (f"{value:.{decimals}f}" for value in (label.factor * mean, min(means), max(means)))
    if metric in row.lower_bounds:
        text = rf"\geq {text}"
    elif lowest != highest and text == {"lower": lowest, "higher": highest}.get(label.better):
        text = rf"\mathbf{{{text}}}"
    return f"${text}$" if margin is None else rf"${text} \pm {label.factor * margin:.{decimals}f}$"


def _escape(text: str) -> str:
    return "".join(_ESCAPES.get(sign, sign if sign.isprintable() else " ") for sign in text)
