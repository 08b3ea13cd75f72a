"""The proof accepts ordinary pure code, and names the line of each way to be impure."""

import re

import pytest

from swarmlab.plugin_host.inspection.named_values import list_keys, list_real_inputs
from swarmlab.plugin_host.inspection.purity import find_doubt

MODULE = """
import collections, datetime, fnmatch, functools, itertools, math, random, re, time, types
import numpy as np
from random import random as draw
from swarmlab.plugin import Scores
LIST, DICT, SET, NESTED, TURNS = [1], {"a": 1}, {1}, ({"a": [1]},), itertools.count()
DEFAULTS, RAW, PATTERN = collections.defaultdict(int), (each for each in range(9)), re.compile("w.*")
class Sly(int):
    def __add__(self, other): return draw()
class Lookup:
    weight = 1
    def __getattribute__(self, name): return draw()
class Drawn:
    def __get__(self, *_): return draw()
class Settings:
    drawn = Drawn()
    def __init__(self): self.weight, self.rng, self.seen, self._private = 2, random.Random(1), [], 3
    def __len__(self): return int(9 * draw())
    @property
    def twice(self): return 2 * self.weight
    @property
    def noise(self): return draw()
    def scale(self, value): return value * self._private
    @staticmethod
    def half(value): return value / 2
SLY, LOOKUP, SETTINGS, ACTIONS = Sly(1), Lookup(), Settings(), {"a": draw}
def helper(value, factor=2): return value * factor
def counted(value, seen=[]): return seen.append(value) or len(seen)
def masked(): return 0
masked.get = draw
def create():
    calls = 0
    def count():
        nonlocal calls
        calls += 1
        return calls
    return count
closure, cached, partial = create(), functools.cache(helper), functools.partial(draw)
class Fallback:
    @property
    def weight(self): raise AttributeError
    def __getattr__(self, name): return draw()
FALLBACK = Fallback()
LIMITS, OPENS = collections.namedtuple("Limits", "low")(1), datetime.time(8)
from collections import Counter
def recursive(count): return count and recursive(count - 1)
"""


def define(body, arguments="self, task, node, cluster"):
    """Return a method of `SETTINGS` with this body. Lines are parted by " ¦ "."""
    lines = "".join(f"    {line}\n" for line in body.split(" ¦ "))
    module, arguments = {"__name__": "mine"}, f"{arguments}, options" if "options" in body else arguments
    exec(compile(f"{MODULE}def score({arguments}):\n{lines}", "mine.py", "exec"), module)
    return module["score"].__get__(module["SETTINGS"])


@pytest.mark.parametrize(
    "body",
    [
        "return node.free_memory_gib / (1 + node.count(task.service))",
        "return math.log(1 + helper(node.cpus)) + recursive(3), -len(node.tasks)",
        "return self.weight * self.twice + self.scale(node.cpus) + self.half(2) + SETTINGS.weight",
        "return sum(self.weight * each.cpus for each in node.tasks if each.labels.get('a') is not None)",
        "return any(each.service in ('db', 'web') for each in node.tasks) or all([each.cpus for each in node.tasks])",
        "total = 0 ¦ for each in node.tasks: total += DICT.get(each.service, 0) ¦ return total",
        "zones = dict() ¦ for each in cluster.nodes: zones[each.label('zone')] = 1 ¦ return len(zones)",
        "try: return float(node.labels['price']) ¦ except (KeyError, ValueError): return LIST[0]",
        "return max(cluster.nodes, key=lambda each: each.cpus).name[1:] == f'{node.name:>3}'",
        "for each in node.tasks: ¦  if each.cpus > 1: continue ¦  if each.cpus: break ¦ return max(DICT, key=DICT.get)",
        "try: price = float(node.labels['price']) ¦ except KeyError: price = 1 ¦ total = 2 * price ¦ return -total",
        "return isinstance(node.name, str) + LIMITS.low + (OPENS <= cluster.now.time() < datetime.time(18))",
        "return Counter(each.service for each in node.tasks).most_common(1)",
        "return bool(PATTERN.match(node.name)) and 8 <= cluster.now.hour < 18",
    ],
)
def test_ordinary_code_is_pure(body):
    assert find_doubt(define(body), is_plain=True) == ""


@pytest.mark.parametrize(
    "body",
    [
        *("return random.random()", "return draw()", "return time.time()", "return self.rng.random()"),
        *("return cluster.rng.random()", "return cluster.view.rng", "print(node)", "return open('f').read()"),
        *("return next(TURNS)", "return next(RAW)", "return DEFAULTS[node.name]", "return closure()"),
        *("return cached(1)", "return partial()", "return counted(1)", "return ACTIONS['a']()", "return SLY + 1"),
        *("global LIST ¦ LIST = []", "self.weight = 3", "del DICT['a']", "self.seen.append(1)", "DICT['a'] += 1"),
        *("own = LIST ¦ own += [1]", "own = LIST ¦ own *= 2", "own = DICT ¦ own |= {1: 2}", "own = SET ¦ own ^= {1}"),
        *("own = NESTED[0]['a'] ¦ own[:] = [2]", "return max([1], key=LIST.append)", "LIST.clear()", "DICT.popitem()"),
        *("return list(map(list.pop, [LIST]))", "SET.symmetric_difference_update({1})", "options['calls'] = 1"),
        *("return LOOKUP.weight", "return self.drawn", "return self.noise", "return len(self)"),
        *("own = self ¦ return own.rng", "return (self if task.cpus else SETTINGS).noise", "return masked.get()"),
        *("import os ¦ return os.getpid()", "return __import__('os')", "return eval('draw()')", "return globals()"),
        *("return getattr(cluster, 'rng')", "return node._reader", "return helper.__globals__", "return id(node)"),
        *("return '{0.rng}'.format(cluster)", "return (each for each in ()).gi_frame", "return type(node)"),
        *("return node is cluster.nodes[0]", "return node.count == cluster.nodes[0].count", "return hash(node)"),
        *(
            "return dict.get(node.labels, 'a')",
            "return isinstance(node.tasks, list)",
            "return fnmatch.fnmatch(node.name, 'w*')",
            "return undefined",
        ),
        *("try: node + 1 ¦ except TypeError as error: return len(str(error))", "class Inner: x = draw()"),
        *("return [draw() for _ in node.tasks]", "return (lambda: self.noise)()", "with SETTINGS: pass"),
        "return cluster.now.now().minute",
        *("return FALLBACK.weight", "return node.labels.get == node.labels.get", "while node.free_cpus < 1: pass"),
    ],
)
def test_a_doubt_names_its_line(body):
    assert re.match(r"line \d+ of mine.py ", find_doubt(define(body), is_plain=True))


def test_a_proof_holds_only_for_the_present_values():
    method = define("return DICT['a'] * self.weight")
    assert not find_doubt(method, is_plain=True)
    method.__globals__["DICT"]["b"] = method.__globals__["SLY"]
    assert find_doubt(method, is_plain=True).endswith("uses DICT")


@pytest.mark.parametrize(
    ("value", "is_proven"),
    [
        ("nodes.cpu_free / np.maximum(nodes.cpu_total, 1) * options['weight']", True),
        *((value, True) for value in ("nodes.usage('cpu')", "nodes.reserved_share('cpu')")),
        ("np.where(nodes.label('disk') == 'ssd', 1 / (1 + nodes.tasks_of(group.service)), self.weight)", True),
        *((value, False) for value in ("nodes.tasks / nodes.tasks.max()", "max(nodes.tasks)", "nodes.tasks[::-1]")),
        *((value, False) for value in ("nodes.tasks[0]", "nodes.tasks @ nodes.tasks", "0 in nodes.tasks")),
        *((value, False) for value in ("np.where(nodes.tasks)", "'%s' % nodes.tasks", "[*nodes.tasks]")),
        *((value, False) for value in ("group.count", "view.usage(group).nano_cpus", "np.cumsum(nodes.tasks)")),
    ],
)
def test_code_over_columns_must_compute_each_node_by_itself(value, is_proven):
    method = define(f"return Scores({value}, decides=True)", "self, group, nodes, view")
    assert (find_doubt(method, is_plain=False) == "") == is_proven


@pytest.mark.parametrize(
    ("body", "note"),
    [
        ("return time.monotonic()", "time.monotonic (mine.py, line N) reads the real clock"),
        ("return datetime.datetime.now().hour", "datetime.datetime.now (mine.py, line N) reads the real clock"),
        ("import time as clock ¦ return clock.time()", "clock.time (mine.py, line N) reads the real clock"),
        ("from time import time ¦ return time()", "time (mine.py, line N) reads the real clock"),
        ("return random.choice(LIST)", "random.choice (mine.py, line N) does not follow the seed"),
        ("return np.random.rand()", "np.random.rand (mine.py, line N) does not follow the seed"),
        ("return self.noise", "draw (mine.py, line N) does not follow the seed"),
        (
            "time.sleep(0) ¦ time.gmtime(cluster.now_seconds) ¦ self.rng.random() + random.Random(1).random()",
            None,
        ),
    ],
)
def test_a_real_clock_and_an_unseeded_generator_get_a_note(body, note):
    method = define(body)
    notes = [re.sub(r"line \d+", "line N", each) for each in list_real_inputs([method], method.__self__)]
    assert [each[: len(note or "")] for each in notes] == ([note] if note else [])


@pytest.mark.parametrize(
    ("body", "has_key"),
    [
        ("return task.service in {'a', 'b'}", True),
        ("return {'a': 1, 'b': 2}.get(task.service)", True),
        ("return DICT[task.service]", True),
        ("return task.service in ('a', 'b') or task.service == 'a'", False),
    ],
)
def test_the_keys_of_sets_and_dictionaries_are_found(body, has_key):
    assert ("a" in list_keys(define(body))) == has_key
