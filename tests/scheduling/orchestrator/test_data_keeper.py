"""The keeper fills the records of an older cluster, keeps them beyond their services, and limits their number."""

from msgspec.structs import replace
from orchestrator_harness import OrchestratorHarness, a_spec

from swarmlab import api
from swarmlab.scheduling.facts.replica_data import DATA_KIND, to_replica_data
from swarmlab.scheduling.orchestrator import data_keeper


def with_volume(name):
    spec = a_spec(name)
    mounts = (api.Mount(type=api.MountType.VOLUME, source=name, target="/data"),)
    return replace(spec, task=replace(spec.task, container=replace(spec.task.container, mounts=mounts)))


def read(harness):
    return {each.name: each.nodes for each in map(to_replica_data, harness.view.all(api.Resource))}


def test_a_new_leader_fills_the_records_from_the_tasks():
    harness = OrchestratorHarness(["n1"])
    harness.create(with_volume("db"))
    harness.run(5)
    harness.commit(api.Delete(api.Resource, harness.view.resource(DATA_KIND, "db.1").id))
    harness.become_leader()
    assert read(harness) == {"db.1": {"db": ("n1",)}}


def test_the_services_that_were_removed_first_are_forgotten_first(monkeypatch):
    monkeypatch.setattr(data_keeper, "MAX_REMOVED", 2)
    harness = OrchestratorHarness(["n1"])
    ids = {name: harness.create(with_volume(name)) for name in "abcde"}
    harness.run(5)
    for name in "dcba":
        harness.remove(ids[name])
        harness.run(5)
        harness.become_leader()
    assert sorted(read(harness)) == ["a.1", "b.1", "e.1"]


def test_a_crash_loop_on_one_node_writes_nothing():
    harness = OrchestratorHarness(["n1"])
    harness.fails_after = {"v1": api.seconds(1)}
    harness.create(with_volume("db"))
    harness.run(3)
    stored = harness.view.all(api.Resource)
    harness.run(60)
    assert harness.view.all(api.Resource) == stored != ()
