"""Event queue and timers in virtual time."""

from swarmlab.api import Instant, after, seconds
from swarmlab.framework.component.virtual_time import EventQueue, Timers

START = Instant(1_000)


def test_events_run_by_time_then_in_the_order_of_scheduling() -> None:
    queue, log = EventQueue(START), list[tuple[str, int]]()
    for at, name in ((1_020, "late"), (1_010, "a"), (1_010, "b"), (1_005, "early")):
        queue.schedule_at(Instant(at), lambda name=name: log.append((name, queue.now)))  # type: ignore[misc]
    queue.run_until(Instant(1_030))
    assert log == [("early", 1_005), ("a", 1_010), ("b", 1_010), ("late", 1_020)]
    assert (queue.now, queue.clock(), queue.steps) == (1_030, 1_030, 4)


def test_run_until_includes_events_at_the_end() -> None:
    queue, log = EventQueue(START), list[str]()
    queue.schedule_at(Instant(1_010), lambda: log.append("at the end"))
    queue.schedule_at(Instant(1_011), lambda: log.append("after it"))
    queue.run_until(Instant(1_010))
    assert log == ["at the end"]
    assert queue.next_due() == 1_011


def test_event_in_the_past_runs_now_after_earlier_ones() -> None:
    queue, log = EventQueue(START), list[str]()
    queue.schedule_at(START, lambda: log.append("now"))
    queue.schedule_at(Instant(5), lambda: log.append("past"))
    queue.run_until(START)
    assert log == ["now", "past"]
    assert queue.now == START


def test_event_may_schedule_more_events() -> None:
    queue, log = EventQueue(START), list[str]()

    def first() -> None:
        log.append("first")
        queue.schedule_after(seconds(0), lambda: log.append("soon"))
        queue.schedule_after(seconds(2), lambda: log.append("too late"))

    queue.schedule_at(START, first)
    queue.run_until(after(START, seconds(1)))
    assert log == ["first", "soon"]


def test_cancelled_event_neither_runs_nor_counts() -> None:
    queue, log = EventQueue(START), list[str]()
    queue.schedule_at(Instant(1_001), lambda: log.append("never")).cancel()
    kept = queue.schedule_at(Instant(1_002), lambda: log.append("kept"))
    assert queue.next_due() == 1_002
    queue.run_until(Instant(1_003))
    kept.cancel()
    assert log == ["kept"]
    assert queue.steps == 1
    assert queue.next_due() is None


def test_time_never_goes_back() -> None:
    queue = EventQueue(START)
    queue.run_until(Instant(500))
    assert queue.now == START


def test_a_timer_moves_when_it_is_set_again() -> None:
    queue, fired = EventQueue(START), list[tuple[str, str, int]]()
    timers = Timers(queue, lambda owner, name: fired.append((owner, name, queue.now)))
    timers.set("a", "t", Instant(1_010))
    timers.set("b", "t", Instant(1_010))
    timers.set("a", "t", Instant(1_020))
    timers.set("a", "u", Instant(1_015))
    timers.cancel("a", "u")
    timers.cancel("a", "never set")
    queue.run_until(Instant(1_100))
    assert fired == [("b", "t", 1_010), ("a", "t", 1_020)]


def test_timer_may_be_set_again_when_it_fires() -> None:
    queue, fired = EventQueue(START), list[int]()

    def fire(owner: str, name: str) -> None:
        fired.append(queue.now)
        timers.set(owner, name, after(queue.now, 10))

    timers = Timers(queue, fire)
    timers.set("a", "t", Instant(1_010))
    queue.run_until(Instant(1_030))
    assert fired == [1_010, 1_020, 1_030]


def test_closed_timers_neither_fire_nor_accept_new_ones() -> None:
    """A machine may lose power during a step. Timers that the step sets afterwards are ignored."""
    queue, fired = EventQueue(START), list[str]()
    timers = Timers(queue, lambda _, name: fired.append(name))
    timers.set("a", "t", Instant(1_010))
    timers.close()
    timers.set("a", "u", Instant(1_010))
    queue.run_until(Instant(1_100))
    assert fired == []


def test_postponed_timers_fire_late_in_their_order() -> None:
    queue, fired = EventQueue(START), list[tuple[str, int]]()
    timers = Timers(queue, lambda _, name: fired.append((name, queue.now)))
    for name, at in (("second", 1_020), ("first", 1_010), ("later", 1_200)):
        timers.set("a", name, Instant(at))
    timers.postpone(Instant(1_100))
    queue.run_until(Instant(1_300))
    assert fired == [("first", 1_100), ("second", 1_100), ("later", 1_200)]
