"""Seeds and parts of a workload that a search never sees."""

import hmac
import os
import secrets
from contextlib import suppress
from pathlib import Path

from swarmlab import api
from swarmlab.edges.directories import create_directory, find_cache
from swarmlab.laboratory.traces import Trace

_KEY_BYTES = 32
#: Seeds are numbers of so many bits: too many to try.
_SEED_BITS = 62


def secret_seeds(count: int) -> list[int]:
    """Return seeds that depend on a key in the user's cache directory. The key is created once.

    Raises:
        StateError: The key is damaged, or cannot be created.
    """
    path = _create_private_folder() / "held-out.key"
    with suppress(FileExistsError), os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.write(secrets.token_bytes(_KEY_BYTES))
    key = path.read_bytes()
    if len(key) != _KEY_BYTES:
        raise api.StateError(f"{path} has {len(key)} bytes, wanted: {_KEY_BYTES}; remove it to create another key")
    digests = (hmac.digest(key, f"seed {number}".encode(), "sha256") for number in range(count))
    return [int.from_bytes(digest[:8]) >> (64 - _SEED_BITS) for digest in digests]


def _create_private_folder() -> Path:
    """Return the referee's folder in the user's cache directory. Only the user can open it.

    Raises:
        StateError: It cannot be created.
    """
    folder = find_cache() / "referee"
    try:
        create_directory(folder)
        if folder.stat().st_mode & 0o077:
            folder.chmod(0o700)
    except OSError as error:
        raise api.StateError(f"{folder}: {error.strerror}, wanted: a directory that only you can open") from error
    return folder


def part_of_workload(text: str, trace: Trace, *, held_out: bool) -> str:
    """Return the part of a workload for the search, or the one that is held out.

    A trace from a file is cut in the middle of its time. Generators need no cut: another seed gives other tasks.

    Raises:
        InvalidSpec: The trace cannot be cut, because all its tasks arrive together, and the second part is wanted.
    """
    if "file" not in trace.about:
        return text
    middle = trace.span // 2 // api.SECOND
    if len(trace) and int(trace.at[0]) < middle * api.SECOND <= int(trace.at[-1]):
        return f"{text} | slice:when={f'{middle}s-,running=keep' if held_out else f'0s-{middle}s'}"
    if held_out:
        raise api.InvalidSpec(
            f"{text}: all tasks arrive together, so no later half can be held out; wanted: another workload for that"
        )
    return text
