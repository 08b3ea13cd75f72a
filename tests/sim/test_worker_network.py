"""Simulated network of workers: order, loss, and how each end notices a broken connection."""

import random
from typing import Any

from swarmlab.api import Duration, between, seconds
from swarmlab.framework.component.virtual_time import EventQueue, RandomDuration
from swarmlab.sim import NetworkModel, WorkerNetwork

PLAIN = NetworkModel(delay=RandomDuration(median=seconds(0.001)))


class NetworkHarness:
    """Network of one node, with a log of deliveries and broken connections."""

    def __init__(self, model: NetworkModel = PLAIN, seed: int = 1) -> None:
        self.events = EventQueue()
        self.log: list[str] = []
        self.network = WorkerNetwork(
            self.events,
            random.Random(seed),
            lambda: model,
            to_manager=lambda node, message, call: self._add(f"{node} -> manager: {message} #{call}"),
            to_worker=lambda node, message, call: self._add(f"manager -> {node}: {message} #{call}"),
            broken=lambda node, end: self._add(f"{node}: the {end} notices"),
        )

    def up(self, message: Any, call: int = 1) -> None:
        """Send a message from the worker."""
        self.network.send("n", "manager", message, call)

    def down(self, message: Any, call: int = 1) -> None:
        """Send a message from the manager."""
        self.network.send("n", "worker", message, call)

    def wait(self, span: float) -> list[str]:
        """Advance the time by `span` seconds, and return what happened."""
        self.log.clear()
        self.events.run_until(self.events.start + self.elapsed + seconds(span))  # type: ignore[arg-type]
        return list(self.log)

    @property
    def elapsed(self) -> Duration:
        return between(self.events.start, self.events.now)

    def _add(self, text: str) -> None:
        self.log.append(text)


def test_a_message_arrives_after_the_delay_with_its_call() -> None:
    harness = NetworkHarness()
    harness.up("hello", 7)
    assert harness.wait(0.0009) == []
    assert harness.wait(0.0001) == ["n -> manager: hello #7"]


def test_messages_keep_their_order_in_each_direction() -> None:
    harness = NetworkHarness(NetworkModel(delay=RandomDuration(median=seconds(1), sigma=1.0)))
    for number in range(50):
        harness.up(number)
        harness.down(number)
    log = harness.wait(3_600)
    assert [text for text in log if "-> manager" in text] == [f"n -> manager: {number} #1" for number in range(50)]
    assert [text for text in log if "-> n" in text] == [f"manager -> n: {number} #1" for number in range(50)]


def test_links_of_different_nodes_do_not_wait_for_each_other() -> None:
    harness = NetworkHarness()
    harness.network.cut("m")
    harness.network.send("m", "manager", "lost", 1)
    harness.up("hello")
    assert harness.wait(1) == ["n -> manager: hello #1"]


def test_pending_messages_of_a_broken_connection_are_lost() -> None:
    harness = NetworkHarness()
    harness.up("on its way")
    harness.down("on its way")
    harness.network.break_connection("n")
    assert harness.wait(1) == ["n: the manager notices", "n: the worker notices"]
    harness.up("again")
    assert harness.wait(1) == ["n -> manager: again #1"]


def test_random_fault_breaks_the_connection() -> None:
    harness = NetworkHarness(NetworkModel(delay=RandomDuration(median=seconds(0.001)), breaks=1.0))
    harness.up("never")
    assert harness.wait(1) == ["n: the manager notices", "n: the worker notices"]


def test_short_partition_without_messages_is_not_noticed() -> None:
    harness = NetworkHarness()
    harness.network.cut("n")
    assert harness.wait(5) == []
    harness.network.heal("n")
    harness.up("hello")
    assert harness.wait(60) == ["n -> manager: hello #1"]


def test_short_partition_breaks_the_connection_if_a_message_was_lost() -> None:
    """A stream must not lose a message and deliver the next one."""
    harness = NetworkHarness()
    harness.network.cut("n")
    harness.up("lost")
    assert harness.wait(5) == []
    harness.network.heal("n")
    assert harness.wait(60) == ["n: the manager notices", "n: the worker notices"]


def test_pending_message_is_lost_in_a_partition() -> None:
    harness = NetworkHarness()
    harness.down("on its way")
    harness.network.cut("n")
    assert harness.wait(1) == []
    harness.network.heal("n")
    assert harness.wait(60) == ["n: the manager notices", "n: the worker notices"]


def test_sender_notices_a_long_partition() -> None:
    harness = NetworkHarness()
    harness.network.cut("n")
    harness.up("lost")
    assert harness.wait(14.9) == []
    assert harness.wait(0.1) == ["n: the worker notices"]
    assert harness.wait(60) == []


def test_new_connection_ends_the_old_one_at_the_manager() -> None:
    """The manager still has the old connection. It notices the break before the first message of the new one."""
    harness = NetworkHarness()
    harness.network.cut("n")
    harness.up("lost")
    harness.wait(20)
    harness.network.heal("n")
    harness.up("again", 2)
    assert harness.wait(60) == ["n: the manager notices", "n -> manager: again #2"]
    harness.down("answer", 2)
    assert harness.wait(60) == ["manager -> n: answer #2"]


def test_message_on_an_old_connection_reveals_the_break() -> None:
    harness = NetworkHarness()
    harness.network.cut("n")
    harness.up("lost")
    harness.wait(20)
    harness.network.heal("n")
    harness.down("into the old connection")
    assert harness.wait(60) == ["n: the manager notices"]


def test_power_failure_is_noticed_only_after_the_timeout() -> None:
    harness = NetworkHarness()
    harness.up("on its way")
    harness.network.power_off("n")
    assert harness.wait(60) == []
    harness.down("into the dark")
    assert harness.wait(14.9) == []
    assert harness.wait(0.1) == ["n: the manager notices"]


def test_restarted_node_receives_no_old_messages() -> None:
    """Its calls start at 1 again, so a response to call 1 from before the restart must not arrive."""
    harness = NetworkHarness()
    harness.up("call before the restart", 1)
    harness.wait(1)
    harness.down("on its way", 1)
    harness.network.power_off("n")
    harness.network.open("n")
    harness.down("late answer", 1)
    assert harness.wait(1) == ["n: the manager notices"]
    harness.up("call after the restart", 1)
    assert harness.wait(1) == ["n -> manager: call after the restart #1"]
    harness.down("its answer", 1)
    assert harness.wait(1) == ["manager -> n: its answer #1"]


def test_manager_notices_the_end_of_a_process() -> None:
    harness = NetworkHarness()
    harness.network.close("n")
    assert harness.wait(0.001) == ["n: the manager notices"]
    harness.network.open("n")
    harness.up("hello")
    assert harness.wait(1) == ["n -> manager: hello #1"]


def test_manager_does_not_notice_the_end_of_a_disconnected_process() -> None:
    harness = NetworkHarness()
    harness.network.cut("n")
    harness.network.close("n")
    assert harness.wait(60) == []


def test_the_same_seed_gives_the_same_delays() -> None:
    def times(seed: int) -> list[int]:
        harness = NetworkHarness(NetworkModel(), seed)
        arrived: list[int] = []
        harness._add = lambda text: arrived.append(harness.elapsed)  # type: ignore[method-assign]
        for number in range(5):
            harness.up(number)
        harness.wait(1)
        return arrived

    assert times(1) == times(1)
    assert times(1) != times(2)
