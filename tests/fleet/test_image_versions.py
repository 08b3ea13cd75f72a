"""All replicas run the deployed version, while its tag changes in a real registry."""

import json
from contextlib import contextmanager

import pytest
from interop.hosts import engine_programs

from fleet.earlier_release import unpack_release
from fleet.test_container_upgrade import DOCKERD, stop_and_upgrade
from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until

MISSING = missing_for_engines("nft", "docker-registry")
pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(MISSING), reason=f"needs {MISSING}"), pytest.mark.timeout(900)]

NODES = ("n1", "n2")
REGISTRY = "127.0.0.1:5000"
IMAGE = f"{REGISTRY}/app:latest"
STACK = f"""
services:
  web: {{image: "{IMAGE}", command: [sleep, "9999"], stop_grace_period: 0s, deploy: {{replicas: 2}}}}
"""


@pytest.fixture
def hosts(tmp_path):
    (tmp_path / "dockerd").write_text(DOCKERD)
    (tmp_path / "dockerd").chmod(0o755)
    with EngineHosts(*NODES, programs=(tmp_path, *engine_programs())) as found:
        found.start_engines(*NODES)
        yield found


@contextmanager
def serve_registry(hosts, folder):
    """Serve the same images on the loopback of each host, where an Engine needs no certificate."""
    storage = {"filesystem": {"rootdirectory": str(folder / "images")}}
    (config := folder / "registry.yml").write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )
    servers = [host.start("docker-registry", "serve", str(config), log="registry.log") for host in hosts]
    for host in hosts:
        wait_until(
            lambda host=host: host.run("busybox", "wget", "-Y", "off", "-qO-", f"http://{REGISTRY}/v2/"), "it answers"
        )
    yield
    for server in servers:
        server.kill()
        server.wait()


def push(host, version):
    host.import_busybox(IMAGE, f"ENV VERSION={version}")
    host.docker("push", IMAGE)


def pulling_cluster(hosts, version=None):
    cluster = NodeCluster(hosts, 1, ("--strategy", "rebalance"), version=version)
    for name in NODES:
        cluster[name].env = {"SWARMLAB_PULL": "missing"}
    return cluster


def read_versions(cluster, service, replicas):
    return {cluster.exec(task, "sh", "-c", "echo $VERSION") for task in cluster.wait_tasks(service, replicas)}


def test_a_move_a_scaling_and_a_failover_keep_the_version(hosts, tmp_path):
    cluster = pulling_cluster(hosts)
    cluster.create()

    def wait_hosts(*names):
        wait_until(lambda: tuple(task.host for task in cluster.tasks("web")) == names, f"web runs on {names}", 240)

    with serve_registry(hosts, tmp_path):
        push(hosts["n2"], 1)
        push(hosts["n1"], 2)
        cluster.cli("node", "update", "--availability", "drain", "n2")
        cluster.cli("service", "create", "--name=web", "--replicas=2", "--stop-grace-period=0s", IMAGE, "sleep", "9999")
        wait_hosts("n1", "n1")
        push(hosts["n1"], 3)
        cluster.cli("node", "update", "--availability", "active", "n2")
        wait_hosts("n1", "n2")
        assert read_versions(cluster, "web", 2) == {"2"}
        cluster.cli("service", "scale", "web=4")
        assert read_versions(cluster, "web", 4) == {"2"}
        cluster.power_off("n2")
        wait_hosts(*["n1"] * 4)
        assert read_versions(cluster, "web", 4) == {"2"}


def test_an_unchanged_stack_of_0_5_0_keeps_its_tasks(hosts, tmp_path):
    (stack := tmp_path / "s.yml").write_text(STACK)
    release = unpack_release("93b44606", tmp_path)
    earlier, cluster = pulling_cluster(hosts, release), pulling_cluster(hosts)
    earlier.create()
    deploy = ("stack", "deploy", "--wait", "--timeout", "2m", "-c", str(stack), "s")

    def check_unchanged(tasks):
        cluster.cli("plan", "deploy", str(stack))  # Its exit code is 0 only if nothing would change.
        assert cluster.cli(*deploy) == "Unchanged service s_web"
        assert cluster.tasks("s_web") == tasks

    with serve_registry(hosts, tmp_path):
        push(hosts["n1"], 1)
        env = {"PYTHONPATH": str(release), "PYTHONSAFEPATH": "1", "SWARMLAB_SOCKET": str(earlier["n1"].socket)}
        hosts["n1"].run(*earlier["n1"].program, *deploy, env=env, seconds=180)
        assert "@sha256" not in earlier.cli("service", "inspect", "s_web")
        before = earlier.wait_tasks("s_web", 2)
        stop_and_upgrade(earlier, cluster)
        check_unchanged(before)
        push(hosts["n1"], 2)
        check_unchanged(before)
    check_unchanged(before)

    # Once it has a digest, a deployment follows the tag.
    with serve_registry(hosts, tmp_path):
        cluster.cli("service", "update", "--wait", "--timeout", "2m", "--image", IMAGE, "s_web")
        assert read_versions(cluster, "s_web", 2) == {"2"}
        check_unchanged(cluster.tasks("s_web"))
        push(hosts["n1"], 3)
        with pytest.raises(RuntimeError, match="ended with 1:"):
            cluster.cli("plan", "deploy", str(stack))
        assert cluster.cli(*deploy) == "Updated service s_web"
        assert read_versions(cluster, "s_web", 2) == {"3"}
    last = cluster.tasks("s_web")
    with pytest.raises(RuntimeError, match="nothing was changed: no digest for"):
        cluster.cli(*deploy)
    with pytest.raises(RuntimeError, match="service s_web was not changed: no digest for"):
        cluster.docker("stack", "deploy", "-c", str(stack), "s")
    assert cluster.cli(*deploy, "--resolve-image", "changed") == "Unchanged service s_web"
    assert cluster.tasks("s_web") == last
