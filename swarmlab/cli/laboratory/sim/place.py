"""The command `sim place`: the nodes that strategies choose for a workload."""

import argparse
from collections import Counter
from collections.abc import Collection, Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.sim.end_state import EndState
from swarmlab.cli.output.formats import print_line, progress_bar, show
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import call_with_flags
from swarmlab.formats.notation.errors import suggest_names
from swarmlab.formats.notation.key_values import labels

if TYPE_CHECKING:
    from swarmlab.laboratory.traces.trace import Trace

#: Column of the placement that the source reports.
NOW = "now"


class NodePlacement(api.Value, frozen=True, kw_only=True):
    """Number of tasks on a node."""

    node: str
    #: {strategy, or NOW: tasks}
    tasks: Mapping[str, int]


def place(options: argparse.Namespace) -> int:
    """Simulate the workload with each strategy, and show the tasks on each node."""
    from swarmlab.laboratory.traces.sources import is_scenario, open_trace

    live = None
    if options.kube is not None:
        from swarmlab.cli.laboratory.sim.live_inventory import read_live_cluster

        options.workload, live = read_live_cluster(options.kube)
    if live is None and is_scenario(options.workload):
        from swarmlab.sim import load_scenario

        services, running = load_scenario(Path(options.workload)).service_names, None
    else:
        trace = open_trace(options.workload, options.seed or 0, cluster=options.cluster or "") if live is None else live
        services, running = {kind.name for kind in trace.kinds}, _find_present(trace, options)
    for name in options.service:
        if name not in services:
            raise api.NotFound(f"{options.workload} has no service {name!r}{suggest_names(name, sorted(services))}")
    found: dict[str, Counter[str]] = {}
    if running is not None:
        found[NOW] = _sum_services(running, options.service)
    notes: dict[str, None] = {}
    for strategy in dict.fromkeys(options.strategy or ("spread",)):
        placed, remarks = _simulate(options, strategy, live)
        found[strategy] = _sum_services(placed, options.service)
        notes |= dict.fromkeys(remarks)
    nodes = sorted({node for tasks in found.values() for node in tasks}, key=api.natural_sort_key)
    rows = [NodePlacement(node=node, tasks={name: tasks[node] for name, tasks in found.items()}) for node in nodes]
    columns = [Column[NodePlacement]("NODE", lambda row: row.node), *map(_column, found)]
    show(rows, columns, output=options.output)
    for note in notes:
        print_line(f"Note: {note}", error=True)
    return Exit.OK


def _find_present(trace: Trace, options: argparse.Namespace) -> Mapping[str, Mapping[str, int]] | None:
    """Return {service: {node: tasks}} as the input shows it, if it does for the machines of the run."""
    from swarmlab.laboratory.traces.nodes.start_nodes import bind_start, count_on_nodes
    from swarmlab.laboratory.traces.sources import with_cluster
    from swarmlab.laboratory.traces.trace import SkippedRows

    reported: Mapping[str, Mapping[str, int]] | None = trace.about.get("running")
    if reported is not None and not options.cluster:
        return reported
    if trace.start is None:
        return None
    trace, _ = with_cluster(trace, options.cluster or "", options.seed or 0)
    return count_on_nodes(bind_start(trace, SkippedRows(), keeps_tasks=True)) or None


def _column(name: str) -> Column[NodePlacement]:
    return Column(name.upper(), lambda row: f"{row.tasks[name]:,}" if row.tasks[name] else "")


def _sum_services(placed: Mapping[str, Mapping[str, int]], services: Collection[str]) -> Counter[str]:
    """Return {node: tasks} for {service: {node: tasks}}; `services`: only these, or all if empty."""
    total = Counter[str]()
    for service, tasks in placed.items():
        if not services or service in services:
            total.update(tasks)
    return total


def _simulate(
    options: argparse.Namespace, strategy: str, live: Trace | None
) -> tuple[dict[str, dict[str, int]], tuple[str, ...]]:
    """Return {service: {node: tasks}} at the end of a simulation, and its notes. `live`: the trace of --kube."""
    from swarmlab.laboratory.experiment.conditions import ExperimentInputs
    from swarmlab.laboratory.experiment.run_host import check_move_settings
    from swarmlab.laboratory.experiment.runs import Arm
    from swarmlab.laboratory.experiment.simulate import simulate

    # The platform's scheduler is to place the tasks, as the other strategies do.
    inputs = call_with_flags(ExperimentInputs, options, start="moves")
    parameters = labels("--set", options.set)
    arm = Arm(strategy=strategy, queue=options.queue or "", plugins=tuple(options.plugin), parameters=parameters)
    run = replace(arm.run(inputs.to_setting(), options.seed or 0), metrics=("placed",))
    check_move_settings(run)
    end_state = EndState()
    read_once = cache(end_state.read)  # What fits only after other tasks have ended is pending here.
    with progress_bar(f"{strategy} on {options.workload}"[:40], quiet=bool(options.quiet)) as progress:
        result = simulate(run, trace=live, progress=progress, watch=end_state.follow, on_end=read_once)
    return end_state.tasks, tuple(result.notes)
