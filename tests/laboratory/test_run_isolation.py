"""In `compare`, the result of a seed does not depend on the runs before it."""

import random
import sys
from pathlib import Path

import pytest

from swarmlab import api
from swarmlab.laboratory import compare, object_digests
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.object_digests import _list_state_parts
from swarmlab.laboratory.run_isolation import RunIsolation

SETTING = "poisson:rate=1/s,tasks=6,cpu=1", "4x8cpu/32GiB"
HEAD = "import collections, enum, functools, itertools, random, numpy\nfrom swarmlab.plugin import Strategy, hookimpl\n"
SCORE = "\n@hookimpl\ndef swarmlab_score(node{}):\n    {}\nit = swarmlab_score"
METHOD = "\n    @hookimpl\n    def swarmlab_score(self, node):\n        {}\n"
NESTED = "prices = collections.defaultdict(lambda: collections.defaultdict(float))"


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    Path("helper.py").write_text("import csv\nseen = []\nPRICE = 2\nrows = csv.reader(map(str, range(999)))")
    yield
    sys.modules.pop("helper", None)


def run_cell(text):
    """Return the variable `it` of a notebook's cell."""
    names = {"__name__": "__main__"}
    exec(HEAD + text, names)
    return names["it"]


def read_last_run(first_seed=1, **given):
    """Return the metrics of the candidate at seed 2 that depend on its decisions."""
    result = compare(*SETTING, first_seed=first_seed, seeds=3 - first_seed, skip_estimates=True, **given)
    return [result.runs[-1][key] for key in ("seed", "nodes_used", "imbalance_cpu")]


@pytest.mark.parametrize(
    ("cell", "name"),
    [
        ("used = set()" + SCORE.format("", "used.add(node.name)"), "used"),
        ("calls = 0" + SCORE.format("", "global calls; calls += 1"), "calls"),
        (SCORE.format("", "global last; last = node.name"), "last"),
        ("seen = []" + SCORE.format("", "class Probe: seen.append(1)"), "seen"),
        ("seen = []" + SCORE.format("", "any(seen.append(1) for _ in 'a')"), "seen"),
        ("rows = [[0] for _ in range(999)]" + SCORE.format("", "rows[500][0] += 1"), "rows"),
        ("seen = []\nrows = [0] * 999 + [lambda: seen.append(1)]" + SCORE.format("", "rows[-1]()"), "rows, seen"),
        # The variables of a library are not named.
        ("import this\nseen = []" + SCORE.format("", "seen.append(1); this.s += '!'"), "seen"),
        ("kept = []" + SCORE.format("", "kept.append(node)"), "kept"),
        ("seen = collections.defaultdict(list)" + SCORE.format("", "seen[node.name].append(1)"), "seen"),
        ("seen = collections.defaultdict(int, a=0)" + SCORE.format("", "seen['a'] += 1"), "seen"),
        ("seen = collections.defaultdict()" + SCORE.format("", "seen['a'] = 0"), "seen"),
        (NESTED + SCORE.format("", "prices['a']['b'] = 1.0"), "prices"),
        ("table = numpy.zeros(2)" + SCORE.format("", "table[0] += 1"), "table"),
        ("dice = random.Random(1)" + SCORE.format("", "return dice.random()"), "dice"),
        ("turns = itertools.cycle([0, 1, 2])" + SCORE.format("", "return next(turns)"), "turns"),
        ("seen = []\ndef note(): seen.append(1)" + SCORE.format("", "note()"), "seen"),
        (SCORE.format(", seen=[]", "seen.append(1)"), "a default argument of swarmlab_score"),
        (SCORE.format("", "swarmlab_score.ran = True"), "an attribute of swarmlab_score"),
        ("import helper" + SCORE.format("", "helper.seen.append(1)"), "helper.seen"),
        ("import helper" + SCORE.format("", "next(helper.rows)"), "helper.rows"),
        (SCORE.format("", "from helper import seen; seen.append(1)"), "helper.seen"),
        (SCORE.format("", "def note():\n        import helper; helper.seen.append(1)\n    note()"), "helper.seen"),
        ("class Mine:\n    seen = []" + METHOD.format("self.seen.append(1)") + "it = Mine", "Mine.seen"),
        ("class Mine:\n    seen = []" + METHOD.format("self.seen.append(1)") + "it = Mine()", "Mine.seen"),
        (
            "def create(seen):\n    @hookimpl\n    def swarmlab_score(node): seen.append(1)\n"
            "    return swarmlab_score\nit = create([])",
            "the variable seen of swarmlab_score",
        ),
    ],
)
def test_a_plugin_that_leaves_state_behind_is_refused(cell, name):
    with pytest.raises(api.InvalidSpec, match=f"a run has changed {name}, which later runs would inherit"):
        read_last_run(candidate_plugins=run_cell(cell))


@pytest.mark.parametrize(
    ("argument", "cell", "name"),
    [
        ("candidate", "def it(node): seen.append(1)", "seen"),
        ("candidate", "class it(Strategy):\n    name = 'mine'\n    def score(self, node): seen.append(1)", "seen"),
        ("candidate", "class Mine:\n    def rate(self, node): self.ran = 1\nit = Mine().rate", "an object that was"),
        ("candidate_queue", "def it(turn):\n    seen.extend(map(turn.start, turn.waiting))", "seen"),
    ],
)
def test_so_is_a_strategy_or_a_queue(argument, cell, name):
    with pytest.raises(api.InvalidSpec, match=f"a run has changed {name}"):
        read_last_run(**{argument: run_cell("seen = []\n" + cell)})


def test_so_is_a_file_with_state_in_a_module_that_the_program_can_import():
    Path("plugins").mkdir()
    code = HEAD + "import helper" + SCORE.format("", "helper.seen.append(1)")
    Path("plugins/mine.py").write_text(code.removesuffix("it = swarmlab_score"))
    with pytest.raises(api.InvalidSpec, match=r"a run has changed helper\.seen"):
        read_last_run(candidate_plugins="plugins/mine.py")


@pytest.mark.parametrize(
    "cell",
    [
        "class it:\n    def __init__(self): self.turns = itertools.count()"
        + METHOD.format("return next(self.turns) % 7"),
        "class Mine:\n    calls = 0" + METHOD.format("self.calls += 1; return self.calls % 7") + "it = Mine()",
        "@functools.cache\ndef rate(name): return name[-1] == '2'" + SCORE.format("", "return rate(node.name)"),
        "Tier = enum.Flag('Tier', 'A B C')" + SCORE.format("", "return (Tier.A | Tier.B).value + (~Tier.A).value"),
        "@functools.singledispatch\ndef rate(name): return 1" + SCORE.format("", "return rate(node.name)"),
        "prices = collections.defaultdict(float, a=0.0)" + SCORE.format("", "return prices[node.name]"),
        NESTED + SCORE.format("", "return prices[node.name]['cpu']"),
        "import ctypes\nhandle = ctypes.pointer(ctypes.c_int(1))" + SCORE.format("", "return handle[0]"),
        SCORE.format("", "from helper import PRICE; import colorsys; return PRICE"),
        "tasks = (number for number in range(3))" + SCORE.format("", "return len(node.tasks)"),
        "rows = {str(at): (at, [0.5]) for at in range(999)}" + SCORE.format("", "return rows['7'][0]"),
        SCORE.format("", "return random.random()"),
        SCORE.format("", "return numpy.random.random()"),
        "from random import random as draw" + SCORE.format("", "return draw()"),
        SCORE.format(", cluster", "return cluster.rng.random()"),
    ],
)
def test_other_code_gives_a_seed_the_same_result_after_other_seeds(cell, caplog):
    plugin, state = run_cell(cell), random.getstate()
    assert read_last_run(1, candidate_plugins=plugin) == read_last_run(2, candidate_plugins=plugin)
    assert random.getstate() == state
    assert "resumed" not in caplog.text


@pytest.mark.parametrize(
    ("cell", "call"),
    [
        ("@functools.cache\ndef state(): return []", "state()"),
        ("@functools.lru_cache(2)\ndef state(): return []", "state()"),
        ("class Mine:\n    @functools.cache\n    def state(self): return []\nmine = Mine()", "mine.state()"),
        ("class Mine:\n    @staticmethod\n    @functools.cache\n    def state(): return []", "Mine.state()"),
        ("import helper\nhelper.state = functools.cache(list)", "helper.state()"),
        (
            "class Base:\n    state = functools.cached_property(lambda self: [])\n"
            "class Mine(Base): pass\nmine = Mine()",
            "mine.state",
        ),
    ],
)
def test_each_run_starts_with_empty_caches(cell, call):
    hook = f"\n@hookimpl\ndef swarmlab_metrics():\n    {call}.append(1)\n    return {{'calls': len({call})}}"
    plugin = run_cell(cell + hook + "\nit = swarmlab_metrics")
    runs = compare(*SETTING, candidate="binpack", plugins=plugin, seeds=2, skip_estimates=True).runs
    assert [run["calls"] for run in runs] == [1] * 4


@pytest.mark.parametrize("decorator", ["cache", "lru_cache(4)"])
def test_what_the_program_has_cached_stays_and_no_run_may_change_it(decorator):
    cell = (
        f"@functools.{decorator}\ndef settings(name): return {{'price': 1}}\nsettings('a')['price'] = 5\nsettings('b')"
    )
    plugin = run_cell(cell + SCORE.format("", "assert settings('a')['price'] == 5"))
    read_last_run(candidate_plugins=plugin)
    assert plugin.__globals__["settings"]("a") == {"price": 5}
    for change in ("settings('a')['price'] += 1", "settings('c')"):
        with pytest.raises(api.InvalidSpec, match=r"a run has changed \S*settings, .*cache_clear"):
            read_last_run(candidate_plugins=run_cell(cell + SCORE.format("", change)))


def test_the_cache_of_a_library_is_no_state():
    cell = "from urllib.parse import urlsplit\nurlsplit('//warm')"
    read_last_run(candidate_plugins=run_cell(cell + SCORE.format("", "urlsplit('//new/' + node.name)")))


def test_a_cached_property_that_the_program_has_set_stays():
    cell = "class Mine:\n    price = functools.cached_property(lambda self: 1)\nmine = Mine()\nmine.price = 2"
    plugin = run_cell(cell + SCORE.format("", "assert mine.price == 2"))
    read_last_run(candidate_plugins=plugin)
    assert vars(plugin.__globals__["mine"]) == {"price": 2}


def test_the_global_generator_gives_each_seed_other_numbers():
    plugin = run_cell("@hookimpl\ndef swarmlab_metrics(): return {'drawn': random.random()}\nit = swarmlab_metrics")
    runs = compare(*SETTING, candidate="binpack", plugins=plugin, seeds=2, skip_estimates=True).runs
    assert len({run["drawn"] for run in runs}) == 2


def test_a_large_table_is_not_walked_after_each_run():
    rows = {str(at): (at, [0.5]) for at in range(999)}
    assert len(list(_list_state_parts(rows))) == 1


def test_a_large_table_is_read_once_before_the_first_run(monkeypatch):
    plugin, read = run_cell("rows = [0] * 999" + SCORE.format("", "return rows[0]")), []
    monkeypatch.setattr(object_digests, "_hash_table", lambda table: read.append(len(table)) or b"hash")
    RunIsolation([plugin], {})
    assert read == [999]


def test_an_import_in_a_function_may_fill_a_large_table():
    Path("helper.py").write_text("import sys\nsys.modules['colorsys'].rows.append(1)")
    cell = "import colorsys\nrows = colorsys.rows = [0] * 999" + SCORE.format("", "import helper")
    plugin = run_cell(cell)
    isolation = RunIsolation([plugin, plugin.__globals__["rows"]], {})
    del sys.modules["colorsys"].rows
    with isolation.isolate(Run(workload=SETTING[0], strategy="spread")):
        assert len(plugin.__globals__["rows"]) == 1000


def test_a_cache_that_a_constructor_fills_is_emptied_for_each_run():
    cell = "@functools.cache\ndef rate(name): return name[-1] == '2'\nclass it:\n    def __init__(self): rate('a')"
    plugin = run_cell(cell + METHOD.format("return rate(node.name)"))
    assert read_last_run(1, candidate_plugins=plugin) == read_last_run(2, candidate_plugins=plugin)
