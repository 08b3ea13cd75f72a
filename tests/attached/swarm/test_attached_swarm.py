"""Attached to a swarm whose managers are swarmlab's own; for moves, to a model of stock ones."""

# Some cases use OR-Tools.

import copy
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from attached.swarm.fake_engine import model_engine
from attached.swarm.swarmkit_model import PINNED, ImageModel, SwarmKitModel
from msgspec.structs import replace
from support.waiting import until

from swarmlab import api
from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig, SwarmConnection, attached_swarm
from swarmlab.edges.docker import Engine
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.scheduling.rebalancer.state import resume, state_changes

BROKEN = """
from swarmlab.plugin import Strategy


class Broken(Strategy):
    name = "broken"

    def rebalance(self, view, trigger):
        return 1 / 0
"""


def web(replicas: int) -> api.ServiceSpec:
    """Return a service as the `docker` command creates it."""
    container = api.ContainerSpec(image="any", command=("sleep", "1000"))
    restart = api.RestartPolicy(condition=api.RestartCondition.ANY, delay=api.seconds(0.1))
    return api.ServiceSpec(
        annotations=api.Annotations(name="web"),
        task=api.TaskSpec(container=container, placement=api.Placement(), restart=restart),
        replicated=api.ReplicatedService(replicas=replicas),
    )


class SwarmWithWorkers:
    """A swarm with three simulated workers."""

    def __init__(self, cluster: EmbeddedCluster, client: Client, folder: Path) -> None:
        self.cluster = cluster
        self.client = client
        self.folder = folder

    @asynccontextmanager
    async def attach(self, **settings: object) -> AsyncIterator[Client]:
        """Attach to it, and yield a client of the control socket."""
        assert self.cluster.docker_api is not None
        config = SwarmConfig(socket=self.folder / "attached.sock", **settings)
        connection = SwarmConnection(Engine(self.cluster.docker_api.address))
        async with AttachedSwarm(config, connection), Client(config.socket) as client:
            yield client

    async def tasks(self, client: Client | None = None) -> dict[api.TaskId, api.NodeId]:
        """Return {running task: its node}, as this client sees it."""
        found = await (client or self.client).list_tasks()
        running = api.TaskState.RUNNING
        return {one.id: one.node_id for one in found if one.status.state == one.desired_state == running}

    async def until_spread(self, *wanted: int) -> None:
        """Wait until the nodes run these numbers of tasks."""
        await until(lambda: self._is_spread(sorted(wanted)), pause=0.05)

    async def _is_spread(self, wanted: list[int]) -> bool:
        return sorted(Counter((await self.tasks()).values()).values()) == wanted

    async def all_ready(self) -> bool:
        """Return whether no worker is down."""
        return all(node.status.state == api.NodeState.READY for node in await self.client.list_nodes())


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[SwarmWithWorkers]:
    """A swarm with six tasks, two on each worker."""
    socket = tmp_path / "run" / "s.sock"
    # A worker is down after three heartbeats. On a busy machine, shorter ones fail by themselves, and tasks move.
    config = EmbeddedConfig(executor="sim", workers=3, socket=socket, seed=1, heartbeat=api.seconds(1))
    async with EmbeddedCluster(config) as cluster, Client(config.socket) as client:
        found = SwarmWithWorkers(cluster, client, tmp_path / "run")
        await until(found.all_ready, pause=0.05)
        await client.create_service(web(6))
        await found.until_spread(2, 2, 2)
        yield found


@asynccontextmanager
async def attach_to(swarm: SwarmKitModel, folder: Path, **settings: object) -> AsyncIterator[Client]:
    """Attach to the model, and yield a client of the control socket."""
    async with model_engine(folder, swarm) as address:
        config = SwarmConfig(socket=folder / "attached.sock", docker=address, **settings)
        async with AttachedSwarm(config), Client(config.socket) as client:
            yield client


def uneven_swarm() -> SwarmKitModel:
    """Return a swarm with 2, 1 and no tasks of web."""
    swarm = SwarmKitModel("w1", "w2", "w3")
    web = swarm.create("web", 2, 1, 0, ContainerSpec={"Image": PINNED})
    swarm.services[web]["Spec"]["UpdateConfig"] = {"Monitor": api.seconds(0.1)}
    return swarm


async def test_a_returned_node_gets_tasks_on_request(tmp_path: Path) -> None:
    """The moved task has no labels of swarmlab, and `explain` knows its move all the same."""
    swarm = uneven_swarm()
    spec = swarm.services["web"]["Spec"]
    async with attach_to(swarm, tmp_path) as client:
        plan = await client.rebalance_plan(api.RebalanceOrder())
        started = await client.rebalance_apply(api.RebalanceOrder(check_index=plan.check_index))
        assert (started.number, started.notes) == (1, plan.notes)
        await until(lambda: _has_ended(client), pause=0.05)
        [result] = (await client.rebalance_status()).plans[0].results
        assert (await client.explain(result.new_task)).summary == "moved to w3: w1 has 2 tasks of web, w3 has 0"
        assert [task.annotations.labels for task in await client.list_tasks()] == [{}] * 4
    assert (swarm.spread("web"), swarm.services["web"]["Spec"], swarm.marked) == ((1, 1, 1), spec, {})


async def test_a_request_moves_no_task_whose_image_cannot_be_read_unless_allowed(tmp_path: Path) -> None:
    swarm = uneven_swarm()
    image = swarm.services["web"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    swarm.images[image] = ImageModel(is_on_manager=False)
    async with attach_to(swarm, tmp_path) as client:
        assert (await client.rebalance_status()).unknown_images == ("web",)
        plan = await client.rebalance_apply(api.RebalanceOrder())
        assert not plan.moves
        assert any("--allow unknown-image" in kept.reason for kept in plan.kept)
        allowed = await client.rebalance_plan(api.RebalanceOrder(allow=("unknown-image",)))
        assert len(allowed.moves) == 1
        assert any("that data is lost" in note for note in allowed.notes)


async def test_a_returned_node_gets_tasks_by_itself(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The next process has the plans and the settings, but not those that were flags of this one."""
    swarm, state = uneven_swarm(), tmp_path / "state"
    swarm.down.add("w3")
    caplog.set_level("INFO", "swarmlab")
    async with attach_to(swarm, tmp_path, auto=True, state_dir=state, settings={"allow": "one-replica"}) as client:
        await client.rebalance_configure({"cooldown": "1h"})
        swarm.down.clear()
        await until(lambda: _has_ended(client), pause=0.05)
    assert "mover moved service_name=web from_name=w1 to_name=w3" in caplog.text
    async with attach_to(swarm, tmp_path, state_dir=state) as client:
        status = await client.rebalance_status()
        assert (status.mode, status.settings["allow"], status.settings["cooldown"]) == ("plan", "", "1h")
        assert [(plan.trigger, plan.moved) for plan in status.plans] == [("return", 1)]


async def test_a_node_that_is_lost_during_a_move_halts_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its tasks are read before the next regular reading of the nodes."""
    monkeypatch.setitem(attached_swarm._PERIODS, api.Node, 3600)
    swarm = uneven_swarm()
    swarm.hanging.add("w3")

    async def is_starting() -> bool:
        return any(task.node_id == "w3" for task in await client.list_tasks())

    async def is_over() -> bool:
        return (await client.rebalance_status()).plans[0].state != "under way"

    async with attach_to(swarm, tmp_path) as client:
        await client.rebalance_apply(api.RebalanceOrder())
        await until(is_starting, pause=0.05)
        swarm.cut_power("w2")
        swarm.hanging.clear()
        await until(is_over, pause=0.05)
        assert (await client.rebalance_status()).halted == ""


async def test_a_deployment_between_two_requests_of_a_reading_halts_nothing(tmp_path: Path) -> None:
    """The service is read before it, and the stopped tasks after it."""
    swarm = SwarmKitModel("w1", "w2", "w3")
    service = swarm.services[swarm.create("web", 2, 2, 0)]
    deployed = copy.deepcopy(service["Spec"]) | {"UpdateConfig": {"Parallelism": 0}}
    deployed["TaskTemplate"]["ContainerSpec"]["Env"] = ["VERSION=next"]
    swarm.hanging.add("w3")

    class DeployingEngine(Engine):
        async def request(self, method, path, *rest, **options):
            answer = await super().request(method, path, *rest, **options)
            if path == "/services/web" and swarm.hanging and swarm.read_on("w3")[1]:
                swarm.hanging.clear()
                swarm.write("web", service["Version"]["Index"], deployed)
            return answer

    async def is_over() -> bool:
        return not swarm.hanging and not attached.core.is_moving

    config = SwarmConfig(socket=tmp_path / "control.sock")
    async with (
        model_engine(tmp_path, swarm) as address,
        AttachedSwarm(config, SwarmConnection(DeployingEngine(address))) as attached,
    ):
        attached.core.rebalance_apply(api.RebalanceOrder(allow=("unpinned-image",)))
        await until(is_over, pause=0.05)
        assert attached.core.rebalance_status().halted == ""


async def _has_ended(client: Client) -> bool:
    return [plan.state for plan in (await client.rebalance_status()).plans] == ["done"]


async def test_dockers_objects_cannot_be_changed(swarm: SwarmWithWorkers) -> None:
    async with swarm.attach() as client:
        with pytest.raises(api.Precondition, match="start 'swarmlab attach' first"):
            await client.rebalance_pause("holidays")
    async with swarm.attach(state_dir=swarm.folder / "state") as client:
        with pytest.raises(api.Precondition, match="with the 'docker' command"):
            await client.remove_service((await client.list_services())[0].id)
        await client.rebalance_pause("holidays")
        assert (await client.rebalance_status()).paused == "holidays"
        await client.hold_pause("a")
    async with swarm.attach(state_dir=swarm.folder / "state") as client:
        assert (await client.rebalance_status()).holders == ("a",)
        await client.release_pause("a")
        assert (await client.rebalance_status()).paused == "holidays"


async def test_a_strategy_that_keeps_failing_has_no_empty_plan(swarm: SwarmWithWorkers) -> None:
    """Its circuit breaker opens after a few faults."""
    file = swarm.folder / "broken.py"
    file.write_text(BROKEN)
    async with swarm.attach(strategy=f"{file}:Broken") as client:
        errors = []
        for _ in range(FaultPolicy().faults + 1):
            with pytest.raises(api.SwarmlabError, match="ZeroDivisionError") as error:
                await client.rebalance_plan(api.RebalanceOrder())
            errors.append(str(error.value))
    assert errors[-1].startswith("strategy broken is suspended after errors: ")


async def test_strategies_decide_about_the_tasks_that_others_place(swarm: SwarmWithWorkers) -> None:
    async with swarm.attach(shadow=("binpack",)) as client:
        [service] = await swarm.client.list_services()
        await until(lambda: _is_shadowing(client), pause=0.05)
        await swarm.client.update_service(service.id, service.meta.version.index, web(9))
        await until(lambda: _has_compared(client, 3), pause=0.05)
        new = max(await client.list_tasks(), key=lambda task: task.slot)
        explanation = await client.explain(new.id)
        assert "which the swarm's own managers chose; strategy rebalance would have chosen" in explanation.summary


async def _is_shadowing(client: Client) -> bool:
    return bool(await client.shadows())


async def _has_compared(client: Client, tasks: int) -> bool:
    return [one.tasks for one in await client.shadows()] == [tasks]


async def test_attach_keeps_the_halt_of_a_single_command_until_it_is_resumed(tmp_path: Path) -> None:
    config = SwarmConfig(socket=tmp_path / "control.sock", failures_dir=tmp_path / "run")
    async with model_engine(tmp_path, SwarmKitModel("a", "b")) as address:
        command = replace(config, docker=address)
        async with AttachedSwarm(command) as swarm:
            swarm.core.store.commit(state_changes(swarm.core.view, lambda state: replace(state, halted="a stop")))
        async with AttachedSwarm(replace(command, state_dir=tmp_path / "state", auto=True)) as swarm:
            assert swarm.core.rebalance_status().halted == "a stop"
            swarm.core.store.commit(resume(swarm.core.view)[0])
        async with AttachedSwarm(command) as swarm:
            assert swarm.core.rebalance_status().halted == ""
