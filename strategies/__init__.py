"""The shipped strategies. They use only `swarmlab.plugin`, as strategies of users do."""

from collections.abc import Mapping

from swarmlab.plugin import QUEUE_PREFIX, hookimpl, serve_old_modules

from .queues import QUEUES

#: {name: its module and class}, imported at first use.
STRATEGIES = {
    "balanced": "balanced:Balanced",
    "best-fit": "best_fit:BestFit",
    "binpack": "binpack:BinPack",
    "dotproduct": "dotproduct:DotProduct",
    "fgd": "gpu.fgd:Fgd",
    "fgd-evolved": "gpu.fgd_evolved:FgdEvolved",
    "first-fit": "first_fit:FirstFit",
    "gpu-clustering": "gpu.clustering:GpuClustering",
    "gpu-packing": "gpu.packing:GpuPacking",
    "kube": "kube:Kube",
    "lasting": "lasting:Lasting",
    "lasting-moves": "lasting:LastingMoves",
    "least-allocated": "least_allocated:LeastAllocated",
    "make-room": "optimal.make_room:MakeRoom",
    "nilas": "lasting.nilas:Nilas",
    "offers": "gpu.offers:OffersStrategy",
    "optimal": "optimal:Optimal",
    "optimal-moves": "optimal.optimal_moves:OptimalMoves",
    "random": "random_:Random",
    "rebalance": "rebalance:Rebalance",
    "spread": "spread:Spread",
    "usage-aware": "usage_aware:UsageAware",
}

#: {old name of a module: new name}. Strategies of users that import the old one keep working.
_MOVED = {
    "affinity_model": "optimal.affinity_model",
    "batch_problem": "optimal.batch_problem",
    "cpsat": "optimal.cpsat",
    "fgd": "gpu.fgd",
    "fgd_evolved": "gpu.fgd_evolved",
    "gpu_clustering": "gpu.clustering",
    "gpu_packing": "gpu.packing",
    "kube_pods": "kube.pod_scores",
    "kube_scores": "kube.score_plugins",
    "leveling": "rebalance.leveling",
    "lifetimes": "lasting.lifetimes",
    "make_room": "optimal.make_room",
    "memory_load": "rebalance.memory_load",
    "misplaced_tasks": "rebalance.misplaced_tasks",
    "move_problem": "optimal.move_problem",
    "move_reasons": "rebalance.move_reasons",
    "nilas": "lasting.nilas",
    "node_load": "rebalance.node_load",
    "offers": "gpu.offers",
    "optimal_moves": "optimal.optimal_moves",
    "room_problem": "optimal.room_problem",
    "room_search": "optimal.room_search",
    "share_prices": "gpu.share_prices",
    "solver_process": "optimal.solver_process",
    "solver_query": "optimal.solver_query",
    "typical_tasks": "gpu.typical_tasks",
}
serve_old_modules(__name__, _MOVED)


@hookimpl
def swarmlab_register_strategies() -> Mapping[str, str]:
    """Return the shipped strategies."""
    return {name: f"{__name__}.{path}" for name, path in STRATEGIES.items()}


@hookimpl
def swarmlab_register_plugins() -> Mapping[str, str]:
    """Return the shipped queues."""
    return {f"{QUEUE_PREFIX}{name}": f"{__name__}.queues.{module}" for name, module in QUEUES.items()}
