"""Join tokens and unlock keys, in the text form that users copy.

A join token is `SWMTKN-1-DIGEST-SECRET`, or `SWMTKN-2-F-DIGEST-SECRET` with F = 1 if every node must run in FIPS mode.
DIGEST is the SHA-256 of the root bundle, by which a node verifies the cluster. SECRET authorizes the node. Both are
numbers in base 36, padded with zeros. Source: SwarmKit `ca/config.go`.
"""

import hashlib
import hmac
import random
from base64 import b64decode, b64encode
from typing import ClassVar

from swarmlab.api.certificates import EncryptionKey, JoinTokens
from swarmlab.api.enums import EncryptionAlgorithm, NodeRole
from swarmlab.api.errors import InvalidSpec
from swarmlab.api.value import RedactedValue, base36

#: Length of digest and secret in characters.
DIGEST_LENGTH, SECRET_LENGTH = 50, 25
SECRET_BITS = 128
#: Subsystem of the key that encrypts the managers' keys. SwarmKit `ca.ManagerRole`.
UNLOCK_SUBSYSTEM = "swarm-manager"
UNLOCK_KEY_BYTES = 32

_PREFIX, _VERSION, _VERSION_FIPS = "SWMTKN", "1", "2"
_UNLOCK_PREFIX = "SWMKEY-1-"
_DIGITS = frozenset("0123456789abcdefghijklmnopqrstuvwxyz")
_SHAPE = f"{_PREFIX}-1-, {DIGEST_LENGTH} characters, -, {SECRET_LENGTH} characters"


class JoinToken(RedactedValue, frozen=True):
    """A parsed join token."""

    hidden: ClassVar[frozenset[str]] = frozenset({"secret"})

    #: Base 36, see `root_digest`.
    digest: str
    secret: str
    #: Whether every node of the cluster must run in FIPS mode.
    fips: bool = False

    @classmethod
    def parse(cls, text: str) -> JoinToken:
        """Parse a join token.

        Raises:
            InvalidSpec: The text has another form. The message does not contain it, since it may be a secret.
        """
        parts = text.split("-")
        match parts:
            case [prefix, version, digest, secret] if (prefix, version) == (_PREFIX, _VERSION):
                fips = "0"
            case [prefix, version, fips, digest, secret] if (prefix, version) == (_PREFIX, _VERSION_FIPS):
                pass
            case _:
                raise InvalidSpec(f"join token: {len(parts)} parts of {len(text)} characters, wanted: {_SHAPE}")
        if fips not in ("0", "1"):
            raise InvalidSpec("join token: the mark for FIPS mode is neither 0 nor 1")
        for word, part, length in (("digest", digest, DIGEST_LENGTH), ("secret", secret, SECRET_LENGTH)):
            if len(part) != length or not _DIGITS.issuperset(part):
                raise InvalidSpec(f"join token: its {word} has {len(part)} characters, wanted: {length} of 0-9, a-z")
        return cls(digest, secret, fips == "1")

    @property
    def text(self) -> str:
        """The token in the form that users copy."""
        version = f"{_VERSION_FIPS}-1" if self.fips else _VERSION
        return f"{_PREFIX}-{version}-{self.digest}-{self.secret}"

    def matches_root(self, root: bytes) -> bool:
        """Return whether the token belongs to this root bundle, compared byte for byte."""
        return hmac.compare_digest(self.digest, root_digest(root))

    @property
    def fingerprint(self) -> str:
        """The digest in the format of `fingerprint`."""
        return f"sha256:{int(self.digest, 36):064x}"


def root_digest(root: bytes) -> str:
    """Return the SHA-256 of a PEM root bundle in the format of join tokens."""
    return base36(int.from_bytes(hashlib.sha256(root).digest(), "big")).rjust(DIGEST_LENGTH, "0")


def fingerprint(root: bytes) -> str:
    """Return the SHA-256 of a PEM root bundle in the format of `RootCA.ca_cert_hash`."""
    return f"sha256:{hashlib.sha256(root).hexdigest()}"


def new_token(root: bytes, entropy: random.Random, *, fips: bool = False) -> str:
    """Return a new join token for the cluster with this root."""
    return JoinToken(root_digest(root), _new_secret(entropy), fips).text


def new_tokens(root: bytes, entropy: random.Random, *, fips: bool = False) -> JoinTokens:
    """Return new join tokens for both roles."""
    return JoinTokens(worker=new_token(root, entropy, fips=fips), manager=new_token(root, entropy, fips=fips))


def with_new_secret(token: str, entropy: random.Random) -> str:
    """Return the token with a new secret and the same root. Raises `InvalidSpec` if the text is not a join token."""
    old = JoinToken.parse(token)
    return JoinToken(old.digest, _new_secret(entropy), old.fips).text


def role_of(tokens: JoinTokens, text: str) -> NodeRole | None:
    """Return the role of a join token, or None.

    The comparison takes constant time for texts of one length, to prevent timing attacks.
    """
    given = text.encode(errors="surrogateescape")
    manager = hmac.compare_digest(given, tokens.manager.encode()) and bool(tokens.manager)
    worker = hmac.compare_digest(given, tokens.worker.encode()) and bool(tokens.worker)
    if manager:
        return NodeRole.MANAGER
    return NodeRole.WORKER if worker else None


def new_unlock_key(entropy: random.Random) -> EncryptionKey:
    """Return a new key that encrypts the managers' keys."""
    return EncryptionKey(
        subsystem=UNLOCK_SUBSYSTEM,
        algorithm=EncryptionAlgorithm.AES_128_GCM,
        key=entropy.getrandbits(8 * UNLOCK_KEY_BYTES).to_bytes(UNLOCK_KEY_BYTES, "big"),
    )


def unlock_key_text(key: bytes) -> str:
    """Return an unlock key in the form that users copy: `SWMKEY-1-` and base 64 without padding."""
    return _UNLOCK_PREFIX + b64encode(key).decode().rstrip("=")


def parse_unlock_key(text: str) -> bytes:
    """Parse an unlock key.

    Raises:
        InvalidSpec: The text has another form. The message does not contain it, since it may be a secret.
    """
    encoded = text.strip().removeprefix(_UNLOCK_PREFIX)
    if encoded == text.strip():
        raise InvalidSpec(f"unlock key: it does not begin with {_UNLOCK_PREFIX}")
    try:
        key = b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except ValueError as error:
        raise InvalidSpec(f"unlock key: {error}, wanted: {_UNLOCK_PREFIX} and 43 characters of base 64") from error
    if len(key) != UNLOCK_KEY_BYTES:
        raise InvalidSpec(f"unlock key: it holds {len(key)} bytes, wanted: {UNLOCK_KEY_BYTES}")
    return key


def _new_secret(entropy: random.Random) -> str:
    return base36(entropy.getrandbits(SECRET_BITS)).rjust(SECRET_LENGTH, "0")
