"""Overlays on three hosts with real Engines, from 10.0.0.1 on and with an MTU of 1400."""

import json
import re
import signal
import sys
import time
from contextlib import contextmanager
from functools import partial
from itertools import pairwise

import pytest
from interop.hosts import engine_programs

from swarmlab.studies.bench.engine_hosts import IMAGE, EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until

MISSING = missing_for_engines("nft", "wg", "wireguard-go", "tcpdump")
pytestmark = [pytest.mark.skipif(bool(MISSING), reason=f"overlays need {MISSING}"), pytest.mark.timeout(600)]
NODES = ("n1", "n2", "n3")
PORT = 5789

STACK = """
x-server: &server
  image: busybox
  hostname: "{{.Service.Name}}-{{.Node.Hostname}}"
  stop_grace_period: 1s
  command: [sh, -c, "hostname > /tmp/index.html; yes payload | head -c 1000000 > /tmp/large; exec httpd -f -h /tmp"]
  deploy: {mode: global}
services:
  app: {<<: *server, networks: [front]}
  web: {<<: *server, networks: [front, back], ports: ["8080:80"]}
  db: {<<: *server, networks: {back: {aliases: [database]}}, ports: ["8081:80"]}
  vault: {<<: *server, networks: [secret], deploy: {mode: global, endpoint_mode: dnsrr}}
networks:
  front: {attachable: true}
  back: {internal: true}
  secret: {driver_opts: {encrypted: ""}}
"""
#: The name server of the hosts. It has one name, and ends when it is not used any more.
NAME_SERVER = """
import socket, dns.message, dns.rrset
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("10.0.0.254", 53))
server.settimeout(600)
while True:
    data, client = server.recvfrom(4096)
    answer = dns.message.make_response(dns.message.from_wire(data))
    if answer.question[0].name.to_text() != "outside.example.":
        answer.set_rcode(3)
    elif answer.question[0].rdtype == 1:
        answer.answer.append(dns.rrset.from_text("outside.example.", 1, "IN", "A", "10.0.0.254"))
    server.sendto(answer.to_wire(), client)
"""


class OverlayStack:
    """The cluster with `STACK`."""

    def __init__(self, hosts):
        self.hosts, self.cluster = hosts, NodeCluster(hosts)
        hosts.start_engines(*NODES)
        self.before = {host.name: self.machine_state(host) for host in hosts}
        self.cluster.create("--data-path-port", str(PORT))
        self.router = hosts.add_router()
        self.router.start(sys.executable, "-c", NAME_SERVER, log="dns.log")
        file = hosts["n1"].home / "stack.yml"
        file.write_text(STACK)
        self.cluster.docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "s")
        self.cluster.cli(
            "service", "update", "--wait", "--dns-option-add", "ndots:2", "--update-parallelism", "3", "s_app"
        )
        self.tasks = {
            (name, task.host): task
            for name in ("app", "web", "db", "vault")
            for task in self.cluster.wait_tasks(f"s_{name}", 3)
        }

    @staticmethod
    def machine_state(host):
        """Return links, routes and rules. Counters and the handles of rules change by themselves."""
        rules = re.sub(r"counter packets \d+ bytes \d+", "", host.run("nft", "list", "ruleset"))
        # A new Engine creates this table with its first container, and leaves it empty.
        rules = re.sub(r"table ip raw {\s+chain PREROUTING {\s+type [^\n]*\s+}\n}\n", "", rules)
        links = [line.split()[0] for line in host.run("ip", "-br", "link").splitlines()]
        return links, host.run("ip", "-4", "-br", "addr"), host.run("ip", "route"), host.run("ip", "rule"), rules

    def shell(self, service, node, script):
        return self.cluster.exec(self.tasks[service, node], "sh", "-c", script, check=False)

    def fetch(self, service, node, target, times=1):
        """Return who answers the requests of a task; "none" stands for a failure."""
        script = f"for _ in $(seq {times}); do timeout 3 wget -qO- http://{target}/ || echo none; done 2> /dev/null"
        return {word for word in self.shell(service, node, script).split() if word != "Terminated"}

    def resolve(self, service, node, name):
        return set(re.findall(r"Address: (10\.\S+)", self.shell(service, node, f"nslookup -type=a {name}")))

    def troubles(self):
        found = json.loads(self.cluster.cli("doctor", "-o", "json", check=False))
        return [
            f"{one['text']}; {one['remedy']}" for one in found if one["check"] == "networks" and one["level"] != "ok"
        ]

    def wait_trouble(self, text):
        begin = time.monotonic()
        wait_until(lambda: any(re.search(text, one) for one in self.troubles()), text)
        print(f"after {time.monotonic() - begin:.0f} s: {self.troubles()}")

    def wait_mended(self):
        wait_until(lambda: not self.troubles(), "no trouble is left")

    def nodes_of_new_service(self):
        self.cluster.cli("service", "create", "--wait", "--name", "new", "--replicas", "4", "--network", "s_front",
                         "--stop-grace-period", "0s", IMAGE, "sleep", "1000")  # fmt: skip
        nodes = {task.host for task in self.cluster.tasks("new")}
        self.cluster.cli("service", "rm", "new")
        return nodes

    @contextmanager
    def blocking(self, node, port):
        """Drop what arrives at a UDP port of a host, until the end of the context."""
        host = self.hosts[node]
        rule = f"type filter hook input priority 0; iifname eth0 udp dport {port} drop;"
        host.run("nft", f"table ip firewall {{ chain inbound {{ {rule} }}; }}")
        try:
            yield
        finally:
            host.run("nft", "delete", "table", "ip", "firewall")

    @contextmanager
    def capture(self, node):
        """Yield a file that has all frames of a host's interface after the context."""
        host = self.hosts[node]
        (host.home / "tcpdump.log").unlink(missing_ok=True)
        process = host.start(
            "tcpdump", "-i", "eth0", "--immediate-mode", "-Z", "root", "-w", f"{host.home}/frames", log="tcpdump.log"
        )
        wait_until(lambda: "listening" in host.tail("tcpdump.log"), "tcpdump listens")
        yield host.home / "frames"
        process.send_signal(signal.SIGINT)
        process.wait()


def everywhere(service):
    return {f"s_{service}-{node}" for node in NODES}


@pytest.fixture(scope="module")
def stack():
    """Shared by the tests of this file, which mend what they break."""
    with EngineHosts(*NODES, network="10.0.0", mtu=1400, programs=engine_programs()) as hosts:
        yield OverlayStack(hosts)


def test_services_find_each_other_on_all_machines(stack):
    for client, target, service in (("app", "web", "web"), ("web", "database", "db"), ("db", "s_db", "db")):
        assert stack.fetch(client, "n2", target, 60) == everywhere(service)
    assert stack.fetch("app", "n1", "s_web-n3") == {"s_web-n3"}
    assert stack.shell("app", "n1", "wget -qO- http://s_web-n2/large | wc -c") == "1000000"
    assert "mtu 1350" in stack.shell("app", "n1", "ip link show eth0")
    assert len(stack.resolve("web", "n1", "tasks.db")) == len(stack.resolve("vault", "n1", "vault")) == 3
    [service] = json.loads(stack.cluster.docker("service", "inspect", "s_db"))
    [virtual] = [one["Addr"].removesuffix("/24") for one in service["Endpoint"]["VirtualIPs"]]
    [network] = json.loads(stack.cluster.docker("network", "inspect", "-v", "s_back"))
    assert stack.resolve("web", "n1", "db") == {virtual} == {network["Services"]["s_db"]["VIP"]}
    assert (network["Driver"], len(network["Containers"]), len(network["Peers"])) == ("overlay", 2, 3)
    assert stack.resolve("web", "n1", "outside.example") == {"10.0.0.254"}
    for port, service in ((8080, "web"), (8081, "db")):
        answers = {stack.router.run("busybox", "wget", "-qO-", f"http://10.0.0.2:{port}/").strip() for _ in range(6)}
        assert answers == everywhere(service)
    assert stack.troubles() == []


def test_a_task_reaches_nothing_of_another_network(stack):
    [virtual], tasks = stack.resolve("web", "n1", "db"), stack.resolve("web", "n1", "tasks.db")
    gateway = virtual.rpartition(".")[0] + ".1"
    assert stack.resolve("app", "n1", "db") == stack.resolve("app", "n1", "tasks.s_db") == set()
    pings = "".join(f"ping -c 1 -W 1 {address} & " for address in (virtual, gateway, *tasks)) + "wait"
    assert stack.shell("web", "n1", pings).count(" 1 packets received") == 4, "an internal gateway answers only DNS"
    assert stack.shell("app", "n1", pings).count(" 0 packets received") == 5
    assert stack.fetch("app", "n1", virtual) == {"none"}
    assert "Address: 10" not in stack.shell("app", "n1", f"timeout 2 nslookup db {gateway}")


def test_an_internal_network_reaches_nothing_outside(stack):
    gateway = min(stack.resolve("db", "n1", "db")).rpartition(".")[0] + ".1"
    # The relay has this port on all addresses of the host.
    assert stack.fetch("web", "n1", "10.0.0.1:8080") <= everywhere("web")
    assert stack.fetch("db", "n1", "10.0.0.1:8080") == stack.fetch("db", "n1", f"{gateway}:8080") == {"none"}
    assert " 1 packets received" in stack.shell("web", "n1", "ping -c 1 -W 1 10.0.0.254")
    assert " 1 packets received" not in stack.shell("db", "n1", "ping -c 1 -W 1 10.0.0.254")
    assert stack.resolve("db", "n1", "outside.example") == set()


def test_frames_of_a_machine_that_is_no_node_are_dropped(stack):
    """The router sends what a node would. The same frames arrive when it has the address of a node."""
    [address] = stack.resolve("app", "n1", "s_app-n1")
    [network] = json.loads(stack.cluster.docker("network", "inspect", "s_front"))
    vxlan_id = network["Options"]["com.docker.network.driver.overlay.vxlanid_list"]
    mac = stack.shell("app", "n1", "cat /sys/class/net/eth0/address")
    script = f"""ip link add stranger type vxlan id {vxlan_id} dstport {PORT} remote 10.0.0.1 local $0
        ip addr add {address.rpartition(".")[0]}.200/24 dev stranger; ip link set stranger up
        ip neigh add {address} lladdr {mac} dev stranger
        busybox ping -c 1 -W 1 {address}; ip link del stranger"""

    def arrives(source):
        count = "awk '/^Icmp: [0-9]/ { print $2 }' /proc/net/snmp"
        before = stack.shell("app", "n1", count)
        stack.router.run("sh", "-c", script, source)
        return stack.shell("app", "n1", count) != before

    assert not arrives("10.0.0.254")
    stack.router.run("ip", "addr", "add", "10.0.0.3/32", "dev", "lo")
    try:
        assert arrives("10.0.0.3")
    finally:
        stack.router.run("ip", "addr", "del", "10.0.0.3/32", "dev", "lo")


def test_a_capture_of_an_encrypted_network_shows_no_payload(stack):
    for service, is_plain in (("web", True), ("vault", False)):
        with stack.capture("n1") as frames:
            assert stack.shell(service, "n1", f"wget -qO- http://s_{service}-n2/large | wc -c") == "1000000"
        assert frames.stat().st_size > 100_000
        assert (b"payload" in frames.read_bytes()) == is_plain


def test_a_container_of_a_user_joins_an_attachable_network_on_a_worker(stack):
    docker = stack.cluster.docker
    assert docker("run", "--rm", "--network", "s_front", IMAGE, "wget", "-qO-", "web", on="n2") in everywhere("web")
    [virtual] = stack.resolve("app", "n1", "web")
    refusal = docker("run", "--network", "s_front", "--ip", virtual, IMAGE, "true", on="n2", check=False)
    assert f"address {virtual} belongs to service s_web" in refusal
    docker("network", "create", "-d", "overlay", "--attachable", "brief")
    docker("run", "--rm", "--network", "brief", IMAGE, "true")
    docker("network", "rm", "brief")
    assert "not manually attachable" in docker("run", "--network", "s_back", IMAGE, "true", on="n2", check=False)
    docker(
        "run", "-d", "--name", "solo", IMAGE, "sh", "-c", "echo solo > /tmp/index.html; exec httpd -f -h /tmp", on="n3"
    )
    docker("network", "connect", "--alias", "mine", "s_front", "solo", on="n3")
    fetch = partial(docker, "exec", "solo", "wget", "-qO-", "s_web-n1", on="n3", check=False)
    assert fetch() == "s_web-n1"
    for _ in range(2):
        wait_until(lambda: stack.fetch("app", "n1", "mine") == {"solo"}, "a task finds the container", 15)
        docker("restart", "-t", "0", "solo", on="n3")
        wait_until(lambda: fetch() == "s_web-n1", "the container has its name server again", 15)
    docker("rm", "-f", "solo", on="n3")
    wait_until(lambda: not stack.resolve("app", "n1", "mine"), "its name has gone")


def test_a_container_of_a_user_finds_services_on_an_internal_network(stack):
    docker = partial(stack.cluster.docker, on="n2", check=False)
    stack.cluster.docker("network", "create", "-d", "overlay", "--attachable", "--internal", "closed")
    flags = "--name", "inner", "--network", "closed", "--stop-grace-period", "0s"
    stack.cluster.cli("service", "create", "--wait", *flags, IMAGE, "sleep", "1000")
    docker("run", "-d", "--name", "guest", "--network", "closed", IMAGE, "sleep", "1000")
    wait_until(lambda: "Address: 10." in docker("exec", "guest", "nslookup", "-type=a", "inner"), "a service", 15)
    assert "10.0.0.254" not in docker("exec", "guest", "nslookup", "-type=a", "outside.example")
    docker("network", "create", "plain")
    docker("run", "-d", "--name", "neighbor", "--network", "plain", IMAGE, "sleep", "1000")
    docker("network", "connect", "plain", "guest")
    wait_until(lambda: "Name:" in docker("exec", "guest", "nslookup", "-type=a", "neighbor"), "the Engine's name", 15)
    assert "Address: 10." in docker("exec", "guest", "nslookup", "-type=a", "inner")
    docker("rm", "-f", "guest", "neighbor")
    docker("network", "rm", "plain")
    stack.cluster.cli("service", "rm", "inner")
    wait_until(lambda: "in use" not in stack.cluster.cli("network", "rm", "closed", check=False), "its removal", 15)


@pytest.mark.long
def test_a_service_without_a_task_refuses_also_at_a_port_of_the_host(stack):
    cli, host = stack.cluster.cli, stack.hosts["n1"]
    host.docker("run", "-d", "--name", "other", "-p", "8099:80", IMAGE, "httpd", "-f", "-h", "/etc")
    cli("service", "create", "--name", "empty", "--replicas", "0", "--network", "s_front", IMAGE, "true")
    wait_until(lambda: stack.resolve("app", "n1", "empty"), "the name resolves")
    wait_until(
        lambda: "refused" in stack.shell("app", "n1", "timeout 2 wget -O- http://empty:8099/hostname"), "a refusal", 10
    )
    cli("service", "rm", "empty")
    host.docker("rm", "-f", "other")


@pytest.mark.long
def test_rules_return_after_a_firewall_has_deleted_them(stack):
    host = stack.hosts["n1"]
    [table] = re.findall(r"swarmlab_\w+", host.run("nft", "list", "tables"))
    host.run("nft", "delete", "table", "inet", table)
    wait_until(lambda: table in host.run("nft", "list", "tables"), "the table is back")
    assert stack.fetch("app", "n1", "web", 60) == everywhere("web")


@pytest.mark.long
def test_a_blocked_port_is_named_and_its_node_avoided(stack):
    with stack.blocking("n3", PORT):
        stack.wait_trouble(rf"UDP port {PORT} is blocked between n1 \(10.0.0.1\) and n3 \(10.0.0.3\); open")
        stack.wait_trouble("between n2 .* and n3")
        assert stack.nodes_of_new_service() == {"n1", "n2"}
    stack.wait_mended()
    assert stack.nodes_of_new_service() == set(NODES)


@pytest.mark.long
def test_a_blocked_port_of_wireguard_is_named(stack):
    with stack.blocking("n3", PORT + 1):
        stack.wait_trouble(f"network s_secret: UDP port {PORT + 1} is blocked between n1 .* and n3")
    stack.wait_mended()


@pytest.mark.long
def test_a_machine_probes_at_uneven_intervals(stack):
    """With even ones, all machines stay in step, and their handshakes of WireGuard cross."""
    # Behind the headers of UDP and VXLAN and two MAC addresses: the Ethernet type, and whether it is an answer.
    small_probes = f"udp dst port {PORT} and dst 10.0.0.2 and udp[28:2] = 0x88b5 and udp[30] = 0 and less 200"
    printed = stack.hosts["n1"].run("tcpdump", "-i", "eth0", "-n", "-tt", "-c", "12", small_probes)
    times = map(float, re.findall(r"^\d+\.\d+", printed, re.MULTILINE))
    pauses = [later - earlier for earlier, later in pairwise(times)]
    assert len(pauses) == 11
    assert max(pauses) - min(pauses) > 0.1


@pytest.mark.long
def test_too_large_packets_are_named_and_the_remedy_helps(stack):
    stack.router.run("ip", "link", "set", "port3", "mtu", "1300")
    stack.wait_trouble(
        "packets are too large between n1 .* and n3 .*: 1350 bytes do not pass.*ip link set DEVICE mtu 1300"
    )
    stack.hosts["n3"].run("ip", "link", "set", "eth0", "mtu", "1300")
    stack.wait_mended()
    for service in ("web", "vault"):
        assert stack.shell(service, "n3", f"timeout 20 wget -qO- http://s_{service}-n1/large | wc -c") == "1000000"
    stack.router.run("ip", "link", "set", "port3", "mtu", "1400")
    stack.hosts["n3"].run("ip", "link", "set", "eth0", "mtu", "1400")


@pytest.mark.long
def test_a_subnet_that_overlaps_or_is_nearly_full_is_named(stack):
    cli, host = stack.cluster.cli, stack.hosts["n2"]
    refusal = cli("network", "create", "--subnet", "10.0.0.0/16", "lan", check=False)
    assert "network lan: subnet 10.0.0.0/16 overlaps with the route to 10.0.0.0/24 on eth0" in refusal
    cli("network", "create", "--subnet", "10.9.0.0/29", "small")
    host.run("ip", "route", "add", "10.9.0.0/16", "via", "10.0.0.254")
    stack.wait_trouble("network small: subnet 10.9.0.0/29 overlaps with the route to 10.9.0.0/16 on eth0 of n2; remove")
    cli("service", "create", "--wait", "--name", "few", "--replicas", "3", "--network", "small", IMAGE, "sleep", "1000")
    assert "n2" not in {task.host for task in stack.cluster.tasks("few")}
    stack.wait_trouble("subnet 10.9.0.0/29 is nearly full: 4 of 5 addresses are in use; move")
    host.run("ip", "route", "del", "10.9.0.0/16")
    cli("service", "scale", "few=1")
    stack.wait_mended()
    cli("service", "rm", "few")


@pytest.mark.long
def test_an_encrypted_network_loses_no_packet_while_a_node_process_restarts(stack):
    ping = "ping -i 0.02 -w 120 s_vault-n2 > /tmp/ping & echo $! > /tmp/pid; wait"
    stack.hosts["n1"].docker("exec", "-d", stack.tasks["vault", "n1"].container, "sh", "-c", ping)
    stack.cluster["n2"].kill()
    stack.cluster.start("n2")
    stack.cluster.wait_nodes("Ready", "n2")
    summary = stack.shell("vault", "n1", "sleep 3; kill -INT $(cat /tmp/pid); sleep 1; cat /tmp/ping")
    answered = sorted(map(int, re.findall(r"seq=(\d+)", summary)))
    [sent] = map(int, re.findall(r"(\d+) packets transmitted", summary))
    assert answered == list(range(len(answered)))
    assert len(answered) > max(50, sent - 50), "only those of the last second may be on their way"


@pytest.mark.long
def test_a_deployment_names_the_keys_of_networks_that_have_no_effect(stack):
    def deploy(networks, used="default"):
        file = stack.hosts["n1"].home / "other.yml"
        service = f"{{image: busybox, networks: [{used}], deploy: {{replicas: 0}}}}"
        file.write_text(f"services: {{a: {service}}}\nnetworks: {{{networks}, six: {{enable_ipv6: true}}}}")
        return stack.cluster.cli("stack", "deploy", "-c", str(file), "t", check=False)

    assert "network t_six cannot connect the machines" in deploy("default: {}", "default, six")
    assert stack.cluster.cli("stack", "rm", "t").strip() == "Removed network t_default"
    printed = deploy("default: {enable_ipv4: false, driver_opts: {encrypt: a}}")
    for text in ("every network has IPv4", "the option encrypt has no effect", "t_six has no service, and is left out"):
        assert text in printed
    assert "t_default exists with other values of driver_opts, internal;" in deploy("default: {internal: true}")
    stack.cluster.cli("stack", "rm", "t")


@pytest.mark.long
def test_a_task_waits_for_the_subnet_of_a_removed_network(stack):
    flags = ("--constraint", "node.hostname==n2", "--restart-condition", "none", "--stop-grace-period", "8s")
    for name in ("first", "second"):
        stack.cluster.cli("network", "create", "--subnet", "172.29.0.0/24", name)
        stack.cluster.cli(
            "service", "create", "--wait", "--name", name, "--network", name, *flags, IMAGE, "sleep", "99"
        )
        assert len(stack.cluster.tasks(name)) == 1
        stack.cluster.cli("service", "rm", name)
        stack.cluster.cli("network", "rm", name)


def test_names_outlive_the_node_process_and_a_leave_restores_the_host(stack):
    """This is the last test: n2 and n3 leave."""
    stack.cluster["n2"].stop()
    assert stack.fetch("app", "n2", "web", 60) == stack.fetch("app", "n1", "web", 60) == everywhere("web")
    stack.cluster.start("n2")
    stack.cluster.wait_nodes("Ready", "n2")
    stack.cluster.docker("run", "-d", "--network", "s_front", IMAGE, "sleep", "1000", on="n3")
    for name in ("n2", "n3"):
        stack.cluster.cli("swarm", "leave", on=name)
        assert stack.machine_state(stack.hosts[name]) == stack.before[name]
