"""Strategies that ship with swarmlab run inside the manager. They have the deadlines of all others."""

import signal
import time
from collections.abc import Iterator

import numpy as np
import pytest
import swarmlab_strategies.spread
from swarmlab_strategies.best_fit import BestFit

from swarmlab.api import MILLISECOND, SECOND, Duration, Instant
from swarmlab.plugin import Strategy, placing
from swarmlab.plugin_host.calls.circuit_breaker import FaultPolicy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.call_alarm import CallInterrupted, run_interruptible
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of

LIMITS = FaultPolicy(hook=Duration(200 * MILLISECOND), decision=Duration(200 * MILLISECOND))
WEB = a_service("web", 7, cpus=1)


def clock() -> Instant:
    return Instant(time.time_ns())


@pytest.fixture
def process() -> Iterator[PluginProcess]:
    found = PluginProcess(time.time_ns)  # The frames of `clock` would count as a strategy.
    yield found
    found.close()


def work_for(seconds: float) -> int:
    """Use the processor for this time, in Python and in numpy."""
    end, steps = time.thread_time() + seconds, 0
    while time.thread_time() < end:
        np.sort(np.arange(1000)[::-1])
        steps += 1
    return steps


def deploy(host: Host) -> SchedulerHarness:
    harness = SchedulerHarness([a_node(f"n{number}", cpus=3) for number in range(4)], WEB, host=host)
    harness.create(*tasks_of(WEB, 7))
    return harness


@pytest.mark.parametrize("method", ["place", "score"])
def test_a_slow_shipped_strategy_is_ended_and_spread_decides(
    method: str, process: PluginProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    def slow(self: BestFit, *_: object) -> None:
        self._last_mean_free = "half of it"  # type: ignore[assignment]
        work_for(30)

    monkeypatch.setattr(BestFit, method, slow)
    host = Host.load("best-fit", parameters={"cpu_weight": "2"}, watch=process, limits=LIMITS)
    before, began = vars(host.strategy).copy(), time.thread_time()
    harness = deploy(host)
    assert time.thread_time() - began < 5
    assert sum(harness.on().values()) == 7
    assert {record.fields["strategy"] for record in harness.records if record.name == "placed"} == {"spread"}
    [failed] = [record.fields for record in harness.records if record.name == "plugin-failed"]
    assert (failed["plugin"], failed["hook"]) == ("best-fit", method)
    assert "took longer than 0.2 s and was given up" in failed["error"]
    # `doctor` reports the faults of this list.
    [fault] = [fault for plugin in host.list_plugins() for fault in plugin.faults]
    assert (fault.hook, fault.state) == (method, "open")
    assert vars(host.strategy).keys() == before.keys()
    assert host.strategy._last_mean_free != "half of it"  # type: ignore[attr-defined]


@pytest.mark.parametrize(("strategy", "step", "faults"), [("binpack", "fill", 1), ("spread", "level", 0)])
def test_shared_code_counts_as_its_caller(strategy, step, faults, process, monkeypatch) -> None:
    # Code of that module, since the frames of a test count as a strategy.
    names = {**vars(placing), "time": time, "own": getattr(placing, step)}
    loop = "end = time.thread_time() + 0.5\n    while time.thread_time() < end: pass"
    exec(f"def slow(*given):\n    {loop}\n    return own(*given)", names)
    monkeypatch.setattr(placing, step, names["slow"])
    harness = deploy(Host.load(strategy, watch=process, limits=LIMITS))
    assert sum(harness.on().values()) == 7
    assert (
        sum("was given up" in str(record.fields) for record in harness.records if record.name == "plugin-failed")
        == faults
    )


def test_the_last_resort_is_never_ended(process: PluginProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing could decide in its place."""
    module = swarmlab_strategies.spread
    code = "def place(self, groups, view):\n    work_for(0.5)\n    return Strategy.place(self, groups, view)"
    names = {**vars(module), "work_for": work_for, "Strategy": Strategy}
    exec(code, names)  # as a function of that module
    monkeypatch.setattr(module.Spread, "place", names["place"])
    harness = deploy(Host.load("spread", watch=process, limits=LIMITS))
    assert sum(harness.on().values()) == 7
    assert not [record for record in harness.records if record.name == "plugin-failed"]


@pytest.mark.parametrize(
    ("strategy", "module"),
    [("spread", "any_library"), ("binpack", "namedtuple_Row"), ("binpack", "msgspec.structs"), ("binpack", "pluggy")],
)
def test_what_the_manager_calls_after_the_deadline_is_not_ended(strategy, module, process, monkeypatch) -> None:
    deploy(Host.load(strategy))  # Its first decision loads modules, which may take longer than the limit.
    names = {"__name__": module, "time": time}
    loop = "end = time.thread_time() + 0.3\n    while time.thread_time() < end: pass"
    exec(f"def slow(host, plan, view):\n    {loop}\n    return plan", names)
    monkeypatch.setattr(Host, "_keep_retry", names["slow"])
    harness = deploy(Host.load(strategy, watch=process, limits=LIMITS))
    assert sum(harness.on().values()) == 7
    assert not [record for record in harness.records if record.name == "plugin-failed"]


def test_time_without_the_processor_does_not_count() -> None:
    """A busy or suspended machine is no fault of a strategy."""
    due = Instant(clock() + 50 * MILLISECOND)
    assert run_interruptible(lambda: time.sleep(0.3) or "decided", lambda: due, clock) == "decided"
    due = Instant(clock() + 50 * MILLISECOND)
    with pytest.raises(CallInterrupted):
        run_interruptible(lambda: work_for(30), lambda: due, clock)


def test_earlier_timers_go_on() -> None:
    """Programs that embed swarmlab, and tests, may use the signal themselves."""
    alarms: list[int] = []
    handler = signal.signal(signal.SIGALRM, lambda number, _: alarms.append(number))
    outer = signal.setitimer(signal.ITIMER_REAL, 0.3)
    try:
        assert run_interruptible(lambda: 7, lambda: Instant(clock() + SECOND), clock) == 7
        assert 0 < signal.getitimer(signal.ITIMER_REAL)[0] <= 0.3
        end = time.monotonic() + 60
        while not alarms and time.monotonic() < end:
            time.sleep(0.01)
        assert alarms == [signal.SIGALRM]
    finally:
        signal.signal(signal.SIGALRM, handler)
        signal.setitimer(signal.ITIMER_REAL, *outer)
