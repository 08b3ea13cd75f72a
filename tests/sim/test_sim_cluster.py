"""Simulated cluster: workers, manager, client requests and convergence."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Availability,
    Changes,
    ContainerSpec,
    EngineDescription,
    Instant,
    InvalidSpec,
    Node,
    NodeDescription,
    NotFound,
    NotLeader,
    OutOfSequence,
    Precondition,
    ReplicatedService,
    ResourceRequirements,
    Resources,
    RestartCondition,
    RestartPolicy,
    Rollback,
    Service,
    ServiceSpec,
    TaskSpec,
    Update,
    seconds,
)
from swarmlab.control_plane.manager.controlapi import create_service, remove_service, update_node, update_service
from swarmlab.framework.component import Effect, Propose
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.plugin_host.host import Host
from swarmlab.sim import (
    CommitModel,
    InvariantViolation,
    NetworkModel,
    SimCluster,
    SimClusterConfig,
    running_by_node,
    unsettled_reasons,
)

SLOW = CommitModel(delay=RandomDuration(median=seconds(0.05), sigma=1.0))
MACHINE = Resources(nano_cpus=4 * 10**9, memory_bytes=2**32)


def make(nodes: int = 3, **config: object) -> SimCluster:
    cluster = SimCluster(SimClusterConfig(**config), Host.load("spread", strict=True))  # type: ignore[arg-type]
    for number in range(1, nodes + 1):
        name = f"w{number}"
        cluster.add_worker(
            name, NodeDescription(hostname=name, resources=MACHINE, engine=EngineDescription(engine_version="sim"))
        )
    cluster.run_for(seconds(1))
    return cluster


def spec(replicas: int = 3, name: str = "web", delay: float = 1) -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name=name),
        task=TaskSpec(
            container=ContainerSpec(image="app:1"),
            restart=RestartPolicy(condition=RestartCondition.ANY, delay=seconds(delay)),
        ),
        replicated=ReplicatedService(replicas=replicas),
    )


def deploy(cluster: SimCluster, replicas: int = 3, name: str = "web") -> Service:
    service = cluster.request_with_retry(lambda view, ids, now: create_service(view, spec(replicas, name), ids, now))
    cluster.run_for(seconds(5))
    return service


@pytest.fixture(params=["at once", "slow"])
def cluster(request: pytest.FixtureRequest) -> SimCluster:
    """New cluster, once with immediate and once with delayed commits."""
    return make(commits=CommitModel() if request.param == "at once" else SLOW)


def _version(obj: Node | Service | None) -> int:
    assert obj is not None
    return obj.meta.version.index


def nodes(cluster: SimCluster) -> dict[str, str]:
    """Return {hostname: state}."""
    return {
        node.description.hostname: node.status.state.name
        for node in cluster.view.nodes()
        if node.description is not None
    }


def test_workers_join_and_run_services(cluster: SimCluster) -> None:
    assert nodes(cluster) == {"w1": "READY", "w2": "READY", "w3": "READY"}
    deploy(cluster, 6)
    assert running_by_node(cluster.view) == {"web": {"w1": 2, "w2": 2, "w3": 2}}
    assert [len(worker.executor.running) for worker in cluster.workers] == [2, 2, 2]
    cluster.run_for(seconds(60))
    assert list(unsettled_reasons(cluster)) == []


def test_request_raises_the_error_of_the_manager(cluster: SimCluster) -> None:
    service = deploy(cluster)
    with pytest.raises(InvalidSpec, match="replicas"):
        cluster.request(lambda view, ids, now: create_service(view, spec(-1, "api"), ids, now))
    with pytest.raises(NotFound):
        cluster.request(lambda view, _, __: remove_service(view, type(service.id)("nobody")))
    assert len(cluster.view.services()) == 1


def test_request_is_retried_after_a_conflict() -> None:
    """Of two concurrent writes the second one is rejected, and succeeds at its retry."""
    cluster = make(commits=SLOW)
    node_id = cluster.worker("w1").node_id
    node = cluster.view.node(node_id)
    assert node is not None
    stale = node.meta.version.index
    spec_now = node.spec
    cluster.request(
        lambda view, _, __: update_node(view, node_id, stale, replace(spec_now, availability=Availability.PAUSE))
    )
    with pytest.raises(OutOfSequence):
        cluster.request(lambda view, _, __: update_node(view, node_id, stale, spec_now))
    tries = []

    def drain(view: Snapshot, _: Any, __: Any) -> Any:
        tries.append(view.version)
        version = stale if len(tries) == 1 else _version(view.node(node_id))
        return update_node(view, node_id, version, replace(spec_now, availability=Availability.DRAIN))

    cluster.request_with_retry(drain)
    assert len(tries) == 2


def test_node_without_heartbeats_goes_down(cluster: SimCluster) -> None:
    deploy(cluster, 6)
    cluster.kill_worker("w3")
    assert cluster.worker("w3").executor.running == ()
    cluster.run_for(seconds(10))
    assert nodes(cluster)["w3"] == "READY", "two of three heartbeats may be missing"
    cluster.run_for(seconds(20))
    assert nodes(cluster)["w3"] == "DOWN"
    assert running_by_node(cluster.view) == {"web": {"w1": 3, "w2": 3}}
    cluster.start_worker("w3")
    cluster.run_for(seconds(90))
    assert nodes(cluster)["w3"] == "READY"
    assert list(unsettled_reasons(cluster)) == []


def test_tasks_survive_a_restart_of_the_agent(cluster: SimCluster) -> None:
    deploy(cluster)
    before = cluster.worker("w1").executor.running
    cluster.kill_worker("w1", tasks_too=False)
    cluster.run_for(seconds(2))
    assert nodes(cluster)["w1"] == "DISCONNECTED"
    cluster.start_worker("w1")
    cluster.run_for(seconds(90))
    assert cluster.worker("w1").executor.running == before
    assert list(unsettled_reasons(cluster)) == []


def test_running_worker_cannot_be_started() -> None:
    cluster = make(1)
    with pytest.raises(Precondition, match="worker w1 is already running"):
        cluster.start_worker("w1")
    with pytest.raises(NotFound, match="worker 'w9' not found; there are w1"):
        cluster.kill_worker("w9")


def test_disconnected_node_keeps_its_tasks_until_the_network_is_healed(cluster: SimCluster) -> None:
    deploy(cluster)
    cluster.network.cut(cluster.worker("w2").node_id)
    cluster.run_for(seconds(60))
    assert len(cluster.worker("w2").executor.running) == 1
    assert nodes(cluster)["w2"] == "DOWN"
    cluster.network.heal(cluster.worker("w2").node_id)
    cluster.run_for(seconds(90))
    assert cluster.worker("w2").executor.running == (), "its task was replaced meanwhile"
    assert list(unsettled_reasons(cluster)) == []


def test_restarted_manager_continues_with_the_committed_state(cluster: SimCluster) -> None:
    service = deploy(cluster, 6)
    tasks = [task.id for task in cluster.view.tasks()]
    running = [worker.executor.running for worker in cluster.workers]
    cluster.managers.crash_leader()
    with pytest.raises(NotLeader):
        cluster.request(lambda view, ids, now: create_service(view, spec(1, "api"), ids, now))
    cluster.run_for(seconds(30))
    cluster.managers.start_all()
    cluster.run_for(seconds(90))
    assert [task.id for task in cluster.view.tasks()] == tasks, "nothing was restarted"
    assert [worker.executor.running for worker in cluster.workers] == running
    assert list(unsettled_reasons(cluster)) == []

    def scaled(view: Snapshot, _: Any, now: Instant) -> Any:
        return update_service(view, service.id, _version(view.service(service.id)), spec(9), Rollback.NONE, now)

    cluster.request_with_retry(scaled)
    cluster.run_for(seconds(90))
    assert sum(running_by_node(cluster.view)["web"].values()) == 9
    assert list(unsettled_reasons(cluster)) == []


def test_restarted_manager_reuses_no_id() -> None:
    """The ids differ although both starts use the same seed."""
    cluster = make(1)
    first = deploy(cluster, 1, "first")
    cluster.managers.crash_leader()
    cluster.managers.start_all()
    second = deploy(cluster, 1, "second")
    assert second.id != first.id
    assert len({task.id for task in cluster.view.tasks()}) == 2


def test_subscribers_receive_all_commits_across_a_restart() -> None:
    cluster = make(1)
    versions: list[int] = []
    cluster.subscribe(lambda event: versions.append(event.view.version))
    deploy(cluster, 2)
    cluster.managers.crash_leader()
    cluster.managers.start_all()
    cluster.run_for(seconds(30))
    assert versions == list(range(versions[0], cluster.view.version + 1))
    assert len(versions) > 5


def test_exception_of_a_subscriber_ends_the_run() -> None:
    cluster = make(1)

    def never(event: Committed) -> None:
        raise InvariantViolation("no commit is good enough")

    cluster.subscribe(never)
    with pytest.raises(InvariantViolation, match="no commit is good enough"):
        deploy(cluster)


def test_proposals_and_commits_are_checked() -> None:
    """A scheduler that changes the slot of a task breaks an invariant."""
    cluster = make(1)
    deploy(cluster)
    scheduler = cluster.manager._scheduler
    original = scheduler._round

    def forged(effect: Effect) -> Effect:
        if not isinstance(effect, Propose):
            return effect
        [[update]] = effect.changes.expand()
        assert isinstance(update, Update)
        return replace(effect, changes=Changes.atomic(Update(replace(update.object, slot=99))))

    def round_with_forged_slots(now: Instant) -> Sequence[Effect]:
        return [forged(effect) for effect in original(now)]

    scheduler._round = round_with_forged_slots  # type: ignore[method-assign]
    with pytest.raises(InvariantViolation, match="scheduler writes slot of Task"):
        deploy(cluster, 1, "api")


def test_the_same_seed_gives_the_same_log() -> None:
    def log(seed: int) -> list[bytes]:
        cluster = make(seed=seed, network=NetworkModel(breaks=0.05), commits=SLOW)
        deploy(cluster, 4)
        cluster.run_for(seconds(60))
        return [line.encode() for line in cluster.log]

    assert log(1) == log(1)
    assert log(1) != log(2)


# Convergence


def test_cluster_converges_after_a_minute_without_commits() -> None:
    cluster = make()
    deploy(cluster)
    assert [text for text in unsettled_reasons(cluster) if "the last commit was" in text]
    cluster.run_for(seconds(60))
    assert list(unsettled_reasons(cluster)) == []


def test_missing_task_on_a_node_is_reported() -> None:
    cluster = make()
    deploy(cluster)
    cluster.run_for(seconds(60))
    executor = cluster.worker("w1").executor
    [lost] = executor.running
    executor._tasks[lost].exit(cluster.events.now, 1)
    assert list(unsettled_reasons(cluster)) == [f"task {lost} is RUNNING in the store, but node w1 does not run it"]
    del executor._tasks[lost]
    assert list(unsettled_reasons(cluster)) == [f"task {lost} is RUNNING in the store, but node w1 does not run it"]


def test_unknown_task_on_a_node_is_reported() -> None:
    cluster = make()
    deploy(cluster)
    cluster.run_for(seconds(60))
    first, second = cluster.worker("w1").executor, cluster.worker("w2").executor
    [task] = first.running
    second._tasks[task] = first._tasks[task]
    assert list(unsettled_reasons(cluster)) == [
        f"node w2 runs task {task}, which is not RUNNING there in the store",
        f"node w2 still has data of task {task}, which is not on that node in the store",
    ]


def test_cluster_with_a_pending_task_has_not_converged() -> None:
    cluster = make(1)
    deploy(cluster)
    cluster.change_description("w1", NodeDescription(hostname="w1"))
    cluster.request_with_retry(
        lambda view, ids, now: create_service(view, replace(spec(1, "api"), task=oversized_task()), ids, now)
    )
    cluster.run_for(seconds(120))
    texts = list(unsettled_reasons(cluster))
    assert texts[0] == "service api: 0 tasks in 0 slots run, wanted 1"
    assert texts[1].endswith("is PENDING, wanted RUNNING")


def oversized_task() -> TaskSpec:
    """Return a task spec that reserves more than any node has."""
    return TaskSpec(
        container=ContainerSpec(image="app:1"),
        resources=ResourceRequirements(reservations=Resources(nano_cpus=10**12)),
    )


def test_task_history_is_limited() -> None:
    cluster = make(1, history=1)
    deploy(cluster, 1)
    for _ in range(4):
        [task] = cluster.worker("w1").executor.running
        run = cluster.worker("w1").executor._tasks[task]
        run.exit(cluster.events.now, 1)
        cluster.kill_worker("w1", tasks_too=False)
        cluster.start_worker("w1")
        cluster.run_for(seconds(20))
    # The node counts as flapping for some time. The end of that is the last commit.
    cluster.run_for(seconds(180))
    assert list(unsettled_reasons(cluster)) == []
    cluster_object = cluster.view.cluster()
    assert cluster_object is not None
    assert len(cluster.view.tasks()) == 1, "a history of one keeps only the running task"
