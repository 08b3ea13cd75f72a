"""ComponentRunner: order of events and effects, deferred events, and failures."""

import gc
from collections.abc import Sequence

import pytest

from swarmlab.api import Changes, Instant
from swarmlab.framework.component import (
    Component,
    ComponentRunner,
    Effect,
    Event,
    PostEvent,
    Propose,
    Proposed,
    Received,
    Record,
    Send,
    TimerFired,
)

NOW = Instant(7)


class FakeComponent:
    """Returns the effects that a table has for a timer's name, and records each call."""

    def __init__(self, name: str, calls: list[str], effects: dict[str, Sequence[Effect]] | None = None) -> None:
        self.name = name
        self._calls = calls
        self._effects = effects or {}

    def step(self, event: Event, now: Instant) -> Sequence[Effect]:
        assert isinstance(event, TimerFired)
        self._calls.append(f"{self.name} received {event.name}")
        return self._effects.get(event.name, [])


def test_a_broadcast_reaches_the_components_in_order() -> None:
    calls: list[str] = []
    runner = ComponentRunner(
        [FakeComponent("b", calls), FakeComponent("a", calls), FakeComponent("c", calls)], {}, lambda: NOW
    )
    runner.broadcast(TimerFired("x"))
    assert calls == ["b received x", "a received x", "c received x"]


def test_effects_are_executed_before_the_next_component_receives_the_event() -> None:
    calls: list[str] = []
    effects = [Record("first", {}), Record("second", {})]
    components = [FakeComponent("a", calls, {"x": effects}), FakeComponent("b", calls)]

    def record(source: str, effect: Effect) -> None:
        assert isinstance(effect, Record)
        calls.append(f"{source} recorded {effect.name}")

    ComponentRunner(components, {Record: record}, lambda: NOW).broadcast(TimerFired("x"))
    assert calls == ["a received x", "a recorded first", "a recorded second", "b received x"]


def test_events_from_an_effect_handler_wait_for_the_current_event() -> None:
    """The handler commits at once. The resulting events wait until b has handled the current one too."""
    calls: list[str] = []
    components = [FakeComponent("a", calls, {"x": [Propose(Changes(), tag="t")]}), FakeComponent("b", calls)]

    def propose(source: str, effect: Effect) -> None:
        calls.append(f"{source} proposed")
        runner.broadcast(TimerFired("committed"))
        runner.post(source, TimerFired("proposed"))
        calls.append("handler returned")

    runner = ComponentRunner(components, {Propose: propose}, lambda: NOW)
    runner.broadcast(TimerFired("x"))
    assert calls == [
        "a received x",
        "a proposed",
        "handler returned",
        "b received x",
        "a received committed",
        "b received committed",
        "a received proposed",
    ]


def test_a_posted_event_comes_after_queued_ones() -> None:
    calls: list[str] = []
    effects = [PostEvent("b", TimerFired("from a")), Record("note", {})]

    def record(source: str, effect: Effect) -> None:
        calls.append(f"{source} recorded")
        runner.post("c", TimerFired("posted"))

    components = [FakeComponent("a", calls, {"x": effects}), FakeComponent("b", calls), FakeComponent("c", calls)]
    runner = ComponentRunner(components, {Record: record}, lambda: NOW)
    runner.post("a", TimerFired("x"))
    assert calls == ["a received x", "a recorded", "b received from a", "c received posted"]


def test_a_component_may_post_to_itself() -> None:
    calls: list[str] = []
    runner = ComponentRunner([FakeComponent("a", calls, {"x": [PostEvent("a", TimerFired("y"))]})], {}, lambda: NOW)
    runner.post("a", TimerFired("x"))
    assert calls == ["a received x", "a received y"]


def test_the_clock_is_read_once_per_event() -> None:
    """All components receive a broadcast with the same time, however long the first ones take."""

    class ClockReader(FakeComponent):
        def step(self, event: Event, now: Instant) -> Sequence[Effect]:
            seen.append((self.name, now))
            return []

    ticks = iter(range(10))
    seen: list[tuple[str, Instant]] = []
    runner = ComponentRunner([ClockReader("a", []), ClockReader("b", [])], {}, lambda: Instant(next(ticks)))
    runner.broadcast(TimerFired("x"))
    runner.post("b", TimerFired("y"))
    assert seen == [("a", 0), ("b", 0), ("b", 1)]


def test_an_event_for_an_unknown_component_is_an_error() -> None:
    runner = ComponentRunner([FakeComponent("a", []), FakeComponent("b", [])], {}, lambda: NOW)
    with pytest.raises(KeyError, match="no component 'c', want one of a, b"):
        runner.post("c", TimerFired("x"))
    other = ComponentRunner([FakeComponent("a", [], {"x": [PostEvent("missing", TimerFired("y"))]})], {}, lambda: NOW)
    with pytest.raises(KeyError, match="no component 'missing', want one of a"):
        other.post("a", TimerFired("x"))


def test_an_effect_without_a_handler_is_an_error() -> None:
    runner = ComponentRunner(
        [FakeComponent("a", [], {"x": [Send("b", "hello")]})], {Record: lambda *_: None}, lambda: NOW
    )
    with pytest.raises(LookupError, match="component a returned Send, want an effect with a handler: Record"):
        runner.post("a", TimerFired("x"))


def test_names_of_components_are_unique() -> None:
    components: list[Component] = [FakeComponent("a", []), FakeComponent("b", []), FakeComponent("a", [])]
    with pytest.raises(ValueError, match=r"components need different names, got \['a', 'b', 'a'\]"):
        ComponentRunner(components, {}, lambda: NOW)


def test_events_are_values() -> None:
    """Events with equal fields are equal, and their fields cannot change."""
    assert Received("n", "hello", 3) == Received("n", "hello", 3)
    assert Proposed("t", version=4) != Proposed("t", version=5)
    with pytest.raises(AttributeError):
        TimerFired("x").name = "y"  # type: ignore[misc]


class FailingComponent:
    """Raises an exception for every event."""

    name = "failing"

    def step(self, event: Event, now: Instant) -> Sequence[Effect]:
        raise ZeroDivisionError("no way")


def test_a_runner_accepts_no_event_after_a_failure() -> None:
    """Some components have handled the event and others have not, so later decisions would be wrong."""
    calls: list[str] = []
    runner = ComponentRunner(
        [FakeComponent("a", calls), FailingComponent(), FakeComponent("c", calls)], {}, lambda: NOW
    )
    with pytest.raises(ZeroDivisionError) as first:
        runner.broadcast(TimerFired("x"))
    with pytest.raises(ZeroDivisionError) as later:
        runner.post("c", TimerFired("y"))
    assert later.value is first.value
    assert calls == ["a received x"]


@pytest.mark.parametrize("is_enabled", [True, False])
def test_garbage_collection_is_paused_during_an_event(is_enabled: bool) -> None:
    seen: list[bool] = []

    class ObservingComponent(FailingComponent):
        def step(self, event: Event, now: Instant) -> Sequence[Effect]:
            seen.append(gc.isenabled())
            return super().step(event, now)

    was = gc.isenabled()
    (gc.enable if is_enabled else gc.disable)()
    try:
        with pytest.raises(ZeroDivisionError):
            ComponentRunner([ObservingComponent()], {}, lambda: NOW).broadcast(TimerFired("x"))
        assert (seen, gc.isenabled()) == ([False], is_enabled)
    finally:
        (gc.enable if was else gc.disable)()


def test_a_deferred_event_reaches_all_components_before_the_next_event() -> None:
    calls: list[str] = []
    runner = ComponentRunner([FakeComponent("a", calls), FakeComponent("b", calls)], {}, lambda: NOW)
    runner.post_deferred(TimerFired("x"))
    runner.post_deferred(TimerFired("y"))
    assert calls == []
    runner.post("b", TimerFired("z"))
    assert calls == ["a received y", "b received y", "b received z"]
    runner.flush_deferred()
    assert len(calls) == 3
    runner.post_deferred(TimerFired("x"))
    runner.flush_deferred()
    assert calls[3:] == ["a received x", "b received x"]


def test_a_deferred_event_can_be_removed() -> None:
    calls: list[str] = []
    runner = ComponentRunner([FakeComponent("a", calls)], {}, lambda: NOW)
    runner.post_deferred(TimerFired("x"))
    runner.post_deferred(None)
    runner.flush_deferred()
    runner.broadcast(TimerFired("y"))
    assert calls == ["a received y"]


def test_an_interruption_is_not_repeated() -> None:
    def interrupt() -> Instant:
        raise KeyboardInterrupt

    runner = ComponentRunner([], {}, interrupt)
    with pytest.raises(KeyboardInterrupt):
        runner.broadcast(TimerFired("x"))
    with pytest.raises(RuntimeError, match="an earlier event was interrupted"):
        runner.broadcast(TimerFired("y"))


def test_a_flush_within_an_event_does_not_overtake_it() -> None:
    def flush(*_: object) -> None:
        runner.post_deferred(TimerFired("y"))
        runner.flush_deferred()

    calls: list[str] = []
    components = [FakeComponent("a", calls, {"x": [Record("flush", {})]}), FakeComponent("b", calls)]
    runner = ComponentRunner(components, {Record: flush}, lambda: NOW)
    runner.broadcast(TimerFired("x"))
    assert calls == ["a received x", "b received x"]
