"""A manager waits only briefly for calls that hang or fail slowly."""

import time

import pytest

from swarmlab import api
from swarmlab.plugin import FaultPolicy, Host
from swarmlab.plugin.hosting.processes.lost_time import LostTime
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

SLOW_IMPORT = """
import time
from swarmlab.plugin import hookimpl

time.sleep(1.1)

@hookimpl
def swarmlab_filter(task, node):
    time.sleep(60 * task.service.startswith("cad"))
    return True
"""


@pytest.mark.parametrize(
    ("waits", "loss", "rests"),
    [
        ([], (10, 11), False),
        ([], (10, 12), True),
        ([(8, 9.5)], (10, 11), True),
        ([(8, 9), (9, 10)], (10, 10.1), True),
        ([(5, 8)], (10, 10.5), False),
        ([(10, 11)], (10, 11.5), False),
        ([(at, at + 0.4) for at in range(10)], (10, 11), False),
    ],
)
def test_a_failure_after_long_waits_in_a_row_begins_a_rest(waits, loss, rests):
    pace = LostTime()
    for wait in waits:
        pace.record_wait(*map(api.seconds, wait))
    assert not pace.is_resting(api.seconds(loss[0]))
    pace.record_failure(*map(api.seconds, loss))
    assert [pace.is_resting(api.seconds(loss[1] + later)) for later in (0, 0.9, 1)] == [rests, rests, False]
    pace.record_failure(api.seconds(loss[1] + 1), api.seconds(loss[1] + 2.1))
    assert not pace.is_resting(api.seconds(loss[1] + 2.1)), "the rest has made up for the lost time"


@pytest.mark.slow
def test_a_round_ends_after_two_hanging_calls_and_the_next_one_places_the_healthy_service(tmp_path):
    (tmp_path / "licence.py").write_text(SLOW_IMPORT)
    process = PluginProcess(lambda: api.Instant(time.monotonic_ns()))
    services = [a_service(name) for name in ("cad1", "cad2", "shop", "web")]
    try:
        host = Host.load("spread", [f"{tmp_path}/licence.py"], watch=process)
        harness = SchedulerHarness([a_node("n0")], services, host=host, hurried=True)
        harness.create(*(task for service in services for task in tasks_of(service, 1)))
        errors = [record.fields["error"] for record in harness.records if record.name == "plugin-failed"]
        assert ["took longer" in error for error in errors] == [True, True, False]
        assert sum("was not called" in reason for reason in harness.pending().values()) == 2
        assert len(host.caller.breakers) == 2, "the healthy services are not blamed"
        time.sleep(1)
        harness.pass_time(2 * api.SECOND)
        harness.pass_time(2 * api.SECOND)
        assert harness.on("shop", "web") == {"n0": 2}
    finally:
        process.close()


@pytest.mark.slow
@pytest.mark.parametrize(("hook", "calls"), [("filter", 1), ("score", 2)])
def test_a_round_ends_after_a_rule_that_fails_slowly(tmp_path, hook, calls):
    text = f"import time\nfrom swarmlab.plugin import *\n@hookimpl\ndef swarmlab_{hook}(group): time.sleep(2) + 1"
    (tmp_path / "inventory.py").write_text(text)
    process = PluginProcess(lambda: api.Instant(time.monotonic_ns()))
    services = [a_service("pay"), a_service("shop")]
    try:
        host = Host.load("spread", [f"{tmp_path}/inventory.py"], watch=process, limits=FaultPolicy(hook=api.MINUTE))
        harness = SchedulerHarness([a_node("n0")], services, host=host)
        harness.create(*(task for service in services for task in tasks_of(service, 1)))
        errors = [record.fields["error"] for record in harness.records if record.name == "plugin-failed"]
        assert sum("TypeError" in error for error in errors) == calls
    finally:
        process.close()
