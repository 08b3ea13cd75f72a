"""Forecasts use the manager's present plugins, and know its Raft group."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from swarm_harness import SwarmHarness

from swarmlab import api
from swarmlab.plugin import Host, reload_plugins
from swarmlab.serving.lab_service import Forecaster
from swarmlab.testing import SchedulerHarness, a_node

FILE = """
from swarmlab.plugin import Strategy


class Mine(Strategy):
    name = "mine"

    def formula(self):
        return "{}"
"""


async def test_a_forecast_knows_the_raft_group(tmp_path: Path) -> None:
    async with SwarmHarness(tmp_path) as swarm:
        await swarm.init("m1")
        async with swarm.client() as client:
            [forecast] = await client.forecast(api.WhatIf(failed=(swarm.node("m1").id,)))
    assert forecast.loses_quorum


def test_a_reload_reaches_forecasts(tmp_path: Path) -> None:
    """Between two reloads the plugins are cloned only once, since loading them is slow."""
    file = tmp_path / "mine.py"
    file.write_text(FILE.format("before"))
    host = Host.load(f"{file}:Mine")
    manager: Any = SimpleNamespace()
    forecaster = Forecaster(manager, host, dict)
    clone = forecaster._current_clone()
    assert clone.strategy.formula() == "before"
    assert forecaster._current_clone() is clone
    file.write_text(FILE.format("after"))
    fresh = reload_plugins(host)
    fresh.dry_run(SchedulerHarness([a_node("n1")], host=fresh.host).seen(fresh.host))
    host.replace_plugins(fresh.host, fresh.names)
    assert forecaster._current_clone().strategy.formula() == "after"
