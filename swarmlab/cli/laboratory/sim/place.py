"""The command `sim place`: the nodes that strategies choose for a workload."""

import argparse
from collections import Counter
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.output.formats import print_line, progress_bar, show
from swarmlab.cli.output.table import Column
from swarmlab.cli.parser import call_with_flags
from swarmlab.formats.notation.errors import suggest_names

if TYPE_CHECKING:
    from swarmlab.laboratory.traces.trace import Trace

#: Column of the placement that the source reports.
NOW = "now"
#: Row of the tasks that found no node.
PENDING = "(pending)"


class NodePlacement(api.Value, frozen=True, kw_only=True):
    """Number of tasks on a node."""

    node: str
    #: {strategy, or NOW: tasks}
    tasks: Mapping[str, int]


def place(options: argparse.Namespace) -> int:
    """Simulate the workload with each strategy, and show the tasks on each node."""
    from swarmlab.laboratory.traces.sources import open_trace

    live = None
    if options.kube is not None:
        from swarmlab.cli.laboratory.sim.live_inventory import read_live_cluster

        options.workload, live = read_live_cluster(options.kube)
    trace = open_trace(options.workload, options.seed or 0, cluster=options.cluster or "") if live is None else live
    services = {kind.name for kind in trace.kinds}
    for name in options.service:
        if name not in services:
            raise api.NotFound(f"{options.workload} has no service {name!r}{suggest_names(name, sorted(services))}")
    found: dict[str, Counter[str]] = {}
    if "running" in trace.about and not options.cluster:
        found[NOW] = _sum_services(trace.about["running"], options.service)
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
    options: argparse.Namespace, strategy: str, live: "Trace | None"
) -> tuple[dict[str, Counter[str]], tuple[str, ...]]:
    """Return {service: {node: tasks}} at the end of a simulation, and its notes. `live`: the trace of --kube."""
    from swarmlab.laboratory.experiment.runs import Run
    from swarmlab.laboratory.experiment.simulate import simulate

    clusters = []
    run = call_with_flags(Run, options, strategy=strategy, metrics=("placed",))
    with progress_bar(f"{strategy} on {options.workload}"[:40], quiet=bool(options.quiet)) as progress:
        result = simulate(run, trace=live, progress=progress, watch=lambda cluster, _: clusters.append(cluster))
    view = clusters[0].view
    placed: dict[str, Counter[str]] = {}
    for task in view.tasks():
        node = view.node(task.node_id) if task.node_id else None
        name = node.description.hostname if node is not None and node.description is not None else PENDING
        placed.setdefault(task.service_annotations.name, Counter())[name] += 1
    return placed, tuple(result.notes)
