"""Forecasts use the manager's present plugins, and know its Raft group."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from swarm_harness import SwarmHarness

from swarmlab import api
from swarmlab.api.dispatcher import NO_CONTACT
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.serving import lab_service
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


async def test_a_forecast_waits_until_the_nodes_have_found_a_new_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """The old leader is known to be lost, and a node that has only just joined is not awaited."""
    monkeypatch.setattr(lab_service, "CONTACT_PAUSE_SECONDS", 0)
    awaited = api.NodeStatus(state=api.NodeState.UNKNOWN, message=NO_CONTACT)
    others = [replace(a_node("old"), status=awaited), a_node("joined", state=api.NodeState.UNKNOWN)]
    managers = {
        "old": api.ManagerStatus(reachability=api.Reachability.UNREACHABLE),
        "n1": api.ManagerStatus(reachability=api.Reachability.REACHABLE),
    }
    core: Any = SimpleNamespace(view=SchedulerHarness([replace(a_node("n1"), status=awaited), *others]).view)
    forecaster = Forecaster(core, Host.load("spread"), lambda: managers)
    with pytest.raises(api.Precondition, match="has no heartbeat from 1 of 3 nodes; try again"):
        await forecaster.forecast(api.WhatIf())
    waiting = asyncio.create_task(forecaster._wait_for_nodes())
    await asyncio.sleep(0)
    assert not waiting.done()
    core.view = SchedulerHarness([a_node("n1"), *others]).view
    await waiting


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
