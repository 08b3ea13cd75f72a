"""Fault injection for plugins: a live host continues and names them, a strict one raises.

`tests/plugin_host/processes/test_plugin_process.py` has those that need the real process.
"""

import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from swarmlab.api import MILLISECOND, SECOND, Duration, Instant, PluginInfo
from swarmlab.plugin import (
    Moves,
    Placement,
    Plan,
    PluginError,
    Refusals,
    Scores,
    Strategy,
    Term,
    Terms,
    Trigger,
    hookimpl,
)
from swarmlab.plugin_host.calls.caller import PluginCaller, to_scope
from swarmlab.plugin_host.calls.circuit_breaker import (
    BreakerChange,
    CallCancelled,
    CircuitBreaker,
    DeadlineExceeded,
    FaultPolicy,
)
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

WEB = a_service("web", 3, cpus=1)
SHORT = FaultPolicy(hook=Duration(60 * MILLISECOND), decision=Duration(60 * MILLISECOND))


class Clock:
    """A clock that only `go_on` advances."""

    def __init__(self) -> None:
        self.time = 0

    def __call__(self) -> Instant:
        return Instant(self.time)

    def go_on(self, span: int = SECOND) -> None:
        self.time += span


class CallRunner:
    """The `DeadlineRunner` of a live host, without a process."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.now = self.clock
        self._due: Callable[[], Instant] = self.clock

    def run(self, work: Callable[[], Any], due: Callable[[], Instant]) -> Any:
        self._due = due
        try:
            return work()
        except CallCancelled:
            raise DeadlineExceeded from None

    def hang(self) -> Any:
        """Stand for a call of the process that exceeds its deadline."""
        while self.clock() < self._due():
            self.clock.go_on(10 * MILLISECOND)
        raise CallCancelled


@pytest.fixture
def runner() -> CallRunner:
    return CallRunner()


class Plain(Strategy):
    """Places each task on the first node with room."""

    name = "plain"


def plugin(hook: str, answer: Callable[..., Any]) -> Any:
    return SimpleNamespace(**{hook: hookimpl(answer)})


# Faults and their messages. `n` is the number of nodes.


def raises(_: CallRunner, n: int) -> Any:
    raise ZeroDivisionError("not today")


def leaves(_: CallRunner, n: int) -> Any:
    sys.exit(7)


def hangs(runner: CallRunner, n: int) -> Any:
    runner.hang()


def asks_for_the_impossible(_: CallRunner, n: int) -> Any:
    return np.zeros(1 << 58)


def asks_for_much(_: CallRunner, n: int) -> Any:
    return np.zeros(1 << 27)  # One gigabyte, which the kernel grants at once and nobody writes to.


def is_of_a_wrong_type(_: CallRunner, n: int) -> Any:
    return "a word"


def recurses(runner: CallRunner, n: int) -> Any:
    return recurses(runner, n)


ANY: list[tuple[Callable[[CallRunner, int], Any], str]] = [
    (raises, "raised ZeroDivisionError: not today"),
    (leaves, "raised SystemExit: 7"),
    (hangs, "took longer than 0.06 s and was given up"),
    (asks_for_the_impossible, "MemoryError"),
    (asks_for_much, "shape (134217728,)"),
    (is_of_a_wrong_type, "of the type str"),
    (recurses, "raised RecursionError"),
]
WRONG: dict[str, list[tuple[Callable[[CallRunner, int], Any], str]]] = {
    "swarmlab_filter": [
        *ANY,
        (lambda _, n: Refusals(np.full(n, np.nan), "x"), "its mask has the type float64"),
        (lambda _, n: Refusals(np.ones(n + 1, np.bool_), "x"), "its mask has the shape"),
    ],
    "swarmlab_score": [
        *ANY,
        (lambda _, n: Scores(np.full(n, np.nan)), "is nan, wanted 0.0 to 1.0"),
        (lambda _, n: Scores(np.zeros(n + 1)), "its scores has the shape"),
        (lambda _, n: Scores(np.zeros(n), float("nan")), "its weight is nan"),
    ],
    "swarmlab_affinity": [
        *ANY,
        (
            lambda _, n: Terms((Term(service="db", avoid=True, hard=False, weight=float("nan")),)),
            "weight of a term is nan",
        ),
        (lambda _, n: Terms(("self",)), "has a term that is of the type str"),  # type: ignore[arg-type]
    ],
    "swarmlab_observe": [pair for pair in ANY if pair[0] not in (asks_for_much, is_of_a_wrong_type)],
}


@pytest.mark.parametrize(("hook", "wrong", "message"), [(h, w, m) for h, all_ in WRONG.items() for w, m in all_])
def test_a_live_host_goes_on_without_a_hook_that_fails(
    hook: str, wrong: Callable[[CallRunner, int], Any], message: str, runner: CallRunner
) -> None:
    """Only a rule keeps the tasks pending. An event and `plugin ls` name the plugin, the hook and the error."""
    bad = plugin(hook, lambda: wrong(runner, 3))
    host = Host(Plain(), {"bad": bad}, watch=runner, limits=SHORT)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(3)], WEB, host=host)
    harness.create(*tasks_of(WEB, 3))
    assert sum(harness.on().values()) == (0 if hook in ("swarmlab_filter", "swarmlab_affinity") else 3)
    failed = [record.fields for record in harness.records if record.name == "plugin-failed"]
    assert {(fields["plugin"], fields["hook"]) for fields in failed} == {("bad", hook)}
    assert message in failed[0]["error"]
    (row,) = [row for row in host.list_plugins() if row.name == "bad"]
    assert row.in_use
    assert [(fault.hook, message in fault.error) for fault in row.faults] == [(hook, True)]
    if "took longer" in message:
        assert [record.fields["hook"] for record in harness.records if record.name == "plugin-left-out"] == [hook]


@pytest.mark.parametrize(
    ("hook", "wrong", "message"),
    [(h, w, m) for h, all_ in WRONG.items() for w, m in all_ if "took longer" not in m],
)
def test_a_strict_host_raises(
    hook: str, wrong: Callable[[CallRunner, int], Any], message: str, runner: CallRunner
) -> None:
    host = Host(Plain(), {"bad": plugin(hook, lambda: wrong(runner, 3))}, strict=True)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(3)], WEB, host=host)
    with pytest.raises(PluginError) as caught:
        harness.create(*tasks_of(WEB, 3))
    assert (caught.value.plugin, caught.value.hook) == ("bad", hook)
    assert message in str(caught.value)


class Faulty(Strategy):
    """Fails in one of its methods."""

    name = "faulty"

    def __init__(self) -> None:
        self.fails: dict[str, Callable[[], Any]] = {}

    def _answer(self, method: str, otherwise: Callable[[], Any]) -> Any:
        return self.fails.get(method, otherwise)()

    def score(self, group: Any, nodes: Any, view: Any) -> Any:
        return self._answer("score", lambda: None)

    def place(self, groups: Any, view: Any) -> Any:
        return self._answer("place", lambda: Strategy.place(self, groups, view))

    def rebalance(self, view: Any, trigger: Any) -> Any:
        return self._answer("rebalance", Moves)


def _nothing_fits(_: CallRunner, n: int) -> Any:
    return Plan((Placement.of("web@1", np.full(n, 10**9)),))


METHODS = {
    "score": WRONG["swarmlab_score"],
    "place": [*ANY, (_nothing_fits, "tasks too many of the group")],
    "rebalance": [
        *ANY,
        (lambda _, n: Moves(imbalance_before=float("nan")), "imbalance_before is nan, wanted a finite number"),
    ],
}


@pytest.mark.parametrize(("method", "wrong", "message"), [(k, w, m) for k, all_ in METHODS.items() for w, m in all_])
def test_a_live_host_goes_on_with_a_strategy_that_fails(
    method: str, wrong: Callable[[CallRunner, int], Any], message: str, runner: CallRunner
) -> None:
    """The fallback places the tasks and is named as their strategy; a failed rebalance returns no moves."""
    strategy = Faulty()
    strategy.fails[method] = lambda: wrong(runner, 3)
    host = Host(strategy, fallback=Plain(), watch=runner, limits=SHORT)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(3)], WEB, host=host)
    harness.create(*tasks_of(WEB, 3))
    assert sum(harness.on().values()) == 3
    assert host.rebalance(harness.seen(), Trigger("manual")) == Moves()
    faults = [
        f"{record.fields['plugin']} {record.fields['hook']} {record.fields['error']}"
        for record in harness.records
        if record.name == "plugin-failed"
    ]
    faults += [f"{fault.plugin} {fault.hook} {fault}" for fault in host.caller.pop_faults()]
    assert faults
    assert all(fault.startswith(f"faulty {method} ") and message in fault for fault in faults)
    placed = {record.fields["strategy"] for record in harness.records if record.name == "placed"}
    assert placed == {"faulty" if method == "rebalance" else "plain"}
    (row,) = [row for row in host.list_plugins() if row.name == "faulty"]
    assert [fault.hook for fault in row.faults] == [method]


@pytest.mark.parametrize("method", METHODS)
def test_a_strict_host_raises_for_a_strategy(method: str, runner: CallRunner) -> None:
    for wrong, message in METHODS[method]:
        if "took longer" in message:
            continue
        strategy = Faulty()
        strategy.fails[method] = lambda wrong=wrong: wrong(runner, 3)
        host = Host(strategy, strict=True)
        harness = SchedulerHarness([a_node(f"n{number}") for number in range(3)], WEB, host=host)

        def work(harness: SchedulerHarness = harness, host: Host = host) -> None:
            harness.create(*tasks_of(WEB, 3))
            host.rebalance(harness.seen(), Trigger("manual"))

        with pytest.raises(PluginError) as caught:
            work()
        assert (caught.value.plugin, caught.value.hook) == ("faulty", method)
        assert message in str(caught.value)


def test_a_plugin_that_cannot_be_imported_is_an_event_and_a_row(tmp_path: Path) -> None:
    """This holds for an unselected plugin; a selected one prevents the start."""
    from swarmlab.plugin_host.discovery.loading import Catalog

    host = Host(Plain(), catalog=Catalog(broken={"theirs = their.module": "ImportError: gone"}))
    harness = SchedulerHarness([a_node("n0")], WEB, host=host)
    harness.create(a_task("t", WEB))
    assert [record.fields["error"] for record in harness.records if record.name == "plugin-failed"] == [
        "theirs = their.module: ImportError: gone"
    ]
    assert (
        PluginInfo(name="theirs", kind="broken", origin="their.module", error="ImportError: gone")
        in host.list_plugins()
    )
    (tmp_path / "bad.py").write_text("import nowhere_to_be_found\n")
    with pytest.raises(PluginError, match=r"raised on import: ModuleNotFoundError.*\(bad\.py, line 1\)"):
        Host.load("spread", [str(tmp_path / "bad.py")])


def test_the_error_names_the_nested_call_that_hangs(runner: CallRunner) -> None:
    """The strategy waited for a score. The score is blocked, and the strategy places the tasks without it."""
    bad = plugin("swarmlab_score", lambda: runner.hang())
    strategy = Faulty()
    host = Host(strategy, {"bad": bad}, fallback=Plain(), watch=runner, limits=SHORT)
    harness = SchedulerHarness([a_node("n0")], WEB, host=host)
    harness.create(a_task("t", WEB))
    assert [record.fields["strategy"] for record in harness.records if record.name == "placed"] == ["faulty"]
    assert {record.fields["plugin"] for record in harness.records if record.name == "plugin-failed"} == {"bad"}


def test_the_time_of_nested_calls_does_not_count(runner: CallRunner) -> None:
    """A strategy calls a slow filter many times. Neither exceeds its own timeout."""
    slow = plugin("swarmlab_filter", lambda: runner.clock.go_on(50 * MILLISECOND))

    class Asking(Strategy):
        name = "asking"

        def place(self, groups: Any, view: Any) -> Plan:
            for number in range(2, 8):
                view.capacity(view.group_of(WEB.id, number))
            return super().place(groups, view)

    host = Host(Asking(), {"slow": slow}, watch=runner, limits=SHORT)
    harness = SchedulerHarness([a_node("n0")], WEB, host=host)
    harness.create(a_task("t", WEB))
    assert [record.name for record in harness.records] == ["placed"]


def test_a_strategy_sets_its_deadline(runner: CallRunner) -> None:
    class Patient(Strategy):
        name = "patient"
        deadline_seconds = 60.0

        def place(self, groups: Any, view: Any) -> Plan:
            runner.clock.go_on(59 * SECOND)
            return super().place(groups, view)

    host = Host(Patient(), watch=runner, limits=SHORT)
    harness = SchedulerHarness([a_node("n0")], WEB, host=host)
    harness.create(a_task("t", WEB))
    assert [record.name for record in harness.records] == ["placed"]


# Circuit breaker


def turns_of(breaker: list[BreakerChange]) -> list[str]:
    return [turn.state for turn in breaker]


def test_a_breaker_opens_is_tried_and_closes() -> None:
    turns: list[BreakerChange] = []
    limits = FaultPolicy(
        faults=3, window=Duration(60 * SECOND), back_off=Duration(10 * SECOND), longest=Duration(30 * SECOND)
    )
    breaker = CircuitBreaker("bad", "score", limits, turns.append)

    def at(second: int) -> Instant:
        return Instant(second * SECOND)

    for second in (0, 61, 100):
        breaker.record_failure("x", at(second), at_once=False)
        assert breaker.allows_call(at(second)), "three faults, but never three within a minute"
    breaker.record_failure("the last", at(110), at_once=False)
    assert [breaker.allows_call(at(second)) for second in (110, 119, 120)] == [False, False, True]
    assert breaker.state == "half-open"
    breaker.record_failure("again", at(120), at_once=False)
    assert (breaker.state, breaker.blocked_until) == ("open", at(140)), "twice as long"
    assert breaker.allows_call(at(140))
    breaker.record_failure("again", at(140), at_once=False)
    assert breaker.blocked_until == at(170), "at most so long"
    assert breaker.allows_call(at(170))
    breaker.record_success()
    assert turns == [
        BreakerChange(plugin="bad", hook="score", state="open", error="the last", span=Duration(10 * SECOND)),
        BreakerChange(plugin="bad", hook="score", state="half-open", error="the last"),
        BreakerChange(plugin="bad", hook="score", state="open", error="again", span=Duration(20 * SECOND)),
        BreakerChange(plugin="bad", hook="score", state="half-open", error="again"),
        BreakerChange(plugin="bad", hook="score", state="open", error="again", span=Duration(30 * SECOND)),
        BreakerChange(plugin="bad", hook="score", state="half-open", error="again"),
        BreakerChange(plugin="bad", hook="score", state="closed", error="again"),
    ]
    breaker.record_failure("late", at(200), at_once=True)
    assert (breaker.state, breaker.blocked_until) == ("open", at(210)), (
        "a new beginning, and one that hangs opens it alone"
    )
    assert breaker.faults == 7


def test_a_plugin_that_recovers_is_called_again(runner: CallRunner) -> None:
    """Three faults block it. After the back-off a successful trial call closes the breaker."""
    calls: list[int] = []

    def moody(nodes: Any) -> Any:
        calls.append(1)
        if len(calls) <= 3:
            raise RuntimeError("not today")
        return Refusals(np.ones(len(nodes), np.bool_), "closed")

    host = Host(Plain(), {"moody": plugin("swarmlab_filter", moody)}, watch=runner)
    harness = SchedulerHarness([a_node("n0", cpus=9)], WEB, host=host)
    for number in range(5):
        harness.create(a_task(f"t{number}", WEB))
    assert len(calls) == 3
    assert harness.on() == {"n0": 0}
    (row,) = [row for row in host.list_plugins() if row.name == "moody"]
    assert [(fault.state, fault.faults) for fault in row.faults] == [("open", 3)]
    runner.clock.go_on(11 * SECOND)
    harness.create(a_task("u", WEB))
    assert set(harness.pending().values()) == {"no suitable node (closed on 1 node)"}
    assert [record.name for record in harness.records if record.name.startswith("plugin-")] == [
        "plugin-failed",
        "plugin-failed",
        "plugin-failed",
        "plugin-left-out",
        "plugin-tried",
        "plugin-back",
    ]
    left_out = next(record for record in harness.records if record.name == "plugin-left-out")
    assert left_out.fields == {
        "plugin": "moody",
        "hook": "swarmlab_filter",
        "error": next(record for record in harness.records if record.name == "plugin-failed").fields["error"]
        + " for web",
        "seconds": "10",
    }


def test_a_blocked_strategy_is_not_called(runner: CallRunner) -> None:
    strategy = Faulty()
    strategy.fails["place"] = lambda: runner.hang()
    host = Host(strategy, fallback=Plain(), watch=runner, limits=SHORT)
    harness = SchedulerHarness([a_node("n0", cpus=9)], WEB, host=host)
    for number in range(4):
        harness.create(a_task(f"t{number}", WEB))
    assert len([record for record in harness.records if record.name == "plugin-failed"]) == 1
    del strategy.fails["place"]
    runner.clock.go_on(11 * SECOND)
    harness.create(a_task("u", WEB))
    placed = [record.fields["strategy"] for record in harness.records if record.name == "placed"]
    assert placed == ["plain"] * 4 + ["faulty"]


@pytest.mark.parametrize(("hangs", "broken", "is_called"), [(False, 5, True), (True, 2, True), (True, 3, False)])
def test_only_timeouts_for_several_services_end_the_calls_for_all(hangs, broken, is_called):
    runner = CallRunner()

    class Rule:
        @hookimpl
        def swarmlab_filter(self, task, node):
            if task.service != "vault":
                return runner.hang() if hangs else task.labels["data"]
            return node == "n1"

    host = Host(Host.load("spread").strategy, {"rule": Rule()}, watch=runner)
    services = [*(a_service(f"s{number}") for number in range(broken)), a_service("vault")]
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], services, host=host)
    for service in services:
        runner.clock.go_on(SECOND)
        for task in tasks_of(service, 4):
            harness.create(task)
    assert harness.on() == {"n0": 0, "n1": 4 if is_called else 0}


def call_for(caller, service, work=lambda: "called", plugin="rule", hook="swarmlab_filter"):
    """Return the result of one call in a round of its own."""
    result = caller.call(work, plugin, hook, "left out", scope=to_scope(hook, service))
    caller.pop_faults()
    return result


@pytest.mark.quick
@pytest.mark.parametrize(
    ("pause", "last", "result"),
    [
        (20, {}, "left out"),
        (40, {}, "called"),
        (1, {"plugin": "other"}, "called"),
        (1, {"hook": "swarmlab_scale_down"}, "called"),
    ],
)
def test_only_recent_timeouts_of_one_hook_add_up(runner, pause, last, result):
    caller = PluginCaller(strict=False, deadlines=runner, limits=SHORT)
    for service, others in ("a", {}), ("b", {}), ("c", last):
        runner.clock.go_on(pause * SECOND)
        call_for(caller, service, runner.hang, **{"hook": "swarmlab_score", **others})
    assert call_for(caller, "vault", hook="swarmlab_score") == result


@pytest.mark.quick
def test_one_timeout_in_the_trial_blocks_the_whole_hook_again(runner):
    caller = PluginCaller(strict=False, deadlines=runner, limits=SHORT)
    for service in "abc":
        call_for(caller, service, runner.hang, hook="swarmlab_score")
    runner.clock.go_on(600 * SECOND)
    call_for(caller, "d", runner.hang, hook="swarmlab_score")
    assert call_for(caller, "vault", hook="swarmlab_score") == "left out"


@pytest.mark.quick
def test_a_breaker_ends_with_a_change_of_its_service_or_plugin(runner):
    caller = PluginCaller(strict=False, deadlines=runner, limits=SHORT)
    for plugin, service in ("rule", "a"), ("rule", "b"), ("other", "b"):
        call_for(caller, service, runner.hang, plugin)
    call_for(caller, "a", runner.hang, "taste", "swarmlab_score")
    runner.clock.go_on(5 * SECOND)
    assert [call_for(caller, "a"), call_for(caller, "b")] == ["left out", "left out"]
    assert [*map(caller.has_blocked_plugin, ("swarmlab_filter", "swarmlab_limit"))] == [True, False]
    caller.reset_service("a")
    assert [call_for(caller, "a"), call_for(caller, "b")] == ["called", "left out"]
    caller.reset_breakers(["rule"])
    assert caller.blocked_hooks == (("other", "swarmlab_filter for b"),)
