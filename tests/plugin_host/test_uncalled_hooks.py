"""The loader names each function with a hook's name that nothing calls."""

import time
from contextlib import closing
from pathlib import Path

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import reload_plugins

FILE = "./mine.py"
FILTER = "@hookimpl\ndef swarmlab_filter(nodes): pass\n"
METHOD = "    @hookimpl\n    def swarmlab_score(self, nodes): pass\n"
STRATEGY = "class Mine(Strategy):\n    name = 'mine'\n    def rebalance(self, view, trigger): pass\n"
PLUGIN = {"plugins": [FILE]}


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(text):
    Path(FILE).write_text(f"from swarmlab.plugin import Strategy, hookimpl\n{text}")


@pytest.mark.parametrize(
    ("text", "given", "sentence"),
    [
        (FILTER + STRATEGY, {"strategy": FILE}, "swarmlab_filter (mine.py, line 2); add --plugin ./mine.py"),
        (FILTER + STRATEGY, {"mover": FILE}, "swarmlab_filter (mine.py, line 2); add --plugin ./mine.py"),
        (FILTER + STRATEGY, PLUGIN, "the strategy Mine (mine.py, line 4); add --strategy ./mine.py:Mine"),
        (FILTER + "def swarmlab_score(): pass", PLUGIN, "swarmlab_score (mine.py, line 4); mark it with @hookimpl"),
        (
            FILTER + "def swarmlb_scores(): pass",
            PLUGIN,
            "swarmlb_scores (mine.py, line 4); rename it to swarmlab_score and mark it with @hookimpl",
        ),
        (f"{FILTER}class A:\n{METHOD}", PLUGIN, "A.swarmlab_score (mine.py, line 5); add --plugin ./mine.py:A"),
        (
            STRATEGY + METHOD,
            {"strategy": FILE},
            "Mine.swarmlab_score (mine.py, line 5); move it out of the class, without self, and add --plugin ./mine.py",
        ),
        (FILTER * 2, PLUGIN, "swarmlab_filter (mine.py, line 3); line 5 defines it again, so join the two functions"),
    ],
)
def test_an_uncalled_definition_is_named(text, given, sentence):
    write(text)
    assert Host.load(**given).registry.uncalled_hooks == (("mine", f"Nothing calls {sentence}"),)


@pytest.mark.parametrize(
    ("text", "given"),
    [
        (FILTER + STRATEGY, {"strategy": "mine.py:Mine", **PLUGIN}),
        (FILTER + "def swarmlab_version(): pass\ndef score(): pass", PLUGIN),
        (f"class A:\n{METHOD}class B(A):\n{METHOD}", {"plugins": [f"{FILE}:B"]}),
        (f"class A:\n{METHOD}swarmlab_score = A().swarmlab_score", PLUGIN),
        (f"class A:\n{METHOD}one = A()", {"plugins": [f"{FILE}:one"]}),
        (STRATEGY + "@hookimpl\ndef swarmlab_register_strategies(): return [Mine]", {"strategy": FILE}),
    ],
)
def test_a_file_whose_hooks_are_called_has_no_note(text, given):
    write(text)
    assert Host.load(**given).registry.uncalled_hooks == ()


def test_the_notes_come_from_the_plugin_process_and_follow_a_reload():
    write(FILTER + STRATEGY + "def swarmlab_score(): pass")
    with closing(PluginProcess(time.monotonic_ns)) as process:
        assert len(Host.load(FILE, watch=process).registry.uncalled_hooks) == 2
        host = Host.load(FILE, [FILE], watch=process)
        [(_, sentence)] = host.registry.uncalled_hooks
        assert sentence.endswith("line 7); mark it with @hookimpl")
        write(FILTER + STRATEGY)
        host.replace_plugins(*reload_plugins(host))
        assert host.registry.uncalled_hooks == ()


def test_the_hook_of_a_neighbour_must_be_imported_by_name():
    Path("rules.py").write_text("from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_score(): pass")
    write(f"{FILTER}import rules")
    [(_, sentence)] = Host.load(**PLUGIN).registry.uncalled_hooks
    assert sentence.endswith("(rules.py, line 2); import it by name from rules in mine.py")
    write(f"{FILTER}from rules import swarmlab_score")
    assert Host.load(**PLUGIN).registry.uncalled_hooks == ()
