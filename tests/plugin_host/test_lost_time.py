"""A manager waits only briefly for calls that hang or fail slowly."""

import time

import numpy as np
import pytest
from plugin_host.test_plugin_faults import CallRunner, call_for, plugin

from swarmlab import api
from swarmlab.plugin import Refusals, Scores, Term
from swarmlab.plugin_host.calls.caller import PluginCaller
from swarmlab.plugin_host.calls.circuit_breaker import DeadlineExceeded, FaultPolicy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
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
#: Its import moves the clock of the test, which is the size of a file.
TIMED_IMPORT = """
import time
from pathlib import Path
from swarmlab.plugin import hookimpl

with open({clock!r}, "a") as clock:
    clock.write(Path({seconds!r}).read_text())
time.sleep(0.3)

@hookimpl
def swarmlab_filter():
    return None
"""


class TimedCalls:
    """A caller whose calls begin and end at given seconds."""

    def __init__(self):
        self.runner = CallRunner()
        self.caller = PluginCaller(strict=False, deadlines=self.runner, limits=FaultPolicy())

    def fail(self, service, began, ended, **rule):
        def work():
            self.runner.clock.time = api.seconds(ended)
            raise TimeoutError("the inventory does not answer")

        self.runner.clock.time = api.seconds(began)
        call_for(self.caller, service, work, **rule)
        assert self.runner.now() == api.seconds(ended), "it was called"

    def is_called(self, service, at, **rule):
        self.runner.clock.time = api.seconds(at)
        return call_for(self.caller, service, **rule) == "called"

    def list_trials(self):
        """Return the second at which each back-off ends."""
        return [each.blocked_until and each.blocked_until / api.SECOND for each in self.caller.breakers]


@pytest.mark.parametrize(
    ("failures", "rests"),
    [
        ([(19.1, 21)], False),
        ([(19, 21)], True),
        ([(19, 20), (20, 21)], True),
        ([(16, 17.5), (20, 21)], True),
        ([(15, 16.5), (20, 21)], False),
        ([(10, 12), (19.1, 21)], False),
        ([(at + 0.9, at + 1) for at in range(21)], False),
    ],
)
def test_failures_that_take_two_seconds_begin_a_rest_also_for_healthy_services(failures, rests):
    calls = TimedCalls()
    for number, failure in enumerate(failures):
        calls.fail(f"cad{number}", *failure)
    assert [calls.is_called("web", at) for at in (21, 22.9, 23)] == [not rests, not rests, True]


def test_only_rules_that_still_fail_rest_and_only_the_slow_one_backs_off():
    calls = TimedCalls()
    calls.fail("cad", 0, 0.1, plugin="repaired")
    assert calls.is_called("cad", 1, plugin="repaired")
    calls.fail("cad", 2, 2.1, plugin="quick")
    calls.fail("cad", 3, 5, plugin="slow")
    names = ("healthy", "repaired", "quick", "slow")
    assert [name for name in names if not calls.is_called("web", 5, plugin=name)] == ["quick", "slow"]
    assert calls.list_trials() == [None, None, 15]


def test_a_service_that_has_missed_its_trial_comes_first():
    calls = TimedCalls()
    calls.fail("a", 0, 2)
    calls.fail("b", 4, 6)
    assert calls.list_trials() == [16, 16]
    calls.fail("a", 16, 18)
    assert calls.list_trials() == [30, 27]
    calls.fail("b", 27.5, 29.5)
    assert calls.list_trials() == [39.5, 39.5]
    states = [change.state for change in calls.caller.pop_breaker_changes()]
    assert states == ["open", "open", "half-open", "open", "half-open", "open"]


@pytest.mark.parametrize(("took", "trials"), [(0.9, [26.9, 16]), (1, [29, 26])])
def test_a_slow_trial_delays_the_other_failing_services_but_no_healthy_one(took, trials):
    calls = TimedCalls()
    calls.fail("a", 0, 2)
    calls.fail("b", 4, 6)
    calls.fail("a", 16, 16 + took)
    assert calls.list_trials() == trials
    assert calls.is_called("web", 17)


def test_a_crash_counts_as_a_second_since_the_process_restarts():
    calls = TimedCalls()

    def crash():
        calls.runner._due()
        raise DeadlineExceeded("ended its process")

    for service, is_called in ("a", True), ("b", False):
        call_for(calls.caller, service, crash)
        assert calls.is_called("web", 0) == is_called


def test_a_recording_that_lacks_a_whole_hook_lacks_it_for_each_service():
    calls = TimedCalls()
    calls.caller.block([("rule", "swarmlab_filter")])
    assert not calls.is_called("web", 0)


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
        assert ["took longer" in error for error in errors] == [True, True]
        assert sum("was not called" in reason for reason in harness.pending().values()) == 2
        assert len(host.caller.breakers) == 2, "the healthy services are not blamed"
        time.sleep(2)
        harness.pass_time(2 * api.SECOND)
        harness.pass_time(2 * api.SECOND)
        assert harness.on("shop", "web") == {"n0": 2}
    finally:
        process.close()


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), [(0, 4), (20, 39)])
def test_a_new_process_has_five_seconds_for_an_import_or_twice_the_time_of_the_first(tmp_path, first, second):
    clock, seconds, path = (tmp_path / name for name in ("clock", "seconds", "licence.py"))
    path.write_text(TIMED_IMPORT.format(clock=str(clock), seconds=str(seconds)))
    clock.touch()
    seconds.write_text("." * first)
    process, web = PluginProcess(lambda: api.seconds(clock.stat().st_size)), a_service("web")
    try:
        limits = FaultPolicy(hook=100 * api.MILLISECOND)
        host = Host.load("spread", [str(path)], watch=process, limits=limits)
        harness = SchedulerHarness([a_node("n0")], [web], host=host, hurried=True)
        process.close()
        seconds.write_text("." * second)
        harness.create(*tasks_of(web, 1))
        assert harness.on("web") == {"n0": 1}
    finally:
        process.close()


class SlowCluster:
    """A live scheduler with two nodes. Its time passes in `spend`, which hooks call, and between its rounds."""

    def __init__(self):
        self.runner, self.longest_round = CallRunner(), 0

    def spend(self, seconds):
        self.runner.clock.go_on(api.seconds(seconds))

    def start(self, hooks, replicas):
        """`hooks`: {name of a plugin: (hook, function)}. `replicas`: {name of a service: its tasks}."""
        plugins = {name: plugin(*hook) for name, hook in hooks.items()}
        if "taste" in plugins:
            plugins["taste"].has_only_soft_terms = True
        host = Host(Host.load("spread").strategy, plugins, watch=self.runner, limits=FaultPolicy(hook=api.seconds(5)))
        services = [a_service(name, count) for name, count in replicas.items()]
        self.harness = SchedulerHarness([a_node("n0"), a_node("n1")], services, host=host, hurried=True)
        self.runner.clock.time = self.harness.now
        tasks = [task for service in services for task in tasks_of(service, replicas[service.id])]
        self._measure(lambda: self.harness.create(*tasks))

    def run_for(self, seconds):
        end = self.runner.now() + api.seconds(seconds)
        while (at := max(self.runner.now(), min(self.harness.timers.values(), default=end))) < end:
            self.runner.clock.time = self.harness.now = at
            self._measure(lambda: self.harness.pass_time(0))

    def _measure(self, step):
        began = self.runner.now()
        step()
        self.longest_round = max(self.longest_round, (self.runner.now() - began) / api.SECOND)

    def fail_after(self, seconds, broken):
        def rule(group):
            if group.service_name in broken:
                self.spend(seconds)
                raise TimeoutError("the inventory does not answer")

        return rule


def list_broken(count):
    return dict.fromkeys((f"cad{number:03}" for number in range(count)), 1)


@pytest.mark.parametrize("hook", ["swarmlab_filter", "swarmlab_limit", "swarmlab_gang", "swarmlab_affinity"])
@pytest.mark.parametrize(("count", "seconds"), [(10, 0.9), (30, 0.15), (100, 0.06)])
def test_rules_that_fail_slowly_hold_up_neither_the_manager_nor_a_healthy_service(hook, count, seconds):
    cluster, broken = SlowCluster(), list_broken(count)
    cluster.start({"inventory": (hook, cluster.fail_after(seconds, broken))}, {**broken, "web": 2})
    cluster.run_for(20)
    assert sum(cluster.harness.on("web").values()) == 2
    assert cluster.longest_round < 4


def test_a_slow_invalid_result_ends_the_round():
    cluster = SlowCluster()

    def wrong_length():
        cluster.spend(4)
        return Refusals(np.zeros(7, np.bool_), "closed")

    cluster.start({"inventory": ("swarmlab_filter", wrong_length)}, list_broken(20))
    cluster.run_for(200)
    assert cluster.longest_round == 4


def test_a_service_starts_soon_after_its_own_cause_has_gone():
    cluster, broken = SlowCluster(), list_broken(10)
    cluster.start({"inventory": ("swarmlab_filter", cluster.fail_after(0.15, broken))}, dict(broken))
    cluster.run_for(100)
    for name in "cad009", "cad000", "cad004":
        del broken[name]
        cluster.run_for(15)
        assert sum(cluster.harness.on(name).values()) == 1


def test_quick_failures_behind_a_slow_filter_starve_no_service():
    cluster, broken = SlowCluster(), list_broken(30)
    hooks = {
        "slow": ("swarmlab_filter", lambda: cluster.spend(0.3)),
        "inventory": ("swarmlab_limit", cluster.fail_after(0, broken)),
    }
    cluster.start(hooks, {**broken, "web": 1})
    assert sum(cluster.harness.on("web").values()) == 1


@pytest.mark.parametrize(
    ("hook", "result"),
    [
        ("swarmlab_affinity", Term(node="node.id!=n0", avoid=False)),
        ("swarmlab_score", Scores(np.array([0.0, 1.0]), decides=True)),
    ],
)
def test_a_healthy_plugin_is_not_left_out_for_the_failures_of_another(hook, result):
    cluster, broken = SlowCluster(), list_broken(1)
    hooks = {
        "taste": ("swarmlab_affinity", cluster.fail_after(2, broken)),
        "healthy": (hook, lambda group: result if group.service_name == "web" else None),
    }
    cluster.start(hooks, {**broken, "web": 2})
    assert (cluster.harness.on("web"), cluster.harness.pending()) == ({"n0": 0, "n1": 2}, {})


def test_a_preference_that_fails_slowly_stops_no_service():
    cluster, broken = SlowCluster(), list_broken(60)
    cluster.start({"taste": ("swarmlab_affinity", cluster.fail_after(0.9, broken))}, {**broken, "web": 1})
    assert sum(cluster.harness.on("web").values()) == 1


def test_a_round_stays_short_if_the_rule_works_again_for_every_second_service():
    cluster, broken = SlowCluster(), list_broken(40)
    fail, answered = cluster.fail_after(0.9, broken), set()

    def refuse_all(group):
        fail(group)
        answered.add(group.service_name)
        return Refusals(np.ones(2, np.bool_), "closed")

    cluster.start({"inventory": ("swarmlab_filter", refuse_all)}, dict(broken))
    cluster.run_for(200)
    for name in list(broken)[::2]:
        del broken[name]
    cluster.run_for(600)
    assert len(answered) == 20
    assert cluster.longest_round < 5
