"""Docker Engines join a swarmlab manager, next to a worker of swarmlab."""

import contextlib
import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from fleet.inspected_node import InspectedNode
from interop.hosts import Host, Hosts, until
from interop.steps import Steps

IMAGE = "busybox:latest"
CREATE = ("service", "create", "--wait", "--stop-grace-period", "1s")
#: Debian's busybox crashes at the timeout of its wget.
GET = ("timeout", "3", "wget", "-qO-")


COINS = Path(__file__).resolve().parents[2] / "examples" / "dockercoins"
#: Prints the hashes per second of the page's service.
SPEED = """
import json, time, urllib.request
first, last = (
    time.sleep(wait) or json.load(urllib.request.urlopen("http://tasks.webui:8000/json")) for wait in (0, 2)
)
print((last["hashes"] - first["hashes"]) / (last["now"] - first["now"]))
"""


class Stage(NamedTuple):
    """A swarmlab manager, two Docker Engines and a swarmlab worker, in one swarm."""

    hosts: Hosts
    manager: InspectedNode
    worker: InspectedNode
    engines: tuple[Host, Host]
    steps: Steps


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    """Create the four nodes, and join them."""
    steps.title("stock Docker Engines join a swarmlab manager")
    with Hosts("manager", "engine1", "engine2", "worker", "stranger") as hosts:
        steps.step(
            "machines with addresses of their own: " + ", ".join(f"{each.name} {each.address}" for each in hosts)
        )
        manager, worker = (
            InspectedNode(hosts["manager"], "process", ("--tick", "200"), steps),
            InspectedNode(hosts["worker"], "docker", steps=steps),
        )
        engines = hosts["engine1"], hosts["engine2"]
        hosts.start_engines("engine1", "engine2", "worker")
        version = engines[0].docker("version", "--format", "{{.Server.Version}}")
        steps.checked(True, f"stock Docker Engines {version} on {', '.join(engine.name for engine in engines)}")
        steps.step("swarmlab swarm init")
        manager.start(wait=True)
        manager.show("swarm", "init", "--availability", "drain")
        token = manager.cli("swarm", "join-token", "-q", "worker")
        for engine in engines:
            steps.step(f"docker swarm join on {engine.name}, a stock engine")
            docker(steps, engine, "swarm", "join", "--token", token, manager.addr)
            check_active(steps, engine)
        steps.step("swarmlab swarm join on worker, with swarmlab's own docker executor")
        worker.start(wait=True)
        worker.show("swarm", "join", "--token", token, manager.addr)
        yield Stage(hosts, manager, worker, engines, steps)


def docker(steps: Steps, host: Host, *words: str, check: bool = True, seconds: float = 60) -> str:
    """Return and print the output of `docker WORDS` on that host."""
    return steps.shown(f"{host.name}: docker {' '.join(words)}", host.docker(*words, check=check, seconds=seconds))


def check_active(steps: Steps, engine: Host) -> None:
    """Check that the Engine is a worker of a swarm."""
    words = ("info", "--format", "Swarm: {{.Swarm.LocalNodeState}}, Is Manager: {{.Swarm.ControlAvailable}}")
    steps.checked(docker(steps, engine, *words) == "Swarm: active, Is Manager: false", f"{engine.name} is in the swarm")


def both_kinds_of_workers_are_ready(stage: Stage) -> None:
    """Docker Engines and swarmlab's worker look the same."""
    stage.steps.step("swarmlab node ls shows both kinds of workers")
    wanted = dict.fromkeys(("manager", "engine1", "engine2", "worker"), "ready")
    until(lambda: stage.manager.node_states() == wanted, what="four nodes ready")
    stage.manager.show("node", "ls")


def invalid_joins_are_refused(stage: Stage) -> None:
    """Wrong token, wrong root, and a Docker Engine as manager: each gets the reason, and cannot join."""
    stage.steps.step("what is refused: a wrong token, a wrong root, a stock engine as a manager")
    manager, stranger, steps = stage.manager, stage.hosts["stranger"], stage.steps
    stranger.start_engine()
    token = manager.cli("swarm", "join-token", "-q", "worker")
    head, version, digest, secret = token.split("-")
    before = set(manager.nodes())
    wrong = {
        "-".join((head, version, digest, "0" * len(secret))): "InvalidArgument",
        "-".join((head, version, f"{digest[:-1]}{'10'[digest[-1] == '1']}", secret)): "fingerprint",
        manager.cli("swarm", "join-token", "-q", "manager"): "speaks its own Raft",
    }
    for one, reason in wrong.items():
        said = docker(steps, stranger, "swarm", "join", "--token", one, manager.addr, check=False)
        steps.checked(reason in said, f"refused: {reason}")
        until(lambda: stranger.docker("info", "--format", "{{.Swarm.LocalNodeState}}") == "inactive", what="inactive")
    stranger.stop_engine()
    manager.show("node", "ls")
    # The rejected manager already has its certificate, as with Docker's managers.
    [left] = [node["id"] for name, node in manager.nodes().items() if name not in before]
    until(lambda: bool(manager.cli("node", "rm", left)), what="the node of the refused one is not in the way")
    steps.checked(set(manager.nodes()) == before, "its node is removed: nothing is left of it")
    said = manager.show("node", "promote", stage.engines[0].name, check=False)
    steps.checked("it can only be a worker" in said, "nor is one promoted that is a worker already")


def replicas_spread_over_both_kinds(stage: Stage) -> None:
    """Three replicas run on three workers of both kinds. An update replaces them."""
    manager, steps = stage.manager, stage.steps
    steps.step("swarmlab service create --replicas 3: one task on each worker")
    manager.show(*CREATE, "--name", "web", "--replicas", "3", IMAGE, "sleep", "1000")
    manager.show("service", "ps", "web")
    found = manager.running("web")
    steps.checked(len(found) == 3 and len(set(found.values())) == 3, "one task on each of the three workers")
    for host in (*stage.engines, stage.hosts["worker"]):
        names = docker(steps, host, "ps", "--format", "{{.Names}} {{.Image}} {{.Status}}")
        steps.checked(names.startswith("web."), f"a container of web runs on {host.name}")
    steps.step("swarmlab service update, and scale")
    changes = ("--env-add", "A=1", "--update-parallelism", "3", "--update-monitor", "1s")
    manager.cli("service", "update", *changes, "--wait", "web")
    after = manager.running("web")
    steps.checked(len(after) == 3 and not set(after) & set(found), "three new tasks in place of the old ones")
    manager.show("service", "scale", "--wait", "web=6")
    steps.checked(len(manager.running("web")) == 6, "six tasks run")
    manager.cli("service", "rm", "web")
    until(lambda: not any(host.docker("ps", "-q") for host in stage.engines), what="no container is left")
    steps.checked(True, "removed: no container is left")


def secrets_configs_and_logs(stage: Stage) -> None:
    """A Docker Engine gets secrets and configs as files. Its output is followed."""
    manager, steps = stage.manager, stage.steps
    steps.step("a secret and a config reach a stock engine; swarmlab service logs -f")
    for kind, text in (("secret", "hush"), ("config", "hello")):
        file = manager.host.home / kind
        file.write_text(f"{text}\n")
        manager.show(kind, "create", f"a-{kind}", str(file))
    script = "cat /run/secrets/a-secret /a-config; while true; do echo tick; sleep 1; done"
    given = ("--secret", "a-secret", "--config", "a-config", *manager.on(stage.engines[0]))
    manager.show(*CREATE, "--name", "reader", *given, IMAGE, "sh", "-c", script)
    following = manager.follow("service", "logs", "-f", "reader", log="logs")
    log = manager.host.home / "logs"
    until(lambda: log.read_text().count("tick") >= 3, what="lines that come while they are followed")
    following.terminate()
    following.wait()
    lines = [line.partition("|")[2].strip() for line in log.read_text().splitlines()]
    steps.shown("manager: swarmlab service logs -f reader", "\n".join(log.read_text().splitlines()[:4]))
    steps.checked(lines[:3] == ["hush", "hello", "tick"], "secret and config are files of the task")
    manager.cli("service", "rm", "reader")
    until(
        lambda: manager.cli("secret", "rm", "a-secret") and manager.cli("config", "rm", "a-config"), what="not in use"
    )


def failures_come_back(stage: Stage) -> None:
    """The manager gets the result of a task on a Docker Engine: COMPLETE, FAILED with the exit code, REJECTED."""
    manager, steps = stage.manager, stage.steps
    steps.step("a task that ends, one that fails, one whose image is not there")
    there = ("service", "create", "--restart-condition", "none", *manager.on(stage.engines[0]))
    manager.cli(*there, "--name", "ends", IMAGE, "true")
    manager.cli(*there, "--name", "fails", IMAGE, "sh", "-c", "exit 3")
    manager.cli(*there, "--name", "absent", "nosuchimage:1", "true")
    for service, state in (("ends", "complete"), ("fails", "failed"), ("absent", "rejected")):
        until(lambda service=service, state=state: manager.states(service) == {state}, what=f"{service} is {state}")
    shown = manager.show("service", "ps", "ends", "fails", "absent")
    steps.checked("task: non-zero exit (3)" in shown, "the exit code of the failed one")
    steps.checked("No such image: nosuchimage:1" in shown, "why the other was rejected")
    manager.cli("service", "rm", "ends", "fails", "absent")


def host_ports(stage: Stage) -> None:
    """Another host reaches a task through a host port. The manager shows a port that the Engine selected."""
    manager, steps, engine = stage.manager, stage.steps, stage.engines[0]
    steps.step("a published port of the host")
    ports = ("-p", "published=8080,target=80,mode=host", "-p", "target=81,mode=host")
    script = "echo served > /tmp/index.html; httpd -p 81 -h /tmp; exec httpd -f -p 80 -h /tmp"
    manager.show(*CREATE, "--name", "site", *ports, *manager.on(engine), IMAGE, "sh", "-c", script)
    manager.show("service", "ps", "site")
    [task] = manager.tasks("site")
    published = {port["target_port"]: port["published_port"] for port in task["status"]["port_status"]["ports"]}
    steps.checked(published[80] == 8080 and published[81] > 0, f"the engine reported its ports: {published}")
    for port in published.values():
        url = f"http://{engine.address}:{port}/"
        got = steps.shown(f"engine2: wget -qO- {url}", stage.engines[1].run("busybox", "wget", "-qO-", url))
        steps.checked(got.strip() == "served", f"port {port} answers another host")
    manager.cli("service", "rm", "site")


def published_ports(stage: Stage) -> None:
    """A service with a published port runs on both kinds of nodes, and nodes without a task answer, too."""
    manager, steps, worker = stage.manager, stage.steps, stage.hosts["worker"]
    steps.step("a published port: the ingress network binds only stock engines")
    names = manager.show("network", "ls", "-o", "name").split()
    steps.checked("ingress" in names, "the ingress network came with the first stock engine")
    script = "echo served > /tmp/index.html; exec httpd -f -p 80 -h /tmp"
    manager.show(*CREATE, "--name", "open", "--replicas", "3", "--publish", "8088:80", IMAGE, "sh", "-c", script)
    manager.show("service", "ps", "open")
    steps.checked(len(set(manager.running("open").values())) == 3, "one task on each of the three workers")
    for host in (worker, manager.host):
        url = f"http://{host.address}:8088/"
        until(lambda url=url: "served" in stage.hosts["stranger"].run("busybox", "wget", "-qO-", url), what=url)
        steps.checked(True, f"{host.name} answers at the published port")
    manager.cli("service", "rm", "open")


def overlay_between_engines(stage: Stage) -> None:
    """Tasks and plain containers on an attachable overlay reach each other across Engines, by name and address."""
    manager, steps, (one, other) = stage.manager, stage.steps, stage.engines
    steps.step("an attachable overlay network between two stock engines")
    manager.show("network", "create", "--attachable", "span")
    manager.show("network", "ls")
    script = "echo over > /tmp/index.html; exec httpd -f -p 80 -h /tmp"
    on = ("--network", "span", "--endpoint-mode", "dnsrr")
    manager.show(*CREATE, "--name", "far", *on, *manager.on(other), IMAGE, "sh", "-c", script)
    manager.show(*CREATE, "--name", "near", *on, *manager.on(one), IMAGE, "sleep", "1000")
    near = one.docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=near")
    [task] = manager.tasks("far")
    address = task["networks"][0]["addresses"][0].partition("/")[0]
    for host in (address, "far", "tasks.far"):
        until(lambda host=host: "over" in one.docker("exec", near, *GET, f"http://{host}/"), what=host)
        steps.checked(True, f"near on {one.name} reaches far on {other.name} as {host}")
    steps.step("docker run --network on an engine attaches a plain container")
    run = ("run", "--rm", "--network", "span", IMAGE, *GET, "http://far/")
    steps.checked(docker(steps, one, *run) == "over", "a plain container reaches the service")
    docker(steps, other, "run", "-d", "--name", "plain", "--network", "span", IMAGE, "sleep", "1000")
    until(lambda: "1 packets received" in one.docker("exec", near, "ping", "-c1", "-W2", "plain"), what="its name")
    steps.checked(True, f"a task on {one.name} reaches the plain container on {other.name} by its name")
    other.docker("rm", "-f", "plain")
    manager.cli("service", "rm", "near", "far")
    until(lambda: manager.cli("network", "rm", "span"), what="the network is free again")
    until(lambda: "span" not in one.docker("network", "ls", "--format", "{{.Name}}"), what="gone from the engine")
    steps.checked(True, "network rm, and the engines drop it")


def dockercoins_over_engines(stage: Stage) -> None:
    """The services of a stack find each other by name across Engines. More workers mine faster."""
    manager, steps = stage.manager, stage.steps
    steps.step("examples/dockercoins on two stock engines")
    for engine in stage.engines:
        engine.run(str(COINS / "build.sh"), env={"PYTHON": sys.executable})
    # The virtual addresses of an Engine need IPVS, which not every kernel has.
    peers = {"environment": ["RNG=tasks.rng:8001", "HASHER=tasks.hasher:8002", "REDIS=tasks.redis:8003"]}
    names = manager.host.home / "names.yml"
    names.write_text(json.dumps({"services": {"worker": peers, "webui": peers}}))
    manager.show("stack", "deploy", "--wait", "-c", str(COINS / "stack.yml"), "-c", str(names), "coins")
    manager.show("stack", "ps", "coins")
    steps.checked(len(set(manager.running("coins_worker").values())) == 2, "its workers are on both engines")
    [page] = manager.running("coins_webui").values()
    [at] = [engine for engine in stage.engines if manager.id_of(engine) == page]
    container = at.docker("ps", "-q", "--filter", "label=com.docker.swarm.service.name=coins_webui")

    def speed() -> float:
        """Return the hashes per second, over two seconds."""
        return float(at.docker("exec", container, "python3", "-c", SPEED))

    until(lambda: speed() > 0, what="hashes")
    before = speed()
    manager.show("service", "scale", "--wait", "coins_worker=6")
    until(lambda: speed() > 2 * before, what=f"more than twice {before:g} hashes per second")
    steps.checked(
        True, f"six workers mine more than twice as fast as two: {before:g} and {speed():g} hashes per second"
    )
    manager.show("stack", "rm", "--wait", "coins")


def root_rotation(stage: Stage) -> None:
    """Every node renews its certificate under a new root, and no task restarts."""
    manager, steps = stage.manager, stage.steps
    steps.step("every certificate renewed: full rotation of the root while engines run tasks")
    manager.cli(*CREATE, "--name", "steady", "--replicas", "3", IMAGE, "sleep", "1000")
    before, old = manager.running("steady"), manager.cli("swarm", "ca")
    certificates = [certificate(engine) for engine in stage.engines]
    token = manager.cli("swarm", "join-token", "-q", "worker")
    new = manager.cli("swarm", "ca", "--rotate").rpartition("-----BEGIN")[2]
    steps.checked(new not in old, "the swarm has another root")
    for engine, certificate_before in zip(stage.engines, certificates, strict=True):
        until(lambda engine=engine: new in (swarm_files(engine) / "swarm-root-ca.crt").read_text(), what="trusted")
        steps.checked(certificate(engine) != certificate_before, f"{engine.name} trusts it and has another certificate")
    steps.checked(manager.cli("swarm", "join-token", "-q", "worker") != token, "new join tokens")
    both_kinds_of_workers_are_ready(stage)
    steps.checked(manager.running("steady") == before, "no task was restarted")
    manager.cli("service", "rm", "steady")


def swarm_files(engine: Host) -> Path:
    """Return the directory with the Engine's certificates."""
    return engine.home / "data" / "swarm" / "certificates"


def certificate(engine: Host) -> str:
    """Return the Engine's certificate, PEM."""
    return (swarm_files(engine) / "swarm-node.crt").read_text()


def manager_restart(stage: Stage) -> None:
    """The manager's process restarts. The Engines reconnect, and no task restarts."""
    manager, steps = stage.manager, stage.steps
    steps.step("the manager is killed and started again")
    manager.cli(*CREATE, "--name", "calm", "--replicas", "3", IMAGE, "sleep", "1000")
    before = manager.running("calm")
    manager.kill()
    manager.start(wait=True)
    until(lambda: set(manager.node_states().values()) == {"ready"}, what="all nodes are back")
    manager.show("node", "ls")
    steps.checked(manager.running("calm") == before, "no task was restarted")
    manager.cli("service", "scale", "--wait", "calm=4")
    steps.checked(len(manager.running("calm")) == 4, "and new ones run")
    manager.cli("service", "rm", "calm")


def drain_and_restart(stage: Stage) -> None:
    """A drained Engine stops its tasks. One that restarts gets new ones."""
    manager, steps, (one, other) = stage.manager, stage.steps, stage.engines
    steps.step("drain one engine, restart the other")
    manager.cli(*CREATE, "--name", "moving", "--replicas", "3", "--restart-delay", "0s", IMAGE, "sleep", "1000")
    one_id, other_id = manager.id_of(one), manager.id_of(other)
    manager.show("node", "update", "--availability", "drain", one_id)
    until(lambda: len(found := manager.running("moving")) == 3 and one_id not in found.values(), what="drained")
    until(lambda: not one.docker("ps", "-q"), what="no container on the drained engine")
    steps.checked(True, f"{one.name} has no task any more, three tasks run elsewhere")
    manager.cli("node", "update", "--availability", "active", one_id)
    before = {task for task, node in manager.running("moving").items() if node == other_id}
    other.stop_engine()
    other.start_engine()
    until(
        lambda: len(found := manager.running("moving")) == 3 and not before & set(found), what="three after the restart"
    )
    check_active(steps, other)
    manager.show("service", "ps", "moving")
    steps.checked(
        manager.node_states()[other.name] == "ready", f"{other.name} is back by itself, its tasks are new ones"
    )
    manager.cli("service", "rm", "moving")


def leave_and_remove(stage: Stage) -> None:
    """An Engine leaves, its tasks are replaced, its node is removed. A removed node that still runs is rejected."""
    manager, steps, (one, other) = stage.manager, stage.steps, stage.engines
    steps.step("docker swarm leave, swarmlab node rm")
    manager.cli("swarm", "update", "--dispatcher-heartbeat", "1s")
    manager.cli(*CREATE, "--name", "last", "--replicas", "3", "--restart-delay", "0s", IMAGE, "sleep", "1000")
    one_id = manager.id_of(one)
    docker(steps, one, "swarm", "leave")
    until(lambda: manager.node_states()[one.name] == "down", what="the node that left is down")
    until(lambda: len(found := manager.running("last")) == 3 and one_id not in found.values(), what="its task moved")
    manager.show("node", "rm", one_id)
    steps.step("swarmlab node rm --force of an engine that is still there")
    manager.show("node", "rm", "--force", manager.id_of(other))
    until(lambda: manager.node_states() == {"manager": "ready", "worker": "ready"}, what="two nodes are left")
    until(lambda: len(set(manager.running("last").values())) == 1, what="all tasks on the worker that is left")
    manager.show("node", "ls")
    docker(steps, other, "swarm", "leave")
    steps.step("the engine that left joins again")
    docker(steps, one, "swarm", "join", "--token", manager.cli("swarm", "join-token", "-q", "worker"), manager.addr)
    check_active(steps, one)
    until(lambda: manager.node_states()[one.name] == "ready", what="ready again")
    steps.checked(manager.id_of(one) != one_id, "as a new node")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    both_kinds_of_workers_are_ready,
    replicas_spread_over_both_kinds,
    secrets_configs_and_logs,
    failures_come_back,
    host_ports,
    published_ports,
    overlay_between_engines,
    dockercoins_over_engines,
    root_rotation,
    manager_restart,
    drain_and_restart,
    invalid_joins_are_refused,
    leave_and_remove,
)
