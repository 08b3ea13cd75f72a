"""Draws the strategy of a random search, and whether it plans in the background as in a live cluster."""

from importlib.util import find_spec
from types import SimpleNamespace

from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host

SOLVERS = ("optimal", "optimal-moves", "make-room")
GREEDY = sorted({each.name for each in Host.load().strategies()}.difference(SOLVERS))


def draw_host(rng, name="", **hooks):
    """Return a host with this or any built-in strategy, and a plugin with these hooks."""
    name = name or rng.choice(rng.choice([GREEDY, ("spread", "binpack", "rebalance"), SOLVERS[:2]]))
    name = name if find_spec("ortools") or name not in SOLVERS else "spread"
    # The solver's process answers in real time, so only the deterministic search runs.
    built_in = Host.load(name, ["affinity"], {"cells": 0, "effort": 0.02} if name in SOLVERS else {})
    plugins = dict(built_in.hooks.plugins)
    if hooks:
        plugins["mine"] = SimpleNamespace(**{key: hookimpl(each) for key, each in hooks.items()})
    host = Host(built_in.strategy, plugins, strict=True)
    host.real_time = rng.random() < 0.7
    return host
