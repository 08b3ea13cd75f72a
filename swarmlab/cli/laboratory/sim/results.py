"""`sim show`: results of simulations as tables and plots, or as a page that plays the runs."""

import argparse
import sys
from collections.abc import Iterator, Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.scene_page import refuse_format, show_page, wants_page
from swarmlab.cli.laboratory.sim.commands import format_metric, list_run_inputs
from swarmlab.cli.output.formats import print_line, show_data, write_file
from swarmlab.cli.output.formats import show as show_rows
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.errors import UsageError
from swarmlab.laboratory.experiment.execution.output_paths import check_outputs

if TYPE_CHECKING:
    from swarmlab.laboratory.experiment.runs import RunResult


def show(options: argparse.Namespace) -> int:
    """Print the results in the folders, and draw plots; or repeat the runs, and show them as a page."""
    from swarmlab.laboratory.experiment.execution.results import load

    _check_flags(options)
    paths = [Path(text) for text in options.directories]
    runs = {str(path): load(path) for path in paths}
    if options.html:
        check_outputs([("--html", Path(options.html))], lambda: _list_inputs(runs))
    if wants_page(options) and options.html and all(run.periods for run in runs.values()):
        from swarmlab.laboratory.reports.html_report import jobs_html

        write_file("--html", Path(options.html), jobs_html(_by_title(runs)))
        print_line(f"written: {options.html}; open it in a browser")
        return Exit.OK
    if wants_page(options):
        return _play(runs, options)
    into = Path(options.into) if options.into else paths[0]
    drawn = _draw(runs, into, options.picture or "png") if _can_draw(options.plots) else []
    values = [
        {
            "directory": name,
            "run": run.run,
            "metrics": dict(sorted(run.metrics.items())),
            "notes": run.notes,
            "held_back": run.held_back,
        }
        for name, run in runs.items()
    ]
    metrics = sorted({metric for run in runs.values() for metric in run.metrics})
    if not show_data(metrics, values[0] if len(values) == 1 else values, options.output):
        _tables(runs, metrics, options.output)
        for path in drawn:
            print(f"plot: {path}")
    return Exit.OK


def _check_flags(options: argparse.Namespace) -> None:
    """Raise UsageError for a flag that would have no effect."""
    plot_flags = [f"--{name}" for name in ("into", "picture", "plots") if getattr(options, name)]
    if wants_page(options):
        refuse_format(options)
        if plot_flags:
            raise UsageError(f"{plot_flags[0]} cannot be combined with --page or --html, which write no plot files")
    if plot_flags and options.plots is False:
        raise UsageError(f"{plot_flags[0]} cannot be combined with --plots=false")


def _list_inputs(runs: Mapping[str, RunResult]) -> Iterator[str | Path]:
    """Yield the files of the results in these folders, and those that a repetition of their runs reads."""
    from swarmlab.laboratory.experiment.execution.results import RUN_FILES, enter_input_directory

    for folder, result in runs.items():
        yield from (Path(folder, name) for name in RUN_FILES)
        with enter_input_directory(Path(folder)):
            inputs = [Path(file).absolute() for file in list_run_inputs(result.run)]
        yield from inputs


def _play(by_folder: Mapping[str, RunResult], options: argparse.Namespace) -> int:
    from msgspec.structs import replace

    from swarmlab.laboratory.experiment.execution.results import enter_input_directory
    from swarmlab.laboratory.reports.run_scenes import record_runs, repeat_scene

    runs = _by_title(by_folder)
    settings = {(run.run.workload, run.run.cluster, run.run.seed, run.run.horizon) for run in runs.values()}
    if len(settings) > 1:
        raise api.InvalidSpec(
            "the web UI shows runs side by side, wanted: the same workload, cluster, seed and horizon"
        )
    for name, run in runs.items():
        if run.done < 1:
            raise api.StateError(f"{name}: the run was interrupted, wanted: a complete one, which can be repeated")
    [(workload, _, seed, _)] = settings
    print_line(f"Repeating {' and '.join(runs)} on {workload} with seed {seed}")
    sys.stdout.flush()
    repeated = {}
    for folder, (name, run) in zip(by_folder, runs.items(), strict=True):
        with enter_input_directory(Path(folder)):
            repeated[folder] = replace(run, scene=repeat_scene(name, run))
    return show_page(record_runs(_by_title(repeated)), options)


def _can_draw(wanted: bool | None) -> bool:
    """Return whether to draw plots. Without matplotlib, the tables are still shown, unless --plots was given."""
    from swarmlab.laboratory.reports.plots import require_matplotlib

    if wanted is False:
        return False
    try:
        require_matplotlib()
    except api.Unsupported as error:
        if wanted:
            raise
        print(f"Warning: {error}", file=sys.stderr)
        return False
    return True


def _tables(runs: Mapping[str, RunResult], names: Sequence[str], output: str) -> None:

    metrics = [
        (name, *(format_metric(run, name) if name in run.metrics else "" for run in runs.values())) for name in names
    ]
    facts = [
        ("strategy", *(run.run.strategy for run in runs.values())),
        ("workload", *(run.run.workload for run in runs.values())),
        ("cluster", *(run.run.cluster or "of the workload" for run in runs.values())),
        ("seed", *(str(run.run.seed) for run in runs.values())),
        ("done", *(f"{run.done:.0%}" for run in runs.values())),
    ]
    settings = [run.run for run in runs.values()]
    optional = {
        "rebalance": [one.rebalance for one in settings],
        "queue": [one.queue for one in settings],
        "plugins": [" ".join(one.plugins) for one in settings],
        "set": [" ".join(map("=".join, one.parameters.items())) for one in settings],
    }
    facts[1:1] = [(name, *(text or "none" for text in texts)) for name, texts in optional.items() if any(texts)]

    def columns(title: str) -> list[Column[tuple[str, ...]]]:
        heads = ["VALUE"] if len(runs) == 1 else [Path(name).name for name in runs]
        values = [Column[tuple[str, ...]](head, itemgetter(at), fold=True) for at, head in enumerate(heads, 1)]
        return [Column(title, itemgetter(0)), *values]

    show_rows(facts, columns("RUN"), output=output)
    print()
    better = {name: run.describe(name).better for run in runs.values() for name in run.metrics}
    way = Column[tuple[str, ...]]("BETTER", lambda row: better[row[0]])
    show_rows(metrics, [*columns("METRIC"), way], output=output)
    for name, run in runs.items():
        for note in run.notes:
            print(f"\nNote: {note}" if len(runs) == 1 else f"\nNote of {name}: {note}")
    print()


def _by_title(runs: Mapping[str, RunResult]) -> Mapping[str, RunResult]:
    """Return the runs by the names of their arms; if two have the same arm, by their folders."""
    from swarmlab.laboratory.experiment.runs import name_runs

    settings = [result.run for result in runs.values()]
    arms = {(run.strategies, run.queue, run.plugins, *sorted(run.parameters.items())) for run in settings}
    labels = name_runs([*runs.values()]) if len(arms) == len(runs) else [Path(name).name for name in runs]
    if all(labels) and len(set(labels)) == len(runs):
        return dict(zip(labels, runs.values(), strict=True))
    return runs


def _draw(runs: Mapping[str, RunResult], folder: Path, picture: str) -> list[Path]:
    """Draw plots of all runs together, and return the files."""
    from swarmlab.laboratory.reports import plots, run_charts
    from swarmlab.laboratory.reports.placement_charts import placement_charts

    with_series = {name: run for name, run in runs.items() if run.at}
    if not with_series:
        return []
    drawn = _by_title(with_series)
    figures = {
        "over-time": plots.plot_charts(run_charts.over_time_charts({name: [run] for name, run in drawn.items()})),
        "nodes": plots.plot_charts(placement_charts(drawn, "tasks")),
    }
    if with_jobs := {name: run for name, run in drawn.items() if run.periods}:
        waits = run_charts.wait_chart({name: [run] for name, run in with_jobs.items()}, width=5.5)
        figures["waits"] = plots.plot_charts(waits)
        figures["gantt"] = plots.plot_gantt(with_jobs)
    found = [folder / f"{name}.{picture}" for name in figures]
    try:
        folder.mkdir(parents=True, exist_ok=True)
        check_outputs([("--into", path) for path in found], lambda: _list_inputs(runs))
        for path, figure in zip(found, figures.values(), strict=True):
            plots.save_figure(figure, path)
    except OSError as error:
        raise api.StateError(f"{folder}: the plots cannot be written: {error.strerror}") from error
    return found
