"""A server that lingers removes only its own sockets."""

import shutil

from swarmlab.edges.scratch import scratch_directory
from swarmlab.own_cluster.docker_api.socket_handover import SocketHandover, bind_unix


async def test_the_sockets_in_a_replaced_state_directory_stay():
    with scratch_directory() as folder, bind_unix(path := folder / "state/docker.sock") as first:
        earlier = SocketHandover(first)
        shutil.rmtree(path.parent)
        with bind_unix(path) as second:
            later = SocketHandover(second)
            await earlier.wait(0)
            assert sorted(one.name for one in path.parent.iterdir()) == ["docker.next", "docker.sock"]
            await later.wait(0)
            assert not list(path.parent.iterdir())
