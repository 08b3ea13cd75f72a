"""The libraries that an experiment imports once and shares with all runs by forking. Runs import others themselves.

A fork inherits whatever an import has taken from the system, such as the seed of a random generator. So a package is
listed only if test_shared_libraries.py shows that a fork gets what a fresh import would give.
"""

import os
import random
import sys
from importlib import import_module

import numpy as np

from swarmlab.framework.process.resources import can_fork
from swarmlab.plugin_host.discovery.frozen_code import list_imported_modules
from swarmlab.plugin_host.processes.plugin_wire import LibraryImports

SHARED_LIBRARIES = ("numpy", "pandas", "scipy", "sklearn")
#: The packages that the `SHARED_LIBRARIES` import, some only if they are installed.
DEPENDENCIES = (
    *("attr", "charset_normalizer", "cloudpickle", "dateutil", "joblib", "narwhals", "packaging", "psutil"),
    *("pygments", "pytz", "rich", "six", "threadpoolctl", "typing_extensions"),
)


def import_generators() -> None:
    """Import the modules that must be loaded before the global random generators are seeded."""
    import_module("numpy.random")
    import_module("rich.style")  # Importing it draws a random number, and scikit-learn imports it.


def seed_generators(seed: str) -> None:
    """Seed the global generators of `random` and NumPy. Their numbers are unrelated to those of the simulation."""
    import_generators()
    random.seed(f"{seed}/plugin process")
    np.random.seed(random.getrandbits(32))


class ImportRecorder:
    """Finds the shared libraries that this process imports from now on."""

    def __init__(self) -> None:
        self._inherited = set(sys.modules)

    def read(self) -> LibraryImports:
        """Return the shared libraries imported since this recorder was created, with `sys.path` and the environment."""
        modules = list_imported_modules(self._inherited)
        return LibraryImports(
            modules=tuple(name for name in modules if name.partition(".")[0] in SHARED_LIBRARIES),
            path=tuple(map(os.fsencode, sys.path)),
            environment=dict(os.environb),
        )


def import_libraries(libraries: LibraryImports) -> bool:
    """Import the libraries, and return whether a fork would be in the same state as after importing them itself."""
    inherited, own_path, rng_state = set(sys.modules), sys.path[:], random.getstate()
    sys.path[:] = map(os.fsdecode, libraries.path)
    for name in libraries.modules:
        import_module(name)
    sys.path[:] = own_path
    packages = {name.partition(".")[0] for name in list_imported_modules(inherited)}
    if any(not name.startswith("_sysconfigdata") for name in packages.difference(SHARED_LIBRARIES, DEPENDENCIES)):
        return False  # Unlisted, such as PyTorch through SciPy's adapter. Python itself generates `_sysconfigdata`.
    if random.getstate() != rng_state:
        return False  # These imports drew random numbers, so a fork's plugin would get a different sequence.
    # A differing environment variable comes from the plugin, which may have set it to affect these imports.
    return os.environb == libraries.environment and can_fork()
