"""A term whose text does not parse has the same effect in the plugin process as in the manager."""

import time
from contextlib import closing

import pytest

from swarmlab.plugin import Host
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

PLUGIN = """from swarmlab.plugin import apart, hookimpl

@hookimpl
def swarmlab_affinity(service):
    return {}
"""
WEB = a_service("web", 2)


@pytest.mark.parametrize(
    ("answer", "pending"),
    [
        ("'node.labels.disk=ssd'", 2),
        ("apart('web', 'web'), 'node.labels.disk=ssd weight=1'", 2),
        ("'node.labels.disk=ssd weight=1'", 0),
    ],
)
def test_only_a_hard_term_holds_the_service_and_the_error_names_the_line(tmp_path, answer, pending):
    file = tmp_path / "mine.py"
    file.write_text(PLUGIN.format(answer))
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", [str(file)], watch=process)
        harness = SchedulerHarness([a_node("n1"), a_node("n2")], WEB, host=host)
        harness.create(*tasks_of(WEB, 2))

    assert len(harness.pending()) == pending
    failure = next(record for record in harness.records if record.name == "plugin-failed")
    assert "character 17: expected == or != after node.labels.disk" in failure.fields["error"]
    assert "mine.py, line" in failure.fields["error"]
