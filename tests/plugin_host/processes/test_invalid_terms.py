"""A term whose text does not parse has the same effect in the plugin process as in the manager."""

import time
from contextlib import closing

import pytest

from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

PLUGIN = """from swarmlab.plugin import apart, hookimpl
has_only_soft_terms = {}
@hookimpl
def swarmlab_affinity(service):
    return 'node.labels.disk=ssd weight=1'
"""
WEB = a_service("web", 2)


@pytest.mark.parametrize(("is_soft", "pending"), [(False, 2), (True, 0)])
def test_it_holds_the_service_unless_declared_soft_and_the_error_names_the_line(tmp_path, is_soft, pending):
    file = tmp_path / "mine.py"
    file.write_text(PLUGIN.format(is_soft))
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", [str(file)], watch=process)
        harness = SchedulerHarness([a_node("n1"), a_node("n2")], WEB, host=host)
        harness.create(*tasks_of(WEB, 2))

    assert len(harness.pending()) == pending
    failure = next(record for record in harness.records if record.name == "plugin-failed")
    assert "character 17: expected == or != after node.labels.disk" in failure.fields["error"]
    assert "mine.py, line" in failure.fields["error"]
