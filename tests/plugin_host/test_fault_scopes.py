"""A fault is counted once, for the hook and the service whose call has failed."""

import pytest
from plugin_host.test_plugin_faults import CallRunner, call_for

from swarmlab.plugin_host.calls.caller import PluginCaller
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy


@pytest.fixture
def caller():
    return PluginCaller(strict=False, deadlines=CallRunner(), limits=FaultPolicy())


def test_a_timeout_without_a_service_counts_once_for_the_whole_hook(caller):
    assert caller.call(caller.deadlines.hang, "meter", "swarmlab_usage", "left out") == "left out"
    assert caller.blocked_hooks == (("meter", "swarmlab_usage"),)
    assert [breaker.faults for breaker in caller.breakers] == [1]


def test_a_nested_timeout_without_a_service_blocks_only_the_inner_hook(caller):
    def read_usage():
        return caller.call(caller.deadlines.hang, "meter", "swarmlab_usage", "no samples")

    assert call_for(caller, "web", read_usage) == "no samples"
    assert caller.blocked_hooks == (("meter", "swarmlab_usage"),)


def test_only_the_first_of_several_timeouts_may_be_chance(caller):
    seen = []
    for _ in range(2):
        call_for(caller, "web", caller.deadlines.hang)
        [breaker] = caller.breakers
        seen.append((breaker.faults, breaker.is_single_timeout))
        caller.deadlines.clock.time = breaker.blocked_until
    assert seen == [(1, True), (2, False)]
