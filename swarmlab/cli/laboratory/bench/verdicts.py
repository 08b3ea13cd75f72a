"""`bench verdicts`: measures how often the verdict of `ab` is wrong."""

import argparse

from msgspec import structs

from swarmlab.cli.laboratory.bench.commands import show_result
from swarmlab.cli.output.formats import progress_bar
from swarmlab.formats.notation.errors import UsageError
from swarmlab.laboratory.ab.seeds import SEEDS
from swarmlab.laboratory.experiment.default_workloads import WORKLOAD

#: The light workload gets so many times the seeds: its runs are short, and few of them differ.
_LIGHT_FACTOR = 10
#: The default workload just fits on these nodes, so its pending times vary most.
_FULL_CLUSTER = "20x8cpu/32GiB"


def verdicts(options: argparse.Namespace) -> None:
    """Run a strategy twice for each seed, and draw comparisons from the results."""
    from swarmlab.laboratory.ab.calibration import (
        LIGHT,
        MOVERS,
        UNEVEN,
        calibrate,
        calibrate_loss,
        calibrate_mover,
        run_pairs,
    )
    from swarmlab.laboratory.experiment.execution.backends import create_backend
    from swarmlab.laboratory.experiment.runs import Run
    from swarmlab.plugin_host.host import Host

    seeds, pairs = options.seeds or SEEDS, options.pairs or 2 * (options.seeds or SEEDS)
    if pairs < seeds:
        raise UsageError(f"--pairs: {pairs}, wanted: at least {seeds}, as --seeds", "swarmlab bench verdicts")
    if options.cluster and not options.workload:
        raise UsageError("--cluster needs --workload", "swarmlab bench verdicts")
    strategy = options.strategy or "spread"
    Host.load(strategy, strict=True)
    setting = Run(
        cluster=(options.cluster or "") if options.workload else _FULL_CLUSTER,
        workload=options.workload or WORKLOAD,
        strategy=strategy,
    )
    backend = create_backend("local", options.jobs)
    try:
        with progress_bar(f"{strategy} twice", quiet=bool(options.quiet)) as progress:
            found = run_pairs(setting, backend, pairs, progress)
        light, movers = [], {}
        if not options.workload:
            with progress_bar("easy / fcfs", quiet=bool(options.quiet)) as progress:
                light = run_pairs(LIGHT, backend, _LIGHT_FACTOR * pairs, progress, queue="fcfs")
            for effect, plugin in MOVERS.items():
                with progress_bar(f"mover with a {effect}", quiet=bool(options.quiet)) as progress:
                    movers[effect] = run_pairs(UNEVEN, backend, pairs, progress, plugin=plugin)
    finally:
        backend.close()
    change = 0.05 if options.change is None else options.change
    result = calibrate(
        found, seeds=seeds, comparisons=options.comparisons or 200, change=change, trials=options.trials or 100
    )
    fields = {"bench": "verdicts", "strategy": strategy, "workload": setting.workload, **structs.asdict(result)}
    if light:
        fields["light"] = structs.asdict(calibrate_loss(light, seeds=seeds, comparisons=result.comparisons))
    for effect, runs in movers.items():
        fields[f"mover_{effect}"] = structs.asdict(calibrate_mover(runs, seeds=seeds, comparisons=result.comparisons))
    show_result(fields, options.output)
