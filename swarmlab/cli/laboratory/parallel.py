"""Chooses the parts of an experiment, and runs them on several processors."""

import argparse
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext

from swarmlab.cli.output.formats import progress_bar
from swarmlab.formats.notation.errors import UsageError, suggest_names
from swarmlab.framework.process.resources import count_processors
from swarmlab.laboratory.experiment.execution.process_pool import ProcessPool


def choose_parts(flag: str, text: str | None, known: Iterable[str]) -> list[str]:
    """Return the names in `NAME,NAME`, the value of a flag; without it, all known ones."""
    known = list(known)
    chosen = text.split(",") if text else known
    for name in chosen:
        if name not in known:
            raise UsageError(f"{flag}: {name!r}, wanted: some of {','.join(known)}{suggest_names(name, known)}")
    return chosen


def run_parallel[A, R](
    function: Callable[[A], R], work: Sequence[A], options: argparse.Namespace, what: str
) -> dict[A, R]:
    """Call the function with each argument in --jobs processes, and return {argument: result} in their order.

    A single job runs in this process. `what` is the text of the progress bar, which -q hides.
    """
    jobs = min(options.jobs or count_processors(), len(work))
    found: dict[A, R] = {}
    with (
        ProcessPool(jobs) if jobs > 1 else nullcontext() as pool,
        progress_bar(what, quiet=bool(options.quiet)) as progress,
    ):
        if pool is None:
            results = ((argument, function(argument)) for argument in work)
        else:
            results = ((argument, future.result()) for argument, future in pool.map_unordered(function, work))
        for argument, result in results:
            found[argument] = result
            if progress is not None:
                progress(len(found) / len(work))
    return {argument: found[argument] for argument in work}
