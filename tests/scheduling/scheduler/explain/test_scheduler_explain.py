"""Explanations: why a task waits, what would help, and why it is on its node."""

import re

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from swarmlab.api import (
    Annotations,
    Availability,
    Explanation,
    Node,
    NodeState,
    NotFound,
    Platform,
    Service,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    parse_bytes,
    parse_cpus,
)
from swarmlab.plugin import Scores, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.explain.suggestions import format_bytes_rounded_down
from swarmlab.scheduling.scheduler.views.decision_history import DecisionHistory, DecisionRecord, LazyDecisionRecord
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_spec, a_task, an_endpoint, tasks_of


def explain(harness: SchedulerHarness, task: str) -> Explanation:
    return harness.scheduler.explain(TaskId(task), harness.view, harness.now)


def reasons(found: Explanation) -> dict[str, dict[str, str]]:
    return {verdict.node_id: dict(verdict.refusals) for verdict in found.nodes}


def test_a_waiting_task_names_every_reason_of_every_node() -> None:
    web = a_service("web", cpus=2, memory=512 * MIB, constraints=["node.labels.zone == a"])
    nodes = [
        a_node("n0", cpus=1, labels={"zone": "a"}, memory=100 * MIB),
        a_node("n1", labels={"zone": "b"}, availability=Availability.PAUSE),
        a_node("n2", state=NodeState.DOWN, cpus=0.5, labels={"zone": "a"}),
        a_node("n3", availability=Availability.DRAIN, labels={"zone": "a"}),
    ]
    harness = SchedulerHarness(nodes, web)
    harness.create(a_task("t", web))
    found = explain(harness, "t")
    assert (found.verdict, found.state, found.service_name, found.strategy) == (
        "forbidden",
        TaskState.PENDING,
        "web",
        "spread",
    )
    assert found.summary == harness.task("t").status.err
    assert reasons(found) == {
        "n0": {"resources": "needs 2 CPUs, has 1 free; needs 512MiB of memory, has 100MiB free"},
        "n1": {"ready": "is paused", "constraints": "node.labels.zone == a does not hold"},
        "n2": {"ready": "is DOWN", "resources": "needs 2 CPUs, has 0.5 free"},
        "n3": {"ready": "is drained"},
    }
    assert [(shortage.filter, shortage.nodes) for shortage in found.shortages] == [
        ("ready", 3),
        ("resources", 1),
    ]
    assert found.suggestions == (
        "fits if node host-n3 is made active; it is drained",
        "fits if the CPU reservation is <= 1 and the memory reservation is <= 100MiB (node host-n0)",
    )
    assert (found.version, found.decided_at) == (harness.commits and 3, harness.now)
    assert found.story == (
        "2001-09-09T01:46:40.000Z created for web",
        f"2001-09-09T01:46:40.000Z PENDING {harness.task('t').status.err}",
    )


@pytest.mark.parametrize(
    ("spec", "node", "reason"),
    [
        (a_spec(platforms=[Platform("arm64", "linux")]), a_node("n0"), "is linux/amd64"),
        (a_spec(platforms=[Platform("arm64", "linux")]), a_node("n0", platform=None), "is of an unknown platform"),
        (a_spec(logs="splunk"), a_node("n0", plugins=[("Log", "json-file")]), "lacks Log splunk"),
        (a_spec(generic="gpu=2"), a_node("n0", generic="gpu=u1"), "needs 2 gpu, has 1 free"),
        (a_spec(constraints=["node.role == manager", "rack == 1"]), a_node("n0"), "node.role == manager does not hold"),
    ],
)
def test_the_text_of_each_filter(spec: TaskSpec, node: Node, reason: str) -> None:
    harness = SchedulerHarness(node)
    harness.create(a_task("t", spec=spec))
    (verdict,) = explain(harness, "t").nodes
    assert reason in "; ".join(verdict.refusals.values())


def test_the_texts_of_ports_and_replicas() -> None:
    web = a_service("web", 2, max_replicas=1)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(*tasks_of(web, 2))
    found = explain(harness, "web.02")
    assert reasons(found) == {"n0": {"max-replicas": "has 1 of at most 1 tasks of the service"}}
    assert found.suggestions == ("fits if max replicas per node is >= 2 (node host-n0)",)
    harness.create(a_task("p", endpoint=an_endpoint(80, 81)))
    harness.create(a_task("q", endpoint=an_endpoint(81)))
    found = explain(harness, "q")
    assert reasons(found) == {"n0": {"host-ports": "in use: 81/tcp"}}
    assert found.suggestions == ("fits when the host port 81/tcp is free (node host-n0)",)


@pytest.mark.parametrize(
    ("spec", "node", "suggestion"),
    [
        (
            a_spec(constraints=["node.labels.disk == ssd", "node.hostname == other"]),
            a_node("n0"),
            "fits if node host-n0 gets the label disk=ssd and the constraint node.hostname == other is removed "
            "(node host-n0 has 'host-n0')",
        ),
        (
            a_spec(constraints=["rack == 1"]),
            a_node("n0"),
            "fits if the constraint rack == 1 is removed: its key does not exist",
        ),
        (a_spec(), a_node("n0", state=NodeState.DOWN), "fits when node host-n0 is back; it is DOWN"),
        (
            a_spec(),
            a_node("n0", availability=Availability.PAUSE),
            "fits if node host-n0 is made active; it is paused",
        ),
        (
            a_spec(platforms=[Platform("arm64", "linux")]),
            a_node("n0"),
            "fits if the platform linux/amd64 is allowed (node host-n0)",
        ),
        (a_spec(generic="gpu=2"), a_node("n0", generic="gpu=1"), "fits if the gpu reservation is <= 1 (node host-n0)"),
    ],
)
def test_what_would_help(spec: TaskSpec, node: Node, suggestion: str) -> None:
    harness = SchedulerHarness(node)
    harness.create(a_task("t", spec=spec))
    assert explain(harness, "t").suggestions == (suggestion,)


def test_there_is_no_suggestion_if_two_filters_refuse_or_nothing_is_left() -> None:
    harness = SchedulerHarness([a_node("n0", cpus=0), a_node("n1", cpus=1, platform=None)])
    harness.create(a_task("t", cpus=2, platforms=[Platform("amd64", "linux")]))
    assert explain(harness, "t").suggestions == ()
    harness.create(a_task("u", platforms=[Platform("arm64", "windows")], cpus=1))
    assert explain(harness, "u").suggestions == ()


@given(
    st.lists(
        st.tuples(st.integers(0, 8), st.integers(0, 5000), st.sampled_from("ab"), st.sampled_from(list(Availability))),
        min_size=1,
        max_size=4,
    ),
    st.integers(1, 9),
    st.integers(1, 5000),
)
@settings(max_examples=5)
def test_a_suggestion_that_is_followed_makes_the_task_fit(
    nodes: list[tuple[int, int, str, Availability]], cpus: int, memory: int
) -> None:
    made = [
        a_node(f"n{number}", cpus=own / 2, memory=size * MIB + 17, labels={"zone": zone}, availability=availability)
        for number, (own, size, zone, availability) in enumerate(nodes)
    ]
    needs = {"cpus": cpus, "memory": memory * MIB, "constraints": ("node.labels.zone == a",)}
    harness = SchedulerHarness(made, host=HOST)
    harness.create(a_task("t", **needs))
    if harness.task("t").node_id:
        return
    for line in explain(harness, "t").suggestions:
        followed = SchedulerHarness(made, host=HOST)
        changed = dict(needs)
        if found := re.search(r"CPU reservation is <= ([\d.]+)", line):
            changed["cpus"] = parse_cpus(found[1]) / 1e9
        if found := re.search(r"memory reservation is <= (\w+)", line):
            changed["memory"] = parse_bytes(found[1])
        if found := re.search(r"node host-(\w+) gets the label zone=a", line):
            node = followed.view.node(found[1])  # type: ignore[arg-type]
            assert node is not None
            followed.change(Node, node.id, spec=replace(node.spec, annotations=Annotations(labels={"zone": "a"})))
        if found := re.search(r"node host-(\w+) is made active", line):
            node = followed.view.node(found[1])  # type: ignore[arg-type]
            assert node is not None
            followed.change(Node, node.id, spec=replace(node.spec, availability=Availability.ACTIVE))
        followed.create(a_task("t", **changed))
        assert followed.task("t").node_id, line


HOST = Host.load("spread", strict=True)


@given(st.integers(0, 2**45))
def test_bytes_are_rounded_down_by_at_most_one_percent(size: int) -> None:
    read = parse_bytes(format_bytes_rounded_down(size))
    assert size * 0.99 <= read <= size


def test_a_placed_task_names_the_reasons_and_the_next_best_node() -> None:
    web = a_service("web", 2)
    harness = SchedulerHarness([a_node("n0"), a_node("n1"), a_node("n2"), a_node("n3", state=NodeState.DOWN)], web)
    harness.create(
        a_task("w", web, node="n2", state=TaskState.RUNNING), a_task("o", node="n1", state=TaskState.RUNNING)
    )
    harness.create(a_task("t", web))
    found = explain(harness, "t")
    assert (found.verdict, found.strategy, found.node_id, found.hostname) == ("placed", "spread", "n0", "host-n0")
    assert found.summary == (
        "spread chose host-n0 from 3 suitable nodes: it had 0 tasks of the service, 0 in all; "
        "next best host-n1: it had 0 tasks of the service, 1 in all"
    )
    assert [(verdict.node_id, verdict.placed) for verdict in found.nodes] == [
        ("n0", 1),
        ("n1", 0),
        ("n2", 0),
        ("n3", 0),
    ]
    assert reasons(found)["n3"] == {"ready": "is DOWN"}
    assert [(one.filters, one.nodes) for one in found.refused] == [(("ready",), 1)]
    assert (found.how, found.nodes[0].room) == ("order", 1)
    assert found.story[1] == "2001-09-09T01:46:40.000Z ASSIGNED to host-n0 by spread, on version 4"
    harness.report("t", TaskState.RUNNING, message="started")
    assert explain(harness, "t").story[2] == "2001-09-09T01:46:40.000Z RUNNING started"


def test_a_scoring_strategy_shows_its_scores() -> None:
    web = a_service("web", cpus=1, labels={"swarmlab.prefer": "node.labels.disk == ssd"})
    harness = SchedulerHarness(
        [a_node("n0"), a_node("n1", labels={"disk": "ssd"})], web, host=Host.load("binpack", ["prefer"], strict=True)
    )
    harness.create(a_task("t", web))
    found = explain(harness, "t")
    assert [(verdict.node_id, verdict.scores) for verdict in found.nodes] == [
        ("n1", {"binpack": 0.25, "prefer": 1.0}),
        ("n0", {"binpack": 0.25, "prefer": 0.0}),
    ]
    assert (
        "binpack chose host-n1 from 2 suitable nodes: it had 0 tasks of the service, 0 in all, binpack 0.25, prefer 1"
        in (found.summary)
    )


def test_many_tasks_on_many_nodes_stay_small() -> None:
    """A record has at most 8 KB with 10,000 nodes, and an explanation lists at most 50 nodes."""
    web = a_service("web", 10_000, cpus=1)
    harness = SchedulerHarness([a_node(f"n{number:05}") for number in range(10_000)], web)
    harness.create(*(a_task(f"t{number:05}", web, slot=number + 1) for number in range(10_000)))
    record = harness.scheduler._decision_history.of(TaskId("t00000"))
    assert record is not None
    assert len(msgspec.json.encode(record)) <= 8_192
    found = explain(harness, "t00777")
    assert "(10000 tasks on 10000 nodes)" in found.summary
    assert (len(found.nodes), found.nodes_left_out) == (16, 9_984)
    harness.create(a_task("big", cpus=64))
    found = explain(harness, "big")
    assert (len(found.nodes), found.nodes_left_out) == (50, 9_950)


def test_a_new_leader_does_not_know_earlier_reasons() -> None:
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web))
    harness.lead()
    found = explain(harness, "t")
    assert (found.verdict, found.version, found.decided_at, found.strategy) == ("placed", 0, None, "")
    assert found.summary == "on host-n0; placed before this manager became leader, so the reasons are not known"


def test_preassigned_and_moved_tasks() -> None:
    everywhere, web = a_service("everywhere", mode="global", cpus=3), a_service("web", 2)
    harness = SchedulerHarness([a_node("n0", cpus=2), a_node("n1")], [everywhere, web])
    harness.create(a_task("g0", everywhere, node="n0"), a_task("g1", everywhere, node="n1"))
    found = explain(harness, "g0")
    assert (found.verdict, found.summary, list(reasons(found))) == (
        "forbidden",
        "no suitable node (insufficient resources on 1 node)",
        ["n0"],
    )
    assert found.suggestions == ("fits if the CPU reservation is <= 2 (node host-n0)",)
    assert explain(harness, "g1").summary == "on host-n1, the node that it was created for"
    labels = {"swarmlab.move.from": "x", "swarmlab.move.to": "n1", "swarmlab.move.reason": "n1 has fewer"}
    harness.create(a_task("m", web, annotations=Annotations(labels=labels)))
    assert explain(harness, "m").summary == "moved to host-n1: n1 has fewer"


def test_tasks_that_need_no_node() -> None:
    web = a_service("web", cpus=99)
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("new", web, state=TaskState.NEW), a_task("t", web), a_task("r", web))
    assert explain(harness, "new").summary == "waits for the allocator; the scheduler comes after it"
    harness.change(Task, "r", desired_state=TaskState.REMOVE)
    assert explain(harness, "r").summary == "its desired state is REMOVE, so it needs no node"
    harness.remove(Service, "web")
    assert explain(harness, "t").summary == "its service was removed, so it needs no node"


def test_ended_tasks() -> None:
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web)
    harness.create(a_task("t", web), a_task("never", web, state=TaskState.SHUTDOWN))
    harness.report("t", TaskState.FAILED, err="exit 3")
    found = explain(harness, "t")
    assert (found.verdict, found.summary, found.strategy) == ("ended", "ended as FAILED on host-n0: exit 3", "")
    assert explain(harness, "never").summary == "ended as SHUTDOWN before it had a node"


def test_a_task_that_fits_by_now() -> None:
    harness = SchedulerHarness(debounce=10**9)
    harness.create(a_task("t"))
    harness.pass_time(10**9)
    harness.create(a_node("n0"))
    found = explain(harness, "t")
    assert found.summary == "waits for the next round; 1 of 1 nodes would take it now"
    assert (found.suggestions, reasons(found)) == ((), {"n0": {}})


def test_an_unknown_task_is_not_found() -> None:
    with pytest.raises(NotFound, match="task nobody not found"):
        explain(SchedulerHarness(), "nobody")


def test_a_scheduler_that_does_not_lead_explains_from_the_view() -> None:
    harness = SchedulerHarness(a_node("n0"), lead=False)
    harness.create(a_task("t", cpus=9))
    assert explain(harness, "t").shortages[0].text == "insufficient resources on 1 node"


def test_an_explanation_changes_no_later_decision() -> None:
    def run(with_explanation: bool) -> dict[str, int]:
        web = a_service("web", 30)
        harness = SchedulerHarness(
            [a_node(f"n{number}") for number in range(7)], web, host=Host.load("random", strict=True)
        )
        harness.create(a_task("stuck", cpus=99))
        if with_explanation:
            explain(harness, "stuck")
        harness.create(*tasks_of(web, 30))
        return harness.on()

    assert run(True) == run(False)


def test_the_history_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmlab.scheduling.scheduler.views.decision_history.MAX_TASKS", 5)
    monkeypatch.setattr("swarmlab.scheduling.scheduler.views.decision_history.MAX_RECORDS", 2)
    history = DecisionHistory()
    made = [DecisionRecord(version=number, at=0, strategy="s", group="g") for number in range(4)]  # type: ignore[arg-type]
    for number, decision in enumerate(made):
        history.add(LazyDecisionRecord(decision), [TaskId(f"t{number}{part}") for part in range(2)])
    assert history.of(TaskId("t00")) is None
    assert history.of(TaskId("t10")) is None
    assert history.of(TaskId("t30")) is made[3]
    history.add(LazyDecisionRecord(made[0]), [TaskId("t30")])
    assert history.of(TaskId("t30")) is made[0]
    history.add(None, [TaskId("t30")])
    assert history.of(TaskId("t30")) is None, "its reasons are not known"


def test_a_service_names_the_strategy_that_placed_its_tasks() -> None:
    """It is another one if the chosen strategy fails, or was chosen later."""

    class Broken(Strategy):
        name = "broken"

        def score(self, *_: object) -> Scores:
            raise ValueError("no scores today")

    host = Host(Broken(), fallback=Host.load("spread").strategy)
    service = a_service("web", replicas=1)
    harness = SchedulerHarness([a_node("n1"), service, a_task("t", service)], host=host)
    found = harness.scheduler.explain_service(service.id, harness.view, harness.now)
    assert (found.strategy, found.running) == ("broken", 0)
    assert "strategy spread placed tasks of it, not broken" in found.summary
