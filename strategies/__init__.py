"""The built-in strategies. They use only `swarmlab.plugin`, as strategies of users do."""

from collections.abc import Mapping

from swarmlab.plugin import QUEUE_PREFIX, hookimpl

from .queues import QUEUES

#: {strategy name: "module:class"}. Each module is imported at first use.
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
    "round-robin": "round_robin:RoundRobin",
    "spread": "spread:Spread",
    "usage-aware": "usage_aware:UsageAware",
}


@hookimpl
def swarmlab_register_strategies() -> Mapping[str, str]:
    """Return the built-in strategies."""
    return {name: f"{__name__}.{path}" for name, path in STRATEGIES.items()}


@hookimpl
def swarmlab_register_plugins() -> Mapping[str, str]:
    """Return the built-in queues."""
    return {f"{QUEUE_PREFIX}{name}": f"{__name__}.queues.{module}" for name, module in QUEUES.items()}
