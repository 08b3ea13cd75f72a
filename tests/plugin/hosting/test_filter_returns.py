"""None from a filter allows a node only if the function can do nothing but refuse, in each kind of cluster."""

import time
from contextlib import closing
from functools import partial

import pytest

from swarmlab.cli.diagnosis.doctor_checks import _describe_faults
from swarmlab.plugin import Host, PluginError
from swarmlab.plugin.hosting.inspection.filter_returns import describe_missing_result, only_refuses
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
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
