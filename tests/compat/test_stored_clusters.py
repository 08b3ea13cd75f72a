"""The clusters of earlier releases start from their directories, with all that a user created."""

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from command_line import SWARMLAB, run_command
from compat.releases import RELEASES, Release, find_lost_fields, for_each_release
from waiting import PATIENCE_SECONDS, wait_until

#: The addresses of the managers are stored, so only one cluster can run at a time.
pytestmark = [pytest.mark.live, pytest.mark.xdist_group("stored_clusters")]

#: The stored services publish port 8080, which other programs may have at 127.0.0.1.
OWN_ADDRESS = "--publish-addr=127.0.30.1"
KINDS = ("service", "secret", "config", "network", "node")
POLICY_FLAGS = ("--strategy=rebalance", "--set=price=0.1", "--plugin=plugins/not_on_n3.py")


@contextmanager
def run_processes(folder: Path, *commands: list[str]) -> Iterator[None]:
    """Run the commands in the background, and stop them as Ctrl-C does."""
    with (folder / "log").open("wb") as log:
        processes = [subprocess.Popen([*SWARMLAB, *words], cwd=folder, stdout=log, stderr=log) for words in commands]
    try:
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGINT)
        for process in processes:
            process.wait(PATIENCE_SECONDS)


@contextmanager
def run_alone(release: Release, folder: Path) -> Iterator[Path]:
    """Run the cluster of one process, and yield its socket."""
    release.unpack(folder, "alone")
    socket = folder / "s"
    flags = ["--strategy=rebalance", "--executor=process", "--workers=3", "--metrics=off", "--state-dir=alone"]
    with run_processes(folder, [*flags, f"--socket={socket}", OWN_ADDRESS]):
        wait_for_tasks(socket, release.alone)
        yield socket


@contextmanager
def run_nodes(release: Release, archive: str, folder: Path, *flags: str) -> Iterator[list[Path]]:
    """Run a process for each node of a swarm, and yield their sockets."""
    release.unpack(folder, archive)
    nodes = sorted((folder / archive).glob("n[0-9]"))
    daemon = ["daemon", "--executor=process", "--tick=100", OWN_ADDRESS, *flags]
    sockets = [node / "swarmlab.sock" for node in nodes]
    with run_processes(folder, *([*daemon, f"--state-dir={node.relative_to(folder)}"] for node in nodes)):
        yield sockets
        # Otherwise their relays would wait a minute for the next node process.
        for socket in reversed(sockets):
            assert run_command(["swarm", "leave", "--force"], socket).code == 0


def read(socket: Path, *words: str) -> Any:
    """Return the JSON output of a command; an empty list if it has none."""
    return json.loads(run_command([*words, "-o", "json"], socket).out or "[]")


def inspect_all(socket: Path, kind: str) -> list[dict[str, Any]]:
    return read(socket, kind, "inspect", *(each["id"] for each in read(socket, kind, "ls")))


def to_specs(objects: list[dict[str, Any]]) -> dict[str, Any]:
    return {each["id"]: each["spec"] for each in objects}


def list_running(socket: Path, *services: str) -> list[dict[str, Any]]:
    tasks = read(socket, "service", "ps", "--filter=state=running", *services)
    return [task for task in tasks if task["desired_state"] == "running"]


def wait_for_tasks(socket: Path, wanted: dict[str, int]) -> None:
    """Wait until the services have these numbers of running tasks."""

    def count() -> dict[str, int]:
        names = [task["name"].partition(".")[0] for task in list_running(socket, *wanted)]
        return {name: names.count(name) for name in wanted}

    wait_until(lambda: count() == wanted, count, pause=0.1)


@for_each_release()
def test_a_cluster_of_one_process_starts_from_its_directory(release, tmp_path):
    stored = {kind: to_specs(release.read_json(f"expect/alone-{kind}.json")) for kind in KINDS}
    # The first release scaled `web` after it had printed the services.
    (web,) = (spec for spec in stored["service"].values() if spec["annotations"]["name"] == "web")
    web["replicated"]["replicas"] = release.alone["web"]
    with run_alone(release, tmp_path) as socket:
        assert {kind: to_specs(inspect_all(socket, kind)) for kind in KINDS} == stored
        assert [chosen["name"] for chosen in read(socket, "strategy", "show")] == ["binpack"]
        assert bool(read(socket, "rebalance", "status").get("paused")) == release.is_paused
        assert not (tmp_path / "alone/workers").exists()
        files = [path.read_bytes() for path in (tmp_path / "alone/nodes/manager/manager").iterdir()]
        names = [spec["annotations"]["name"].encode() for spec in stored["secret"].values()]
        assert not [name for name in names for content in files if name in content]


def test_the_outputs_of_a_cluster_keep_their_fields(tmp_path):
    with run_alone(RELEASES[-1], tmp_path) as socket:

        def wait_for_fields(name, *commands, optional=frozenset()):
            """The stored tasks count as running until they restart, and the outputs meanwhile have fewer fields."""

            def lost():
                return find_lost_fields(name, [read(socket, *words.split()) for words in commands]) - optional

            wait_until(lambda: not lost(), lost, pause=0.2)

        for kind in KINDS:
            assert find_lost_fields(f"expect/alone-{kind}.json", inspect_all(socket, kind)) == set(), kind
        wait_for_fields("expect/alone-strategy.json", "strategy show")
        wait_for_fields("expect/alone-rebalance.json", "rebalance status")
        wait_for_fields("expect/alone-tasks.json", "service ps web agent once")
        wait_for_fields("forecast.json", "plan scale web=7", "plan scale web=5", optional={"notes"})
        assert run_command(["strategy", "set", "rebalance"], socket).code == 0
        wait_for_fields("rebalance-plan.json", "rebalance plan")


@for_each_release()
def test_locked_managers_start_from_their_directories(release, tmp_path):
    """Three managers and a worker. New tasks run on all four nodes."""
    with run_nodes(release, "swarm", tmp_path) as sockets:
        key = (tmp_path / "swarm/unlock-key").read_text()
        for socket in sockets[:3]:
            wait_until(
                lambda socket=socket: run_command(["swarm", "unlock"], socket, key).code == 0, socket.exists, 0.1
            )
        wait_for_tasks(sockets[0], release.swarm)
        for kind in KINDS:
            assert to_specs(inspect_all(sockets[0], kind)) == to_specs(release.read_json(f"expect/swarm-{kind}.json"))
        create = ["service", "create", "--detach", "--name=new", "--mode=global", "any", "sleep", "1000"]
        assert run_command(create, sockets[0]).code == 0
        wait_for_tasks(sockets[0], {"new": 4, **release.swarm})


def wait_for_new_tasks(release: Release, socket: Path) -> None:
    """Wait until the tasks of the stack run again. They ended with their nodes."""
    (stored,) = release.read_json("expect/policy-tasks.json")
    wait_until(
        lambda: [task for task in list_running(socket, "shop_db") if task["id"] != stored["id"]],
        lambda: read(socket, "service", "ps", "shop_db"),
        pause=0.1,
    )


def read_findings(socket: Path) -> list[str]:
    return run_command(["doctor"], socket).lines


@for_each_release("expect/policy-strategy.json")
def test_managers_with_their_flags_keep_policy_data_and_pauses(release, tmp_path):
    release.unpack(tmp_path)
    services = to_specs(release.read_json("expect/policy-service.json"))
    with run_nodes(release, "policy", tmp_path, *POLICY_FLAGS) as (socket, *_):
        wait_for_new_tasks(release, socket)
        wait_for_tasks(socket, {"shop_db": 1, "shop_web": 4})
        assert [task["node"] for task in list_running(socket, "shop_db")] == ["n2"]
        assert "n3" not in {task["node"] for task in list_running(socket, "shop_web")}
        findings = read_findings(socket)
        assert len([line for line in findings if "n1" in line.partition("shop_db")[2]]) == 1, findings
        assert not [line for line in findings if "not_on_n3" in line]

        assert to_specs(inspect_all(socket, "service")) == services
        assert run_command(["stack", "deploy", "-c", str(tmp_path / "stack/shop.yml"), "shop"], socket).code == 0
        assert to_specs(inspect_all(socket, "service")) == services, "the same stack keeps the digest"

        assert read(socket, "rebalance", "status")["holders"] == ["job-1", "job-2"]
        assert run_command(["rebalance", "resume", "--holder=job-1"], socket).code == 0
        status = read(socket, "rebalance", "status")
        assert status["holders"] == ["job-2"]
        assert find_lost_fields("expect/policy-rebalance.json", status) == set()


@for_each_release("expect/policy-strategy.json")
def test_managers_without_flags_follow_the_stored_policy(release, tmp_path):
    (stored,) = release.read_json("expect/policy-strategy.json")
    with run_nodes(release, "policy", tmp_path) as (socket, *_):
        wait_until(lambda: "not_on_n3" in "".join(read_findings(socket)), lambda: read_findings(socket), pause=0.2)
        (shown,) = read(socket, "strategy", "show")
        assert (shown["name"], shown["parameters"]) == (stored["name"], stored["parameters"])
