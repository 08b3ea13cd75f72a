"""Benchmarks on synthetic clusters.

Duty: reproducible measurements of speed and memory.
Takes: sizes, a strategy and a seed.
Gives: a mapping of plain values for each run: parameters, durations, peak memory.
Never: judges a result, or reports an incomplete run.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from swarmlab.studies.bench.rebalance import rebalance_bench
    from swarmlab.studies.bench.scheduler import scheduler_bench

__all__ = ["rebalance_bench", "scheduler_bench"]


def __getattr__(name: str) -> Any:
    """Import a benchmark when it is used: the processes that other ones start and measure do not need it."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{name.removesuffix('_bench')}"), name)
