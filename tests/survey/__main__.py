"""Measures each feature at two sizes, and prints a Markdown table.

    PYTHONPATH=tests python -m survey .venv/bin/swarmlab
    PYTHONPATH=tests python -m survey .venv/bin/swarmlab ../earlier/.venv/bin/swarmlab --rows 'kube-*'

With two programs, the last columns compare their CPU time and their decisions. The exit code is 1 if a command fails.
"""

import argparse
import signal
import sys
import tempfile
from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from survey.rows import SMALLEST_RUN, Row, list_rows
from survey.runner import CommandFailed, RowCost, measure_row
from survey.table import ProgramCosts, format_header, format_row

SCALES = (1, 10)


def parse_options(words: Sequence[str]) -> argparse.Namespace:
    """Return the options. `rows` has the names that its patterns match."""
    parser = argparse.ArgumentParser("survey", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("programs", nargs="*", type=Path, metavar="PROGRAM", help="bin/swarmlab of a virtual environment")
    add("--rows", nargs="+", default=["*"], metavar="PATTERN", help="measure only these rows")
    add("--scale", type=int, metavar="N", help="measure only at N times the usual size")
    add("--limit", type=float, default=40, metavar="SECONDS", help="CPU time limit of a command (default 40)")
    add("--keep", type=Path, metavar="DIR", help="keep the inputs and logs in this new directory")
    add("--list", action="store_true", help="print the commands of the rows, and measure nothing")
    options = parser.parse_args(words)

    names = [row.name for row in list_rows(1)]
    for pattern in options.rows:
        if not any(fnmatchcase(name, pattern) for name in names):
            parser.error(f"--rows: no row matches {pattern!r}; --list shows all rows")
    options.rows = [name for name in names if any(fnmatchcase(name, pattern) for pattern in options.rows)]

    if options.scale is not None and options.scale < 1:
        parser.error(f"--scale is {options.scale}, wanted: at least 1")
    if options.keep and options.keep.exists():
        parser.error(f"--keep: {options.keep} exists, wanted: a new directory")
    if not options.list and len(options.programs) not in (1, 2):
        parser.error(f"{len(options.programs)} programs, wanted: one or two")
    for program in options.programs:
        if not program.is_file():
            parser.error(f"{program}: no such file, wanted: a path such as .venv/bin/swarmlab")
    return options


def find_row(name: str, scale: int) -> Row:
    return next(row for row in list_rows(scale) if row.name == name)


def measure_sizes(program: Path, name: str, scales: Sequence[int], directory: Path, limit: float) -> list[RowCost]:
    """Return the cost of a row at each scale, up to the first that reaches the limit."""
    costs = []
    for scale in scales:
        row = find_row(name, scale)
        costs.append(measure_row(program, row, scale, directory / f"{name}-x{scale}", limit))
        if costs[-1].is_cut_off or not row.grows:
            break
    return costs


def measure_startup(program: Path, directory: Path, limit: float) -> float:
    """Return the CPU seconds of a simulation with almost no work. The first run may have to compile bytecode."""
    runs = [measure_row(program, SMALLEST_RUN, 1, directory / f"startup-{number}", limit) for number in (1, 2)]
    return min(run.seconds for run in runs)


def print_survey(options: argparse.Namespace, directory: Path) -> int:
    """Print each row once it is measured, and return the exit code."""
    scales = (options.scale,) if options.scale else SCALES
    # Links are not resolved, since the `python` of a virtual environment is one.
    programs = {directory / f"program-{number}": path.absolute() for number, path in enumerate(options.programs, 1)}
    startups = {own: measure_startup(program, own, options.limit) for own, program in programs.items()}
    for own, program in programs.items():
        print(f"{program}: startup takes {startups[own]:.1f} s", file=sys.stderr)
    print(format_header(scales, len(programs)), flush=True)

    exit_code = 0
    for name in options.rows:
        results = []
        try:
            for own, program in programs.items():
                costs = measure_sizes(program, name, scales, own, options.limit)
                results.append(ProgramCosts(costs, startups[own]))
        except CommandFailed as error:
            print(f"{name}: {error}", file=sys.stderr)
            exit_code = 1
        else:
            print(format_row(find_row(name, 1), scales, results), flush=True)
    return exit_code


def main(words: Sequence[str]) -> int:
    options = parse_options(words)
    if options.list:
        for name in options.rows:
            print(f"{name}: {'; '.join(map(str, find_row(name, options.scale or 1).steps))}")
        return 0
    with tempfile.TemporaryDirectory(prefix="survey-") as scratch:
        return print_survey(options, (options.keep or Path(scratch)).absolute())


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # So that the started processes are stopped, too.
    sys.exit(main(sys.argv[1:]))
