"""The state of the user's code excludes that of libraries, and the identity of equal values."""

import colorsys
import string
import types
from collections import defaultdict

from swarmlab.laboratory.memoized_values import MemoizedValues
from swarmlab.laboratory.object_digests import cache_table_hashes, find_variables, hash_state, list_reached_objects


def define(text):
    """Return the variable `it` of a program."""
    names = {"__name__": "__main__"}
    exec(text, names)
    return names["it"]


def test_a_change_in_a_library_is_no_change_of_state(monkeypatch):
    before = hash_state(colorsys)
    monkeypatch.setattr(colorsys, "ONE_THIRD", 0.3)
    assert hash_state(colorsys) == before


def test_libraries_have_no_variables():
    assert find_variables([colorsys, colorsys.rgb_to_hls, string.Template]) == {}


def test_a_function_has_only_the_variables_of_the_users_modules():
    function = define("import colorsys\ndef it(): return colorsys.ONE_THIRD + helper.PRICE")
    function.__globals__["helper"] = helper = types.ModuleType("helper")
    helper.PRICE = 2
    assert find_variables([function]).keys() == {"helper.PRICE", "a default argument of it", "an attribute of it"}


def test_an_equal_text_in_a_short_list_is_no_change():
    text = "a text"
    assert hash_state([text, text]) == hash_state([text, text.encode().decode()])


def test_an_object_with_two_references_is_read_once():
    class Counted(dict):
        def __reduce_ex__(self, _):
            reads.append(1)
            return ()

    reads = []
    one = Counted.__new__(Counted)
    assert list_reached_objects([one, one], cache_table_hashes())[1] is one
    assert reads == [1]


def test_a_table_that_replaces_a_default_number_stays():
    prices = defaultdict(float)
    memoized = MemoizedValues([prices])
    prices["written"] = defaultdict(float, cpu=prices["read"])
    memoized.forget()
    assert prices == {"written": {"cpu": 0.0}}
