"""`bench verdicts`: measures how often the verdict of `ab` is wrong."""

import argparse

from msgspec import structs

from swarmlab.cli.exit_codes import UsageError
from swarmlab.cli.laboratory.ab.commands import CLUSTER, SEEDS, WORKLOAD
from swarmlab.cli.laboratory.bench.commands import show_result
from swarmlab.cli.output.formats import progress_bar


def verdicts(options: argparse.Namespace) -> None:
    """Run a strategy twice for each seed, and draw comparisons from the results."""
    from swarmlab.experiment.ab.calibration import calibrate, run_pairs
    from swarmlab.experiment.backends import create_backend
    from swarmlab.experiment.runs import Run
    from swarmlab.plugin import Host

    seeds, pairs = options.seeds or SEEDS, options.pairs or 2 * (options.seeds or SEEDS)
    if pairs < seeds:
        raise UsageError(f"--pairs: {pairs}, wanted: at least {seeds}, as --seeds", "swarmlab bench verdicts")
    if options.cluster and not options.workload:
        raise UsageError("--cluster needs --workload", "swarmlab bench verdicts")
    strategy = options.strategy or "spread"
    Host.load(strategy, strict=True)
    setting = Run(
        cluster=(options.cluster or "") if options.workload else CLUSTER,
        workload=options.workload or WORKLOAD,
        strategy=strategy,
    )
    backend = create_backend("local", options.jobs)
    try:
        with progress_bar(f"{strategy} twice", quiet=bool(options.quiet)) as progress:
            found = run_pairs(setting, backend, pairs, progress)
    finally:
        backend.close()
    change = 0.05 if options.change is None else options.change
    result = calibrate(
        found, seeds=seeds, comparisons=options.comparisons or 200, change=change, trials=options.trials or 100
    )
    show_result(
        {"bench": "verdicts", "strategy": strategy, "workload": setting.workload, **structs.asdict(result)},
        options.output,
    )
