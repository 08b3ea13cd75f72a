"""Services of the docker command, a stack file, docker-py and Ansible, which swarmlab moves or refuses to move."""

import asyncio
import json
import sys
from collections.abc import Iterable
from contextlib import closing

from docker import DockerClient
from docker.types import ServiceMode
from docker_clients.client_packages import install_ansible
from interop.hosts import until
from interop.stock_image import REPOSITORY
from interop.stock_stage import Stage, attached
from interop.stock_swarm import IMAGE, QUICK

from swarmlab import api
from swarmlab.attached.swarm import connect_swarm

#: What each client creates: four times `sleep 1000`.
REPLICAS, COMMAND = 4, ("sleep", "1000")
STACK = f"""
version: "3.8"
services:
  stack: {{image: {IMAGE}, command: {json.dumps(COMMAND)}, stop_grace_period: 1s, deploy: {{replicas: {REPLICAS}}}}}
"""
CONSTRAINTS = ["node.role==worker"]
#: Where pytest keeps what the tests of `docker_clients` install.
CACHE = REPOSITORY / ".pytest_cache" / "d" / "docker_clients"


class ServiceClients:
    """Each client says twice what it wants: first it creates services, then it changes nothing."""

    def __init__(self, stage: Stage, docker: DockerClient) -> None:
        self.stage = stage
        self.docker = docker
        CACHE.mkdir(parents=True, exist_ok=True)
        self._ansible = install_ansible(CACHE)

    def deploy_stack(self) -> None:
        """Deploy a stack with one service."""
        file = self.stage.swarm.manager.home / "clients.yml"
        file.write_text(STACK)
        self.stage.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "by")

    def run_ansible(self, name: str, **more: object) -> str:
        """Return `CHANGED` or `SUCCESS`."""
        wanted = {
            "name": name, "image": IMAGE, "resolve_image": False, "command": COMMAND, "replicas": REPLICAS,
            "stop_grace_period": "1s", "docker_host": self.stage.swarm.docker_host, **more,
        }  # fmt: skip
        module = ("-m", "community.docker.docker_swarm_service", "-a", json.dumps(wanted))
        where = ("localhost", "-i", "localhost,", "-c", "local", "-e", f"ansible_python_interpreter={sys.executable}")
        output = self.stage.swarm.manager.run(
            sys.executable, "-m", "ansible", "adhoc", "--one-line", *where, *module, env=self._ansible
        )
        return output.partition("|")[2].split()[0]

    def run_docker_py(self, name: str, **more: object) -> None:
        """Create the service, or update it with the same arguments."""
        mode = ServiceMode("replicated", REPLICAS)
        wanted = {"command": list(COMMAND), "name": name, "mode": mode, "stop_grace_period": 10**9, **more}
        found = self.docker.services.list(filters={"name": name})
        if same := [service for service in found if service.name == name]:
            same[0].update(image=IMAGE, **wanted)
        else:
            self.docker.services.create(IMAGE, **wanted)


async def _write_back(docker_host: str, services: Iterable[str]) -> None:
    """Read services and write them unchanged, as a move does it with its changes."""
    connection = await connect_swarm(docker_host)
    for service in services:
        read, _ = await connection.read_service(api.ServiceId(service))
        assert read.data is not None, read.error
        written = await connection.write_service(read.service, read.data["Version"]["Index"], read.data["Spec"])
        assert not written.error, written.error
    await connection.close()


def services_of_all_clients(stage: Stage) -> None:
    """Whatever created a service: a write that changes nothing restarts nothing, and no manager crashes."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("services of the docker command, a stack file, docker-py and Ansible")
    with closing(DockerClient(base_url=swarm.docker_host)) as docker:
        clients = ServiceClients(stage, docker)

        def say_all() -> set[str]:
            """Let all clients say what they want. Return the answers of Ansible."""
            clients.deploy_stack()
            clients.run_docker_py("by_python_with_constraint", constraints=CONSTRAINTS)
            placement = {"constraints": CONSTRAINTS}
            answers = clients.run_ansible("by_ansible"), clients.run_ansible("by_ansible_with", placement=placement)
            return set(answers)

        with stage.third_worker_drained():
            words = ("--name", "by_command", "--replicas", str(REPLICAS), *QUICK, IMAGE, *COMMAND)
            stage.docker("service", "create", *words)
            clients.run_docker_py("by_python")
            assert say_all() == {"CHANGED"}
            # The first update of docker-py adds default values, and so restarts all tasks.
            clients.run_docker_py("by_python_with_constraint", constraints=CONSTRAINTS)
            until(
                lambda: stage.read("by_python_with_constraint")["UpdateStatus"]["State"] == "completed",
                what="the update of docker-py ends",
            )
            ids = {service.name: service.id for service in docker.services.list()}
            for name in ids:
                swarm.wait_spread(name, 2, 2, 0)

        def check_nothing_restarts(what: str, before: dict[str, dict[str, str]]) -> None:
            """Check that the tasks are the same after SwarmKit has handled all writes."""
            stage.docker("service", "create", "--name", "later", *QUICK, IMAGE, *COMMAND)
            until(lambda: sum(swarm.spread("later")) == 1, what="a later service runs")
            steps.checked({name: swarm.placement(name) for name in ids} == before, f"{what}: nothing restarts")
            swarm.docker("service", "rm", "later")

        before, specs = {name: swarm.placement(name) for name in ids}, {name: stage.spec(name) for name in ids}
        # Without constraints, docker-py and Ansible send no Placement.
        refused = {name for name, spec in specs.items() if "Placement" not in spec["TaskTemplate"]}
        steps.checked(refused == {"by_python", "by_ansible"}, "two services have no Placement")
        asyncio.run(_write_back(swarm.docker_host, [ids[name] for name in sorted(ids.keys() - refused)]))
        check_nothing_restarts("read and written back", before)
        with attached(swarm.manager, "clients", "--auto") as swarmlab:
            for name in sorted(ids.keys() - refused):
                until(lambda name=name: swarm.spread(name)[2] > 0, what=f"{name} has a task there")
            until(lambda: "no plan" in swarmlab("rebalance", "status"), what="all moves end")
            plan = steps.shown("swarmlab rebalance plan", swarmlab("rebalance", "plan"))
            steps.checked(f"{', '.join(sorted(refused))}: its spec has no Placement" in plan, "these two are refused")
        steps.checked(all(swarm.placement(name) == before[name] for name in refused), "its tasks stay")
        steps.checked({name: stage.spec(name) for name in ids} == specs, "all specs are as before")
        before = {name: swarm.placement(name) for name in ids}
        steps.checked(say_all() == {"SUCCESS"}, "Ansible finds nothing to change")
        check_nothing_restarts("each client says again what it wants", before)
        swarm.manager.stop_engine()
        swarm.manager.start_engine()
        until(lambda: {name: stage.spec(name) for name in ids} == specs, what="the manager starts again")
        swarm.docker("service", "rm", *ids)
