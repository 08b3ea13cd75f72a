"""Simulated cluster with several managers: workers follow the leader, and committed changes survive its failure."""

import pytest
from isolation import heal, isolate
from test_sim_cluster import deploy, make, nodes

from swarmlab.api import NotLeader, Precondition, TaskState, seconds
from swarmlab.sim import InvariantViolation, SimCluster, running_by_node, unsettled_reasons
from swarmlab.sim.managers.replicated_managers import ReplicatedManagers


def group(cluster: SimCluster) -> ReplicatedManagers:
    assert isinstance(cluster.managers, ReplicatedManagers)
    return cluster.managers


def task_count(cluster: SimCluster) -> int:
    """Return the number of tasks."""
    return len({task.id for task in cluster.view.tasks()})


@pytest.mark.parametrize("managers", [3, 5])
def test_services_run_as_under_one_manager(managers: int) -> None:
    """Three workers run two tasks each, and all managers have the same state."""
    cluster = make(managers=managers)
    deploy(cluster, 6)
    own = {f"m{number}": "UNKNOWN" for number in range(1, managers + 1)}
    assert nodes(cluster) == {**own, "w1": "READY", "w2": "READY", "w3": "READY"}
    assert running_by_node(cluster.view) == {"web": {"w1": 2, "w2": 2, "w3": 2}}
    cluster.run_for(seconds(90))
    assert list(unsettled_reasons(cluster)) == []
    views = [each.manager.view for each in group(cluster).all]
    assert [view.version for view in views] == [views[0].version] * managers
    assert list(group(cluster).disagreements()) == []


@pytest.mark.parametrize("managers", [3, 5])
def test_failure_of_the_leader_restarts_no_task(managers: int) -> None:
    """The next leader waits until the workers have reconnected."""
    cluster = make(managers=managers)
    deploy(cluster, 6)
    before = {task.id for task in cluster.view.tasks()}
    old_leader = group(cluster).wait_for_leader()
    group(cluster).crash(old_leader)
    with pytest.raises(NotLeader):
        cluster.request(lambda *_: (_ for _ in ()).throw(AssertionError))  # type: ignore[arg-type]
    leader = group(cluster).wait_for_leader()
    assert leader is not old_leader
    cluster.run_for(seconds(60))
    assert {task.id for task in cluster.view.tasks()} == before
    assert all(task.status.state is TaskState.RUNNING for task in cluster.view.tasks())
    group(cluster).start(old_leader)
    cluster.run_for(seconds(90))
    assert list(unsettled_reasons(cluster)) == []
    assert old_leader.manager.view.version == cluster.view.version


def test_disconnected_leader_is_replaced() -> None:
    """Its workers connect to the new leader, and its uncommitted changes are lost."""
    cluster = make(managers=3)
    deploy(cluster, 3)
    old = group(cluster).wait_for_leader()
    isolate(group(cluster), old)
    cluster.run_for(seconds(10))
    new = group(cluster).wait_for_leader()
    assert new is not old
    assert not old.is_leader
    deploy(cluster, 6, "api")
    assert running_by_node(cluster.view)["api"] == {"w1": 2, "w2": 2, "w3": 2}
    heal(group(cluster))
    cluster.run_for(seconds(90))
    assert list(unsettled_reasons(cluster)) == []
    assert list(group(cluster).disagreements()) == []
    assert old.manager.view.version == new.manager.view.version


def test_a_frozen_leader_is_replaced_and_then_follows() -> None:
    """It handles nothing while its process is stopped, and continues with its old state. No task restarts."""
    cluster = make(managers=3)
    deploy(cluster, 6)
    before = {task.id for task in cluster.view.tasks()}
    old = group(cluster).wait_for_leader()
    version = old.manager.view.version
    group(cluster).freeze(old, seconds(6))
    with pytest.raises(Precondition, match="already frozen"):
        group(cluster).freeze(old, seconds(1))
    new = group(cluster).wait_for_leader()
    assert new is not old
    assert old.is_frozen
    assert old.is_leader, "it has not noticed anything"
    assert old.manager.view.version == version
    deploy(cluster, 1, "api")
    cluster.run_for(seconds(90))
    assert not old.is_leader
    assert list(unsettled_reasons(cluster)) == []
    assert before <= {task.id for task in cluster.view.tasks()}


def test_without_a_quorum_writes_fail_and_tasks_keep_running() -> None:
    """A write waits for a leader until it times out."""
    cluster = make(managers=3)
    deploy(cluster, 6)
    first, second, _ = group(cluster).all
    group(cluster).crash(first)
    group(cluster).crash(second)
    cluster.run_for(seconds(5))
    with pytest.raises(Precondition, match="no manager leads"):
        deploy(cluster, 1, "late")
    assert sum(len(worker.executor.running) for worker in cluster.workers) == 6
    cluster.managers.start_all()
    deploy(cluster, 1, "late")
    cluster.run_for(seconds(90))
    assert list(unsettled_reasons(cluster)) == []


def test_committed_changes_survive_a_power_failure_of_all_managers() -> None:
    """Each manager restarts with the content of its disk."""
    cluster = make(managers=3)
    deploy(cluster, 6)
    version = cluster.view.version
    for kept, each in enumerate(group(cluster).all):
        group(cluster).crash(each, kept)
    cluster.run_for(seconds(3))
    cluster.managers.start_all()
    group(cluster).wait_for_leader()
    assert cluster.view.version >= version
    cluster.run_for(seconds(120))
    assert list(unsettled_reasons(cluster)) == []


def test_same_seed_gives_the_same_log() -> None:
    """The logs are equal byte for byte, also with faults. Another seed gives another log."""

    def log(seed: int) -> list[bytes]:
        cluster = make(managers=3, seed=seed)
        deploy(cluster, 4)
        cluster.managers.crash_leader()
        cluster.run_for(seconds(10))
        cluster.managers.start_all()
        deploy(cluster, 4, "api")
        cluster.run_for(seconds(60))
        return [line.encode() for line in cluster.log]

    assert log(7) == log(7)
    assert log(7) != log(8)


def test_different_commits_of_two_managers_are_reported() -> None:
    """Each commit is compared with that of the first manager at the same version."""
    cluster = make(managers=3)
    leader = group(cluster).wait_for_leader()
    other = next(each for each in group(cluster).all if each is not leader)
    isolate(group(cluster), other)
    service = deploy(cluster, 1)
    event = next(iter(leader.manager.store._history.since(cluster.view.version - 1, cluster.view.version)))[1]
    [change, *_] = event.changes
    group(cluster)._on_commit(other, event)
    wrong = cluster.view.node(cluster.workers[0].node_id)
    assert wrong is not None
    older = group(cluster)._first_views[service.meta.version.index] if service.meta.version.index else cluster.view
    assert older is not None
    forged = type(event)(event.view, (type(change)(change.kind, change.object, change.old),))
    group(cluster)._first_views[event.view.version] = group(cluster)._first_views[1]
    with pytest.raises(InvariantViolation, match=f"at version {event.view.version}: manager {other.name} has another"):
        group(cluster)._on_commit(other, forged)
