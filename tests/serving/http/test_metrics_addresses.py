"""The addresses at which the metrics and the web UI listen. A second loopback address stands for Docker's bridge."""

import asyncio
import json
import re
import sys
from pathlib import Path

import aiohttp
import pytest
import yaml

from swarmlab.cli.main import build_call
from swarmlab.cli.run.process_options import metrics_config
from swarmlab.own_cluster.local_cluster.monitoring import cluster_metrics_server
from swarmlab.serving import monitoring
from swarmlab.serving.http import MetricsSource

BRIDGE = "127.0.0.17"
EXAMPLES = Path(__file__).parents[3] / "examples"


@pytest.fixture(autouse=True)
def bridge(monkeypatch):
    monkeypatch.setattr(monitoring, "bridge_address", lambda: BRIDGE)
    monkeypatch.setattr(monitoring, "PORT", 0)


async def list_listeners(server):
    found = []
    async with server, aiohttp.ClientSession() as session:
        for host in "127.0.0.1", BRIDGE, "127.0.0.18":
            try:
                await session.get(f"http://{host}:{server.port}/healthz")
            except aiohttp.ClientConnectorError:
                continue
            found.append(host)
    return found


def read_config(words):
    return metrics_config(build_call(words).options, by_default=True)


def read_image_words():
    [line] = re.findall(r'swarmlab (attach .*) \\"\$@', (EXAMPLES / "Dockerfile").read_text())
    return line.split() + yaml.safe_load((EXAMPLES / "attach.yml").read_text())["services"]["attach"]["command"]


def read_manifest_words():
    [container] = yaml.safe_load((EXAMPLES / "kubernetes/attach.yml").read_text())["spec"]["template"]["spec"][
        "containers"
    ]
    return container["command"][1:] + container["args"]


@pytest.mark.parametrize("words", [["attach"], ["attach", "--kube"], read_image_words(), read_manifest_words()])
async def test_attach_listens_only_on_the_loopback(words):
    server = monitoring.metrics_server(read_config(words), MetricsSource(dict, dict), list)
    assert await list_listeners(server) == ["127.0.0.1"]


async def test_the_health_check_of_the_image_reaches_attach():
    [command] = re.findall(r"HEALTHCHECK .* CMD (.*)", (EXAMPLES / "Dockerfile").read_text())
    async with monitoring.metrics_server(read_config(read_image_words()), MetricsSource(dict, dict), list) as server:
        _, *words = json.loads(command.replace("9377", str(server.port)))
        check = await asyncio.create_subprocess_exec(sys.executable, *words)
        assert await check.wait() == 0


async def test_one_value_adds_the_bridge():
    server = monitoring.metrics_server(read_config(["attach", "--metrics=bridge"]), MetricsSource(dict, dict), list)
    assert await list_listeners(server) == ["127.0.0.1", BRIDGE]


@pytest.mark.parametrize(("flags", "wanted"), [([], ["127.0.0.1", BRIDGE]), (["--metrics=127.0.0.1"], ["127.0.0.1"])])
async def test_a_local_cluster_listens_on_the_bridge_unless_an_address_is_given(flags, wanted):
    server = cluster_metrics_server(read_config(["run", *flags]), {}, dict, lambda: None)
    assert await list_listeners(server) == wanted
