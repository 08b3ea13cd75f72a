"""A plugin reads its own options with or without its name."""

import pytest
from support.command_line import run_command

from swarmlab.plugin_host.calls.plugin_options import PluginOptions

RUN = "sim", "run", "-q", "--cluster=1x4cpu/8GiB", "--workload=poisson:tasks=1,cpu=1 | jobs"
PLUGIN = """
from swarmlab.plugin import Option, hookimpl

@hookimpl
def swarmlab_add_options():
    return [Option("high", 0.8)]

@hookimpl
def {hook}:
    raise ValueError(f"read {{options['high']}} and {{options['hot.high']}}")
"""


def test_a_short_key_is_that_of_the_own_plugin():
    given = {"hot.high": 1, "cold.high": 2, "cold.low": 3}
    hot, cold = PluginOptions(given, "hot"), PluginOptions(given, "cold")
    assert (hot["high"], cold["high"], hot["cold.high"], hot.get("high"), hot.get("low", 7)) == (1, 2, 2, 1, 7)
    assert ("high" in hot, "low" in hot, dict(hot)) == (True, False, given)
    with pytest.raises(KeyError, match="there is no option low; swarmlab_add_options of hot gives: high"):
        hot["low"]


@pytest.mark.parametrize("process", [[], ["--debug"]], ids=["own process", "in process"])
@pytest.mark.parametrize(
    ("flag", "hook"),
    [
        ("--plugin", "swarmlab_score(node, options)"),
        ("--plugin", "swarmlab_filter(nodes, options)"),
        ("--queue", "swarmlab_schedule(turn, options)"),
    ],
)
def test_hooks_of_each_form_get_short_keys(tmp_path, flag, hook, process):
    (tmp_path / "hot.py").write_text(PLUGIN.format(hook=hook))
    assert "read 0.5 and 0.5" in run_command([*RUN, flag, f"{tmp_path}/hot.py", "--set=hot.high=0.5", *process]).err
