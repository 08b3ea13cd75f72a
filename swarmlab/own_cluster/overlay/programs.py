"""Finds and runs the programs of the machine, such as `nft` and `wg`."""

import asyncio
import os
import shutil
import subprocess

from swarmlab import api

#: Time limit of a program.
_SECONDS = 30.0


def find_program(name: str) -> str:
    """Return the path of a program; empty if it is not installed."""
    return shutil.which(name, path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin") or ""


async def run_program(name: str, *words: str, text: str = "") -> str:
    """Return the output of a program that gets `text` as its input. Raises `StateError` with its first error."""
    path = find_program(name)
    if not path:
        raise api.StateError(f"{name} is not installed")
    try:
        done = await asyncio.to_thread(
            subprocess.run, [path, *words], input=text, capture_output=True, text=True, timeout=_SECONDS
        )
    except subprocess.TimeoutExpired:
        raise api.StateError(f"{name} has not ended after {_SECONDS:g} s") from None
    except OSError as error:
        raise api.StateError(f"{name} cannot be started: {error.strerror}") from error
    if done.returncode != 0:
        raise api.StateError(f"{name}: {' '.join(done.stderr.splitlines()[:2])[:300] or done.returncode}")
    return done.stdout
