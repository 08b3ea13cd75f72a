"""An exception shows the author's frames, the task and the node, wherever the code runs."""

import logging
import shlex
import time
from contextlib import closing
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.edges.log_output import ConsoleFormatter, StructuredMessage
from swarmlab.plugin_host.calls.tracebacks import format_traceback, list_locations
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.scheduling.scheduler.scheduler import fault_records

HELPER = """import json
def price(machine):
    secret = "hunter2"
    return json.loads("{" if machine.name == "b" else "1")
"""
HEAD = "from swarmlab.plugin import Strategy, hookimpl\nfrom helper import price\n"
SCORE = "@hookimpl\ndef swarmlab_score(node):\n    return price(node)\n"
STRATEGY = "class Mine(Strategy):\n    name = 'mine'\n    def "
PLACE = "place(self, task, nodes):\n        return min(nodes, key=price)\n"
CODE = {
    "swarmlab_score": ("--plugin", SCORE),
    "swarmlab_filter": ("--plugin", "@hookimpl\ndef swarmlab_filter(task, node):\n    return price(node) > 0\n"),
    "score": ("--strategy", STRATEGY + "score(self, node):\n        return price(node)\n"),
    "place": ("--strategy", STRATEGY + PLACE),
}
RUN = ["sim", "run", "--workload", "day.yml"]


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("helper.py").write_text(HELPER)
    Path("mine.py").write_text(HEAD + SCORE)
    Path("day.yml").write_text("nodes: [{name: a}, {name: b}, {name: c}]\nservices: {web: {replicas: 4}}\nuntil: 1m")


def list_functions(text):
    return [line.rpartition(" ")[2] for line in list_locations(text)]


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--debug"]])
@pytest.mark.parametrize("hook", CODE)
def test_sim_run(hook, flags):
    flag, code = CODE[hook]
    Path("mine.py").write_text(HEAD + code)
    text = run_command([*RUN, flag, "./mine.py", *flags]).err.partition("Error: mine")[2]
    assert list_functions(text) == [hook, "price"]
    assert "Traceback for a task of web " in text
    assert 'else "1")\n    # machine = b\n' in text
    assert ("# task = web" in text) == ("task," in code)
    assert ("add --debug" in text) == (not flags)
    assert "hunter2" not in text
    assert "It followed" not in text


@pytest.mark.slow
def test_a_hook_that_fails_within_the_call_of_a_strategy():
    place = "place(self, groups, view):\n        view.scores(groups[0])\n"
    Path("outer.py").write_text(HEAD + STRATEGY.replace("mine", "outer") + place)
    text = run_command([*RUN, "--plugin", "./mine.py", "--strategy", "./outer.py"]).err
    assert list_functions(text) == ["swarmlab_score", "price"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "functions"),
    [
        ("price(None)", ["<module>", "price"]),
        (STRATEGY + "__init__(self):\n        price(None)\n    def " + PLACE, ["__init__", "price"]),
        (STRATEGY + "score(self, node):\n        return 'high'", []),
        ("def (", []),
    ],
)
def test_other_errors(code, functions):
    Path("mine.py").write_text(HEAD + code)
    text = run_command([*RUN, "--strategy", "./mine.py"]).err
    assert text.startswith("Error: ")
    assert (list_functions(text), "Traceback" in text) == (functions, bool(functions))


@pytest.mark.slow
def test_ab_gives_a_command_that_fails_alike():
    text = run_command(shlex.split("ab --workload day.yml --candidate-plugin ./mine.py --seeds 2 --jobs 1")).err
    assert list_functions(text) == ["swarmlab_score", "price"]
    traceback, _, rest = text[text.index("Traceback") :].partition("Repeat this run of ")
    command = rest.splitlines()[0].partition(": swarmlab ")[2]
    assert traceback in run_command(shlex.split(command)).err


def test_the_console_log_has_it_below_the_event():
    message = StructuredMessage("scheduler", "plugin-failed", {"plugin": "mine", "traceback": "first\n  second"})
    assert ConsoleFormatter().format(logging.makeLogRecord({"msg": message})).endswith("plugin=mine\nfirst\n  second")


def descend(depth):
    return descend(depth - 1) if depth else {}["price"]


def test_a_long_traceback_and_its_cause():
    def wrap():
        try:
            descend(48)
        except KeyError as error:
            raise ValueError from error

    with pytest.raises(api.PluginError) as raised:
        Host.load("spread", strict=True).caller.call(wrap, "mine", "swarmlab_score", None)
    own, cause = format_traceback(raised.value).split("It followed KeyError: 'price'")
    assert list_functions(own)[-1] == "wrap"
    assert list_functions(cause) == ["wrap", *["descend"] * 19]
    assert "[30 more]" in cause


def test_an_exception_of_other_code_has_none():
    with pytest.raises(KeyError) as raised:
        descend(1)
    assert format_traceback(raised.value) == format_traceback(KeyError()) == ""


def test_an_error_without_frames_of_the_author_has_no_cause():
    caller = Host.load("spread").caller
    caller.call([].pop, "mine", "swarmlab_score", None)
    [fault] = caller.pop_faults()
    assert fault.__cause__ is None


def test_a_live_host_reports_each_traceback_once():
    def is_reported(host, depth, service):
        host.caller.call(lambda: descend(depth), "mine", "swarmlab_score", None, scope=service)
        [record] = fault_records(host)
        return "traceback" in record.fields

    with closing(PluginProcess(lambda: api.Instant(time.monotonic_ns()))) as process:
        live = Host.load("spread", watch=process)
        assert [is_reported(live, *each) for each in ((0, "a"), (0, "b"), (1, "c"))] == [True, False, True]
        live.caller.reset_breakers(["other"])
        assert not is_reported(live, 0, "d")
        live.caller.reset_breakers(["mine"])
        assert is_reported(live, 0, "e")
    assert not is_reported(Host.load("spread"), 0, "a")  # A decision log must not depend on paths.
