"""A state directory of earlier versions is carried over whole, also after interruptions."""

import shutil
import sqlite3
import tarfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from swarmlab.api import NodeId, StateError
from swarmlab.control_plane.node import NodeRecord
from swarmlab.edges.disk import open_keys
from swarmlab.edges.disk.database import open_database
from swarmlab.edges.disk.encryption import ChecksummedPayloads
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.own_cluster.daemon.stored_logs import read_history
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.own_cluster.local_cluster.earlier_state import open_earlier_state

STORED = Path(__file__).parents[2] / "compat/v1/alone.tar.gz"
MANAGER = NodeRecord(
    node_id=NodeId("manager"), cluster_id="cluster", listen_addr="127.0.0.1:1", advertise_addr="127.0.0.1:1"
)


@pytest.fixture
def earlier(tmp_path: Path) -> Path:
    """A state directory as earlier versions wrote it: one manager, three workers."""
    with tarfile.open(STORED) as archive:
        archive.extractall(tmp_path)
    return tmp_path / "alone"


def carry_over(state_dir: Path) -> None:
    with open_earlier_state(state_dir) as found:
        if found is not None:
            found.move_workers(MANAGER)
            found.delete()


def content(state_dir: Path) -> dict[str, bytes]:
    """Return {path: content} of all nodes, locks and SQLite's own files apart."""
    files = [path for path in (state_dir / "nodes").rglob("*") if path.is_file()]
    return {
        str(path.relative_to(state_dir)): path.read_bytes()
        for path in files
        if not path.name.endswith(("lock", "-shm"))
    }


def test_an_interruption_at_any_step_loses_nothing(earlier: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ids = {file.parent.name: file.read_text() for file in earlier.glob("workers/*/node-id")}
    tasks = {file.parent.name: file.read_bytes() for file in earlier.glob("workers/*/tasks.db")}
    whole = earlier.with_name("whole")
    shutil.copytree(earlier, whole)
    carry_over(whole)
    wanted = content(whole)
    assert {name: StateDirectory(whole / "nodes" / name).record().node_id for name in ids} == ids  # type: ignore[union-attr]
    assert {name: wanted[f"nodes/{name}/worker/tasks.db"] for name in tasks} == tasks
    assert sorted(str(path.relative_to(whole)) for path in whole.glob("*/*") if "nodes" not in path.parts) == [
        "manager/manager.db"
    ]
    with open_earlier_state(whole) as found:
        assert found is None, "it was carried over"

    steps = 0
    while True:
        state_dir = earlier.with_name(f"interrupted-{steps}")
        shutil.copytree(earlier, state_dir)
        with monkeypatch.context() as patches:
            left = [steps]

            def interrupted(original: Callable[..., Any], left: list[int] = left) -> Callable[..., Any]:
                def act(*args: Any, **more: Any) -> Any:
                    left[0] -= 1
                    if left[0] < 0:
                        raise KeyboardInterrupt
                    return original(*args, **more)

                return act

            for owner, name in ((Path, "rename"), (Path, "replace"), (Path, "unlink"), (shutil, "rmtree")):
                patches.setattr(owner, name, interrupted(getattr(owner, name)))
            try:
                carry_over(state_dir)
                break
            except KeyboardInterrupt:
                pass
        carry_over(state_dir)
        assert content(state_dir) == wanted, f"after step {steps}"
        steps += 1
    assert steps > 3 * len(ids), "each worker takes several steps"


def test_an_encrypted_log_is_read(earlier: Path) -> None:
    """The first versions wrote plain text, later ones encrypted it with keys in the same directory."""
    with open_earlier_state(earlier) as found:
        assert found is not None
        plain = found.view
    manager = earlier / "manager"
    payloads = ChecksummedPayloads(manager, open_keys(manager))
    with closing(sqlite3.connect(manager / "manager.db")) as connection, connection:
        for table, key in (("snapshot", "part"), ("log", "version")):
            for place, payload in connection.execute(f"SELECT {key}, payload FROM {table}").fetchall():
                connection.execute(
                    f"UPDATE {table} SET payload = ?, checksum = ? WHERE {key} = ?", (*payloads.encode(payload), place)
                )
        connection.execute("PRAGMA user_version = 3")
    with open_earlier_state(earlier) as found:
        assert found is not None
        assert (found.view.version, found.view.services()) == (plain.version, plain.services())


async def test_a_start_that_fails_leaves_the_earlier_state(earlier: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next start continues the cluster, with its nodes and services."""
    with open_earlier_state(earlier) as found:
        assert found is not None
        before = found.view
    config = EmbeddedConfig(workers=3, executor="sim", state_dir=earlier)
    with monkeypatch.context() as patches:

        def full(*_: object) -> None:
            raise StateError("no space left on device")

        patches.setattr(StateDirectory, "save_record", full)
        with pytest.raises(StateError, match="no space left"):
            async with EmbeddedCluster(config):
                raise AssertionError("it is entered")
    async with EmbeddedCluster(config) as cluster:
        assert cluster.cluster_id == before.cluster().id  # type: ignore[union-attr]
        assert [node.id for node in cluster.view.nodes()] == [node.id for node in before.nodes()]
        assert [service.spec for service in cluster.view.services()] == [service.spec for service in before.services()]
        assert [worker.running for worker in cluster.nodes()] == [True] * 3
    assert not (earlier / "workers").exists(), "it was carried over"


@pytest.mark.parametrize("content", [b"\xff\xfe", b"../../etc", b"two words"])
def test_a_damaged_node_id_is_named(earlier: Path, content: bytes) -> None:
    (earlier / "workers/w1/node-id").write_bytes(content)
    with pytest.raises(StateError, match="nodes/w1/worker/node-id is damaged, wanted: the id of a node"):
        carry_over(earlier)


async def test_another_number_of_managers_is_refused(earlier: Path) -> None:
    """It would be another cluster, without the services of this one."""
    with pytest.raises(StateError, match="holds a cluster with other managers, wanted: no --managers"):
        async with EmbeddedCluster(EmbeddedConfig(managers=3, workers=0, executor="sim", state_dir=earlier)):
            raise AssertionError("it is entered")


@pytest.mark.parametrize("managers", [1, pytest.param(3, marks=pytest.mark.long)])
async def test_a_second_cluster_of_an_earlier_version_gets_its_own_directory(earlier: Path, managers: int) -> None:
    """Before there was a marker, 0.1.0 began one beside the first, which then could not start."""
    state_dir = earlier.with_name("kept")
    config = EmbeddedConfig(managers=managers, workers=1, executor="sim", state_dir=state_dir)
    async with EmbeddedCluster(config) as cluster:
        first = cluster.cluster_id
    shutil.rmtree(state_dir / "manager", ignore_errors=True)
    shutil.copytree(earlier, state_dir, dirs_exist_ok=True)
    with open_earlier_state(earlier) as found:
        assert found is not None
        second = found.view.cluster()
    assert second is not None

    for _ in range(2):
        async with EmbeddedCluster(config) as cluster:
            assert cluster.cluster_id == first
            assert len(cluster.view.nodes()) == managers - (managers == 1) + 1
    folder = state_dir / f"other-cluster-{second.id}"
    assert (folder / "workers/w1/node-id").read_text() == (earlier / "workers/w1/node-id").read_text()
    async with EmbeddedCluster(EmbeddedConfig(workers=3, executor="sim", state_dir=folder)) as cluster:
        assert cluster.cluster_id == second.id
        assert cluster.view.services()


async def test_the_first_version_refuses_a_cluster_in_todays_form(tmp_path: Path) -> None:
    """It reads schema 1, and begins a new cluster where there is no log."""
    async with EmbeddedCluster(EmbeddedConfig(workers=0, executor="sim", state_dir=tmp_path)):
        pass
    with pytest.raises(StateError, match="written by a later version: it has schema 2, this version reads up to 1"):
        open_database(tmp_path / "manager/manager.db", 0x736C6162, 1, ())
    base, entries = read_history(tmp_path)
    assert base.cluster() or entries
