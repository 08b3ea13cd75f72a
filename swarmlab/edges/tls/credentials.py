"""The root, certificate and key of a node, in memory and in files."""

from pathlib import Path
from typing import ClassVar

from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from swarmlab import api
from swarmlab.api.x509_checks import certificates_in, issuer_of, key_subject, public_key_of, validity_of
from swarmlab.control_plane.ca import Identity
from swarmlab.edges.disk import make_directory, replace_file, sync_directory
from swarmlab.edges.tls.x509 import check_chain, identity_of
from swarmlab.framework.file_presence import may_exist

ROOT_FILE = "swarm-root-ca.crt"
CERTIFICATE_FILE = "swarm-node.crt"
KEY_FILE = "swarm-node.key"
#: A new certificate, until its key has replaced the old key.
NEXT_CERTIFICATE_FILE = ".swarm-node.crt.next"
#: The same key under the next unlock key, while the keys of the log change to that one.
STAGED_KEY_FILE = ".swarm-node.key.next"


class Credentials(api.RedactedValue, frozen=True):
    """Root, certificate and key of a node, PEM. The methods parse the texts on each call."""

    hidden: ClassVar[frozenset[str]] = frozenset({"key"})

    #: Bundle of the trusted roots, exactly as the managers sent it.
    root: bytes
    #: Leaf certificate, then intermediates.
    certificate: bytes
    #: PKCS#8, without a passphrase.
    key: bytes

    def identity(self) -> Identity:
        return identity_of(certificates_in(self.certificate)[0])

    def validity(self) -> tuple[api.Instant, api.Instant]:
        return validity_of(self.certificate)

    def tls_info(self) -> api.NodeTLSInfo:
        """Return what the node reports about its certificate. The managers use it to follow a root rotation."""
        issuer = issuer_of(self.certificate, self.root)
        return api.NodeTLSInfo(self.root, issuer.name, issuer.public_key)

    def check(self, now: api.Instant, *, allow_expired: bool = False) -> Identity:
        """Check that root, certificate and key belong together, and return the node's identity.

        Raises:
            InvalidSpec: They do not, or the certificate is not valid now.
        """
        return check_chain(self.certificate, self.root, self.key, now, allow_expired=allow_expired)


class CertificateDirectory:
    """The files `swarm-root-ca.crt`, `swarm-node.crt` and `swarm-node.key` of one node.

    After a crash at any time, key and certificate still belong together. `save` writes the new certificate beside the
    old one, replaces the key, then renames the certificate; `load` completes an interrupted `save`. Source: SwarmKit
    `ca/keyreadwriter.go`.

    Args:
        path: The directory. The first `save` creates it with mode 0700.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def exists(self) -> bool:
        return may_exist(self.path / KEY_FILE)

    def is_sealed(self) -> bool:
        """Return whether the directory has an encrypted key."""
        return b"ENCRYPTED" in (self._read(KEY_FILE) or b"").partition(b"\n")[0]

    def root(self) -> bytes | None:
        return self._read(ROOT_FILE)

    def load(self, unlock_key: bytes = b"") -> Credentials | None:
        """Return the node's credentials, or None. `Credentials.check` validates them.

        Raises:
            Locked: The key is encrypted and `unlock_key` is missing or wrong.
            StateError: A file is damaged, missing, or does not belong to the others.
        """
        root, key_file = self._read(ROOT_FILE), self._read(KEY_FILE)
        if key_file is None:
            return None
        if root is None:
            raise api.StateError(
                f"{self.path / ROOT_FILE}: missing beside the node's key; restore it or leave the swarm"
            )
        try:
            key = self._decrypt_key(key_file, unlock_key)
        except api.Locked:
            staged = self._read(STAGED_KEY_FILE)
            if staged is None:
                raise
            key = self._decrypt_key(staged, unlock_key)
        try:
            return Credentials(root, self._certificate_of(key), key)
        except api.InvalidSpec as error:
            raise api.StateError(f"{self.path / CERTIFICATE_FILE}: {error}") from error

    def save(self, credentials: Credentials, unlock_key: bytes = b"") -> None:
        """Save root, certificate and key. `unlock_key` encrypts the key.

        Raises:
            StateError: The directory cannot be written. The old credentials can still be read.
        """
        make_directory(self.path)
        key = _encrypt_key(credentials.key, unlock_key) if unlock_key else credentials.key
        if self._read(ROOT_FILE) != credentials.root:
            replace_file(self.path / ROOT_FILE, credentials.root, 0o644)
        replace_file(self.path / NEXT_CERTIFICATE_FILE, credentials.certificate, 0o644)
        replace_file(self.path / KEY_FILE, key)
        self._use_next_certificate()
        if self.has_staged_key():
            try:
                (self.path / STAGED_KEY_FILE).unlink()
                sync_directory(self.path)
            except OSError as error:
                raise api.StateError(f"{self.path / STAGED_KEY_FILE} cannot be deleted: {error.strerror}") from error

    def stage_key(self, credentials: Credentials, unlock_key: bytes) -> None:
        """Let `load` accept this unlock key too, until the next `save`. Raises as `save`."""
        key = _encrypt_key(credentials.key, unlock_key) if unlock_key else credentials.key
        replace_file(self.path / STAGED_KEY_FILE, key)

    def has_staged_key(self) -> bool:
        return may_exist(self.path / STAGED_KEY_FILE)

    def remove(self) -> None:
        """Delete the files, after the node has left its cluster."""
        for name in (KEY_FILE, STAGED_KEY_FILE, NEXT_CERTIFICATE_FILE, CERTIFICATE_FILE, ROOT_FILE):
            (self.path / name).unlink(missing_ok=True)

    def _certificate_of(self, key: bytes) -> bytes:
        """Return the certificate of that key. Complete an interrupted `save` if it is the new one."""
        wanted = key_subject(key)
        for name in (CERTIFICATE_FILE, NEXT_CERTIFICATE_FILE):
            certificate = self._read(name)
            if certificate is not None and public_key_of(certificates_in(certificate)[0]) == wanted:
                if name == NEXT_CERTIFICATE_FILE:
                    self._use_next_certificate()
                return certificate
        raise api.InvalidSpec("it is missing or is not that of the node's key; restore it or leave the swarm")

    def _decrypt_key(self, key_file: bytes, unlock_key: bytes) -> bytes:
        encrypted = b"ENCRYPTED" in key_file.partition(b"\n")[0]
        if encrypted and not unlock_key:
            raise api.Locked(f"{self.path / KEY_FILE} is locked: the unlock key of the swarm is needed")
        try:
            key = load_pem_private_key(key_file, _passphrase(unlock_key) if encrypted else None)
        except (ValueError, TypeError) as error:
            if encrypted:
                raise api.Locked(f"{self.path / KEY_FILE} is locked: this is not its unlock key") from error
            raise api.StateError(f"{self.path / KEY_FILE}: it is damaged: {error}") from error
        return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def _read(self, name: str) -> bytes | None:
        try:
            return (self.path / name).read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise api.StateError(f"{self.path / name} cannot be read: {error.strerror}") from error

    def _use_next_certificate(self) -> None:
        path = self.path / CERTIFICATE_FILE
        try:
            (self.path / NEXT_CERTIFICATE_FILE).replace(path)
            sync_directory(self.path)
        except OSError as error:
            raise api.StateError(f"{path} cannot be written: {error.strerror}") from error


def _encrypt_key(key: bytes, unlock_key: bytes) -> bytes:
    return load_pem_private_key(key, None).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(_passphrase(unlock_key))
    )


def _passphrase(unlock_key: bytes) -> bytes:
    """Return the unlock key as users see it, so that openssl can decrypt the file in an emergency."""
    return api.unlock_key_text(unlock_key).encode()
