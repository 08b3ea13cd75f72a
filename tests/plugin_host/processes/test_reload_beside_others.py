"""A reload that ends the plugin process, beside another plugin that can no longer be imported."""

import time
from contextlib import closing, contextmanager

import pytest

from swarmlab.api import PluginError
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import replace_code
from swarmlab.scheduling.scheduler.plugin_state import PluginState, save_plugin_state
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

HEAD = "import atexit, os, time\nfrom swarmlab.plugin import hookimpl\n"
MINE = "@hookimpl\ndef swarmlab_filter(node): return node.id == '{}'\n"
WEB = a_service("web")


@contextmanager
def start(folder, hook, fault):
    """Yield a scheduler whose plugin `mine` has changed. Each further import of `other` has the fault."""
    mine, other, broken = folder / "mine.py", folder / "other.py", folder / "broken"
    mine.write_text(f"{HEAD}atexit.register(os._exit, 1)\n{MINE.format('n1')}")
    other.write_text(f"{HEAD}if os.path.exists('{broken}'): {fault}\n@hookimpl\ndef {hook}(): ...")
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", [str(mine), str(other)], watch=process)
        mine.write_text(HEAD + MINE.format("n2"))
        broken.touch()
        yield SchedulerHarness([a_node("n1"), a_node("n2")], WEB, host=host)


def reload_and_place(harness):
    replace_code(harness.host, "mine", lambda new: harness.scheduler.view_for(harness.view, harness.now, new))
    harness.create(a_task("t", WEB))
    return harness.task("t").node_id


def test_a_rule_stops_it(tmp_path):
    with start(tmp_path, "swarmlab_filter", "1 / 0") as harness, pytest.raises(PluginError, match="rules of other"):
        reload_and_place(harness)


def test_a_preference_does_not_stop_it(tmp_path):
    with start(tmp_path, "swarmlab_score", "1 / 0") as harness:
        assert reload_and_place(harness) == "n2"


@pytest.mark.parametrize("fault", ["1 / 0", "time.sleep(99)"])
def test_a_disabled_rule_does_not_stop_it(tmp_path, fault):
    with start(tmp_path, "swarmlab_filter", fault) as harness:
        [actions] = save_plugin_state(harness.view, PluginState(disabled={"other": "ann"})).groups
        harness.propose(*actions)
        assert reload_and_place(harness) == "n2"
