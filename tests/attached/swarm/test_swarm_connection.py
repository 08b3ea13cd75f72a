"""Docker Engines that cannot be attached to, and what the user can do about it."""

from pathlib import Path

import pytest
from attached.swarm.fake_engine import engine

from swarmlab import api
from swarmlab.attached.swarm import connect_swarm
from swarmlab.attached.swarm.node_marks import MarkNode, UnmarkNode


@pytest.mark.parametrize(
    ("changed", "kind", "message"),
    [
        (
            {"nodes": (503, {"message": "This node is not a swarm manager."})},
            api.Precondition,
            "manages no swarm; run the command on a manager, or name one with DOCKER_HOST",
        ),
        (
            {"nodes": (403, {"message": "Forbidden"})},
            api.Forbidden,
            "Forbidden; a proxy has to allow GET /nodes, /services and /tasks",
        ),
        (
            {"version": (200, {"ApiVersion": "1.29", "MinAPIVersion": "1.12"})},
            api.Precondition,
            "has version 1.29 of the API, wanted: 1.30 or newer",
        ),
        (
            {"version": (200, {"ApiVersion": "1.41", "Platform": {"Name": "swarmlab"}})},
            api.ExecutorError,
            "it is a swarmlab cluster",
        ),
    ],
)
async def test_an_engine_that_cannot_be_attached_to(
    tmp_path: Path, changed: dict[str, tuple[int, object]], kind: type[Exception], message: str
) -> None:
    async with engine(tmp_path, **changed) as address:
        with pytest.raises(kind, match=message):
            await connect_swarm(address)


async def test_nobody_listens(tmp_path: Path) -> None:
    with pytest.raises(api.ExecutorError, match=r"not reachable.*; start Docker, or name a manager with DOCKER_HOST"):
        await connect_swarm(f"unix://{tmp_path}/none.sock")


async def test_a_proxy_may_hide_the_settings_of_the_swarm(tmp_path: Path) -> None:
    async with engine(tmp_path, swarm=(403, {"message": "Forbidden"})) as address:
        connection = await connect_swarm(address)
        assert set(await connection.read([api.Node, api.Cluster])) == {api.Node}
        await connection.close()


async def test_a_proxy_that_only_reads_refuses_moves(tmp_path: Path) -> None:
    async with engine(tmp_path, update=(403, {"message": "Forbidden"})) as address:
        connection = await connect_swarm(address)
        written = await connection.write_service(api.ServiceId("web"), 1, {})
        assert written.error == "Forbidden; a proxy has to allow POST /nodes/ID/update and /services/ID/update"
        await connection.close()


async def test_a_proxy_may_forbid_to_pause_nodes(tmp_path: Path) -> None:
    node = {"Version": {"Index": 1}, "Spec": {"Availability": "active"}}
    async with engine(tmp_path, n1=(200, node), update=(403, {"message": "Forbidden"})) as address:
        connection = await connect_swarm(address)
        paused = await connection.mark_node(MarkNode(api.NodeId("n1"), "token"))
        assert paused.error == "Forbidden; a proxy has to allow POST /nodes/ID/update and /services/ID/update"
        assert not (await connection.unmark_node(UnmarkNode(api.NodeId("n1"), "token"))).error
        await connection.close()


async def test_specs_are_written_with_the_engines_own_version(tmp_path: Path) -> None:
    """With an older one, the Engine would drop the fields of the newer."""
    paths: list[str] = []
    async with engine(tmp_path, paths, version=(200, {"ApiVersion": "1.99"}), update=(200, {})) as address:
        connection = await connect_swarm(address)
        await connection.write_service(api.ServiceId("web"), 1, {})
        await connection.close()
    assert paths[-1] == "/v1.99/services/web/update"
