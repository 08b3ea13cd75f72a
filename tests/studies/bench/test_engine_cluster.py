"""Hosts with Engines, and a cluster on them."""

import pytest
from interop.hosts import engine_programs, missing

from swarmlab.studies.bench.engine_hosts import IMAGE, EngineHosts
from swarmlab.studies.bench.node_cluster import NodeCluster

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(missing()), reason=f"needs {missing()}")]


@pytest.mark.timeout(400)
def test_a_host_boots_without_its_links_and_joins_again():
    with EngineHosts("n1", "n2", network="10.0.0", mtu=1400, programs=engine_programs()) as hosts:
        second = hosts["n2"]
        assert second.run("cat", "/proc/sys/net/ipv4/ip_forward") == "0\n"
        hosts.start_engines("n1", "n2")
        cluster = NodeCluster(hosts)
        cluster.create("--dispatcher-heartbeat", "1s")
        cluster.cli("service", "create", "--name", "web", "--mode", "global", IMAGE, "sleep", "1000")
        _, task = cluster.wait_tasks("web", 2)
        assert (task.host, cluster.leader().name) == ("n2", "n1")
        assert cluster.docker("service", "ls", "--format", "{{.Name}}") == "web"
        assert "nameserver 10.0.0.254" in cluster.exec(task, "cat", "/etc/resolv.conf")
        assert "1 packets received" in cluster.exec(task, "ping", "-c", "1", "localhost")

        second.run("ip", "link", "add", "lost", "type", "bridge")
        cluster.power_off("n2")
        assert second.pids() == []
        cluster.wait_nodes("Down", "n2")
        cluster.power_on("n2")
        cluster.wait_nodes("Ready", "n2")
        assert task not in cluster.wait_tasks("web", 2)
        assert "lost" not in second.run("ip", "link")
        assert "mtu 1400" in second.run("ip", "link", "show", "eth0")
