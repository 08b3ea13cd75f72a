"""Benchmark of rebalancing: time to plan moves when empty nodes join a full cluster."""

import time
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import GarbageCollectionPaused, derived_rng
from swarmlab.framework.process.resources import read_peak_memory
from swarmlab.plugin import Trigger
from swarmlab.plugin_host.discovery.loading import with_default_plugins
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import SchedulerColumns
from swarmlab.studies.bench.scheduler import NOW, BenchScheduler, SyntheticCluster


def rebalance_bench(
    nodes: int = 1_000,
    tasks: int = 10_000,
    services: int = 200,
    strategy: str = "rebalance",
    seed: int = 0,
    *,
    empty: int = 0,
    constraints: Sequence[str] = ("node.labels.tier != none",),
) -> dict[str, Any]:
    """Measure the planning of moves after new nodes have joined the cluster of `scheduler_bench`.

    The time covers the strategy and the checks of its plan, but not the update of the columns. No move is executed.

    Args:
        nodes: Number of nodes, including the new ones.
        tasks: Number of running tasks.
        services: Number of services. The tasks belong to them in turn.
        strategy: Name of a strategy, or "./file.py:Class".
        seed: Seed of node sizes, reservations and the strategy.
        empty: Number of new nodes; 0: a twentieth of all, but at least one.
        constraints: Placement constraints of each task.

    Returns:
        The parameters; `seconds_total`; `seconds_cpu`; `moves`, `bound` and `kept`; the imbalance before and after; and
        `peak_rss_bytes` of the process so far.

    Raises:
        RuntimeError: Not all tasks could be placed at first.
    """
    new_nodes = empty or max(1, nodes // 20)
    if new_nodes >= nodes:
        raise RuntimeError(f"{new_nodes} of {nodes} nodes are new, wanted: at least one old node")
    host = Host.load(strategy, with_default_plugins(()), strict=True)
    # `rebalance` would leave it little to do on these unequal nodes.
    placing = Host.load("spread", with_default_plugins(()), strict=True) if strategy == "rebalance" else host
    run = BenchScheduler(placing, seed)
    synthetic = SyntheticCluster(nodes, tasks, services, seed, distinct=False, constraints=tuple(constraints))
    run.fill([*synthetic.nodes[:-new_nodes], *synthetic.services, *synthetic.tasks])
    run.time_leadership()
    running = [
        api.Update(replace(task, status=replace(task.status, state=api.TaskState.RUNNING)))
        for task in run.store.view.tasks()
        if task.status.state == api.TaskState.ASSIGNED
    ]
    if len(running) != tasks:
        raise RuntimeError(f"{len(running)} of {tasks} tasks were placed; wanted: all of them")
    run.store.commit(api.Changes.each(running))
    run.fill(synthetic.nodes[-new_nodes:])
    columns = SchedulerColumns()
    columns.reset(run.store.view)
    view = columns.cluster_view(run.store.view, NOW, derived_rng(seed, "rebalancer"), host)
    joined = tuple(node.id for node in synthetic.nodes[-new_nodes:])
    start, busy = time.perf_counter(), time.process_time()
    with GarbageCollectionPaused():  # As in a manager.
        moves = host.rebalance(view, Trigger("join", joined))
    total, busy = time.perf_counter() - start, time.process_time() - busy
    return {
        "nodes": nodes,
        "tasks": tasks,
        "services": services,
        "empty": new_nodes,
        "strategy": strategy,
        "seed": seed,
        "seconds_total": round(total, 4),
        "seconds_cpu": round(busy, 4),
        "moves": len(moves.moves),
        "bound": moves.bound,
        "kept": len(moves.kept),
        "imbalance_before": moves.imbalance_before,
        "imbalance_after": moves.imbalance_after,
        "peak_rss_bytes": read_peak_memory(),
    }
