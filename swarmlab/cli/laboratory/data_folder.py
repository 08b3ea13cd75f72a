"""The folder with the public data of `reproduce` and `bench`."""

import os
from pathlib import Path

from swarmlab.edges.directories import find_cache

#: Default of $SWARMLAB_DATA up to version 0.3.
DATA = Path("../shared/data")


def find_data() -> Path:
    """Return $SWARMLAB_DATA, or else the cache. While that does not exist, the default of an earlier version may."""
    places = find_cache() / "data", Path("data"), DATA.resolve()
    default = next(filter(Path.is_dir, places), places[0])
    return Path(os.environ.get("SWARMLAB_DATA") or default)
