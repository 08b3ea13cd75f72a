"""Simulated state directory of a node. A seal is the unlock key itself, and the power may fail at each write."""

from collections.abc import Callable
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.control_plane.ca import Identity
from swarmlab.control_plane.node import NodeRecord, RaftSnapshot, RaftWrite, RecoveredState
from swarmlab.control_plane.node.ports import Done
from swarmlab.framework.component.virtual_time import EventQueue
from swarmlab.sim.managers.disk import apply_snapshot, apply_write

#: Duration of a write to the log.
WRITE_TIME = api.seconds(0.002)


class SimCredentials(NamedTuple):
    """A certificate with its private key."""

    subject: Identity
    #: Version of the store at which it was issued.
    version: int

    def identity(self) -> Identity:
        return self.subject


class SealedKey(NamedTuple):
    """The file of the node's private key, with the certificate."""

    credentials: SimCredentials
    unlock_key: bytes | None


class SealedLogKeys(NamedTuple):
    """The file of the keys that encrypt the log."""

    unlock_key: bytes | None
    version: int = 0


class DirectoryContent(NamedTuple):
    """The files of a node, None for a missing one; and facts about them that only the checks use."""

    record: NodeRecord | None = None
    remotes: tuple[api.Peer, ...] = ()
    key: SealedKey | None = None
    staged_key: SealedKey | None = None
    log_keys: SealedLogKeys | None = None
    #: The file of the log is created before its first content.
    has_log_file: bool = False
    log: RecoveredState | None = None
    #: Number of the history that the log belongs to. Each recovery begins a new one.
    history: int = 0
    #: The log is an old copy, and lacks changes up to this version of the store; 0: it lacks none.
    lost_version: int = 0
    #: A version of the cluster whose autolock setting the node has had the chance to follow.
    seen_version: int = 0
    #: The operator has deleted a file that nothing can replace, or has mixed files of different times.
    is_damaged: bool = False


class SimStateDirectory:
    """`MemberStorage` of one process. `on_write` gets the content after each write."""

    def __init__(self, content: DirectoryContent, on_write: Callable[[DirectoryContent], None]) -> None:
        self.content = content
        self._on_write = on_write

    def write(self, **files: Any) -> None:
        self.content = self.content._replace(**files)
        self._on_write(self.content)

    def record(self) -> NodeRecord | None:
        return self.content.record

    def save_record(self, record: NodeRecord) -> None:
        self.write(record=record)

    def remotes(self) -> tuple[api.Peer, ...]:
        return self.content.remotes

    def save_remotes(self, remotes: tuple[api.Peer, ...]) -> None:
        self.write(remotes=remotes)

    def load_credentials(self, unlock_key: bytes | None) -> SimCredentials | None:
        if self.content.key is None:
            return None
        for key in (self.content.key, self.content.staged_key):
            if key is not None and key.unlock_key in (None, unlock_key):
                return key.credentials
        raise api.Locked("the private key is locked")

    def save_credentials(self, credentials: SimCredentials, unlock_key: bytes | None) -> None:
        self.write(key=SealedKey(credentials, unlock_key))
        if self.has_staged_key():
            self.write(staged_key=None)

    def stage_key(self, credentials: SimCredentials, unlock_key: bytes | None) -> None:
        self.write(staged_key=SealedKey(credentials, unlock_key))

    def has_staged_key(self) -> bool:
        return self.content.staged_key is not None

    def is_sealed(self) -> bool:
        return self.content.key is not None and self.content.key.unlock_key is not None

    def has_log(self) -> bool:
        return self.content.log is not None

    def has_log_keys(self) -> bool:
        return self.content.log_keys is not None

    def open_log_keys(self, unlock_key: bytes | None) -> SimStateDirectory:
        keys = self.content.log_keys
        if keys is None:
            if self.content.log is not None:
                raise api.StateError("the log is damaged, or encrypted with another key")
            self.write(log_keys=SealedLogKeys(unlock_key))
        elif keys.unlock_key not in (None, unlock_key):
            raise api.Locked("the keys of the log are locked")
        return self

    def read_log(self, unlock_key: bytes | None) -> RecoveredState | None:
        """Open the keys and the log. Both files are created if they are missing."""
        self.open_log_keys(unlock_key)
        if not self.content.has_log_file:
            self.write(has_log_file=True)
        return self.content.log

    def delete_log(self) -> None:
        if self.content.has_log_file:
            self.write(log=None, has_log_file=False, lost_version=0)
        if self.has_log_keys():
            self.write(log_keys=None)

    def delete_all(self) -> None:
        self.write(record=None)
        self.write(**DirectoryContent()._asdict())

    # `LogKeys`

    @property
    def version(self) -> int:
        assert self.content.log_keys is not None, "the log is open"
        return self.content.log_keys.version

    def set_unlock_key(self, unlock_key: bytes | None, version: int) -> bool:
        before, keys = self.content.log_keys, SealedLogKeys(unlock_key, version)
        assert before is not None, "the log is open"
        if before == keys:
            return False
        if before.version == version > 0:
            raise api.StateError(f"received two different unlock keys of version {version}")
        self.write(log_keys=keys)
        return before.unlock_key is None and unlock_key is not None


class SimLogFile:
    """`RaftStorage` in a simulated directory. Writes end in their order, while `is_open` returns true."""

    #: Snapshots follow the number of entries, not their size.
    snapshot_bytes = 0

    def __init__(self, directory: SimStateDirectory, events: EventQueue, is_open: Callable[[], bool]) -> None:
        self._directory = directory
        self._events = events
        self._is_open = is_open

    def write(self, write: RaftWrite, done: Done) -> None:
        self._events.schedule_after(WRITE_TIME, lambda: self._end(lambda log: apply_write(log, write), done))

    def save_snapshot(self, image: RaftSnapshot, done: Done) -> None:
        self._events.schedule_after(WRITE_TIME, lambda: self._end(lambda log: apply_snapshot(log, image), done))

    def _end(self, change: Callable[[RecoveredState], RecoveredState], done: Done) -> None:
        if self._is_open():
            log = self._directory.content.log
            assert log is not None, "the log was deleted under a running manager"
            self._directory.write(log=change(log))
        # The power may have failed in this write.
        if self._is_open():
            done(None)
