"""None from a filter allows a node only if the function can do nothing but refuse, in each kind of cluster."""

import time
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from swarmlab.cli.diagnosis.doctor_checks import _describe_faults
from swarmlab.plugin import PluginError
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.inspection.filter_returns import describe_missing_result, only_refuses
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, conformance, tasks_of

HEAD = "from contextlib import *; from functools import cache; from swarmlab.plugin import hookimpl\n@hookimpl\n"
TRUSTS = "if node.id == 'n1':\n    return True"
REFUSES = "if node.id != 'n1':\n    return False"
PAY = a_service("pay", 2)


def to_source(body, head="def swarmlab_filter(node):"):
    """Return a plugin whose body begins at line 4."""
    return f"{HEAD}{head}\n" + "".join(f"    {line}\n" for line in body.splitlines())


def define(*arguments):
    scope = {}
    exec(compile(to_source(*arguments), "/code/mine.py", "exec"), scope)
    return scope["swarmlab_filter"]


@pytest.fixture
def write(tmp_path):
    def write(*arguments):
        (tmp_path / "mine.py").write_text(to_source(*arguments))
        return str(tmp_path / "mine.py")

    return write


@pytest.mark.parametrize(
    ("body", "allows", "line"),
    [
        (REFUSES, True, None),
        ("if node:\n    return 0", True, None),
        ("return False if node else None", True, None),
        ("for each in node:\n    if each:\n        return False\nreturn", True, None),
        ("with node:\n    if node:\n        return False", True, None),
        ("def is_big():\n    return True\nif is_big():\n    return False", True, None),
        (TRUSTS, False, 4),
        ("if node.big:\n    return False\nif node.small:\n    return True", False, 6),
        ("if node.big:\n    return\nreturn node.cpus > 1", False, 5),
        ("node.id == 'n1'", False, 4),
        ("try:\n    return node.cpus > 1\nexcept KeyError:\n    pass", False, 7),
        ("with suppress(KeyError):\n    return node.cpus > 1", False, 4),
        ("with node:\n    if node:\n        return True", False, 4),
        ("with node:\n    return node.cpus > 1", False, None),
        ("return node.version and node.version > 550", False, None),
        ("return node.version and False", False, None),
        ("if node:\n    return False\nreturn node.trusted", False, None),
        ("if node:\n    return False\nreturn True", False, None),
    ],
)
def test_the_code_decides_whether_none_allows_and_which_line_is_named(body, allows, line):
    function = define(body)
    warning = f"swarmlab_filter can end without True or False (mine.py, line {line}), which leaves the service's tasks"
    assert only_refuses(function) == allows
    assert describe_missing_result(function) == (f"{warning} pending" if line else "")


def test_a_decorator_hides_no_code_and_a_callable_without_code_cannot_allow_by_none():
    assert only_refuses(define(REFUSES, "@cache\ndef swarmlab_filter(node):"))
    without_code = partial(define(REFUSES))
    assert (only_refuses(without_code), describe_missing_result(without_code)) == (False, "")


def indent(text):
    return "".join(f"    {line}\n" for line in text.splitlines())


def load(source):
    scope = {}
    exec(compile(f"from contextlib import *; from functools import *\n{source}", "mine.py", "exec"), scope)
    return scope["judge"]


def check_verdict(function, allows, line):
    assert only_refuses(function) == allows
    warning = describe_missing_result(function)
    assert f"(mine.py, line {line})" in warning if line else warning == ""


@pytest.mark.parametrize(
    ("wrapper", "line"),
    [
        ("return f(node)", None),
        ("error = None\nresult = f(node)\nprint(error)\nreturn result", None),
        ("result = f(node)\nprint(None, result, end=None)\nreturn result", None),
        ("with node:\n    return f(node)", None),
        ("try:\n    return f(node)\nexcept KeyError:\n    return False", None),
        ("try:\n    return f(node)\nexcept KeyError as error:\n    return f(error)", None),
        ("f(node)", 6),
        ("try:\n    return f(node)\nexcept KeyError:\n    pass", 9),
        ("try:\n    f(node)\nexcept KeyError:\n    return False", 7),
        ("with suppress(KeyError):\n    return f(node)", 6),
        ("result = None\nwith suppress(KeyError):\n    result = f(node)\nreturn result", 6),
    ],
)
@pytest.mark.parametrize("decorators", ["@wrap", "@cache\n@wrap", "@wrap\n@cache"])
def test_a_guard_allows_by_none_only_if_each_decorator_forwards_its_result(wrapper, line, decorators):
    wrap = f"\ndef wrap(f):\n    @wraps(f)\n    def wrapper(node):\n{indent(indent(wrapper))}    return wrapper"
    check_verdict(load(f"{wrap}\n{decorators}\ndef judge(node):\n{indent(REFUSES)}"), not line, line)


@pytest.mark.parametrize("caught", ["KeyError", "KeyError as error"])
def test_a_decorator_that_computes_its_result_allows_no_node_by_none(caught):
    wrapper = f"try:\n    return f(node)\nexcept {caught}:\n    return print('no label')"
    wrap = f"\ndef wrap(f):\n    @wraps(f)\n    def wrapper(node):\n{indent(indent(wrapper))}    return wrapper"
    assert not only_refuses(load(f"{wrap}\n@wrap\ndef judge(node):\n{indent(REFUSES)}"))


@pytest.mark.parametrize(("default", "line"), [(None, 10), (False, None)])
def test_a_decorator_that_returns_a_default_of_none_allows_no_node_by_none(default, line):
    wrapper = "try:\n    print(log, unset)\n    return f(node)\nexcept KeyError:\n    return default"
    inner = f"@wraps(f)\ndef wrapper(node):\n{indent(wrapper)}return wrapper\nunset = 1"
    wrap = f"\ndef wrap(f, default={default}, log=None):\n{indent(inner)}"
    check_verdict(load(f"{wrap}@wrap\ndef judge(node):\n{indent(REFUSES)}"), not line, line)


@pytest.mark.parametrize(("call", "line"), [("return self.f(node)", None), ("self.f(node)", 4)])
def test_a_decorator_may_be_a_class(call, line):
    wrap = f"def __call__(self, node):\n    {call}\ndef __init__(self, f):\n    update_wrapper(self, f)"
    check_verdict(load(f"class Wrap:\n{indent(wrap)}@Wrap\ndef judge(node):\n{indent(REFUSES)}"), not line, line)


@pytest.mark.parametrize(
    ("helper", "body", "allows", "line"),
    [
        (REFUSES, "return check(node)", True, None),
        (REFUSES, "return check(node=node.parent(1, 2))", True, None),
        (REFUSES, "return check(*node)", True, None),
        (REFUSES, "return self.inner(node)", True, None),
        (REFUSES, "return self.inner(*node)", True, None),
        (REFUSES, "return Rules.inner(self, node)", True, None),
        (REFUSES, "if node:\n    return False\nreturn check(node)", True, None),
        (REFUSES, "if node:\n    return True\nreturn check(node)", False, 3),
        (REFUSES, "try:\n    return check(node)\nexcept KeyError:\n    pass", False, 12),
        (REFUSES, "if node:\n    return self.judge(node.parent)\nreturn check(node)", False, 3),
        (REFUSES, "return check(node) is None", False, None),
        (REFUSES, "return check(node).get(1)", False, None),
        (REFUSES, "return print(check(node))", False, None),
        (REFUSES, "return node.check()", False, None),
        (REFUSES, "return node[check](node)", False, None),
        (REFUSES, "return Rules()", False, None),
        (TRUSTS, "return check(node)", False, 3),
        (TRUSTS, "return self.inner(node)", False, 3),
        ("node = node.id\nreturn node == 'n1'", "return check(node)", False, None),
    ],
)
def test_a_filter_may_return_the_result_of_a_guard_and_the_line_of_another_helper_is_named(helper, body, allows, line):
    methods = f"def inner(self, node):\n    return check(node)\ndef judge(self, node):\n{indent(body)}"
    source = f"def check(node):\n{indent(helper)}class Rules:\n{indent(methods)}judge = Rules().judge"
    check_verdict(load(source), allows, line)


def test_plugin_check_names_the_line_of_a_decorator(write):
    wrap = "def wrap(f):\n    return wraps(f)(lambda node: print(f(node)) if node else None)"
    path = Path(write(REFUSES, "@wrap\ndef swarmlab_filter(node):"))
    path.write_text(f"from functools import wraps\n{wrap}\n{path.read_text()}")
    assert "(mine.py, line 3)" in conformance("spread", [str(path)], cases=0, checks=["contract"]).warning


@pytest.mark.parametrize("names", [("n0", "n1"), ("n0", "n2")], ids=["beside True", "alone"])
def test_none_ends_a_simulation_and_holds_the_service_of_a_cluster(write, names):
    nodes, error = [a_node(name) for name in names], "gave None for the node .*n0, wanted True"
    with pytest.raises(PluginError, match=error):
        SchedulerHarness(nodes, PAY, host=Host.load("spread", [write(TRUSTS)], strict=True)).create(*tasks_of(PAY, 2))
    harness = SchedulerHarness(nodes, PAY, host=Host.load("spread", [write(TRUSTS)]), hurried=True)
    harness.create(*tasks_of(PAY, 2))
    assert ["gave None" in reason for reason in harness.pending().values()] == [True, True]


@pytest.mark.slow
@pytest.mark.parametrize(("body", "placed", "findings"), [(TRUSTS.replace("n1", "n9"), 0, 1), (REFUSES, 2, 0)])
def test_a_plugin_process_decides_alike_and_doctor_names_the_line_before_any_call(write, body, placed, findings):
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", [write(body)], watch=process)
        found = [each for row in host.list_plugins() if row.in_use for each in _describe_faults(row, None)]
        harness = SchedulerHarness([a_node("n0"), a_node("n1")], PAY, host=host, hurried=True)
        harness.create(*tasks_of(PAY, 2))
    assert ["(mine.py, line 4)" in each.text for each in found] == [True] * findings
    assert harness.on() == {"n0": 0, "n1": placed}


@pytest.mark.parametrize(
    ("head", "is_named"),
    [
        ("def swarmlab_filter(node):", True),
        ("def swarmlab_filter(nodes):", False),
        ("def swarmlab_score(node):", False),
        ("def swarmlab_score(node): ...\ndef swarmlab_filter(node):", False),
    ],
)
def test_plugin_check_names_a_line_that_no_cluster_reaches(write, head, is_named):
    path = write("if __name__:\n    return True" if is_named else "pass", head)
    report = conformance("spread", [path], cases=0, checks=["contract"])
    assert report.passed
    assert ("mine: swarmlab_filter can end without True or False (mine.py, line 4)" in report.warning) == is_named
