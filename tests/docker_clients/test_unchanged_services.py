"""A service that one client has created keeps its tasks when another one scales, labels or redeploys it."""

import contextlib
import itertools
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import docker
import pytest
import yaml
from docker.types import (
    ConfigReference,
    DNSConfig,
    EndpointSpec,
    Healthcheck,
    Resources,
    RestartPolicy,
    SecretReference,
)
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import PATIENCE_SECONDS, wait_until

from docker_clients.sites import DOCKER_COMMANDS

SECOND = 10**9


class ServiceShape(NamedTuple):
    """The same settings as flags, as keys of a stack file, and as arguments of docker-py. No list is sorted."""

    flags: str = ""
    keys: Mapping[str, Any] = {}
    arguments: Mapping[str, Any] = {}
    image: str = "alpine"
    #: {network of the stack: aliases besides the service's key}, in the order of names, as in each stack.
    networks: Mapping[str, tuple[str, ...]] = {"default": ()}


SHAPES = {
    "untagged": ServiceShape(),
    "qualified": ServiceShape(image="docker.io/library/alpine:3"),
    "registry": ServiceShape(image="registry.example.com:5000/team/app"),
    "env": ServiceShape("--env Z=1 --env A=2", {"environment": ["Z=1", "A=2"]}, {"env": ["Z=1", "A=2"]}),
    "mounts": ServiceShape(
        "--mount type=bind,src=/var,dst=/z,readonly --mount type=bind,src=/etc,dst=/z/a --mount type=tmpfs,dst=/m",
        {"volumes": ["/var:/z:ro", "/etc:/z/a", {"type": "tmpfs", "target": "/m"}]},
        {"mounts": ["/var:/z:ro", "/etc:/z/a", {"Type": "tmpfs", "Target": "/m"}]},
    ),
    "volumes": ServiceShape(
        "--mount src=logs,dst=/logs,readonly --mount src=data,dst=/data,readonly",
        {"volumes": ["logs:/logs:ro", "data:/data:ro"]},
        {"mounts": ["logs:/logs:ro", "data:/data:ro"]},
    ),
    "capabilities": ServiceShape(
        "--cap-add SYS_TIME --cap-add NET_ADMIN --cap-drop MKNOD",
        {"cap_add": ["SYS_TIME", "NET_ADMIN"], "cap_drop": ["MKNOD"]},
        {"cap_add": ["SYS_TIME", "NET_ADMIN"], "cap_drop": ["MKNOD"]},
    ),
    "ulimits": ServiceShape(
        "--ulimit nproc=99 --ulimit nofile=512",
        {"ulimits": {"nproc": 99, "nofile": 512}},
        {"ulimits": [{"Name": "nproc", "Soft": 99, "Hard": 99}, {"Name": "nofile", "Soft": 512, "Hard": 512}]},
    ),
    "resources": ServiceShape(
        "--limit-memory 64M",
        {"deploy": {"resources": {"limits": {"memory": "64M"}}}},
        {"resources": Resources(mem_limit=64 * 2**20)},
    ),
    "restart": ServiceShape(
        "--restart-condition on-failure",
        {"deploy": {"restart_policy": {"condition": "on-failure"}}},
        {"restart_policy": RestartPolicy("on-failure", delay=5 * SECOND)},
    ),
    "health": ServiceShape(
        "--health-cmd true --health-interval 1s",
        {"healthcheck": {"test": "true", "interval": "1s"}},
        {"healthcheck": Healthcheck(test="true", interval=SECOND)},
    ),
    "placement": ServiceShape(
        "--constraint node.labels.z!=1 --constraint node.labels.a!=1",
        {"deploy": {"placement": {"constraints": ["node.labels.z!=1", "node.labels.a!=1"]}}},
        {"constraints": ["node.labels.z!=1", "node.labels.a!=1"]},
    ),
    "dns": ServiceShape(
        "--dns 192.0.2.9 --dns 192.0.2.1",
        {"dns": ["192.0.2.9", "192.0.2.1"]},
        {"dns_config": DNSConfig(nameservers=["192.0.2.9", "192.0.2.1"])},
    ),
    "ports": ServiceShape(
        "--publish mode=host,target=90 --publish mode=host,target=80",
        {"ports": [{"target": port, "mode": "host"} for port in (90, 80)]},
        {"endpoint_spec": EndpointSpec(ports=[{"TargetPort": port, "PublishMode": "host"} for port in (90, 80)])},
    ),
    "networks": ServiceShape(networks={"default": ("www", "api"), "front": ("site", "home")}),
    "files": ServiceShape(
        "--secret token --secret key --config page",
        {"secrets": ["token", "key"], "configs": ["page"]},
        {"secrets": ["token", "key"], "configs": ["page"]},
    ),
}
CLIENTS = ("swarmlab", "swarmlab-stack", "docker", "docker-stack", "docker-py")


class SharedStack:
    """Services that all five clients manage. Those that know no stacks write the labels and the network of one."""

    def __init__(self, cluster: LiveCluster, python: docker.DockerClient, creator: str, shapes: list[str]) -> None:
        self._cluster, self._python = cluster, python
        self._creator, self._name = creator, "shop"
        self._shapes = {f"{self._name}_{key}": key for key in shapes}
        self._replicas = 1
        self._labels = {"com.docker.stack.namespace": self._name}
        self._marks = itertools.count()

    def create(self, networks_by_id: tuple[str, str] = ("default", "front")) -> None:
        """`docker service create` orders the networks of a service by id, and a stack by name."""
        if self._creator.endswith("-stack"):
            self._deploy(self._creator)
            return
        self._create_networks(networks_by_id)
        for name, key in self._shapes.items():
            shape, label = SHAPES[key], f"com.docker.stack.namespace={self._name}"
            networks = {f"{self._name}_{network}": [key, *aliases] for network, aliases in shape.networks.items()}
            if self._creator == "docker-py":
                attachments = [{"Target": network, "Aliases": aliases} for network, aliases in networks.items()]
                self._create_with_python(name, shape, attachments)
                continue
            flags = f"--label {label} --container-label {label} {shape.flags}"
            for network, aliases in networks.items():
                flags += f" --network name={network},alias={',alias='.join(aliases)}"
            self._run(self._creator, f"service create -d --no-resolve-image --name {name} {flags} {shape.image}")

    def _create_networks(self, names_by_id: tuple[str, str]) -> None:
        """Create two networks, again and again until their random ids have this order."""
        while True:
            first, second = (
                self._python.networks.create(f"{self._name}_{name}", driver="overlay", labels=self._labels)
                for name in names_by_id
            )
            if first.id < second.id:
                return
            first.remove()
            second.remove()

    def _create_with_python(self, name: str, shape: ServiceShape, networks: list[dict[str, Any]]) -> None:
        arguments = dict(shape.arguments)
        ulimits = arguments.pop("ulimits", None)
        if "secrets" in arguments:
            secrets, configs = self._python.secrets, self._python.configs
            arguments["secrets"] = [SecretReference(secrets.get(one).id, one) for one in arguments["secrets"]]
            arguments["configs"] = [ConfigReference(configs.get(one).id, one) for one in arguments["configs"]]
        arguments |= {"name": name, "labels": self._labels, "container_labels": self._labels, "networks": networks}
        if ulimits is None:
            self._python.services.create(shape.image, **arguments)
            return
        # Only the low-level client can send ulimits.
        container = {"Image": shape.image, "Labels": self._labels, "Ulimits": ulimits}
        task = {"ContainerSpec": container, "Networks": networks}
        self._python.api.create_service(task, name=name, labels=self._labels)

    def scale(self, client: str) -> None:
        self._replicas += 1
        if client.endswith("-stack"):
            self._deploy(client)
        elif client == "docker-py":
            for name in self._shapes:
                self._python.services.get(name).scale(self._replicas)
        else:
            self._run(client, "service scale -d " + " ".join(f"{name}={self._replicas}" for name in self._shapes))

    def label(self, client: str) -> None:
        self._labels = {**self._labels, "by": client}
        self._update(client, f"--label-add by={client}", labels=self._labels)

    def redeploy(self, client: str) -> None:
        self._update(client, "")

    def change_variable(self, client: str) -> None:
        self._update(client, f"--env-add BY={client}", env=[f"BY={client}"])

    def _update(self, client: str, flags: str, **arguments: Any) -> None:
        if client.endswith("-stack"):
            self._deploy(client, arguments.get("env", []))
            return
        for name in self._shapes:
            if client == "docker-py":
                self._python.services.get(name).update(**arguments)
            else:
                self._run(client, f"service update -d {flags} {name}")

    def _deploy(self, client: str, variables: list[str] | None = None) -> None:
        services = {}
        for key in self._shapes.values():
            keys = {"image": SHAPES[key].image, **SHAPES[key].keys}
            keys["deploy"] = {**keys.get("deploy", {}), "replicas": self._replicas, "labels": dict(self._labels)}
            networks = SHAPES[key].networks
            if networks != ServiceShape().networks:
                keys["networks"] = {name: {"aliases": list(aliases)} for name, aliases in networks.items()}
            if variables:
                keys["environment"] = variables
            services[key] = keys
        external = {"secrets": ("token", "key"), "configs": ("page",), "volumes": ("logs", "data")}
        parts = {part: {name: {"external": True} for name in names} for part, names in external.items()}
        parts["networks"] = {"front": {}}
        file = self._cluster.folder / "stack.yml"
        file.write_text(yaml.safe_dump({"version": "3.9", "services": services, **parts}))
        self._run(client.removesuffix("-stack"), f"stack deploy -d --resolve-image never -c {file} {self._name}")

    def _run(self, program: str, line: str) -> None:
        if program == "swarmlab":
            self._cluster.ok(*line.split())
            return
        words = [DOCKER_COMMANDS["docker-28"], "-H", to_docker_host(self._cluster), *line.split()]
        result = subprocess.run(words, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False)
        assert result.returncode == 0, result.stderr

    def find_replaced(self) -> list[str]:
        """Return the shapes of which a slot has had a second task, once the orchestrator has seen all requests."""
        mark = self._python.services.create("alpine", name=f"mark-{self._name}-{next(self._marks)}")
        wait_until(lambda: any(task["Status"]["State"] == "running" for task in mark.tasks()), mark.tasks, pause=0.02)
        mark.remove()
        tasks = self._python.api.tasks({"service": list(self._shapes)})
        slots = Counter((task["ServiceID"], task["Slot"]) for task in tasks)
        assert len(slots) == len(self._shapes) * self._replicas
        replaced = {service for (service, _), count in slots.items() if count > 1}
        return [self._shapes[self._python.services.get(service).name] for service in sorted(replaced)]

    def wait_until_running(self) -> None:
        def count_running() -> int:
            tasks = self._python.api.tasks({"service": list(self._shapes)})
            return sum(task["Status"]["State"] == "running" for task in tasks)

        wait_until(lambda: count_running() == len(self._shapes) * self._replicas, count_running, pause=0.05)


def to_docker_host(cluster: LiveCluster) -> str:
    return f"unix://{cluster.socket.with_name('docker.sock')}"


@contextlib.contextmanager
def open_cluster() -> Iterator[tuple[LiveCluster, docker.DockerClient]]:
    with (
        tempfile.TemporaryDirectory(prefix="sl-") as folder,
        live_cluster(Path(folder), "--executor", "sim", "--workers", "2", "--metrics", "off") as cluster,
        contextlib.closing(docker.DockerClient(base_url=to_docker_host(cluster))) as python,
    ):
        for name in ("token", "key"):
            python.secrets.create(name=name, data=b"1")
        python.configs.create(name="page", data=b"1")
        yield cluster, python


def check_other_clients(creator: str, shapes: list[str], others: list[str]) -> None:
    with open_cluster() as (cluster, python):
        stack = SharedStack(cluster, python, creator, shapes)
        stack.create()
        for client in others:
            for operation in (stack.redeploy, stack.label, stack.scale):
                stack.wait_until_running()
                operation(client)
                assert stack.find_replaced() == [], f"{operation.__name__} with {client}"
        stack.redeploy(creator)
        assert stack.find_replaced() == [], f"redeploy with {creator}"
        stack.change_variable(creator)
        assert sorted(stack.find_replaced()) == sorted(shapes)


@pytest.mark.long
@pytest.mark.usefixtures("newest_docker")
def test_docker_keeps_the_tasks_of_swarmlab() -> None:
    check_other_clients("swarmlab", ["mounts"], ["docker", "docker-py"])


@pytest.mark.long
@pytest.mark.usefixtures("newest_docker")
def test_another_order_of_networks_replaces_the_tasks() -> None:
    """The order selects the network on which DNS looks for a name first."""
    with open_cluster() as (cluster, python):
        stack = SharedStack(cluster, python, "docker", ["untagged", "networks"])
        stack.create(networks_by_id=("front", "default"))
        stack.wait_until_running()
        stack.redeploy("docker-stack")
        assert stack.find_replaced() == ["networks"]


@pytest.mark.long
@pytest.mark.usefixtures("newest_docker")
@pytest.mark.parametrize("creator", CLIENTS)
def test_each_client_keeps_the_tasks_of_each_other(creator: str) -> None:
    check_other_clients(creator, list(SHAPES), [client for client in CLIENTS if client != creator])
