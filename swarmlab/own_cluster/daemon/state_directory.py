"""State directory of a node: its identity, the known managers, and the directories of manager and worker."""

import shutil
from pathlib import Path

import msgspec

from swarmlab import api
from swarmlab.control_plane.node import NodeRecord
from swarmlab.edges.disk import (
    DirectoryLock,
    KeyFile,
    has_keys,
    has_raft_log,
    make_directory,
    open_keys,
    replace_file,
    sync_directory,
)
from swarmlab.edges.disk.raft_storage import FILE as LOG_FILE
from swarmlab.edges.network_address import Address, parse_address
from swarmlab.edges.tls.credentials import CertificateDirectory, Credentials

#: A short name, since the length of socket paths is limited.
SOCKET = "swarmlab.sock"
_RECORD, _REMOTES = "node.json", "remotes.json"
_ENCODER = msgspec.json.Encoder(order="deterministic")


def addresses_of(record: NodeRecord) -> tuple[Address, Address]:
    """Return the listen address and the advertised one."""
    return parse_address("listen address", record.listen_addr), parse_address("address", record.advertise_addr)


class StateDirectory(DirectoryLock):
    """`MemberStorage` in a directory for one process at a time, readable only by its owner.

    `node.json` exists exactly while the node belongs to a swarm. Files are replaced atomically: a kill leaves the old
    one or the new one.

    Raises:
        StateError: It is in use, cannot be created or written, or belongs to another user.
    """

    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        self.socket = self.path / SOCKET
        #: The node's credentials, the manager's log, and the worker's tasks.
        self.certificates, self.manager, self.worker = (
            self.path / name for name in ("certificates", "manager", "worker")
        )
        make_directory(self.path)
        try:
            self.path.chmod(0o700)
        except OSError as error:
            raise api.StateError(f"{self.path} cannot be made private to its owner: {error.strerror}") from error
        super().__init__(self.path / "lock")

    def record(self) -> NodeRecord | None:
        """Return the node's identity; None if it belongs to no swarm. Raises `StateError` if the file is damaged."""
        return self._read(_RECORD, NodeRecord)

    def save_record(self, record: NodeRecord) -> None:
        self._write(_RECORD, record)

    def remotes(self) -> tuple[api.Peer, ...]:
        """Return the last known managers. Raises `StateError` if the file is damaged."""
        return self._read(_REMOTES, tuple[api.Peer, ...]) or ()

    def save_remotes(self, remotes: tuple[api.Peer, ...]) -> None:
        self._write(_REMOTES, remotes)

    def save_credentials(self, credentials: Credentials, unlock_key: bytes | None) -> None:
        CertificateDirectory(self.certificates).save(credentials, unlock_key or b"")

    def is_sealed(self) -> bool:
        return CertificateDirectory(self.certificates).is_sealed()

    def stage_key(self, credentials: Credentials, unlock_key: bytes | None) -> None:
        CertificateDirectory(self.certificates).stage_key(credentials, unlock_key or b"")

    def has_staged_key(self) -> bool:
        return CertificateDirectory(self.certificates).has_staged_key()

    def has_log(self) -> bool:
        return has_raft_log(self.manager)

    def has_log_keys(self) -> bool:
        return has_keys(self.manager)

    def open_log_keys(self, unlock_key: bytes | None) -> KeyFile:
        return open_keys(self.manager, unlock_key)

    def delete_log(self) -> None:
        # The log goes first: without its keys it would count as damaged.
        if self.manager.exists():
            self.delete(self.manager / LOG_FILE)
            self.delete(self.manager)

    def delete_all(self) -> None:
        """Delete all data of the swarm. The record goes first, so that an incomplete rest never counts as a member."""
        worker, volumes = [self.worker], self.worker / "process" / "volumes"
        if volumes.is_dir():  # The named volumes of processes stay, as those of an Engine do.
            worker = [path for kept in (volumes, volumes.parent) for path in kept.parent.iterdir() if path != kept]
        for path in (self.path / _RECORD, self.manager, *worker, self.certificates, self.path / _REMOTES):
            self.delete(path)

    def _read[V](self, name: str, kind: type[V]) -> V | None:
        path = self.path / name
        try:
            data = path.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise api.StateError(f"{path} cannot be read: {error.strerror}") from error
        try:
            return msgspec.json.decode(data, type=kind)
        except msgspec.DecodeError as error:
            raise api.StateError(f"{path} is damaged: {error}") from error

    def _write(self, name: str, value: object) -> None:
        replace_file(self.path / name, msgspec.json.format(_ENCODER.encode(value)) + b"\n")

    def delete(self, path: Path) -> None:
        """Delete one of the files or directories, if it exists."""
        try:
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)
            sync_directory(path.parent)
        except OSError as error:
            raise api.StateError(f"{path} cannot be deleted: {error.strerror}") from error
