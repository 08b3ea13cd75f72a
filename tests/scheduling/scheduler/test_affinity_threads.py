"""Affinity problems from public threads about placement; each test is named after its thread."""

import pytest

from swarmlab.api import Annotations, Node, NodeSpec, NodeState, Service, TaskId, TaskState
from swarmlab.control_plane.manager.controlapi import service_warnings
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of


def service_with_terms(name: str, *terms: str, replicas: int = 1, **options: object) -> Service:
    labels = {f"swarmlab.affinity.{number}": term for number, term in enumerate(terms)}
    return a_service(name, replicas, labels=labels, **options)  # type: ignore[arg-type]


def create_harness(*objects: object, strategy: str = "spread") -> SchedulerHarness:
    return SchedulerHarness(*objects, host=Host.load(strategy, ["affinity"], strict=True))  # type: ignore[arg-type]


def nodes(*labels: dict[str, str]) -> list[Node]:
    return [a_node(f"n{number}", labels=given) for number, given in enumerate(labels)]


def lose_node(harness: SchedulerHarness, node: str, task: str) -> None:
    """Lose the node, and its task with it."""
    harness.change(Node, node, status=a_node(node, state=NodeState.DOWN).status)
    harness.report(task, TaskState.ORPHANED)


@pytest.mark.parametrize("strategy", ["spread", "binpack", "random"])
def test_swarmkit_1442_an_avoided_service_stays_away_when_it_is_rescheduled(strategy: str) -> None:
    """Only A has the term. B is rescheduled, and A's node would otherwise be the emptiest."""
    a, b = service_with_terms("a", "service!=b"), service_with_terms("b")
    harness = create_harness(nodes({}, {}, {}), [a, b], strategy=strategy)
    harness.create(a_task("ta", a, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("tb", b, node="n1", state=TaskState.RUNNING))
    harness.create(*(a_task(f"x{number}", node="n2", state=TaskState.RUNNING) for number in range(5)))
    lose_node(harness, "n1", "tb")
    harness.create(a_task("tb2", b))
    assert harness.task("tb2").node_id == "n2"


def test_swarmkit_1442_a_term_can_apply_one_way_only() -> None:
    a, b = service_with_terms("a", "service!=b symmetric=no"), service_with_terms("b")
    harness = create_harness(nodes({}), [a, b])
    harness.create(a_task("ta", a, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("tb", b))
    assert harness.task("tb").node_id == "n0"


@pytest.mark.parametrize("strategy", ["spread", "binpack", "random"])
def test_moby_41399_the_second_data_centre_is_used_while_the_first_is_down(strategy: str) -> None:
    """All four tasks run in the first data centre while it is up, however the strategy would spread them."""
    web = service_with_terms("web", "node.labels.dc==1 else node.labels.dc==2", replicas=4)
    there = nodes({"dc": "1"}, {"dc": "2"}, {"dc": "3"})
    harness = create_harness(there, web, strategy=strategy)
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 4, "n1": 0, "n2": 0}
    harness.change(Node, "n0", status=a_node("n0", state=NodeState.DOWN).status)
    for slot in range(1, 5):
        harness.report(f"web.{slot:02}", TaskState.ORPHANED)
    harness.create(*(a_task(f"second{slot}", web, slot=slot) for slot in range(1, 5)))
    assert harness.on() == {"n0": 0, "n1": 4, "n2": 0}
    harness.change(Node, "n0", status=there[0].status)
    assert harness.on() == {"n0": 0, "n1": 4, "n2": 0}
    harness.report("second1", TaskState.FAILED)
    harness.create(a_task("third", web))
    assert harness.on() == {"n0": 1, "n1": 3, "n2": 0}
    lose_node(harness, "n1", "second2")
    lose_node(harness, "n0", "third")
    harness.create(a_task("fourth", web))
    assert harness.pending() == {
        "fourth": "no suitable node (2 nodes not available for new tasks; none of the choices holds: "
        "node.labels.dc==1 else node.labels.dc==2 on 1 node)"
    }


def test_moby_41399_what_the_first_choice_cannot_hold_goes_to_the_second() -> None:
    web = service_with_terms("web", "node.labels.dc==1 else any", replicas=6, cpus=2)
    harness = create_harness(nodes({"dc": "2"}, {"dc": "1"}, {"dc": "2"}), web)
    harness.create(*tasks_of(web, 5))
    assert harness.on() == {"n0": 2, "n1": 2, "n2": 1}


def test_swarmkit_2784_two_services_on_the_same_host_and_a_third_apart_from_both() -> None:
    """A service apart from two others by name, and the database on the host of the application."""
    db, app = service_with_terms("db"), service_with_terms("app", "service==db")
    other = service_with_terms("other", "service!=db", "service!=app")
    harness = create_harness(nodes({}, {}, {}), [db, app, other])
    harness.create(a_task("first", app), a_task("second", other))
    assert harness.pending() == {
        "first": "no suitable node (must be where db is on 3 nodes; must be apart from other on 1 node)"
    }
    harness.create(a_task("third", db))
    on = {name: harness.task(name).node_id for name in ("first", "second", "third")}
    assert on["first"] == on["third"] != on["second"]
    assert harness.pending() == {}


def test_moby_31014_a_label_removed_and_put_back() -> None:
    """A task that waits for the label is placed as soon as it is back, without a change of the service."""
    web = service_with_terms("web", "node.labels.disk==ssd")
    harness = create_harness(nodes({"disk": "ssd"}, {}), web)
    harness.change(Node, "n0", spec=NodeSpec())
    harness.create(a_task("t", web))
    assert harness.pending() == {"t": "no suitable node (node.labels.disk == ssd does not hold on 2 nodes)"}
    harness.change(Node, "n0", spec=NodeSpec(annotations=Annotations(labels={"disk": "ssd"})))
    assert harness.task("t").node_id == "n0"


def test_classicswarm_1785_constraints_in_conflict_are_both_named_with_their_nodes() -> None:
    """The port is free where the required service is not, and the other way round."""
    data = service_with_terms("data", "service==store", port=80)
    store, proxy = service_with_terms("store"), service_with_terms("proxy", port=80)
    harness = create_harness(nodes({}, {}), [data, store, proxy])
    harness.create(a_task("s", store, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("p", proxy, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("d", data))
    assert harness.pending() == {
        "d": "no suitable node (host-mode port already in use on 1 node; must be where store is on 1 node)"
    }
    explanation = harness.scheduler.explain(TaskId("d"), harness.view, harness.now)
    assert {node.node_id: dict(node.refusals) for node in explanation.nodes} == {
        "n0": {"host-ports": "in use: 80/tcp"},
        "n1": {"affinity": "must be where store is (has 0, at least 1)"},
    }


def test_classicswarm_1905_the_node_that_satisfies_more_terms_is_chosen() -> None:
    """The decision shows the score of each term."""
    web = service_with_terms("web", "node.labels.type==prod weight=1", "node.labels.res==public weight=1")
    harness = create_harness(nodes({"type": "prod"}, {"res": "public", "type": "prod"}, {"res": "public"}), web)
    harness.create(a_task("t", web))
    assert harness.task("t").node_id == "n1"
    chosen, *others = harness.scheduler.explain(TaskId("t"), harness.view, harness.now).nodes
    public, prod = "affinity: node.labels.res==public weight=1", "affinity: node.labels.type==prod weight=1"
    assert dict(chosen.scores) == {public: 1.0, prod: 1.0}
    assert sorted(sorted(dict(other.scores).values()) for other in others) == [[0.0, 1.0], [0.0, 1.0]]


def test_portainer_2260_an_unknown_key_is_reported_with_a_similar_one() -> None:
    harness = create_harness(nodes({"rack": "1"}))
    web = a_service("web", constraints=["rack == 1"], labels={"swarmlab.affinity.1": "service!=self domain=rak"})
    assert service_warnings(harness.view, web.spec) == (
        "constraint rack == 1: no node can meet it, there is no key rack; did you mean node.labels.rack?",
        "affinity service!=self domain=rak: no node has the label node.labels.rak; did you mean node.labels.rack?",
    )


def test_at_most_two_in_a_rack_however_many_come_at_once() -> None:
    web = service_with_terms("web", "service!=self domain=rack max=2", replicas=9)
    harness = create_harness(nodes(*({"rack": rack} for rack in "aaabbc")), web)
    harness.create(*tasks_of(web, 9))
    assert harness.on() == {"n0": 1, "n1": 1, "n2": 0, "n3": 1, "n4": 1, "n5": 2}
    assert set(harness.pending().values()) == {
        "no suitable node (at most 2 tasks of the service in one place by node.labels.rack on 6 nodes)"
    }


# Violations


def violations(harness: SchedulerHarness) -> list[tuple[str, str, str, str]]:
    """Return (task, node, term, reason) of all violations."""
    found = harness.scheduler.violations(harness.view, harness.now)
    return [(one.task_id, one.hostname, one.term, one.reason) for one in found]


def test_violations_after_changed_labels_and_lost_tasks_are_listed() -> None:
    web = service_with_terms("web", "service!=self domain=rack", "node.labels.disk==ssd", replicas=2)
    app, db = service_with_terms("app", "service==db"), service_with_terms("db")
    there = nodes({"rack": "a", "disk": "ssd"}, {"rack": "b", "disk": "ssd"})
    harness = create_harness(there, [web, app, db])
    harness.create(*tasks_of(web, 2), a_task("d", db))
    harness.create(a_task("p", app))
    assert violations(harness) == []
    harness.change(Node, "n1", spec=NodeSpec(annotations=Annotations(labels={"rack": "a"})))
    harness.report("d", TaskState.FAILED)
    there_too = "2 tasks there, its own among them, at most 1"
    assert [harness.task(name).node_id for name in ("p", "web.01", "web.02")] == ["n0", "n0", "n1"]
    assert violations(harness) == [
        ("p", "host-n0", "service==db", "no such task there"),
        ("web.02", "host-n1", "service!=self domain=rack", there_too),
        ("web.02", "host-n1", "node.labels.disk==ssd", "node.labels.disk == ssd does not hold"),
    ]


def test_of_ranked_choices_one_is_enough() -> None:
    web = service_with_terms("web", "node.labels.dc==1 else service!=b", replicas=2)
    b = service_with_terms("b")
    harness = create_harness(nodes({"dc": "1"}, {}), [web, b])
    harness.create(a_task("w0", web, node="n0", state=TaskState.RUNNING))
    harness.create(a_task("w1", web, node="n1", slot=2, state=TaskState.RUNNING))
    assert violations(harness) == []
    harness.create(*(a_task(f"b{number}", b, node=f"n{number}", state=TaskState.RUNNING) for number in range(2)))
    assert violations(harness) == [("w1", "host-n1", "node.labels.dc==1 else service!=b", "none of the choices holds")]
