"""Three managers with real Engines, from 0.5.0 on: elections change no rule, and a database keeps its rows."""

from collections import Counter

import pytest
from interop.hosts import engine_programs

from fleet.earlier_release import unpack_release
from fleet.test_container_upgrade import DOCKERD, stop_and_upgrade
from swarmlab.studies.bench.engine_hosts import EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until

MISSING = missing_for_engines("nft", "redis-server", "redis-cli")
pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(MISSING), reason=f"needs {MISSING}"), pytest.mark.timeout(1200)]

NODES = ("n1", "n2", "n3")
FILTER = """from swarmlab.plugin import Refusals, hookimpl

@hookimpl
def swarmlab_filter(group, nodes):
    if group.service_name == "s_web":
        return Refusals(nodes.label("node.hostname") == "{}", "forbidden")
"""
STACK = """
version: "3.8"
services:
  db: {image: redis, command: [redis-server, --dir, /data, --appendonly, "yes", --appendfsync, always],
       volumes: ["rows:/data"], deploy: {restart_policy: {delay: 1s}, update_config: {monitor: 1s}}}
  web: {image: redis, stop_grace_period: 0s, command: [sleep, "9999"], deploy: {replicas: 4}}
volumes: {rows: {}}
"""


@pytest.fixture(scope="module")
def upgraded(tmp_path_factory):
    """Yield the hosts, the cluster after its upgrade, the folder of its files, and its containers before."""
    folder = tmp_path_factory.mktemp("policy")
    for name, text in {"stack.yml": STACK, "dockerd": DOCKERD, "night.py": FILTER.format("n3")}.items():
        (folder / name).write_text(text)
    (folder / "dockerd").chmod(0o755)
    flags = ("--strategy", "rebalance", "--plugin", str(folder / "night.py"))
    with EngineHosts(*NODES, programs=(folder, *engine_programs())) as hosts:
        hosts.start_engines(*NODES)
        for host in hosts:
            host.import_busybox("redis", programs=("redis-server", "redis-cli"))
        earlier = NodeCluster(hosts, 3, flags, version=unpack_release("93b44606", folder))
        earlier.create()
        earlier.cli("stack", "deploy", "--wait", "-c", str(folder / "stack.yml"), "s")
        before, cluster = list_containers(hosts), NodeCluster(hosts, 3, flags)
        stop_and_upgrade(earlier, cluster)
        yield hosts, cluster, folder, before


def list_containers(hosts, service="s_"):
    return {name: sorted(hosts[name].docker("ps", "-q", "--filter", f"name={service}").split()) for name in NODES}


def count_web(hosts):
    return +Counter({name: len(found) for name, found in list_containers(hosts, "s_web").items()})


def test_the_upgrade_and_an_unchanged_stack_replace_no_task(upgraded):
    hosts, cluster, folder, before = upgraded
    cluster.cli("stack", "deploy", "--wait", "-c", str(folder / "stack.yml"), "s")
    assert list_containers(hosts) == before
    assert "rebalance" in cluster.cli("strategy", "show")
    assert "differs" not in cluster.cli("doctor", "-o", "json")


def test_a_database_keeps_its_rows_beside_emptier_nodes(upgraded):
    hosts, cluster, *_ = upgraded
    [home] = (name for name, found in list_containers(hosts, "s_db").items() if found)
    pinned = ("--replicas", "4", "--constraint", f"node.hostname=={home}", "--stop-grace-period", "0s")
    cluster.cli("service", "create", "--wait", "--name", "crowd", *pinned, "redis", "sleep", "9999")
    increment = "until redis-cli ping | grep -q PONG; do sleep 0.1; done; redis-cli incr rows"
    for turn in range(11):
        [container] = list_containers(hosts, "s_db")[home]
        assert hosts[home].docker("exec", container, "sh", "-c", increment).split()[-1] == str(turn + 1)
        if turn % 2:
            hosts[home].docker("kill", container)
        else:
            cluster.cli("service", "update", "--wait", "--env-add", f"TURN={turn}", "s_db")
        wait_until(lambda old=container: list_containers(hosts, "s_db")[home] not in ([], [old]), "db runs again")
    cluster.cli("service", "rm", "crowd", "s_db")


def test_each_leader_keeps_the_rule_and_refills_a_node(upgraded):
    hosts, cluster, *_ = upgraded
    cluster.cli("rebalance", "set", "cooldown=1s", "stable=1s", "allow=unpinned-image")
    led = set()
    while len(led) < len(NODES):
        if (leader := cluster.leader().name) not in led:
            led.add(leader)
            away, other = ("n1", "n2") if len(led) % 2 else ("n2", "n1")
            cluster.cli("node", "update", "--availability", "drain", away)
            wait_until(lambda other=other: count_web(hosts) == {other: 4}, f"{away} is empty")
            cluster.cli("node", "update", "--availability", "active", away)
            wait_until(lambda: count_web(hosts) == {"n1": 2, "n2": 2}, f"{leader} refills {away}", 240)
        if len(led) < len(NODES):  # The lead goes to the only manager that is left.
            others = [name for name in NODES if name != min(set(NODES) - led)]
            for command in ("demote", "promote"):
                for name in others:
                    cluster[min(set(NODES) - led)].cli("node", command, "--wait", name)
    assert not hosts["n3"].docker("ps", "-aq", "--filter", "name=s_web")


def test_a_plugin_is_changed_by_a_reload_on_each_manager(upgraded):
    hosts, cluster, folder, _ = upgraded
    (folder / "night.py").write_text(FILTER.format("n1"))
    for name, different in zip(NODES, ("n1", "n3", None), strict=True):
        cluster[name].cli("plugin", "reload")

        def is_reported(different=different):
            found = cluster.cli("doctor", "-o", "json")
            return [each for each in NODES if f"manager {each} differs" in found] == [different] * bool(different)

        wait_until(is_reported, f"doctor names {different}")
    cluster.cli("service", "update", "--wait", "--force", "--update-parallelism", "0", "s_web")
    wait_until(lambda: count_web(hosts) == {"n2": 2, "n3": 2}, "the new rule holds")
