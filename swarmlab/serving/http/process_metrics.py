"""Metrics of the process itself."""

from functools import cache
from typing import TYPE_CHECKING

from swarmlab.framework.metrics.catalogue import CATALOGUE
from swarmlab.framework.metrics.registry import Distribution, Labels

if TYPE_CHECKING:
    from prometheus_client import ProcessCollector


def process_metrics() -> dict[str, dict[Labels, float | Distribution]]:
    """Return CPU time, memory and start time; nothing if the system does not offer them, as on macOS."""
    samples = (sample for metric in _collector().collect() for sample in metric.samples)
    return {sample.name: {(): sample.value} for sample in samples if sample.name in CATALOGUE}


@cache
def _collector() -> ProcessCollector:
    """Return the collector. It has a registry of its own: its metrics belong to the process, not to a node in it."""
    from prometheus_client import CollectorRegistry, ProcessCollector

    return ProcessCollector(registry=CollectorRegistry())
