"""Carries over the state directory of earlier versions: one manager with a log of its own, and workers without names.

Earlier form: `manager/manager.db`, and for each worker `workers/NAME` with its node id, tasks and their files. Now each
of them has the directory of a complete node, `nodes/NAME`. Each step can be repeated after an interruption. The earlier
log is deleted last; a marker takes its place, so that 0.1.0 refuses the directory.

Before there was a marker, 0.1.0 could begin a second cluster beside `nodes`. It gets a directory of its own.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from swarmlab import api
from swarmlab.control_plane.node import NodeRecord
from swarmlab.edges.disk import entry_log, make_directory, sync_directory
from swarmlab.edges.process_table import kill_all_of
from swarmlab.framework.store import Snapshot, apply_entry
from swarmlab.own_cluster.daemon.executors import CONTAINERS
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.own_cluster.daemon.stored_logs import earlier_log

_NODE_ID = "node-id"


class EarlierState:
    """The earlier form of a cluster in `state_dir`. Its lock is held."""

    def __init__(self, state_dir: Path, view: Snapshot) -> None:
        self._state_dir = state_dir
        self.view = view

    def move_workers(self, manager: NodeRecord) -> None:
        """Give each worker the directory of a node in the cluster of `manager`. Processes left by a kill are ended.

        Raises `StateError` if a node id is damaged, or a directory cannot be written.
        """
        nodes = self._state_dir / "nodes"
        for folder in sorted(path for path in (self._state_dir / "workers").glob("*") if path.is_dir()):
            kill_all_of([folder])
            make_directory(nodes / folder.name)
            folder.rename(nodes / folder.name / "worker")
            sync_directory(nodes / folder.name)
        for file in sorted(nodes.glob(f"*/worker/{_NODE_ID}")):
            _save_record(file, manager)
            if (self._state_dir / CONTAINERS).exists():
                (file.parent.parent / CONTAINERS).touch(mode=0o600)
            file.unlink()

    def delete(self) -> None:
        """Delete what was carried over, and leave the marker."""
        shutil.rmtree(self._state_dir / "workers", ignore_errors=True)
        (self._state_dir / CONTAINERS).unlink(missing_ok=True)
        entry_log.write_marker(self._state_dir / "manager")

    def belongs_to(self, cluster_id: api.ClusterId) -> bool:
        """Return whether this is the earlier form of that cluster."""
        cluster = self.view.cluster()
        return cluster is not None and cluster.id == cluster_id

    def move_aside(self) -> Path:
        """Move this cluster, whole, into a directory of its own, which is a `--state-dir`. Return it.

        Raises `StateError` if the directory cannot be written.
        """
        cluster = self.view.cluster()
        target = self._state_dir / f"other-cluster-{cluster.id if cluster is not None else 'empty'}"
        kill_all_of([self._state_dir / "workers"])
        try:
            make_directory(target)
            # The log is last, since the next start looks for it.
            for name in ("workers", CONTAINERS, "manager"):
                if (self._state_dir / name).exists():
                    (self._state_dir / name).rename(target / name)
            sync_directory(self._state_dir)
        except OSError as error:
            raise api.StateError(f"{self._state_dir} cannot be written: {error.strerror}") from error
        return target


@contextmanager
def open_earlier_state(state_dir: Path) -> Iterator[EarlierState | None]:
    """Yield the earlier state in `state_dir`; None if there is none.

    Raises `StateError` if it is in use, damaged or not writable.
    """
    manager = state_dir / "manager"
    if not entry_log.has_entry_log(manager):
        yield None
        return
    with earlier_log(manager) as (view, entries):
        for data in entries:
            view, _ = apply_entry(view, data)
        yield EarlierState(state_dir, view)


def mark_state(state_dir: Path) -> None:
    """Let 0.1.0 refuse the directory of a cluster in today's form. Raises `StateError` if it cannot be written."""
    if not (state_dir / "manager" / entry_log.FILE).exists():
        entry_log.write_marker(state_dir / "manager")


def _save_record(file: Path, manager: NodeRecord) -> None:
    """Write the record of the worker whose node id is in `file`. It never becomes a manager, so it needs no address."""
    try:
        node_id = file.read_text()
    except OSError, UnicodeDecodeError:
        node_id = ""
    if len(node_id) != 25 or not node_id.isascii() or not node_id.isalnum():
        raise api.StateError(f"{file} is damaged, wanted: the id of a node, 25 letters and digits")
    with StateDirectory(file.parent.parent) as directory:
        directory.save_record(
            NodeRecord(
                node_id=api.NodeId(node_id),
                cluster_id=manager.cluster_id,
                listen_addr=manager.listen_addr,
                advertise_addr=manager.advertise_addr,
                hostname=file.parent.parent.name,
            )
        )
