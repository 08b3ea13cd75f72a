"""Overlays where they meet what was there before: clusters of earlier releases, and a cluster in one process."""

import json
import signal
import sys

import pytest
from fleet.earlier_release import LAST_RELEASE, unpack_release
from interop.hosts import engine_programs

from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until
from swarmlab.studies.bench.ports.hosts import read_text

MISSING = missing_for_engines("nft")
pytestmark = [pytest.mark.skipif(bool(MISSING), reason=f"overlays need {MISSING}"), pytest.mark.timeout(600)]
STACK = """
services:
  web: {image: busybox, stop_grace_period: 0s, command: [httpd, -f, -h, /etc], deploy: {replicas: 2}}
  app: {image: busybox, stop_grace_period: 0s, command: [sleep, "1000"]}
"""
FETCH = ("wget", "-qO-", "http://web/hostname")


def overlay_processes(host):
    return [pid for pid in host.pids() if ".overlay.main" in read_text(host.home / f"/proc/{pid}/cmdline")]


@pytest.mark.long
def test_networks_of_a_stopped_cluster_of_0_3_keep_working_and_become_overlays(tmp_path):
    release = unpack_release("e66017d7", tmp_path)
    (stack := tmp_path / "stack.yml").write_text(STACK)
    with EngineHosts("n1", "n2", programs=engine_programs()) as hosts:
        hosts.start_engines("n1", "n2")
        earlier = NodeCluster(hosts, nodes=["n1"], version=release)
        earlier.create()
        earlier.cli("stack", "deploy", "--wait", "-c", str(stack), "s")
        [app] = earlier.tasks("s_app")
        earlier["n1"].stop()

        cluster = NodeCluster(hosts)
        cluster.start("n1", "n2")
        cluster.wait_nodes("Ready", "n1")
        cluster.join("n2")
        assert cluster.tasks("s_app") == [app]
        assert cluster.exec(app, *FETCH) in {task.container[:12] for task in cluster.tasks("s_web")}
        assert "run on one machine: s_default; it becomes an overlay if" in cluster.cli("doctor", check=False)

        cluster.cli("stack", "rm", "--wait", "s")
        cluster.cli("stack", "deploy", "--wait", "-c", str(stack), "s")
        [app], servers = cluster.tasks("s_app"), cluster.tasks("s_web")
        assert [task.host for task in servers] == ["n1", "n2"]
        assert {cluster.exec(app, *FETCH) for _ in range(25)} == {task.container[:12] for task in servers}


@pytest.mark.long
def test_an_upgrade_replaces_the_overlay_process_and_loses_no_request(tmp_path):
    (stack := tmp_path / "stack.yml").write_text(STACK)
    with EngineHosts("n1", programs=engine_programs()) as hosts:
        hosts.start_engines("n1")
        release = unpack_release(LAST_RELEASE, tmp_path)
        host, cluster = hosts["n1"], NodeCluster(hosts, version=release)
        cluster.create()
        cluster.cli("stack", "deploy", "--wait", "-c", str(stack), "s")
        [app], [first] = cluster.tasks("s_app"), overlay_processes(host)
        loop = "for _ in $(seq 9999); do [ -e /tmp/end ] && break; wget -qO /dev/null http://web/hostname || exit; done"
        client = host.start(host.tool("docker"), "exec", app.container, "sh", "-c", loop, log="client.log")
        # The files of this version are older than those of the unpacked release.
        cluster["n1"].version = None
        cluster["n1"].stop()
        cluster.start("n1")
        wait_until(lambda: len(now := overlay_processes(host)) == 1 and now != [first], "a new process is alone")
        cluster.exec(app, "touch", "/tmp/end")
        assert client.wait(60) == 0, host.tail("client.log")


@pytest.mark.long
def test_a_cluster_in_one_process_has_virtual_addresses_and_leaves_nothing(tmp_path):
    (stack := tmp_path / "s.yml").write_text(STACK)
    with EngineHosts("n1", programs=engine_programs()) as hosts:
        hosts.start_engines("n1")
        host, cluster = hosts["n1"], NodeCluster(hosts)
        host.docker("run", "--rm", "busybox", "true")  # A new Engine creates a table with its first container.
        wait_until(lambda: "linkdown" in host.run("ip", "route"), "the Engine's bridge is idle again")
        before = host.run("ip", "route"), host.run("nft", "list", "tables")
        (host.home / "state").mkdir(mode=0o700)
        flags = ("--workers", "2", "--socket", f"{host.home}/state/swarmlab.sock", "--stack", str(stack))
        process = host.start(sys.executable, "-m", "swarmlab", *flags, log="log", env={"SWARMLAB_PULL": "never"})
        wait_until(lambda: "2/2" in (rows := cluster.cli("service", "ls")) and "1/1" in rows, "the stack runs")
        [service] = json.loads(cluster.docker("service", "inspect", "s_web"))
        address = service["Endpoint"]["VirtualIPs"][0]["Addr"].removesuffix("/24")
        [app] = cluster.tasks("s_app")
        assert f"Address: {address}" in host.docker("exec", app.container, "nslookup", "web")
        answers = {host.docker("exec", app.container, "wget", "-qO-", f"http://{address}/hostname") for _ in range(25)}
        assert answers == {task.container[:12] for task in cluster.tasks("s_web")}
        assert (len(overlay_processes(host)), host.run("ip", "link", "show", "type", "vxlan")) == (1, "")
        plan = ("plan", "deploy", str(stack), "-o", "json", "--stack")
        [again], [other] = (json.loads(cluster.cli(*plan, name, check=False)) for name in ("s", "other"))
        assert (again.get("shifts", []), sum(shift["tasks"] for shift in other["shifts"])) == ([], 3)
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0, host.tail("log")
        assert (host.run("ip", "route"), host.run("nft", "list", "tables")) == before
        wait_until(lambda: not overlay_processes(host), "the overlay process has ended")
