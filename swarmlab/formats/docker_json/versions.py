"""Versions of Docker's API: (1, 41) is "1.41"."""

#: Newest version whose JSON is known: that of Docker Engine 28.5.
NEWEST = (1, 51)
#: Name of swarmlab in `/version`: in its answer as a server, and as the `User-Agent` of its request as a client.
PLATFORM = "swarmlab"


def parse_version(text: str) -> tuple[int, int]:
    """Return (1, 41) for "1.41"."""
    major, _, minor = text.partition(".")
    return int(major), int(minor)


def format_version(version: tuple[int, int]) -> str:
    """Return "1.41" for (1, 41)."""
    return "{}.{}".format(*version)


def choose_version(wanted: tuple[int, int], engine: dict[str, str]) -> tuple[int, int]:
    """Return the nearest version that an Engine has, by its answer to `GET /version`."""
    oldest, newest = parse_version(engine.get("MinAPIVersion", "1.24")), parse_version(engine["ApiVersion"])
    return min(max(wanted, oldest), newest)
