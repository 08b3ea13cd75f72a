"""On the built-in orchestrator, a task whose image has no digest moves between Engines only if that is allowed."""

import msgspec
import pytest

from swarmlab import api
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.testing import CPU, MIB

pytestmark = pytest.mark.slow

MOVED, STAYED = {"w1": 1, "w2": 1}, {"w1": 2}
DIGEST = f"sha256:{'0' * 64}"


def describe(driver, version="28.0.0", machine=""):
    engine = api.EngineDescription(engine_version=version, plugins=(api.PluginDescription("Network", driver),))
    resources, platform = api.Resources(4 * CPU, 4096 * MIB), api.Platform("x86_64", "linux")
    return api.NodeDescription(
        resources=resources, platform=platform, engine=engine, network=api.NodeNetwork(machine=machine)
    )


A, B = f"{api.LOCAL_DRIVER}a", f"{api.LOCAL_DRIVER}b"
ONE, OTHER = describe(A), describe(B)


def join(cluster, name, description):
    named = msgspec.structs.replace(description, hostname=name)
    cluster.in_server(lambda: cluster.cluster.add_worker(name, named))
    cluster.pass_time("40s")


def rejoined(swarm, first=ONE, second=OTHER, service="shop:1"):
    """Return a cluster whose second node has joined after the deployment. Simulated images cannot be inspected."""
    cluster = swarm("--strategy rebalance", workers=0)
    join(cluster, "w1", first)
    cluster.type(
        "rebalance set allow=unknown-image", f"service create --no-resolve-image --name shop --replicas 2 {service}"
    )
    cluster.pass_time("20s")
    cluster.type("rebalance plan")  # Its cached checks are those for one Engine.
    join(cluster, "w2", second)
    return cluster


@pytest.mark.parametrize(
    ("first", "second", "wanted"),
    [
        pytest.param(ONE, OTHER, STAYED, id="two Engines"),
        pytest.param(ONE, describe("overlay"), STAYED, id="a stock Engine"),
        pytest.param(describe(A, machine="x"), describe(A, machine="y"), STAYED, id="a copied Engine"),
        pytest.param(ONE, ONE, MOVED, id="local cluster"),
        pytest.param(ONE, describe(A, machine="x"), MOVED, id="one Engine"),
        pytest.param(*2 * [describe(PROCESS_NETWORK, f"{api.PROCESS_ENGINE}6.1")], MOVED, id="processes"),
        pytest.param(*2 * [describe("overlay", "sim")], MOVED, id="simulated"),
    ],
)
def test_a_tag_moves_only_where_all_nodes_share_their_images(swarm, first, second, wanted):
    assert rejoined(swarm, first, second).running("shop") == wanted


@pytest.mark.parametrize(
    "service", [f"shop:1@{DIGEST}", DIGEST, "--label swarmlab.rebalance.allow=unpinned-image shop"]
)
def test_a_digest_an_id_or_the_label_lets_it_move(swarm, service):
    assert rejoined(swarm, service=service).running("shop") == MOVED


def test_the_plan_names_the_way_out(swarm):
    cluster = rejoined(swarm)
    plan = " ".join(cluster.type("rebalance plan").split())
    assert "its image has no digest" in plan
    assert "unpinned-image" in plan
    cluster.type("rebalance set allow=unknown-image,unpinned-image")
    cluster.pass_time("40s")
    assert cluster.running("shop") == MOVED
