"""The folder with the public data of `reproduce` and `bench`."""

import os
from pathlib import Path

#: Default of $SWARMLAB_DATA up to version 0.3. It still applies where it exists and `data` does not.
DATA = Path("../shared/data")


def find_data() -> Path:
    """Return the folder with the public data."""
    default = DATA.resolve() if DATA.is_dir() and not Path("data").is_dir() else "data"
    return Path(os.environ.get("SWARMLAB_DATA") or default)
