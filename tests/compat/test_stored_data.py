"""What earlier versions stored opens whole.

Release 0.1.0 wrote the files in `v1/`, 0.2.0 those in `v2/`, and 9a52a936 those in `v3/`; they are never written again.
`fields.json` has the fields of a version's JSON outputs, which scripts read.
"""

import json
import signal
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from command_line import SWARMLAB, run_command
from waiting import PATIENCE_SECONDS, wait_until

V1, V2, V3 = (Path(__file__).parent / name for name in ("v1", "v2", "v3"))
#: The stored services publish port 8080, which other programs may have at 127.0.0.1.
OWN_ADDRESS = "--publish-addr=127.0.30.1"


def unpack(archive: Path, folder: Path) -> None:
    with tarfile.open(archive) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)  # Filters came with Python 3.11.4.
        for member in files:
            member.mode |= 0o200  # The files were read-only when they were packed.
        files.extractall(folder)


@contextmanager
def stored_cluster(archive: Path, folder: Path, *commands: list[str]) -> Iterator[None]:
    """Unpack the directory of a cluster, run the commands in the background, and stop them as Ctrl-C does."""
    unpack(archive, folder)
    with (folder / "log").open("wb") as log:
        processes = [subprocess.Popen([*SWARMLAB, *words], cwd=folder, stdout=log, stderr=log) for words in commands]
    try:
        yield
    finally:
        for process in processes:
            process.send_signal(signal.SIGINT)
        for process in processes:
            process.wait(PATIENCE_SECONDS)


def read(socket: Path, *words: str) -> Any:
    """Return the JSON output of a command; an empty list if it fails."""
    found = run_command([*words, "-o", "json"], socket)
    return json.loads(found.out) if found.code == 0 else []


def running_tasks(socket: Path) -> dict[str, int]:
    """Return the number of running tasks of each service."""
    services = [service["spec"]["annotations"]["name"] for service in read(socket, "service", "ls")]
    tasks = read(socket, "service", "ps", "--filter", "state=running", *services)
    names = [task["name"].partition(".")[0] for task in tasks]
    return {name: names.count(name) for name in services}


def specs(socket: Path) -> dict[str, dict[str, Any]]:
    """Return {kind: {id: spec}} of all that a user created."""
    found = {}
    for kind in ("service", "secret", "config", "network"):
        ids = [each["id"] for each in read(socket, kind, "ls")]
        found[kind] = {each["id"]: each["spec"] for each in read(socket, kind, "inspect", *ids)}
    return found


def field_paths(value: Any, prefix: str = "") -> set[str]:
    """Return the names of all fields in a JSON value, such as `plan.seeds`."""
    if isinstance(value, dict):
        return {path for key, item in value.items() for path in (prefix + key, *field_paths(item, f"{prefix}{key}."))}
    return {path for item in value for path in field_paths(item, prefix)} if isinstance(value, list) else set()


def lost_fields(version: Path, command: str, *words: str, socket: Path | None = None) -> set[str]:
    """Return the fields of that version that the JSON output of a command lacks."""
    output = json.loads(run_command([*command.split(), *words, "-o", "json"], socket).out)
    return set(json.loads((version / "fields.json").read_text())[command]) - field_paths(output)


def lost_in_plans(version: Path, socket: Path) -> set[str]:
    """Return the fields that neither the plan of one more task nor that of one fewer has."""
    more, fewer = (lost_fields(version, "plan", "scale", f"web={count}", socket=socket) for count in (7, 5))
    return more & fewer


@pytest.mark.parametrize(("version", "agents"), [(V1, 2), (V2, 3), (V3, 3)], ids=["v1", "v2", "v3"])
def test_a_cluster_of_one_process_starts_from_its_directory(tmp_path: Path, version: Path, agents: int) -> None:
    socket, stored_specs = tmp_path / "s", json.loads((version / "specs.json").read_text())["alone"]
    flags = ["--strategy=rebalance", "--executor=process", "--workers=3", "--metrics=off", "--state-dir=alone"]
    with stored_cluster(version / "alone.tar.gz", tmp_path, [*flags, f"--socket={socket}", OWN_ADDRESS]):
        wanted = {"agent": agents, "once": 0, "web": 6}
        wait_until(lambda: running_tasks(socket) == wanted, lambda: running_tasks(socket))
        assert specs(socket) == stored_specs
        assert [chosen["name"] for chosen in read(socket, "strategy", "show")] == ["binpack"]
        assert not (tmp_path / "alone/workers").exists()
        stored = [path.read_bytes() for path in (tmp_path / "alone/nodes/manager/manager").iterdir()]
        names = [spec["annotations"]["name"].encode() for spec in stored_specs["secret"].values()]
        assert not [name for name in names for content in stored if name in content]
        if version != V1:
            assert read(socket, "rebalance", "status")["paused"]
            # The stored tasks count as running until they restart, and a plan made meanwhile has fewer fields.
            wait_until(lambda: not lost_in_plans(version, socket), lambda: lost_in_plans(version, socket))
            assert run_command(["strategy", "set", "rebalance"], socket).code == 0
            lost = partial(lost_fields, version, "rebalance plan", socket=socket)
            wait_until(lambda: not lost(), lost)


@pytest.mark.parametrize(
    ("version", "wanted"),
    [(V1, {"web": 4}), (V2, {"agent": 4, "web": 4}), (V3, {"agent": 4, "web": 4})],
    ids=["v1", "v2", "v3"],
)
def test_locked_managers_start_from_their_directories(tmp_path: Path, version: Path, wanted: dict[str, int]) -> None:
    """Three managers and a worker. New tasks run on all four nodes."""
    sockets = [tmp_path / f"swarm/n{number}/swarmlab.sock" for number in (1, 2, 3)]
    daemons = [
        ["daemon", f"--state-dir=swarm/n{number}", "--executor=process", "--tick=100", OWN_ADDRESS]
        for number in (1, 2, 3, 4)
    ]
    with stored_cluster(version / "swarm.tar.gz", tmp_path, *daemons):
        key = (tmp_path / "swarm/unlock-key").read_text()
        for socket in sockets:
            wait_until(lambda socket=socket: run_command(["swarm", "unlock"], socket, key).code == 0, socket.exists)
        wait_until(lambda: running_tasks(sockets[0]) == wanted, lambda: running_tasks(sockets[0]))
        assert specs(sockets[0]) == json.loads((version / "specs.json").read_text())["swarm"]
        create = ["service", "create", "--wait", f"--timeout={PATIENCE_SECONDS}s", "--name=new", "--mode=global"]
        assert run_command([*create, "any", "sleep", "1000"], sockets[0]).code == 0
        wait_until(lambda: running_tasks(sockets[0]) == {"new": 4, **wanted}, lambda: running_tasks(sockets[0]))
        # Otherwise their relays would wait a minute for the next node process.
        for number in (4, 3, 2, 1):
            assert run_command(["swarm", "leave", "--force"], tmp_path / f"swarm/n{number}/swarmlab.sock").code == 0


@pytest.mark.parametrize(
    ("version", "result"),
    [
        (V1, "10s: 7 of 7 placements"),
        (V2, "14s: 5 of 5 placements, 2 of 2 planned moves"),
        (V3, "14s: 7 of 7 placements, 2 of 2 planned moves"),
    ],
    ids=["v1", "v2", "v3"],
)
def test_a_recording_is_replayed_with_the_same_decisions(version: Path, result: str) -> None:
    found = run_command(["replay", str(version / "recording")])
    assert (found.code, found.lines[-1]) == (0, f"rebalance, {result} are the same")


@pytest.mark.parametrize("version", [V2, V3], ids=["v2", "v3"])
def test_results_traces_and_strategies_open(version: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`policy.py` is from the Gymnasium environment, and `initial.py` from `evolve new`."""
    unpack(version / "experiments.tar.gz", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    for words in (
        ["sim", "show", "results"],
        ["trace", "info", str(version / "trace.json")],
        ["plugin", "check", "policy.py:Policy", "--allow=all-placed", "--cases=2"],
    ):
        found = run_command(words)
        assert found.code == 0, found
    task = ["--workload=poisson:rate=2/s,tasks=20", "--cluster=4x16cpu/64GiB", "--seeds=2", "--jobs=1"]
    assert lost_fields(version, "evaluate", "initial.py", *task, "--baseline=spread", "--metric=packing") == set()
    assert lost_fields(version, "ab", "--candidate=binpack", *task) == set()
