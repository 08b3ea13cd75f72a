"""The key file of a manager: the keys that encrypt its log, encrypted themselves if the swarm has autolock."""

import os
from pathlib import Path

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from swarmlab import api
from swarmlab.edges.disk.directory import make_directory, replace_file
from swarmlab.edges.disk.encryption import KEY_BYTES, AesGcmEncrypter
from swarmlab.framework.file_presence import may_exist

_SCHEMA = 1
_NONCE_BYTES = 12
#: Name of the file in a manager's directory.
_NAME = "keys.json"


class _Key(api.Value, frozen=True):
    number: int
    #: The key; in a locked file the nonce and the key, encrypted with the unlock key.
    body: bytes


class _Content(api.Value, frozen=True):
    """The content of the file, as JSON."""

    schema: int
    locked: bool
    #: Version of the cluster object that the unlock key comes from.
    version: int
    keys: tuple[_Key, ...]


_DECODER = msgspec.json.Decoder(_Content)


class KeyFile(AesGcmEncrypter):
    """Data keys in a file that only its owner can read. It encrypts the log.

    A missing file is created with a new key. Every change replaces the file atomically, and is durable before anything
    is encrypted with a new key.

    Args:
        path: The file, in an existing directory.
        unlock_key: Decrypts a locked file; locks a new one.

    Raises:
        Locked: The file is locked, and the unlock key is missing or wrong.
        StateError: The file is damaged, of a later version, or cannot be used.
    """

    def __init__(self, path: Path, unlock_key: bytes | None = None) -> None:
        self._path = path
        try:
            data = path.read_bytes()
        except FileNotFoundError:
            self._save({1: os.urandom(KEY_BYTES)}, unlock_key, 0)
        except OSError as error:
            raise api.StateError(f"{path} cannot be read: {error.strerror}") from error
        else:
            self._load(data, unlock_key)

    def __repr__(self) -> str:
        return f"KeyFile({str(self._path)!r}, keys {sorted(self._keys)}, locked={self.is_locked})"

    @property
    def is_locked(self) -> bool:
        """Whether the keys in the file are encrypted."""
        return self._unlock_key is not None

    @property
    def is_rotating(self) -> bool:
        """Whether payloads may still be encrypted with an earlier key."""
        return len(self._keys) > 1

    @property
    def newest(self) -> int:
        """Number of the key that encrypts."""
        return max(self._keys)

    def rotate(self) -> None:
        """Encrypt with a new key from now on. `RaftStorage.reencrypt`, then `drop_old_keys` complete the rotation.

        Raises:
            StateError: The file cannot be written; the old key stays in use.
        """
        self._save({**self._keys, self.newest + 1: os.urandom(KEY_BYTES)}, self._unlock_key, self.version)

    def drop_old_keys(self, number: int) -> None:
        """Drop the keys before `number`. Nothing may be encrypted with them any more.

        Raises:
            StateError: The file cannot be written; all keys stay.
        """
        newer = {known: key for known, key in self._keys.items() if known >= number}
        self._save(newer, self._unlock_key, self.version)

    def set_unlock_key(self, unlock_key: bytes | None, version: int) -> bool:
        """Lock the file with that key, or unlock it with None. A version before the file's own is ignored.

        Return whether the file was unlocked until now: somebody may have copied the data keys, so they should be
        rotated.

        Raises:
            StateError: The same version came with another key before; or the file cannot be written, and is unchanged.
        """
        if version < self.version or (unlock_key == self._unlock_key and version == self.version):
            return False
        if version == self.version and self.version > 0:
            raise api.StateError(f"{self._path}: received two different unlock keys of version {version}")
        was_locked = self.is_locked
        self._save(self._keys, unlock_key, version)
        return self.is_locked and not was_locked

    def _load(self, data: bytes, unlock_key: bytes | None) -> None:
        try:
            content = _DECODER.decode(data)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise api.StateError(f"{self._path} is damaged: {error}") from error
        if content.schema != _SCHEMA:
            raise api.StateError(f"{self._path} is of schema {content.schema}; this version reads schema {_SCHEMA}")
        if content.locked and unlock_key is None:
            raise api.Locked(f"{self._path} is locked: the unlock key of the swarm is needed")
        self._unlock_key = unlock_key if content.locked else None
        #: Version of the cluster object that the last unlock key came with; 0 before the first.
        self.version = content.version
        keys = {key.number: self._decrypt_key(key) for key in content.keys}
        if not keys or any(len(key) != KEY_BYTES for key in keys.values()):
            raise api.StateError(f"{self._path} is damaged: it holds no key, or one that is not {KEY_BYTES} bytes long")
        self.set_keys(keys)

    def _decrypt_key(self, key: _Key) -> bytes:
        if self._unlock_key is None:
            return key.body
        try:
            return AESGCM(self._unlock_key).decrypt(
                key.body[:_NONCE_BYTES], key.body[_NONCE_BYTES:], _associated_data(key.number)
            )
        except InvalidTag, ValueError:
            raise api.Locked(f"{self._path} is locked, and the given unlock key is wrong") from None

    def _save(self, keys: dict[int, bytes], unlock_key: bytes | None, version: int) -> None:
        """Replace the file, and then use its new content."""
        rows = tuple(_Key(number, _encrypt_key(number, key, unlock_key)) for number, key in sorted(keys.items()))
        replace_file(self._path, msgspec.json.encode(_Content(_SCHEMA, unlock_key is not None, version, rows)))
        self._unlock_key, self.version = unlock_key, version
        self.set_keys(keys)


def _encrypt_key(number: int, key: bytes, unlock_key: bytes | None) -> bytes:
    if unlock_key is None:
        return key
    nonce = os.urandom(_NONCE_BYTES)
    return nonce + AESGCM(unlock_key).encrypt(nonce, key, _associated_data(number))


def open_keys(directory: Path, unlock_key: bytes | None = None) -> KeyFile:
    """Return the keys that encrypt the log in a manager's directory. Both are created if missing.

    Raises:
        Locked: The keys are locked, and the unlock key is missing or wrong.
        StateError: The file is damaged, of a later version, or cannot be used.
    """
    make_directory(directory)
    return KeyFile(directory / _NAME, unlock_key)


def has_keys(directory: Path) -> bool:
    """Return whether a manager's directory has the file of its keys."""
    return may_exist(directory / _NAME)


def _associated_data(number: int) -> bytes:
    return b"swarmlab data key %d" % number
