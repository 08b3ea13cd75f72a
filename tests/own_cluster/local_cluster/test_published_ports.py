"""A published port of a cluster in the foreground: all tasks answer in turn, and each change is visible at once."""

import socket
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import pytest
from support.free_ports import free_port
from support.live_cluster import LiveCluster, live_cluster
from support.waiting import wait_until

#: Answers with its name and that of its task.
PROGRAM = "cd $SWARMLAB_SCRATCH_DIR && echo {} $SWARMLAB_TASK_NAME > index.html && exec python3 -m http.server $PORT"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveCluster]:
    with live_cluster(tmp_path_factory.mktemp("cluster"), "--executor", "process", "--strategy", "rebalance") as live:
        yield live


@pytest.fixture
def port() -> int:
    return free_port()


def ask(port: int) -> str:
    """Return the answer to one request, "VERSION SERVICE.SLOT"; empty if the connection is refused."""
    connection = HTTPConnection("localhost", port, timeout=20)
    try:
        connection.request("GET", "/")
        return connection.getresponse().read().decode().rpartition(".")[0]
    except ConnectionRefusedError:
        return ""
    finally:
        connection.close()


def is_closed(port: int) -> bool:
    """Return whether the port refuses connections. One that was just accepted is reset when the service goes."""
    try:
        return not ask(port)
    except ConnectionResetError:
        return False


def answers(port: int, version: str, tasks: int) -> None:
    """Wait until exactly so many tasks answer, each in its turn, and all with `version`."""
    seen: list[str] = []

    def all_answer() -> bool:
        seen[:] = [ask(port) for _ in range(2 * tasks)]
        in_turn = seen[:tasks] == seen[tasks:] and len(set(seen)) == tasks
        return in_turn and all(answer.startswith(f"{version} ") for answer in seen)

    wait_until(all_answer, lambda: f"{tasks} tasks do not answer in turn with {version}, but {seen}")


def test_each_change_of_a_service_is_visible_at_its_port(cluster: LiveCluster, port: int) -> None:
    command = ["any", "sh", "-c", PROGRAM.format("first")]
    cluster.ok("service", "create", "--name", "web", "--publish", f"{port}:80", "--replicas", "4", *command)
    answers(port, "first", 4)
    cluster.ok("node", "stop", "w4")
    answers(port, "first", 4)
    cluster.ok("node", "start", "w4")
    answers(port, "first", 4)
    cluster.ok("service", "scale", "web=2")
    answers(port, "first", 2)
    cluster.ok("service", "update", "--args", f"sh -c '{PROGRAM.format('second')}'", "web")
    answers(port, "second", 2)
    cluster.ok("service", "rm", "web")
    wait_until(lambda: is_closed(port), lambda: "the port of a removed service is open")


def test_a_port_is_served_under_the_next_leader(port: int, tmp_path: Path) -> None:
    with live_cluster(tmp_path, "--executor", "process", "--managers", "3", "--workers", "1") as live:
        options = ["--name", "web", "--publish", f"{port}:80", "--constraint", "node.hostname==w1"]
        live.ok("service", "create", *options, "any", "sh", "-c", PROGRAM.format("first"))
        answers(port, "first", 1)
        managers = ("m1", "m2", "m3")
        leader = next(name for name in managers if "Leader" in live.ok("node", "ls", "--filter", f"name={name}"))
        live.ok("node", "stop", leader)
        live.ok("service", "scale", "web=2")
        answers(port, "first", 2)
        live.ok("service", "rm", "web")
        wait_until(lambda: is_closed(port), lambda: "the port of a removed service is open")


def test_a_port_that_another_program_has_is_reported(cluster: LiveCluster, port: int) -> None:
    with socket.create_server(("127.0.0.1", port)):
        command = ["any", "sh", "-c", PROGRAM.format("first")]
        cluster.ok("service", "create", "--name", "taken", "--publish", f"{port}:80", *command)
        wait_until(lambda: f"{port}/tcp" in cluster.run("doctor").out, lambda: cluster.run("doctor").out)
        assert f"Warning: port {port}/tcp is not open on" in cluster.run("service", "scale", "--wait", "taken=1").err
    answers(port, "first", 1)
    wait_until(lambda: f"{port}/tcp" not in cluster.run("doctor").out, lambda: cluster.run("doctor").out)


def test_a_program_that_does_not_listen_on_its_port_is_reported(cluster: LiveCluster, port: int) -> None:
    cluster.ok("service", "create", "--name", "deaf", "--publish", f"{port}:8000", "any", "sleep", "1000")
    remedy = "correct the port in the command"
    wait_until(lambda: remedy in cluster.run("doctor").out, lambda: cluster.run("doctor").out)
    found = cluster.run("service", "scale", "--wait", "deaf=1").err
    assert f"Warning: port {port}/tcp does not answer on w1, w2, w3, w4: no task accepts connections" in found
    cluster.ok("service", "rm", "deaf")


def test_the_port_of_a_job_answers(cluster: LiveCluster, port: int) -> None:
    words = ("--name", "notebook", "--mode", "replicated-job", "--publish", f"{port}:80")
    cluster.ok("service", "create", *words, "any", "sh", "-c", PROGRAM.format("job"))
    answers(port, "job", 1)
    cluster.ok("service", "rm", "--wait", "notebook")
