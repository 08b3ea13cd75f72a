"""Forecasts and shadow strategies use clones of the plugin host, each with its own process."""

import asyncio
import gc
import threading
from types import SimpleNamespace

import pytest
from support.child_processes import children
from support.waiting import PATIENCE_SECONDS

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.plugin_host.host import Host
from swarmlab.serving.lab_service import Forecaster

STRATEGY = """
from swarmlab.plugin import Strategy

class Mine(Strategy):
    name = "mine"

    def score(self, task, node):
        return 0.5
"""


@pytest.fixture(autouse=True)
def _without_garbage_collection():
    """A collection would end a forgotten process, but a quiet manager seldom has one."""
    thresholds = gc.get_threshold()
    gc.set_threshold(0)
    yield
    gc.set_threshold(*thresholds)


async def test_no_request_leaves_a_plugin_process(tmp_path, monkeypatch):
    monkeypatch.setattr("swarmlab.plugin_host.processes.plugin_process._COPY_SECONDS", None)  # For a busy machine.
    file, socket = tmp_path / "mine.py", tmp_path / "s.sock"
    file.write_text(STRATEGY)
    config = EmbeddedConfig(workers=1, executor="sim", socket=socket, strategy=str(file))
    async with EmbeddedCluster(config), Client(socket) as client:
        own = children()
        await client.forecast(api.WhatIf(strategy=str(file)))
        assert children() == own

        with pytest.raises(api.PluginError, match="colour"):
            await client.forecast(api.WhatIf(strategy=str(file), parameters={"colour": "red"}))
        assert children() == own

        with pytest.raises(api.UnknownPlugin, match="absent"):
            await client.set_shadows([str(file), "absent"])
        assert children() == own

        await client.forecast(api.WhatIf(each=True))
        [kept] = children() - own
        await client.forecast(api.WhatIf(each=True))
        assert children() - own == {kept}

        file.write_text(STRATEGY.replace("0.5", "0.25"))
        await client.reload_plugin()
        await client.forecast(api.WhatIf(each=True))
        [renewed] = children() - own
        assert renewed != kept
    assert children() == set()


async def test_a_request_waits_for_the_thread_of_a_cancelled_one():
    core = SimpleNamespace(decision_state=lambda: SimpleNamespace(snapshot=None, now=0))
    forecaster = Forecaster(core, Host.load("spread"), managers=dict)
    has_begun, may_end = threading.Event(), threading.Event()

    def work(*_):
        has_begun.set()
        may_end.wait(PATIENCE_SECONDS)

    first = asyncio.create_task(forecaster.compute(work))
    assert await asyncio.to_thread(has_begun.wait, PATIENCE_SECONDS)
    first.cancel()
    second = asyncio.create_task(forecaster.compute(lambda *_: may_end.is_set()))
    await asyncio.wait([second], timeout=0.2)
    may_end.set()
    assert await second
