"""`sim soak`: tests the consensus of simulated managers with random faults, on all processors."""

import argparse
import sys
import time
from functools import partial
from pathlib import Path

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.parallel import run_parallel
from swarmlab.cli.output.formats import show_data
from swarmlab.formats.notation.errors import UsageError
from swarmlab.framework.file_presence import describe_missing
from swarmlab.framework.output_files import write_output
from swarmlab.sim import SeedResult, draw_manager_scenario, reproduce_command, run_operations, run_seed, write_scenario

#: Default of --seeds.
SEEDS = 100
#: A larger group only gets slower.
MAX_MANAGERS = 7


class Soak(api.Value, frozen=True, kw_only=True):
    """Result of all seeds."""

    start: int
    seeds: int
    #: Virtual time of all seeds together, and real time.
    virtual_seconds: float
    seconds: float
    commits: int
    requests: int
    #: Number of failed seeds, and their results, by seed.
    failed: int
    verdicts: tuple[SeedResult, ...]


def soak(options: argparse.Namespace) -> int:
    """Run all seeds; exit code 1 if one fails."""
    count, start = options.seeds or SEEDS, options.start or 0
    if options.managers is not None and not 2 <= options.managers <= MAX_MANAGERS:
        raise UsageError(f"--managers: {options.managers}, wanted: 2 to {MAX_MANAGERS}", "swarmlab sim soak")
    folder = Path(options.stories) if options.stories else None
    if folder is not None and not folder.is_dir():
        raise api.StateError(f"{folder}: {describe_missing(folder, 'no such directory')}")
    if options.operations and folder is not None:
        raise UsageError(
            "--stories: operations have no scenario files; one seed prints its events", "swarmlab sim soak"
        )
    run = partial(run_operations if options.operations else run_seed, managers=options.managers)
    begin = time.monotonic()
    seeds = range(start, start + count)
    verdicts = run_parallel(run, seeds, options, "seeds").values()
    failed = tuple(verdict for verdict in verdicts if verdict.failures)
    result = Soak(
        start=start,
        seeds=count,
        virtual_seconds=sum(verdict.seconds for verdict in verdicts),
        seconds=time.monotonic() - begin,
        commits=sum(verdict.commits for verdict in verdicts),
        requests=sum(verdict.requests for verdict in verdicts),
        failed=len(failed),
        verdicts=failed,
    )
    if not show_data((str(verdict.seed) for verdict in failed), result, options.output):
        _show(result)
    if options.operations and count == 1:
        run_operations(start, options.managers, partial(print, file=sys.stderr))
    for verdict in failed:
        _print_failures(verdict, options.managers, folder)
    return Exit.ERROR if failed else Exit.OK


def _show(result: Soak) -> None:
    for name, value in (
        ("seeds", f"{result.start} to {result.start + result.seeds - 1}"),
        ("virtual time", f"{result.virtual_seconds:.0f} s in {result.seconds:.1f} s"),
        ("commits", result.commits),
        ("requests", result.requests),
        ("failed", result.failed),
    ):
        print(f"{name + ':':<14} {value}")


def _print_failures(verdict: SeedResult, managers: int | None, folder: Path | None) -> None:
    for failure in verdict.failures:
        print(f"Failed: seed {verdict.seed}: {failure}", file=sys.stderr)
    print(f"Repeat: {verdict.recipe}", file=sys.stderr)
    if folder is not None:
        scenario = draw_manager_scenario(verdict.seed, managers)
        path = folder / f"seed-{verdict.seed}.yml"
        write_output(path, write_scenario(scenario).encode())
        print(f"Scenario: {reproduce_command(str(path), scenario.strategies[0], verdict.seed)}", file=sys.stderr)
