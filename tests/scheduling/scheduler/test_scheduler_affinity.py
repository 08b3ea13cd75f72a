"""The plugin `affinity`, and how the scheduler applies its terms."""

import pytest

from swarmlab.api import TaskState
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of


def create_harness(*services: object, nodes: int = 3, zones: str = "") -> SchedulerHarness:
    made = [a_node(f"n{number}", labels={"zone": zones[number]} if zones else {}) for number in range(nodes)]
    return SchedulerHarness(made, list(services), host=Host.load("spread", ["affinity"], strict=True))  # type: ignore[arg-type]


def test_a_keeps_apart_from_b() -> None:
    """moby/swarmkit#1442, the simple direction: B runs, A is placed."""
    a, b = a_service("a", labels={"swarmlab.affinity.b": "service!=b"}), a_service("b")
    harness = create_harness(a, b)
    harness.create(a_task("tb", b, node="n0", state=TaskState.RUNNING))
    harness.create(*tasks_of(a, 4))
    assert harness.on("a") == {"n0": 0, "n1": 2, "n2": 2}


def test_b_is_kept_apart_from_a_though_only_a_has_the_term() -> None:
    """moby/swarmkit#1442, as reported: B is rescheduled and must not land on A's node."""
    a, b = a_service("a", labels={"swarmlab.affinity.b": "service!=b"}), a_service("b")
    harness = create_harness(a, b, nodes=2)
    harness.create(a_task("ta", a, node="n0", state=TaskState.RUNNING))
    harness.create(*tasks_of(b, 2))
    assert harness.on("b") == {"n0": 0, "n1": 2}


def test_the_reason_of_a_pending_task_quotes_the_term() -> None:
    a, b = a_service("a", labels={"swarmlab.affinity.b": "service!=b"}), a_service("b")
    harness = create_harness(a, b, nodes=1)
    harness.create(a_task("tb", b))
    harness.create(a_task("ta", a))
    assert harness.pending() == {"ta": "no suitable node (must be apart from b on 1 node)"}
    harness.report("tb", TaskState.FAILED)
    assert harness.pending() == {}


def test_two_tasks_of_one_round_are_kept_apart() -> None:
    a, b = a_service("a", labels={"swarmlab.affinity.b": "service!=b"}), a_service("b")
    harness = create_harness(a, b, nodes=2)
    harness.create(a_task("ta", a), a_task("tb", b))
    assert harness.task("ta").node_id != harness.task("tb").node_id


def test_a_task_waits_for_the_service_that_it_must_be_near() -> None:
    a, b = a_service("a", 2, labels={"swarmlab.affinity.b": "service==b"}), a_service("b")
    harness = create_harness(a, b)
    harness.create(*tasks_of(a, 2))
    assert harness.pending()["a.01"] == "no suitable node (must be where b is on 3 nodes)"
    harness.create(a_task("tb", b, node="n1", state=TaskState.RUNNING))
    harness.create(a_node("n9"))
    assert harness.on("a") == {"n0": 0, "n1": 2, "n2": 0, "n9": 0}


def test_a_domain_may_be_wider_than_a_node() -> None:
    a, b = a_service("a", 2, labels={"swarmlab.affinity.b": "service!=b domain=zone"}), a_service("b")
    harness = create_harness(a, b, zones="xxy")
    harness.create(a_task("tb", b, node="n0", state=TaskState.RUNNING))
    harness.create(*tasks_of(a, 2))
    assert harness.on("a") == {"n0": 0, "n1": 0, "n2": 2}


@pytest.mark.parametrize(("domain", "count"), [("node.id", 3), ("node.labels.zone", 2)])
def test_a_service_that_keeps_apart_from_itself(domain: str, count: int) -> None:
    """One task for each domain, also within one round."""
    web = a_service("web", 4, labels={"swarmlab.affinity.own": f"service!=web domain={domain}"})
    harness = create_harness(web, zones="xxy")
    harness.create(*tasks_of(web, 4))
    assert sum(harness.on().values()) == count
    assert max(harness.on().values()) == 1
    left = 4 - count
    assert len(harness.pending()) == left
    by = "" if domain == "node.id" else f" by {domain}"
    assert set(harness.pending().values()) == {
        f"no suitable node (a task of the service is there already{by} on 3 nodes)"
    }


@pytest.mark.parametrize(
    ("term", "there"), [("service!=b weight=1", "n1"), ("service==b weight=1", "n0"), ("service==c weight=1", "n1")]
)
def test_a_preference_scores(term: str, there: str) -> None:
    """The term decides between nodes with equally many tasks of the service; without it, the total number decides."""
    a, b = a_service("a", labels={"swarmlab.affinity.b": term}), a_service("b")
    harness = create_harness(a, b, nodes=2)
    harness.create(a_task("tb", b, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("ta", a))
    assert harness.task("ta").node_id == there


def test_a_missing_service_is_avoided_everywhere_and_near_nowhere() -> None:
    free, bound = (
        a_service("free", labels={"swarmlab.affinity.x": "service!=nobody"}),
        a_service("bound", labels={"swarmlab.affinity.x": "service==nobody"}),
    )
    harness = create_harness(free, bound)
    harness.create(a_task("tf", free), a_task("tb", bound))
    assert harness.pending() == {"tb": "no suitable node (must be where nobody is on 3 nodes)"}
