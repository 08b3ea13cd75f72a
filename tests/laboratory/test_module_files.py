"""`compare` gives a module the results of its file, or refuses it."""

import importlib
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
from swarmlab_plugins import zone
from swarmlab_strategies import binpack

from swarmlab import api
from swarmlab.laboratory import compare, run_workload
from swarmlab.laboratory.module_files import to_module_file

SETTING = "poisson:rate=1/s,tasks=4,cpu=1", "2x8cpu/32GiB"
HEAD = "from swarmlab.plugin import Strategy, hookimpl\n"
STATE = "warm = set()\nDELAY = 4\n"
HOOK = """
@hookimpl
def swarmlab_start_delay(start):
    is_warm = start.node.name in warm
    warm.add(start.node.name)
    return 0 if is_warm else DELAY
"""
#: Values that a comparison with a second import must accept.
USUAL = """
import dataclasses, enum, functools, logging, random, re, threading, time
import numpy as np
log, lock, began, dice = logging.getLogger(__name__), threading.Lock(), time.time_ns(), random.Random()
pattern, table = re.compile("a"), np.arange(3)
Kind = enum.Enum("Kind", "A B")
@dataclasses.dataclass
class Row:
    size: int = 1
@functools.cache
def double(number): return 2 * number
"""
PACKAGE = {"mine/__init__.py": "from .hooks import swarmlab_start_delay", "mine/hooks.py": HEAD + STATE + HOOK}


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield
    for name in ("mine", "mine.hooks", "helper"):
        sys.modules.pop(name, None)


def import_mine(files):
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    importlib.invalidate_caches()
    return importlib.import_module("mine")


def list_values(metric="pending_seconds_p90", workload=SETTING[0], **given):
    result = compare(workload, SETTING[1], seeds=2, skip_estimates=True, **{"candidate": "binpack", **given})
    return [round(run[metric], 1) for run in result.runs]


@pytest.mark.parametrize("files", [{"mine.py": HEAD + STATE + HOOK}, {"mine.py": HEAD + USUAL + STATE + HOOK}, PACKAGE])
def test_each_run_begins_with_the_variables_of_the_file(files):
    mine = import_mine(files)
    assert list_values(plugins=mine) == list_values(plugins=mine) == [4] * 4


def test_a_strategy_and_a_queue_begin_with_them_too():
    code = """
calls = []
class Mine(Strategy):
    name = "mine"
    def score(self, node):
        calls.append(node.name)
        assert len(calls) <= 8
        return 0
@hookimpl
def swarmlab_schedule(turn):
    for job in turn.waiting:
        calls.append(job)
        assert len(calls) <= 4
        turn.start(job)
"""
    mine = import_mine({"mine.py": HEAD + code})
    assert list_values("placed", candidate=mine) == list_values("placed", queue=mine) == [4] * 4
    assert mine.calls == []


@pytest.mark.parametrize(
    ("files", "change", "name"),
    [
        ({"mine.py": HEAD + STATE + HOOK}, lambda mine: setattr(mine, "DELAY", 9), "mine.DELAY"),
        ({"mine.py": HEAD + STATE + HOOK}, lambda mine: setattr(mine, "aim", "pack"), "mine.aim"),
        ({"mine.py": HEAD + STATE + HOOK}, lambda mine: run_workload(*SETTING, plugins=mine), "mine.warm"),
        (PACKAGE, lambda mine: setattr(mine.hooks, "DELAY", 9), "mine.hooks.DELAY"),
    ],
)
def test_a_module_that_differs_from_its_file_is_refused(files, change, name):
    mine = import_mine(files)
    change(mine)
    with pytest.raises(api.InvalidSpec, match=f"{name} differs from its file") as raised:
        list_values(plugins=mine)
    assert list_values(plugins=str(raised.value).split("'")[1]) == [4] * 4


@pytest.mark.parametrize(
    ("helper", "head", "name"),
    [
        (STATE, "from helper import warm, DELAY", "helper.warm, mine.warm"),
        (STATE + HEAD + HOOK, "from helper import swarmlab_start_delay", "helper.warm"),
        (STATE + HEAD + HOOK, "import helper\nswarmlab_start_delay = helper.swarmlab_start_delay", "helper.warm"),
        (
            HEAD + "@hookimpl\ndef swarmlab_observe(): swarmlab_observe.ran = True",
            "from helper import swarmlab_observe",
            "an attribute of swarmlab_observe",
        ),
    ],
)
def test_state_in_a_shared_helper_is_refused(helper, head, name):
    mine = import_mine({"helper.py": helper, "mine.py": HEAD + head + HOOK * (helper == STATE)})
    with pytest.raises(api.InvalidSpec, match=f"a run has changed {name}, which later runs would inherit"):
        list_values(plugins=mine)


@pytest.mark.parametrize(
    "line",
    [
        "from random import random as draw",
        "from random import gauss as draw",
        "from numpy.random import rand as draw",
        "from helper import draw",
    ],
)
def test_a_global_generator_or_a_cached_function_is_no_state(line):
    helper = "import functools\n@functools.cache\ndef draw(): return 1"
    hook = "\n@hookimpl\ndef swarmlab_score(node): return draw()"
    assert list_values("placed", plugins=import_mine({"helper.py": helper, "mine.py": HEAD + line + hook})) == [4] * 4


def test_a_namespace_of_its_hooks_uses_a_module_as_it_is():
    mine = import_mine({"mine.py": HEAD + USUAL + STATE + HOOK.replace("warm.add", "str")})
    mine.DELAY = 9
    plugin = SimpleNamespace(__name__="mine", swarmlab_start_delay=mine.swarmlab_start_delay, aim="pack")
    assert max(list_values(plugins=plugin)) == 9


def test_the_check_executes_a_module_at_most_twice():
    code = "import os\nwith open('imports', 'a') as file: file.write('x')\ndel file\n"
    code += "a, b, c = (os.urandom(16) for _ in 'abc')"
    to_module_file(import_mine({"mine.py": code}))
    assert Path("imports").read_text() == "xxx"


def test_a_module_without_a_file_is_refused(monkeypatch):
    script = import_mine({"mine.py": HEAD + STATE + HOOK})
    monkeypatch.setattr(script, "__name__", "__main__")
    for module in script, ModuleType("cell"), sys:
        with pytest.raises(api.InvalidSpec, match="has no file that each run could import"):
            list_values(plugins=module)


def test_a_file_that_no_longer_imports_is_named():
    mine = import_mine({"mine.py": HEAD + STATE + HOOK})
    Path("mine.py").write_text("1 / 0")
    with pytest.raises(api.PluginError, match=r"mine\.py.*raised on import: ZeroDivisionError"):
        list_values(plugins=mine)


def test_a_built_in_module_gives_the_results_of_its_name():
    assert list_values("nodes_used", candidate=binpack, plugins=zone) == list_values("nodes_used", plugins="zone")
