"""Redis on real Engines loses no acknowledged write in an upgrade, a freeze, a reboot, a rejoin and a downgrade."""

import signal

import pytest
from interop.hosts import engine_programs

from fleet.earlier_release import LAST_RELEASE, unpack_release
from fleet.test_container_upgrade import DOCKERD, stop_and_upgrade
from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until

MISSING = missing_for_engines("nft", "redis-server", "redis-cli")
pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(MISSING), reason=f"needs {MISSING}"), pytest.mark.timeout(1200)]

NODES = ("manager", "home", "other")
CREATE = (
    "service create --wait --no-resolve-image --name db --restart-delay 1s --mount src=rows,dst=/data "
    "--constraint node.hostname==home redis redis-server --dir /data --appendonly yes --appendfsync always"
)
WRITE = "until redis-cli ping | grep -q PONG; do sleep 0.1; done; redis-cli -r 100 incr rows"


def test_a_database_keeps_every_write(tmp_path):
    (tmp_path / "dockerd").write_text(DOCKERD)
    (tmp_path / "dockerd").chmod(0o755)
    with EngineHosts(*NODES, programs=(tmp_path, *engine_programs())) as hosts:
        hosts.start_engines(*NODES)
        for host in hosts:
            host.import_busybox("redis", programs=("redis-server", "redis-cli"))
        earlier, cluster = NodeCluster(hosts, version=unpack_release("c30f893d", tmp_path)), NodeCluster(hosts)
        earlier.create("--dispatcher-heartbeat", "2s")
        earlier.cli(*CREATE.split())
        earlier.cli("service", "update", "--constraint-rm", "node.hostname==home", "db")
        counts = []

        def write(through=cluster):
            [task] = through.wait_tasks("db", 1)
            counts.append(int(through.exec(task, "sh", "-c", WRITE).split()[-1]))
            assert (task.host, counts[-1]) == ("home", 100 * len(counts))
            return task.container

        def wait_blocked(through=cluster):
            wait_until(lambda: "volume rows" in through.cli("service", "ps", "--no-trunc", "db"), "db waits")

        first = write(earlier)
        stop_and_upgrade(earlier, cluster)
        assert write() == first

        cluster["home"].process.send_signal(signal.SIGSTOP)
        hosts["home"].docker("pause", first)
        wait_blocked()
        hosts["home"].docker("unpause", first)
        cluster["home"].process.send_signal(signal.SIGCONT)
        write()

        cluster.power_off("home")
        wait_blocked()
        cluster.power_on("home")
        write()

        [old] = cluster.cli("node", "ls", "-q", "--filter", "name=home").split()
        cluster["home"].cli("swarm", "leave")
        wait_blocked()
        cluster.join("home")
        write()
        cluster.cli("node", "rm", old)
        write()

        cluster.cli("node", "drain", "--wait", "home")
        cluster["manager"].stop()
        earlier["manager"].version = unpack_release(LAST_RELEASE, tmp_path)
        earlier.start("manager")
        earlier.wait_nodes("Ready", *NODES)
        earlier.cli("service", "update", "--force", "db")
        wait_blocked(earlier)
        earlier.cli("node", "update", "--availability", "active", "home")
        write(earlier)
        assert not hosts["manager"].docker("volume", "ls", "-q") + hosts["other"].docker("volume", "ls", "-q")
