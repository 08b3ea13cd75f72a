"""Embedded cluster: start, lost and restarted workers, and a stop that leaves nothing behind."""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.child_processes import children
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    ContainerSpec,
    ExecutorError,
    GlobalService,
    InvalidSpec,
    NetworkAttachmentConfig,
    NetworkSpec,
    NodeState,
    NotFound,
    Precondition,
    ReplicatedService,
    RestartCondition,
    RestartPolicy,
    Service,
    ServiceSpec,
    StateError,
    Task,
    TaskSpec,
    TaskState,
    UnknownPlugin,
    seconds,
)
from swarmlab.control_plane.agent import Agent
from swarmlab.control_plane.manager.controlapi import create_network, create_service, remove_network, remove_service
from swarmlab.control_plane.manager.dispatcher import Dispatcher
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.loop_driver import FailureSignal
from swarmlab.framework.component import Received, TimerFired
from swarmlab.own_cluster.executors.task_files import MEMORY
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.sim import running_by_node


@pytest.fixture(params=["sim", "process"])
def executor(request: pytest.FixtureRequest) -> str:
    """Simulated tasks, and real ones."""
    return str(request.param)


def spec(replicas: int = 3, name: str = "web", script: str = "sleep 1000") -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name=name),
        task=TaskSpec(
            container=ContainerSpec(
                image="any", command=("sh", "-c", f"echo hello; {script}"), stop_grace_period=seconds(1)
            ),
            restart=RestartPolicy(condition=RestartCondition.ANY, delay=seconds(0.1)),
        ),
        replicated=ReplicatedService(replicas=replicas),
    )


async def deploy(cluster: EmbeddedCluster, wanted: ServiceSpec) -> Service:
    return await cluster.mutate(lambda view, ids, now: create_service(view, wanted, ids, now))


async def until(cluster: EmbeddedCluster, holds: Callable[[EmbeddedCluster], object], what: str = "") -> None:
    """Wait for a commit after which `holds` is true."""
    reached = asyncio.Event()

    def look(_: object = None) -> None:
        if holds(cluster):
            reached.set()

    watch = cluster.watch(None, look)
    look()
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            await reached.wait()
    except TimeoutError:
        tasks = [(task.status.state.name, task.status.err, task.node_id) for task in cluster.view.tasks()]
        raise AssertionError(f"{what or 'it'} did not come: {running_by_node(cluster.view)}, {tasks}") from None
    finally:
        watch.cancel()


def runs(count: int, *nodes: str) -> Callable[[EmbeddedCluster], bool]:
    """Return whether that many tasks run, all of them on these nodes."""

    def holds(cluster: EmbeddedCluster) -> bool:
        tables = running_by_node(cluster.view).values()
        where = {node for table in tables for node in table}
        return sum(sum(table.values()) for table in tables) == count and (not nodes or where <= set(nodes))

    return holds


def runs_other_than(tasks: Iterable[Task]) -> Callable[[EmbeddedCluster], bool]:
    """Return whether a task runs that is none of these."""
    old = {task.id for task in tasks}
    return lambda cluster: any(
        task.status.state is TaskState.RUNNING and task.id not in old for task in cluster.view.tasks()
    )


def node_is(name: str, state: NodeState) -> Callable[[EmbeddedCluster], bool]:
    """Return whether the worker's node has that state."""

    def holds(cluster: EmbeddedCluster) -> bool:
        return any(
            node.status.state == state
            for node in cluster.view.nodes()
            if node.description is not None and node.description.hostname == name
        )

    return holds


def handles() -> int:
    """Return the number of open files, sockets and pipes of this process."""
    return len(list(Path("/proc/self/fd").iterdir()))


def threads() -> set[str]:
    """Return the threads, without those that the loop and gRPC create and end themselves."""
    return {
        f"{thread.name}/{thread.ident}"
        for thread in threading.enumerate()
        if not thread.name.startswith("asyncio") and "_poll_wrapper" not in thread.name
    }


def entries(folder: Path) -> list[Path]:
    """Return the names in the directory."""
    return sorted(folder.iterdir())


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Use a separate directory for temporary files."""
    folder = tmp_path / "tmp"
    folder.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(folder))
    return folder


# Start and stop


async def test_start_and_stop_leave_nothing(executor: str, tmp_path: Path, temporary: Path) -> None:
    """All workers are ready on entry. On exit, no process, thread, file, socket or directory is left.

    The first round only loads the libraries.
    """
    path = tmp_path / "run" / "s.sock"
    left, open_files = [], []
    for _ in range(2):
        async with EmbeddedCluster(EmbeddedConfig(workers=2, executor=executor, socket=path)) as cluster:
            assert [node.status.state for node in cluster.view.nodes()] == [NodeState.READY] * 2
            status = cluster.status()
            assert [worker.name for worker in status.workers] == ["w1", "w2"]
            assert (cluster.executor, status.strategy, status.state_dir) == (executor, "spread", "")
            async with Client(path) as client:
                await client.create_service(spec(4))
                await until(cluster, runs(4))
                assert {worker.running for worker in (await client.status()).workers} == {True}
            assert bool(children()) is (executor == "process")
            assert entries(temporary)
        shared = [*MEMORY.glob(f"swarmlab-*/*{cluster.cluster_id}*")]
        left.append((children(), threads(), entries(temporary), shared, path.exists()))
        open_files.append(handles())
    assert left[0] == left[1]
    # The count is that of the process, so it falls if a file of an earlier test or round is closed late.
    assert open_files[1] <= open_files[0]
    assert left[1][0] == set()
    assert left[1][2:] == ([], [], False)


async def test_tasks_that_do_not_stop_are_killed_at_the_end() -> None:
    """Their grace period is longer than the cluster waits."""
    async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="process")) as cluster:
        await deploy(cluster, spec(2, script="trap '' TERM; while :; do sleep 0.1; done"))
        await until(cluster, runs(2))
    assert children() == set()


async def test_an_error_in_the_body_stops_the_cluster_and_comes_through(temporary: Path) -> None:
    async def body() -> None:
        async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="process")) as cluster:
            await deploy(cluster, spec(1))
            await until(cluster, runs(1))
            raise KeyError("mine")

    with pytest.raises(KeyError, match="mine"):
        await body()
    assert children() == set()
    assert entries(temporary) == []


# Workers


async def test_tasks_of_a_lost_worker_are_replaced_and_it_comes_back() -> None:
    async with EmbeddedCluster(EmbeddedConfig(workers=3, executor="process")) as cluster:
        await deploy(cluster, spec(6))
        await until(cluster, runs(6))
        before = children()
        await cluster.stop_worker("w3")
        assert len(before) > len(children()), "its tasks died with it"
        assert not cluster.status().workers[2].running
        await until(cluster, node_is("w3", NodeState.DOWN))
        await until(cluster, runs(6, "w1", "w2"))
        await cluster.start_worker("w3")
        await until(cluster, node_is("w3", NodeState.READY))
        await deploy(cluster, spec(3, "late"))
        await until(cluster, lambda cluster: "w3" in running_by_node(cluster.view)["late"], "a task on w3")


async def test_a_worker_that_is_back_at_once_is_not_taken_for_lost() -> None:
    """Its tasks ended anyway, and are replaced."""
    async with EmbeddedCluster(EmbeddedConfig(workers=2, executor="sim")) as cluster:
        await deploy(cluster, spec(4))
        await until(cluster, runs(4))
        first = {task.id for task in cluster.view.tasks()}
        await cluster.stop_worker("w2")
        await cluster.start_worker("w2")
        await until(cluster, lambda cluster: runs(4)(cluster) and {task.id for task in cluster.view.tasks()} != first)
        assert not [event for event in cluster.lab.events() if event.name == "node-down"]


async def test_a_process_that_stood_still_loses_no_node() -> None:
    """After a suspension or under heavy load every heartbeat is late, but no node is down."""
    config = EmbeddedConfig(workers=3, executor="sim", heartbeat=seconds(0.4))
    async with EmbeddedCluster(config) as cluster:
        await deploy(cluster, spec(4))
        await until(cluster, runs(4))
        first = {task.id for task in cluster.view.tasks()}
        time.sleep(3)  # noqa: ASYNC251 - this is what it is about
        await deploy(cluster, spec(3, "late"))
        await until(cluster, runs(7))
        assert first < {task.id for task in cluster.view.tasks()}
        assert len(cluster.view.tasks()) == 7
        assert not [event for event in cluster.lab.events() if event.name == "node-down"]


async def test_workers_that_are_not_there_or_not_so() -> None:
    async with EmbeddedCluster(EmbeddedConfig(workers=2, executor="sim")) as cluster:
        for act in (cluster.stop_worker, cluster.start_worker):
            with pytest.raises(NotFound, match="node 'w9' not found; there are w1, w2"):
                await act("w9")
        with pytest.raises(Precondition, match="node w1 runs already"):
            await cluster.start_worker("w1")
        await cluster.stop_worker("w1")
        with pytest.raises(Precondition, match="node w1 does not run"):
            await cluster.stop_worker("w1")


# State


async def test_a_state_directory_keeps_the_cluster(executor: str, tmp_path: Path) -> None:
    """Nodes, services and tasks of the last run stay. The same seed generates no id twice."""
    config = EmbeddedConfig(workers=2, executor=executor, state_dir=tmp_path / "state", seed=7)
    async with EmbeddedCluster(config) as cluster:
        await deploy(cluster, spec(4))
        await until(cluster, runs(4))
        await cluster.mutate(lambda view, ids, now: create_service(view, spec(1, "gone"), ids, now))
        gone = cluster.view.by_name(Service, "gone")
        assert gone is not None
        await cluster.mutate(lambda view, _, __: remove_service(view, gone.id))
        kept = (cluster.cluster_id, [node.id for node in cluster.view.nodes()], cluster.view.by_name(Service, "web"))
        version = cluster.view.version
    assert children() == set()
    async with EmbeddedCluster(config) as cluster:
        assert cluster.view.version >= version
        again = (cluster.cluster_id, [node.id for node in cluster.view.nodes()], cluster.view.by_name(Service, "web"))
        assert again == kept
        assert cluster.view.by_name(Service, "gone") is None
        await deploy(cluster, spec(3, "new"))
        await until(cluster, runs(7))
        assert cluster.status().state_dir == str(tmp_path / "state")


async def test_a_resumed_cluster_has_no_failed_tasks_and_has_used_no_restart_attempt(executor, tmp_path) -> None:
    config = EmbeddedConfig(workers=1, executor=executor, state_dir=tmp_path / "state")
    web, policy = spec(1), RestartPolicy(condition=RestartCondition.ON_FAILURE, delay=seconds(0), max_attempts=1)
    async with EmbeddedCluster(config) as cluster:
        await deploy(cluster, replace(web, task=replace(web.task, restart=policy)))
        await until(cluster, runs(1))
        tasks = cluster.view.tasks()
    for _ in range(2):
        async with EmbeddedCluster(config) as cluster:
            await until(cluster, runs_other_than(tasks))
            tasks = cluster.view.tasks()
        assert {task.status.message for task in tasks} == {"started", "stopped with its daemon"}
        assert {task.status.state for task in tasks} == {TaskState.RUNNING, TaskState.SHUTDOWN}


async def test_a_state_directory_in_use_is_named_with_the_process(tmp_path: Path) -> None:
    config = EmbeddedConfig(workers=1, executor="sim", state_dir=tmp_path / "state")
    async with EmbeddedCluster(config):
        with pytest.raises(StateError) as refusal:
            async with EmbeddedCluster(config):
                raise AssertionError("the second one is entered")
        assert str(refusal.value) == f"{tmp_path}/state/nodes/manager is in use by process {os.getpid()}"
    async with EmbeddedCluster(config):
        pass


@pytest.mark.parametrize("place", ["state", "state/nodes", "state/nodes/manager", "state/nodes/w1"])
async def test_a_file_where_a_directory_is_wanted(tmp_path: Path, place: str) -> None:
    file = tmp_path / place
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("in the way")
    with pytest.raises(StateError) as refusal:
        async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="sim", state_dir=tmp_path / "state")):
            raise AssertionError("it is entered")
    assert f"{file} is not a directory" in str(refusal.value)


async def test_a_damaged_file_of_a_worker_is_named(tmp_path: Path) -> None:
    config = EmbeddedConfig(workers=2, executor="sim", state_dir=tmp_path / "state")
    async with EmbeddedCluster(config):
        pass
    file = tmp_path / "state/nodes/w2/worker/tasks.db"
    file.write_bytes(b"this is no database" * 400)
    with pytest.raises(StateError, match=str(file)):
        async with EmbeddedCluster(config):
            raise AssertionError("it is entered")


# Invalid configurations


async def test_a_socket_path_that_is_too_long(tmp_path: Path, temporary: Path) -> None:
    path = tmp_path / ("x" * 120)
    with pytest.raises(StateError, match="wanted: at most 107") as refusal:
        async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="process", socket=path)):
            raise AssertionError("it is entered")
    assert str(path) in str(refusal.value)
    assert entries(temporary) == []
    assert children() == set()


async def test_a_socket_that_another_cluster_serves(tmp_path: Path) -> None:
    path = tmp_path / "s.sock"
    config = EmbeddedConfig(workers=1, executor="sim", socket=path)
    async with EmbeddedCluster(config):
        with pytest.raises(StateError, match="another server answers there"):
            async with EmbeddedCluster(config):
                raise AssertionError("the second one is entered")
        async with Client(path) as client:
            assert len(await client.list_nodes()) == 1


async def test_no_engine_for_docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    with pytest.raises(ExecutorError, match="executor docker: no Engine answers at") as refusal:
        async with EmbeddedCluster(EmbeddedConfig(executor="docker")):
            raise AssertionError("it is entered")
    assert "none.sock" in str(refusal.value)
    async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="auto")) as cluster:
        assert cluster.executor == "sim"


async def test_unknown_names() -> None:
    with pytest.raises(UnknownPlugin, match="sprad"):
        EmbeddedCluster(EmbeddedConfig(strategy="sprad"))
    with pytest.raises(InvalidSpec, match="executor 'podman': wanted one of auto, docker, process, sim"):
        async with EmbeddedCluster(EmbeddedConfig(executor="podman")):
            raise AssertionError("it is entered")


# Failures


async def broken(cluster: EmbeddedCluster) -> list[BaseException]:
    """Return the error that ends the cluster."""

    async def body() -> None:
        async with asyncio.timeout(PATIENCE_SECONDS), cluster:
            await deploy(cluster, spec(2))
            await asyncio.Event().wait()

    with pytest.raises(Exception) as failure:
        await body()
    found: list[BaseException] = []
    queue: list[BaseException] = [failure.value]
    while queue:
        error = queue.pop()
        if isinstance(error, BaseExceptionGroup):
            queue += error.exceptions
        else:
            found.append(error)
    return found


def failing(original: Callable[..., Any], when: Callable[[Any], bool]) -> Callable[..., Any]:
    """Return a `step` that raises for such an event."""

    def step(self: Any, event: Any, now: Any) -> Any:
        if when(event):
            raise ZeroDivisionError("made for this test")
        return original(self, event, now)

    return step


@pytest.mark.parametrize(
    ("part", "when"),
    [
        (Agent, lambda event: isinstance(event, TimerFired)),
        (Agent, lambda event: isinstance(event, Received)),
        (Agent, lambda event: type(event).__name__ == "Executed"),
        (Dispatcher, lambda event: isinstance(event, TimerFired)),
        (Dispatcher, lambda event: isinstance(event, Received) and type(event.message).__name__ == "HeartbeatRequest"),
    ],
    ids=["agent-timer", "agent-message", "agent-executor", "manager-timer", "manager-message"],
)
async def test_a_component_that_fails_ends_the_cluster_with_its_error(
    executor: str, part: type[Any], when: Callable[[Any], bool], monkeypatch: pytest.MonkeyPatch, temporary: Path
) -> None:
    """The cluster must not continue with only a line in the log."""
    cluster = EmbeddedCluster(EmbeddedConfig(workers=2, executor=executor))
    monkeypatch.setattr(part, "step", failing(part.step, when))
    errors = await broken(cluster)
    assert "made for this test" in {str(error) for error in errors}
    assert children() == set()
    assert entries(temporary) == []


@pytest.mark.long
async def test_the_first_error_ends_the_cluster_even_if_a_later_event_reports_it(monkeypatch) -> None:
    async def fail_unnoticed() -> None:
        async with (
            asyncio.timeout(PATIENCE_SECONDS),
            EmbeddedCluster(EmbeddedConfig(workers=1, executor="sim")) as cluster,
        ):
            monkeypatch.setattr(Agent, "step", failing(Agent.step, lambda _: True))
            with pytest.raises(ZeroDivisionError):
                cluster.daemons["w1"].member.worker._agent.post(TimerFired("first"))
            await deploy(cluster, spec(1))
            await asyncio.Event().wait()

    with pytest.raises(Exception) as failure:
        await fail_unnoticed()
    assert ExceptionGroup("", [failure.value]).subgroup(ZeroDivisionError), failure.value


async def test_the_first_failure_is_raised() -> None:
    signal = FailureSignal()

    def fail(text: str) -> None:
        raise ValueError(text)

    ring = signal.guard(fail)
    ring("first")
    ring("second")
    with pytest.raises(ValueError, match="first"):
        await signal.wait()


async def test_a_failure_signal_without_a_failure_raises_nothing() -> None:
    signal = FailureSignal()
    calls: list[str] = []
    signal.guard(calls.append)("fine")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(signal.wait(), 0.01)
    assert calls == ["fine"]


# Networks


def on(network: str, replicas: int = 2) -> ServiceSpec:
    """Return a service whose tasks are on that network."""
    held = spec(replicas)
    return replace(held, task=replace(held.task, networks=(NetworkAttachmentConfig(target=network),)))


async def test_tasks_run_on_an_overlay_with_addresses_of_their_own() -> None:
    """Simulated nodes have every driver. The service, its tasks and their nodes each get an attachment."""
    async with EmbeddedCluster(EmbeddedConfig(workers=2, executor="sim")) as cluster:
        network = await cluster.mutate(
            lambda view, ids, _: create_network(view, NetworkSpec(annotations=Annotations("back")), ids)
        )
        await deploy(cluster, on("back"))
        await until(cluster, runs(2, "w1", "w2"))
        await until(cluster, lambda cluster: all(node.attachments for node in cluster.view.nodes()))
        view = cluster.view
        [service] = view.services()
        assert service.endpoint is not None
        found = [vip.addr for vip in service.endpoint.virtual_ips]
        found += [each.addresses[0] for task in view.tasks() for each in task.networks]
        found += [each.addresses[0] for node in view.nodes() for each in node.attachments]
        assert sorted(found) == [f"10.0.0.{number}/24" for number in range(2, 7)]
        assert len(view.cluster().network_bootstrap_keys) == 6  # type: ignore[union-attr]  # it was founded
        with pytest.raises(Precondition, match="is in use by the following service"):
            await cluster.mutate(lambda view, *_: remove_network(view, network.id))


async def test_processes_run_though_their_service_is_on_a_network() -> None:
    """They have only the network of their machine. So a stack for Docker runs, too."""
    async with EmbeddedCluster(EmbeddedConfig(workers=1, executor="process")) as cluster:
        await cluster.mutate(
            lambda view, ids, _: create_network(view, NetworkSpec(annotations=Annotations("back")), ids)
        )
        await deploy(cluster, on("back", 1))
        await until(cluster, runs(1))


async def test_a_disk_that_was_full_stops_the_cluster_for_a_while(tmp_path: Path) -> None:
    """The manager starts again, and subscribers get its commits."""
    config = EmbeddedConfig(workers=2, executor="sim", state_dir=tmp_path / "state")
    async with asyncio.timeout(PATIENCE_SECONDS), EmbeddedCluster(config) as cluster:
        committed: list[int] = []
        cluster.watch(None, lambda event: committed.append(event.view.version))
        [failed] = cluster.managers
        failed.replica._on_disk_result(OSError("no space left on device"))
        while failed in cluster.managers or not cluster.has_leader:  # noqa: ASYNC110  # no commit tells it
            await asyncio.sleep(0.01)
        # Replicas would all go to the worker that is back first.
        await deploy(cluster, replace(spec(), replicated=None, global_=GlobalService()))
        await until(
            cluster, lambda cluster: len(running_by_node(cluster.view).get("web", ())) == 2, "both nodes run it"
        )
        assert committed[-1] == cluster.view.version
