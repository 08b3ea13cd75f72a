"""A restarted daemon keeps the published ports of those services open whose processes ended with the last one."""

from msgspec.structs import replace
from own_cluster.daemon.swarm_harness import SwarmHarness, a_service

from swarmlab.api import ContainerSpec


async def test_the_relay_gets_the_services_that_were_running(tmp_path):
    async with SwarmHarness(tmp_path, executor="process") as swarm:
        await swarm.init("m1")
        web, container = a_service(1), ContainerSpec(image="any", command=("sleep", "600"))
        async with swarm.client("m1") as client:
            service = await client.create_service(replace(web, task=replace(web.task, container=container)))
            await client.create_service(a_service(0, "idle"))
        await swarm.until(lambda: swarm.running("m1"), "the task runs")
        await swarm.stop("m1")
        daemon = await swarm.start("m1")
        await swarm.until(lambda: daemon.relay._interrupted == {service.id}, "the relay has the stored tasks")
