"""Replays, shadows and forecasts of a cluster with containers move as that cluster does."""

import pytest
from msgspec.structs import replace
from test_replayer import ScenarioRecorder

from swarmlab import api
from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.laboratory.experiment.counterfactual import compute_counterfactual
from swarmlab.scheduling.rebalancer import load_state
from swarmlab.serving.page.shadow_cluster import ShadowClusters
from swarmlab.sim import load_scenario, play_scenario
from swarmlab.sim.executor import SimExecutor
from swarmlab.sim.scenarios.scenario import NodeEntry

SCENARIO = """
description: a node returns
nodes: [{name: w, count: 2}]
services: {web: {replicas: 6}}
events: [{at: 20s, stop: w2}, {at: 50s, rebalance-set: {cluster-moves: "BUDGET"}}, {at: 90s, start: w2}]
until: 4m
"""
PLAIN = api.ImageFacts()


@pytest.fixture
def record(tmp_path, monkeypatch):
    """Records a simulated cluster whose nodes report as Docker Engines do."""

    def run(strategy, image=PLAIN, budget=100):
        describe, engine = NodeEntry.description, api.EngineDescription(engine_version="28.0.0")
        monkeypatch.setattr(NodeEntry, "description", lambda *given: replace(describe(*given), engine=engine))
        monkeypatch.setattr(SimExecutor, "_container", lambda *_: api.ContainerStatus(image=image))
        (tmp_path / "back.yml").write_text(SCENARIO.replace("BUDGET", str(budget)))
        recorder = ScenarioRecorder(load_simulation_host(strategy))
        play_scenario(load_scenario(tmp_path / "back.yml"), recorder.host, "back", follow=recorder.follow)
        return recorder

    return run


def shadow_of(frames, strategy):
    clusters = ShadowClusters([strategy])
    for frame in frames:
        clusters.process(frame)
    clusters.shadows[0].advance(frames[-1].at)
    return clusters.shadows[0].cluster


@pytest.mark.parametrize("strategy", ["spread", "rebalance"])
@pytest.mark.parametrize(
    ("image", "budget", "moves"), [(PLAIN, 100, 3), (PLAIN, 2, 2), (api.ImageFacts(("/data",)), 100, 0), (None, 100, 0)]
)
def test_copies_follow_the_images_and_the_settings(record, strategy, image, budget, moves):
    frames = record(strategy, image, budget).frames
    found = compute_counterfactual(lambda: frames, "rebalance", {})
    assert found.recorded.moves == found.model.moves == moves * (strategy == "rebalance")
    assert found.other.moves == shadow_of(frames, "rebalance").moves == moves


def test_live_moves_do_not_count_against_a_shadow(record):
    state = load_state(shadow_of(record("rebalance", budget=7).frames, "spread").view)
    assert (state.settings.cluster_moves, state.made) == (7, ())


def test_a_forecast_moves_the_containers_that_it_has_started(record):
    live = record("spread").cluster
    cluster = VirtualCluster(live.manager.decision_state(), load_simulation_host("rebalance"), lambda *_: None)
    for switch in (cluster.stop, cluster.start):
        switch(live.worker("w1").node_id)
        assert cluster.run_until_idle()
    assert cluster.moves == 3


def test_a_forecast_ends_beside_a_plugin_with_regular_plans(record, tmp_path):
    file = tmp_path / "often.py"
    file.write_text(
        "from swarmlab.plugin import *\nrebalance_every = MINUTE\n@hookimpl\ndef swarmlab_rebalance(): pass"
    )
    state = record("spread").cluster.manager.decision_state()
    cluster = VirtualCluster(state, load_simulation_host("spread", [str(file)]), lambda *_: None)
    assert cluster.run_until_idle()
    assert cluster.elapsed < api.HOUR


def test_a_shadow_keeps_an_extension_that_it_has_created_first(record):
    recorder, clusters = record("spread"), ShadowClusters(["binpack"])
    for frame in recorder.frames:
        clusters.process(frame)
    shadow, extension = clusters.shadows[0], api.Extension(id="both", annotations=api.Annotations("both"))
    shadow.cluster.commit(api.Changes.atomic(api.Create(extension)))
    change = api.Change(kind=api.ChangeKind.CREATED, object=extension)
    shadow.apply(recorder.cluster.view, [change], recorder.frames[-1].at)
    assert shadow.cluster.view.get(api.Extension, "both") is not None
