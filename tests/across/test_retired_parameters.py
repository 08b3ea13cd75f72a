"""A strategy has lost the parameter `legacy`, which clusters, recordings and workloads may have stored."""

import json

import pytest
from support.command_line import run_command

from swarmlab.control_plane.recording.frames import PluginHostConfig
from swarmlab.plugin_host.discovery.registry import POOL_LABELS, STRATEGY_LABEL, choices_of, upgrade_choice


@pytest.mark.parametrize(
    ("stored", "wanted"),
    [
        ("lasting legacy=true", "lasting"),
        (" lasting-moves\tfit=0.3 legacy=false", "lasting-moves fit=0.3"),
        ("optimal legacy=true objective=pack", "optimal objective=pack"),
        ("optimal-moves legacy=true", "optimal-moves"),
        ("optimal  seed=1", None),
        ("optimal-mine legacy=true", None),
        ("mine legacy=true", None),
        ("lasting 'legacy", None),
    ],
)
def test_only_the_strategies_that_had_it_lose_it(stored, wanted):
    assert upgrade_choice(stored) == (wanted or stored)


def test_the_choices_of_a_cluster_and_its_pools_lose_it():
    choices = choices_of({STRATEGY_LABEL: "lasting legacy=true", f"{POOL_LABELS}a": "lasting fit=1 legacy=true"})
    assert (choices.cluster, choices.pools) == ("lasting", {"a": "lasting fit=1"})


@pytest.mark.parametrize(("strategy", "mover"), [("lasting", ""), ("binpack", "lasting-moves")])
def test_a_recording_loses_it(strategy, mover):
    host = PluginHostConfig(strategy=strategy, mover=mover, parameters={"fit": 0.3, "legacy": True}).host()
    assert PluginHostConfig.of(host).parameters == {"fit": 0.3}


def test_a_service_keeps_the_strategy_of_its_label(swarm):
    cluster = swarm()
    cluster.type("service create --name web --label 'swarmlab.strategy=lasting fit=0.3 legacy=true' nginx")
    (shown,) = json.loads(cluster.type("strategy show --service web -o json"))
    assert (shown["name"], shown["parameters"]) == ("lasting", {"fit": "0.3"})
    refused = cluster.run("strategy set rebalance")
    assert "service web is placed by lasting" in refused.err


def test_a_typed_one_is_refused(swarm):
    cluster = swarm()
    refused = cluster.run("strategy set lasting --set fit=0.3 --set legacy=true")
    assert (refused.code != 0, "was removed, wanted: 'lasting fit=0.3'" in refused.err) == (True, True), refused
    assert STRATEGY_LABEL not in cluster.view.cluster().spec.annotations.labels


def test_the_label_of_a_workload_has_its_effect(tmp_path):
    stack = tmp_path / "stack.yml"
    stack.write_text("services: {web: {image: a, deploy: {labels: {swarmlab.strategy: lasting legacy=true}}}}")
    found = run_command(["sim", "run", str(stack), "--cluster=2x2cpu/4GiB", "--skip-estimates"])
    assert (found.code, "has no effect" in found.out + found.err) == (0, False), found
