"""Forecasts and shadow strategies load users' code in further processes, none of which may stay behind."""

import gc

import pytest
from child_processes import children

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig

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


async def test_no_request_leaves_a_plugin_process(tmp_path):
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
