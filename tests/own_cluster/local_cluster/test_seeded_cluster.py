"""`--seed` repeats the decisions of a local cluster, but neither its ids nor its secrets."""

import random

import pytest
from test_embedded_cluster import deploy, runs, spec, until

from swarmlab import api
from swarmlab.api.value import OrderedIds
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.sim import run_scenario, running_by_node


async def placed(**settings):
    async with EmbeddedCluster(EmbeddedConfig(executor="sim", **settings)) as cluster:
        await deploy(cluster, spec(3))
        await until(cluster, runs(3))
        return cluster.view


@pytest.mark.parametrize(
    ("strategy", "managers"),
    [
        ("spread", 1),
        pytest.param("random", 1, marks=pytest.mark.long),
        pytest.param("spread", 3, marks=pytest.mark.long),
    ],
)
async def test_each_slot_gets_the_same_node_again(strategy, managers):
    views = [await placed(seed=1, workers=4, strategy=strategy, managers=managers) for _ in range(2)]
    first, second = ({task.slot: api.node_name(view.node(task.node_id)) for task in view.tasks()} for view in views)
    assert first == second
    first, second = ({one.id for one in (*view.tasks(), *view.nodes(), *view.services())} for view in views)
    assert {name[:6] for name in first} == {name[:6] for name in second}
    assert not first & second, "the containers of two clusters on one Engine need different names"


@pytest.mark.parametrize("seed", [0, 2])
async def test_ties_go_to_the_same_workers_as_in_a_scenario(seed, tmp_path):
    file = tmp_path / "three.yml"
    file.write_text("description: ties\nnodes: [{name: w, count: 6}]\nservices: {web: {replicas: 3}}\nuntil: 20s\n")
    assert running_by_node(await placed(seed=seed, workers=6)) == run_scenario(file, "spread", seed).tasks


def test_keys_do_not_follow_from_the_order_of_ids():
    ordered = OrderedIds(["a" * 25], random.Random(5))
    assert api.new_unlock_key(ordered) == api.new_unlock_key(plain := random.Random(5))
    assert ordered.random() == plain.random()
    assert api.new_id(ordered) == "aaaaaa" + api.new_id(plain)[6:]
    assert api.new_id(ordered) == api.new_id(plain)
