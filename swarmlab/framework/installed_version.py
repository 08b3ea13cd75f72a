"""The installed version of swarmlab."""

from functools import cache


@cache
def read_version() -> str:
    """Return the version, such as 0.14.0. It stays the same if swarmlab is upgraded after the first call."""
    from importlib.metadata import version  # A slow import.

    return version("swarmlab")
