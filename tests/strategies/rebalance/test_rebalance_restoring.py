"""Misplaced tasks: those that violate a constraint or a hard term, and those on a worse choice than necessary.

The tests use views of the real scheduler, with the shipped affinity plugin.
"""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from swarmlab.api import Availability, Delete, Node, NodeState, Service, Task, TaskId, TaskStatus
from swarmlab.plugin import Moves, TaskState, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

#: A service, and its number of tasks on each node.
Placed = tuple[Service, list[int]]


def a_harness(nodes: Sequence[Node], *placed: Placed, **parameters: object) -> SchedulerHarness:
    """Return a harness with nodes, services and their running tasks."""
    names = [node.id for node in nodes]
    tasks = []
    for service, counts in placed:
        slot = 0
        for name, count in zip(names, counts, strict=True):
            for _ in range(count):
                slot += 1
                tasks.append(a_task(f"{service.id}.{slot}", service, node=name, state=TaskState.RUNNING, slot=slot))
    host = Host.load("rebalance", ("affinity",), parameters, strict=True)
    return SchedulerHarness(nodes, [service for service, _ in placed], tasks, host=host)


def plan(harness: SchedulerHarness, kind: str) -> Moves:
    return harness.host.rebalance(harness.seen(), Trigger(kind))


def make(harness: SchedulerHarness, moves: Moves) -> None:
    """Apply the moves, each with a new task in the slot of the old one."""
    for number, move in enumerate(moves.moves):
        old = harness.task(move.task)
        running = TaskStatus(state=TaskState.RUNNING)
        harness.create(replace(old, id=TaskId(f"{old.id}+{number}"), node_id=move.to, status=running))
        harness.propose(Delete(Task, old.id))


def summarize_moves(moves: Moves) -> list[tuple[str, str, str]]:
    return [(move.task, move.to, move.reason) for move in moves.moves]


def in_dc(name: str, dc: str, **more: object) -> Node:
    return a_node(name, labels={"dc": dc}, **more)


def ranked(replicas: int, **labels: str) -> Service:
    terms = {"swarmlab.affinity.1": "node.labels.dc==1 else node.labels.dc==2"}
    return a_service("web", replicas, labels=terms | {key.replace("_", "."): value for key, value in labels.items()})


DCS = [in_dc("n1", "1"), in_dc("n2", "1"), in_dc("n3", "2"), in_dc("n4", "2")]


@pytest.mark.parametrize("kind", ["labels", "capacity", "return", "drift"])
def test_moby_41399_tasks_go_back_to_the_better_choice_that_returned(kind: str) -> None:
    """Prefer dc 1, else dc 2. Dc 1 failed, and all tasks moved to dc 2. Dc 1 is back, and the label is set."""
    service = ranked(4, swarmlab_rebalance_return="true")
    there = a_harness(DCS, (service, [0, 0, 2, 2]))
    moves = plan(there, kind)
    assert len(moves.moves) == 4
    assert moves.moves[0].reason == "host-n3 is choice 2 of node.labels.dc==1 else node.labels.dc==2"
    make(there, moves)
    assert there.on("web") == {"n1": 2, "n2": 2, "n3": 0, "n4": 0}
    assert plan(there, kind) == Moves()


def test_moby_41399_repeated_failures_and_returns() -> None:
    """Dc 1 fails: the scheduler falls back. It returns: so do the tasks. This repeats, and no task is lost."""
    there = a_harness(DCS, (ranked(4, swarmlab_rebalance_return="true"), [2, 2, 0, 0]))
    for _ in range(2):
        for name in ("n1", "n2"):
            there.change(Node, name, status=replace(node(there, name).status, state=NodeState.DOWN))
        for task in list(there.view.tasks()):
            if task.node_id in ("n1", "n2"):
                there.propose(Delete(Task, task.id))
                there.create(
                    replace(task, id=TaskId(f"{task.id}x"), node_id="", status=TaskStatus(state=TaskState.PENDING))
                )
        assert there.on("web") == {"n1": 0, "n2": 0, "n3": 2, "n4": 2}
        for task in list(there.view.tasks()):
            there.report(task.id, TaskState.RUNNING)
        assert plan(there, "drift").moves == ()
        for name in ("n1", "n2"):
            there.change(Node, name, status=replace(node(there, name).status, state=NodeState.READY))
        make(there, plan(there, "return"))
        assert there.on("web") == {"n1": 2, "n2": 2, "n3": 0, "n4": 0}


def node(there: SchedulerHarness, name: str) -> Node:
    found = there.view.get(Node, name)
    assert found is not None
    return found


def test_tasks_without_the_return_label_stay_and_are_reported() -> None:
    moves = plan(a_harness(DCS, (ranked(4), [0, 0, 2, 2])), "return")
    assert moves.moves == ()
    (kept,) = moves.kept
    assert kept.reason == "4 tasks could go back to a better choice; swarmlab.rebalance.return=true lets them"


def test_with_give_back_all_services_return_except_those_labelled_otherwise() -> None:
    assert len(plan(a_harness(DCS, (ranked(4), [0, 0, 2, 2]), give_back=True), "return").moves) == 4
    refusing = ranked(4, swarmlab_rebalance_return="false")
    assert plan(a_harness(DCS, (refusing, [0, 0, 2, 2]), give_back=True), "return").moves == ()


def test_as_many_go_back_as_have_room_and_the_rest_stays_level_where_it_is() -> None:
    service = a_service(
        "web",
        6,
        cpus=2,
        labels={
            "swarmlab.affinity.1": "node.labels.dc==1 else node.labels.dc==2",
            "swarmlab.rebalance.return": "true",
        },
    )
    nodes = [in_dc("n1", "1", cpus=2), in_dc("n2", "1", cpus=2), in_dc("n3", "2", cpus=8), in_dc("n4", "2", cpus=8)]
    there = a_harness(nodes, (service, [0, 0, 3, 3]))
    make(there, plan(there, "return"))
    assert there.on("web") == {"n1": 1, "n2": 1, "n3": 2, "n4": 2}
    assert plan(there, "return").moves == ()


def test_levelling_never_leads_to_a_worse_choice() -> None:
    """Dc 1 is full with three tasks on each node: that is level, though dc 2 is empty."""
    full = [in_dc("n1", "1", cpus=3), in_dc("n2", "1", cpus=3), in_dc("n3", "2"), in_dc("n4", "2")]
    service = a_service("web", 6, cpus=1, labels={"swarmlab.affinity.1": "node.labels.dc==1 else node.labels.dc==2"})
    assert plan(a_harness(full, (service, [3, 3, 0, 0])), "manual") == Moves()


def test_each_choice_is_levelled_for_itself() -> None:
    there = a_harness(DCS, (ranked(6), [4, 2, 0, 0]))
    make(there, plan(there, "manual"))
    assert there.on("web") == {"n1": 3, "n2": 3, "n3": 0, "n4": 0}


def test_swarmkit_1442_tasks_that_violate_a_new_term_are_moved() -> None:
    """Web must be apart from db; the term was added when they shared a node."""
    web = a_service("web", 2, labels={"swarmlab.affinity.1": "service!=db"})
    there = a_harness([a_node(f"n{n}") for n in (1, 2, 3)], (web, [1, 1, 0]), (a_service("db", 1), [1, 0, 0]))
    moves = plan(there, "repair")
    assert summarize_moves(moves) == [("web.1", "n3", "host-n1: service!=db: 1 tasks there, at most 0")]
    assert (moves.moves[0].cost, moves.bound) == (round(1 / 3, 6), 1)
    assert moves.imbalance_after < moves.imbalance_before
    make(there, moves)
    assert there.seen().violations() == ()
    assert plan(there, "repair") == Moves()


def test_a_repair_makes_nothing_level() -> None:
    web = a_service("web", 4, labels={"swarmlab.affinity.1": "service!=db"})
    there = a_harness([a_node(f"n{n}") for n in (1, 2)], (web, [4, 0]))
    assert plan(there, "repair").moves == plan(there, "repair").kept == ()
    assert len(plan(there, "manual").moves) == 2


def test_new_violations_are_repaired_on_a_paused_node() -> None:
    """The orchestrator does not replace tasks on a paused node."""
    nodes = [
        a_node("n1", labels={"disk": "hdd"}, availability=Availability.PAUSE),
        a_node("n2", labels={"disk": "ssd"}),
        a_node("n3", labels={"disk": "hdd"}),
    ]
    there = a_harness(nodes, (a_service("web", 2, constraints=("node.labels.disk == ssd",)), [1, 1, 0]))
    moves = plan(there, "labels")
    assert summarize_moves(moves) == [("web.1", "n2", "host-n1: node.labels.disk == ssd does not hold")]


def test_a_violation_that_cannot_be_repaired_has_a_reason() -> None:
    web = a_service("web", 2, cpus=3, labels={"swarmlab.affinity.1": "service!=db"})
    nodes = [a_node("n1", cpus=8), a_node("n2", cpus=2)]
    there = a_harness(nodes, (web, [2, 0]), (a_service("db", 1), [1, 0]))
    moves = plan(there, "repair")
    assert moves.moves == ()
    (kept,) = moves.kept
    assert kept.reason == (
        "host-n1: service!=db: 1 tasks there, at most 0 (and 1 task more), but there is no capacity for 2 of them: "
        "insufficient resources on 1 node (host-n2 has 2 of 3 CPUs)"
    )


@pytest.mark.parametrize(
    ("replicas", "labels", "kind", "why"),
    [
        (1, {}, "repair", "the service has one replica"),
        (2, {"swarmlab.rebalance": "never"}, "repair", "the service says swarmlab.rebalance=never"),
        (2, {"swarmlab.rebalance": "plan"}, "labels", "the service says swarmlab.rebalance=plan"),
    ],
)
def test_tasks_that_may_not_move_are_not_repaired(replicas: int, labels: dict[str, str], kind: str, why: str) -> None:
    web = a_service("web", replicas, labels={"swarmlab.affinity.1": "service!=db", **labels})
    counts = [1, replicas - 1, 0]
    there = a_harness([a_node(f"n{n}") for n in (1, 2, 3)], (web, counts), (a_service("db", 1), [1, 0, 0]))
    moves = plan(there, kind)
    assert moves.moves == ()
    assert f"but {why}" in moves.kept[-1].reason


def test_a_plan_of_one_service_does_not_break_the_term_of_another() -> None:
    """Web must share a node with db. Moving db to n3 would make db more level, but leave web alone."""
    web = a_service("web", 2, labels={"swarmlab.affinity.1": "service==db"})
    there = a_harness([a_node(f"n{n}") for n in (1, 2)], (web, [1, 1]), (a_service("db", 4), [3, 1]))
    assert len(plan(there, "manual").moves) == 1
    lone = a_harness([a_node(f"n{n}") for n in (1, 2, 3)], (web, [1, 1, 0]), (a_service("db", 2), [1, 1, 0]))
    assert plan(lone, "manual").moves == ()
    there = a_harness([a_node(f"n{n}") for n in (1, 2, 3)], (web, [2, 0, 0]), (a_service("db", 2), [2, 0, 0]))
    make(there, plan(there, "manual"))
    assert there.seen().violations() == ()
    assert plan(there, "manual").moves == ()


def test_too_many_of_its_own_in_a_rack_are_moved_out() -> None:
    web = a_service("web", 4, labels={"swarmlab.affinity.1": "service!=self domain=rack max=2"})
    racks = [a_node(f"n{n}", labels={"rack": rack}) for n, rack in enumerate("aab")]
    there = a_harness(racks, (web, [2, 2, 0]))
    moves = plan(there, "repair")
    assert [move.to for move in moves.moves] == ["n2", "n2"]
    make(there, moves)
    assert there.seen().violations() == ()


def test_a_branch_contains_the_moved_tasks_and_their_violations() -> None:
    web = a_service("web", 2, labels={"swarmlab.affinity.1": "service!=db"})
    there = a_harness([a_node(f"n{n}") for n in (1, 2, 3)], (web, [1, 1, 0]), (a_service("db", 1), [1, 0, 0]))
    view = there.seen()
    branch = view.after(plan(there, "repair"))
    assert [found.task_id for found in view.violations()] == ["web.1"]
    assert branch.violations() == ()
    assert [task.node_id for task in branch.tasks_of(web.id)] == ["n3", "n2"]
    assert [term.service for term in view.terms(web.id)] == ["db"]
    assert view.terms("nobody") == ()


def test_ranks_are_the_choice_of_each_node() -> None:
    there = a_harness(DCS, (ranked(4), [0, 0, 2, 2]))
    view = there.seen()
    assert view.ranks(view.group_of("web")).tolist() == [0, 0, 1, 1]
    plain = a_harness(DCS, (a_service("web", 4), [0, 0, 2, 2])).seen()
    assert plain.ranks(plain.group_of("web")).tolist() == [0, 0, 0, 0]
