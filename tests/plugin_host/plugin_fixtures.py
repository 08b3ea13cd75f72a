"""Small plugins and strategies, hosts for them, and views."""

from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import numpy as np

from swarmlab.plugin import ClusterView, Group, Moves, NodeTable, Plan, Strategy, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service

WEB = a_service("web", 3, cpus=1)


class PlainStrategy(Strategy):
    """Returns no scores, so the lowest id wins."""

    name = "plain"


def plugin(**hooks: Callable[..., Any]) -> Any:
    """Return a plugin with these hooks, given without their prefix."""
    return SimpleNamespace(**{f"swarmlab_{name}": hookimpl(function) for name, function in hooks.items()})


def a_host(strategy: Strategy | None = None, strict: bool = True, **plugins: Any) -> Host:
    return Host(strategy or PlainStrategy(), plugins, strict=strict, fallback=None if strict else PlainStrategy())


def a_view(host: Host, *, nodes: int = 3) -> ClusterView:
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(nodes)], WEB, host=host, lead=False)
    harness.columns.reset(harness.view)
    return harness.seen()


def flags(*values: int) -> np.ndarray:
    return np.array(values, np.bool_)


def ints(*values: int) -> np.ndarray:
    return np.array(values, np.int64)


class FixedStrategy(Strategy):
    """Always returns the given values."""

    name = "answering"

    def __init__(self) -> None:
        self.plan: Any = Plan()
        self.moves: Any = Moves()
        self.values: Any = None
        self.stands: Any = None

    def place(self, groups: Sequence[Group], view: ClusterView) -> Any:
        return self.plan() if callable(self.plan) else self.plan

    def rebalance(self, view: ClusterView, trigger: Trigger) -> Any:
        return self.moves

    def score(self, group: Group, nodes: NodeTable, view: ClusterView) -> Any:
        return self.values

    def rank(self, group: Group, view: ClusterView) -> Any:
        return self.stands
