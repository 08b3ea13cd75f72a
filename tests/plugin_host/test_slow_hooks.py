"""A slow run names the line that prevents the shortcuts."""

from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab.plugin_host.notes import slow_hooks

pytestmark = pytest.mark.slow
HEAD = "import logging\nfrom swarmlab.plugin import Strategy, hookimpl\nlog = logging.getLogger()\n"
BODY = "        log.debug('%s', node.name)\n        return node.free_cpus\n"
PLUGIN = f"{HEAD}\n@hookimpl\ndef swarmlab_score(node):\n{BODY}"
STRATEGY = f"{HEAD}class Mine(Strategy):\n    name = 'mine'\n    def score(self, node):\n{BODY}"


@pytest.fixture(autouse=True)
def _all_runs_are_slow(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(slow_hooks, "SLOW_SECONDS", 0)
    monkeypatch.setattr(slow_hooks, "SLOW_SHARE", 0)


def list_notes(code, command="sim run --plugin", replicas=5):
    Path("mine.py").write_text(code)
    inputs = f"--workload services:count=2,replicas={replicas} --cluster 4x8cpu/32GiB"
    done = run_command(f"{command} ./mine.py {inputs} --skip-estimates".split())
    assert done.out
    return [line for line in done.err.splitlines() if "slows the run" in line]


@pytest.mark.parametrize(
    ("command", "replicas"),
    [
        ("sim run --plugin", 1),
        ("sim run --strategy", 1),
        ("sim run --debug --plugin", 5),
        ("ab --seeds 2 --jobs 1 --candidate-plugin", 5),
    ],
)
def test_the_note_names_the_line(command, replicas):
    [note] = list_notes(STRATEGY if "strategy" in command else PLUGIN, command, replicas)
    assert "score of mine" in note
    assert "line 7" in note


@pytest.mark.parametrize("command", ["sim run --plugin", "sim run --debug --plugin"])
def test_a_function_with_shortcuts_has_no_note(command):
    assert not list_notes(PLUGIN.replace("log.debug", "# "), command)


@pytest.mark.parametrize("limit", ["SLOW_SECONDS", "SLOW_SHARE"])
def test_fast_hooks_have_no_note(limit, monkeypatch):
    monkeypatch.setattr(slow_hooks, limit, 1e6)
    assert not list_notes(PLUGIN)


def test_only_filters_and_scores_are_timed(monkeypatch):
    timed = set()
    monkeypatch.setattr(slow_hooks.SlowHooks, "call", lambda _, __, hook, work: timed.add(hook) or work())
    list_notes(f"{PLUGIN}@hookimpl\ndef swarmlab_affinity(service):\n    return []\n")
    assert timed == {"swarmlab_score"}
