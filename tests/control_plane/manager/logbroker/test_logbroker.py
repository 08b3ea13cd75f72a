"""Tests of the log broker: subscriptions of nodes, published lines, and the end of a client's stream."""

import random
from dataclasses import dataclass, field
from typing import Any

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.logbroker import LogBroker
from swarmlab.framework.component import Disconnected, Event, Received, Send
from swarmlab.framework.store import EMPTY, BecameLeader, Committed, Snapshot, apply

WEB = api.LogSelector(service_ids=(api.ServiceId("web"),))
FOLLOW = api.LogSubscriptionOptions(follow=True)


@dataclass
class LogBrokerHarness:
    """A log broker with a store."""

    broker: LogBroker = field(default_factory=lambda: LogBroker(random.Random(5)))
    view: Snapshot = EMPTY
    sent: list[tuple[str, int, Any]] = field(default_factory=list)

    def step(self, event: Event) -> list[tuple[str, int, Any]]:
        sent = []
        for effect in self.broker.step(event, api.Instant(1)):
            assert isinstance(effect, Send)
            sent.append((effect.to, effect.call, effect.message))
        return sent

    def commit(self, *actions: api.Create | api.Update | api.Delete) -> list[tuple[str, int, Any]]:
        applied = apply(self.view, (actions,), api.Instant(1), self.view.version + 1)
        assert not applied.refused
        self.view = applied.snapshot
        return self.step(Committed(self.view, applied.changes))

    def put(self, *objects: api.StoreObject) -> list[tuple[str, int, Any]]:
        return self.commit(*map(api.Create, objects))

    def listen(self, node: str, call: int = 1) -> list[tuple[str, int, Any]]:
        return self.step(Received(node, api.ListenSubscriptionsRequest(), call))

    def subscribe(
        self, selector: api.LogSelector = WEB, options: api.LogSubscriptionOptions | None = None, client: str = "c"
    ) -> list[tuple[str, int, Any]]:
        return self.step(Received(client, api.SubscribeLogsRequest(selector, options), 50))

    def publish(self, node: str, key: str, *lines: api.LogMessage, close: bool = False, call: int = 9) -> list[Any]:
        return self.step(Received(node, api.PublishLogsMessage(subscription_id=key, messages=lines, close=close), call))


def task(name: str, node: str = "n1", service: str = "web", state: api.TaskState = api.TaskState.RUNNING) -> api.Task:
    return api.Task(
        id=api.TaskId(name),
        node_id=api.NodeId(node),
        service_id=api.ServiceId(service),
        status=api.TaskStatus(state=state),
    )


def line(task_id: str, node: str, text: bytes = b"x\n", at: int = 7) -> api.LogMessage:
    context = api.LogContext(service_id=api.ServiceId("web"), node_id=api.NodeId(node), task_id=api.TaskId(task_id))
    return api.LogMessage(context=context, timestamp=api.Instant(at), stream=api.LogStream.LOG_STREAM_STDOUT, data=text)


@pytest.fixture
def harness() -> LogBrokerHarness:
    harness = LogBrokerHarness()
    harness.step(BecameLeader(EMPTY))
    harness.put(
        *(api.Node(id=api.NodeId(name), status=api.NodeStatus(api.NodeState.READY)) for name in ("n1", "n2", "n3")),
        api.Service(id=api.ServiceId("web")),
        task("t1"),
        task("t2", "n2"),
        task("t3", "n3", "api"),
    )
    for number, name in enumerate(("n1", "n2", "n3"), 1):
        assert harness.listen(name, number) == []
    return harness


def key_of(sent: list[tuple[str, int, Any]]) -> str:
    return sent[0][2].id


def test_nodes_with_matching_tasks_are_notified_and_the_client_gets_their_lines(harness: LogBrokerHarness) -> None:
    options = api.LogSubscriptionOptions(tail=-3, streams=(api.LogStream.LOG_STREAM_STDERR,))
    sent = harness.subscribe(WEB, options)
    key = key_of(sent)
    wanted = api.SubscriptionMessage(id=key, selector=WEB, options=options)
    assert sent == [("n1", 1, wanted), ("n2", 2, wanted)]
    assert harness.publish("n1", key, line("t1", "n1"), line("t1", "n1", b"y\n")) == [
        ("c", 50, api.SubscribeLogsMessage((line("t1", "n1"), line("t1", "n1", b"y\n"))))
    ]
    assert harness.publish("n1", key, close=True) == [("n1", 9, api.PublishLogsResponse())]
    assert harness.publish("n2", key, line("t2", "n2"), close=True) == [
        ("c", 50, api.SubscribeLogsMessage((line("t2", "n2"),))),
        ("n2", 9, api.PublishLogsResponse()),
        ("c", 50, None),
    ]
    assert harness.publish("n2", key)[0][2].args == (f"subscription {key} not found",)


def test_without_options_and_matching_tasks_the_stream_is_empty(harness: LogBrokerHarness) -> None:
    harness.put(api.Service(id=api.ServiceId("new")), task("t4", "n1", "new", api.TaskState.READY))
    assert harness.subscribe(api.LogSelector(service_ids=(api.ServiceId("new"),))) == [("c", 50, None)]


def test_single_tasks_and_nodes_can_be_named(harness: LogBrokerHarness) -> None:
    sent = harness.subscribe(api.LogSelector(node_ids=(api.NodeId("n3"),), task_ids=(api.TaskId("t2"),)))
    assert [to for to, _, _ in sent] == ["n2", "n3"]


@pytest.mark.parametrize(
    ("selector", "options", "error", "about"),
    [
        (None, None, api.InvalidSpec, "selector: nothing"),
        (api.LogSelector(), None, api.InvalidSpec, "selector: nothing"),
        (WEB, api.LogSubscriptionOptions(streams=(api.LogStream(7),)), api.InvalidSpec, "options.streams: 7"),
        (api.LogSelector(task_ids=(api.TaskId("t9"),)), None, api.NotFound, "task t9 not found"),
    ],
)
def test_invalid_requests_are_refused(
    harness: LogBrokerHarness, selector: Any, options: Any, error: type[Exception], about: str
) -> None:
    [(to, call, answer)] = harness.subscribe(selector, options)
    assert (to, call, type(answer)) == ("c", 50, error)
    assert about in str(answer)


def test_missing_lines_are_listed_at_the_end(harness: LogBrokerHarness) -> None:
    harness.put(api.Node(id=api.NodeId("n4")), task("t4", "n4"), task("t5", ""))
    sent = harness.subscribe(api.LogSelector(service_ids=WEB.service_ids, task_ids=(api.TaskId("t5"),)))
    key = key_of(sent)
    harness.publish("n1", key, close=True)
    [(to, call, error)] = harness.step(Disconnected("n2"))
    assert (to, call) == ("c", 50)
    assert isinstance(error, api.Precondition)
    assert str(error) == (
        "incomplete log stream: some logs could not be retrieved for these reasons: node n2 disconnected unexpectedly, "
        "node n4 is not available, task t5 has not been scheduled"
    )


def test_a_node_that_is_lost_does_not_hold_the_client_up(harness: LogBrokerHarness) -> None:
    key = key_of(harness.subscribe(api.LogSelector(task_ids=(api.TaskId("t1"), api.TaskId("t2")))))
    held = harness.view.node(api.NodeId("n1"))
    assert harness.commit(api.Update(replace(held, status=api.NodeStatus(api.NodeState.DOWN)))) == []
    [(to, _, error)] = harness.commit(api.Delete(api.Node, "n2"))
    assert (to, str(error).partition("reasons: ")[2]) == ("c", "node n1 is down, node n2 was removed")
    assert isinstance(harness.publish("n1", key)[0][2], api.NotFound)


def test_with_follow_nodes_join_as_tasks_come_to_them(harness: LogBrokerHarness) -> None:
    sent = harness.subscribe(WEB, FOLLOW)
    key = key_of(sent)
    assert [to for to, _, _ in sent] == ["n1", "n2"]
    assert harness.put(task("t6", "n1"), task("t7", "", state=api.TaskState.PENDING)) == []
    held = harness.view.task(api.TaskId("t7"))
    moved = replace(held, node_id=api.NodeId("n3"), status=api.TaskStatus(state=api.TaskState.ASSIGNED))
    wanted = api.SubscriptionMessage(id=key, selector=WEB, options=FOLLOW)
    assert harness.commit(api.Update(moved)) == [("n3", 3, wanted)]
    for node in ("n1", "n2"):
        assert harness.publish(node, key, close=True) == [(node, 9, api.PublishLogsResponse())]
    assert harness.step(Disconnected("c")) == [("n3", 3, replace(wanted, close=True))]
    assert harness.step(Disconnected("c")) == []


def test_a_node_that_comes_back_goes_on_where_it_was(harness: LogBrokerHarness) -> None:
    options = api.LogSubscriptionOptions(follow=True, tail=-11)
    key = key_of(harness.subscribe(WEB, options))
    harness.publish("n1", key, line("t1", "n1", at=90), line("t1", "n1", at=80))
    assert harness.step(Disconnected("n1")) == []
    assert isinstance(harness.publish("n1", key, line("t1", "n1"))[0][2], api.NotFound)
    later = api.LogSubscriptionOptions(follow=True, since=api.Instant(90))
    assert harness.listen("n1", 4) == [("n1", 4, api.SubscriptionMessage(id=key, selector=WEB, options=later))]
    assert harness.publish("n1", key, line("t1", "n1", at=99))[0][0] == "c"
    assert [(to, call) for to, call, _ in harness.listen("n2", 5)] == [("n2", 2), ("n2", 5)]


def test_a_late_node_gets_the_open_subscriptions(harness: LogBrokerHarness) -> None:
    harness.put(api.Node(id=api.NodeId("n4")), task("t4", "n4"))
    harness.subscribe(WEB, FOLLOW)
    assert [(to, call) for to, call, _ in harness.listen("n4", 4)] == [("n4", 4)]
    assert isinstance(harness.listen("stranger", 5)[0][2], api.NotFound)


@pytest.mark.parametrize(
    ("messages", "error"),
    [
        ([("", [])], api.InvalidSpec),
        ([("nothing", [])], api.NotFound),
        ([("one", []), ("two", [])], api.InvalidSpec),
        ([("one", [line("t2", "n2")])], api.Forbidden),
        ([("one", [line("t2", "n1")])], api.Forbidden),
    ],
)
def test_nodes_publish_only_lines_of_their_own_tasks_and_subscriptions(
    harness: LogBrokerHarness, messages: list[tuple[str, list[api.LogMessage]]], error: type[Exception]
) -> None:
    keys = {"one": key_of(harness.subscribe()), "two": key_of(harness.subscribe(client="d"))}
    answers = [harness.publish("n1", keys.get(name, name), *lines) for name, lines in messages]
    assert [type(answer) for _, _, answer in answers[-1]] == [error]
    assert answers[:-1] == [[]] * (len(messages) - 1)


def test_a_node_without_the_subscription_may_not_publish(harness: LogBrokerHarness) -> None:
    key = key_of(harness.subscribe())
    assert isinstance(harness.publish("n3", key, line("t3", "n3"))[0][2], api.NotFound)


def test_lines_of_a_task_that_was_deleted_meanwhile_pass(harness: LogBrokerHarness) -> None:
    key = key_of(harness.subscribe())
    assert harness.publish("n1", key, line("gone", "n1"))[0][0] == "c"


def test_a_new_term_ends_all_calls(harness: LogBrokerHarness) -> None:
    key = key_of(harness.subscribe())
    harness.publish("n1", key)
    ended = harness.step(BecameLeader(harness.view))
    assert [(to, call) for to, call, _ in ended] == [("n1", 1), ("n2", 2), ("n3", 3), ("n1", 9), ("c", 50)]
    assert all(isinstance(error, api.NotLeader) for _, _, error in ended)
    assert [type(answer) for _, _, answer in harness.subscribe()] == [api.Precondition]


def test_before_a_term_nothing_is_answered() -> None:
    assert [type(answer) for _, _, answer in LogBrokerHarness().listen("n1")] == [api.NotLeader]


def test_changes_without_actions_are_nothing(harness: LogBrokerHarness) -> None:
    assert not api.Changes()
    assert harness.step(Committed(harness.view, ())) == []


JOBS = api.LogSelector(task_ids=(api.TaskId("t1"), api.TaskId("t2")))


def end(
    harness: LogBrokerHarness, name: str, state: api.TaskState = api.TaskState.COMPLETE
) -> list[tuple[str, int, Any]]:
    running = harness.view.task(api.TaskId(name))
    assert running is not None
    return harness.commit(api.Update(replace(running, status=api.TaskStatus(state=state))))


def test_following_tasks_ends_with_the_last_one(harness: LogBrokerHarness) -> None:
    """Scripts wait for a job so. A node may finish before or after the managers get the end of its task."""
    key = key_of(harness.subscribe(JOBS, FOLLOW))
    assert harness.publish("n1", key, close=True) == [("n1", 9, api.PublishLogsResponse())]
    end(harness, "t1")
    assert end(harness, "t2") == []
    sent = harness.publish("n2", key, line("t2", "n2"), close=True)
    assert [message for client, _, message in sent if client == "c"] == [api.SubscribeLogsMessage((line("t2", "n2"),))]


def test_following_a_task_that_has_ended_is_reading_its_log(harness: LogBrokerHarness) -> None:
    """Its node may have removed it, and would wait for it."""
    end(harness, "t1")
    assert [message.options.follow for _, _, message in harness.subscribe(JOBS, FOLLOW)] == [False, True]
    end(harness, "t2")
    assert [message.options.follow for _, _, message in harness.subscribe(JOBS, FOLLOW)] == [False, False]


def test_following_a_task_on_a_lost_node_ends_with_an_error(harness: LogBrokerHarness) -> None:
    only = api.LogSelector(task_ids=(api.TaskId("t1"),))
    harness.subscribe(only, FOLLOW)
    assert harness.step(Disconnected("n1")) == []
    ((client, _, error),) = end(harness, "t1", api.TaskState.ORPHANED)
    assert (client, "node n1 is not available" in str(error)) == ("c", True)


def test_following_a_service_goes_on(harness: LogBrokerHarness) -> None:
    """It may get new tasks."""
    harness.subscribe(WEB, FOLLOW)
    end(harness, "t1")
    assert end(harness, "t2") == []
