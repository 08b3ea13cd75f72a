"""A fork of a process with the shared libraries gets what a fresh import would give."""

import json
import subprocess
import sys
from collections import Counter
from importlib.util import find_spec

import pytest

from swarmlab.plugin_host.processes.shared_libraries import DEPENDENCIES, SHARED_LIBRARIES

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="forks need Linux")]

#: What may differ between imports, since no result depends on it.
HARMLESS = {
    "generator": 2,  # Default arguments inside gradient boosting. The probe checks that it passes its own.
    "numpy.f2py.rules.generationtime": 1,  # For a comment in generated C code.
    "joblib._multiprocessing_helpers.name": 1,  # Of a semaphore that the import has removed again.
}
#: Imports the packages in its arguments, and prints the state that forks would have in common.
PROBE = """
import gc, importlib, json, os, pkgutil, random, sys, tempfile
import numpy as np
from swarmlab.framework.process.resources import can_fork
from swarmlab.plugin_host.discovery.frozen_code import list_imported_modules
from swarmlab.plugin_host.processes.shared_libraries import SHARED_LIBRARIES, import_generators

import_generators()
random.seed(1)
np.random.seed(1)
inherited, files = set(sys.modules), os.listdir("/proc/self/fd")
for name in sys.argv[1:]:
    package = importlib.import_module(name)
    for module in pkgutil.iter_modules(package.__path__) if name in SHARED_LIBRARIES else ():
        if module.name in package.__all__:
            importlib.import_module(f"{name}.{module.name}")
assert can_fork() and os.listdir("/proc/self/fd") == files
assert random.random() == random.Random(1).random()
assert np.random.random() == np.random.RandomState(1).random()

def read_generators():
    gc.collect()
    for_names = [each.rng for each in gc.get_objects() if type(each) is tempfile._RandomNameSequence]
    reseeded = *for_names, random._inst, np.random.get_bit_generator()  # In each fork.
    found = [each for each in gc.get_objects() if issubclass(type(each), random.Random | np.random.BitGenerator)]
    found = [each for each in found if each not in reseeded and not isinstance(each, random.SystemRandom)]
    return {str(each.getstate() if isinstance(each, random.Random) else each.state) for each in found}

generators = read_generators()
state = dict.fromkeys(generators, "generator")
for name in list_imported_modules():
    for key, value in vars(sys.modules[name]).items():
        if type(value) in (int, float, str, bytes) and key != "__doc__":
            state[f"{name}.{key}={value!r}"] = f"{name}.{key}"
packages = sorted({name.partition(".")[0] for name in list_imported_modules(inherited)})
if "sklearn" in sys.argv:
    from sklearn.ensemble import HistGradientBoostingRegressor
    HistGradientBoostingRegressor(max_iter=2, max_features=0.5).fit(np.random.rand(99, 4), np.random.rand(99))
    assert generators <= read_generators(), "a generator of the import was used"
print(json.dumps([state, packages]))
"""


def import_twice(*names, directory=None):
    """Return what differs between two fresh imports, and the packages that they load."""
    command = [sys.executable, "-c", PROBE, *names]
    (first, packages), (second, _) = (json.loads(subprocess.check_output(command, cwd=directory)) for _ in range(2))
    return [name for value, name in first.items() if value not in second], packages


def test_the_shared_libraries_take_nothing_from_the_system():
    if not all(map(find_spec, SHARED_LIBRARIES)):
        pytest.skip("needs scikit-learn and pandas")
    listed = [name for name in SHARED_LIBRARIES + DEPENDENCIES if find_spec(name)]
    differences, packages = import_twice(*listed)
    unlisted = [name for name in packages if name not in listed and not name.startswith("_sysconfigdata")]
    assert (Counter(differences) - Counter(HARMLESS), unlisted) == ({}, [])


@pytest.mark.parametrize("generator", ["random.Random()", "numpy.random.default_rng()"])
def test_the_probe_finds_an_unsafe_library(generator, tmp_path):
    (tmp_path / "unsafe.py").write_text(f"import os, random, numpy\nhidden = [{generator}]\npid = os.getpid()")
    assert import_twice("unsafe", directory=tmp_path)[0] == ["generator", "unsafe.pid"]
