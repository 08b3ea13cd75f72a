"""Forecasts: each kind of change, tasks without a node and their reasons, and what a forecast does not touch."""

from argparse import Namespace
from collections.abc import Sequence
from typing import ClassVar

import pytest
from msgspec.structs import replace
from support.overlay_reports import a_carrier, a_service_on, an_overlay

from swarmlab.api import (
    SECOND,
    Duration,
    FailureAction,
    Forecast,
    HostRoute,
    InvalidSpec,
    ManagerStatus,
    Mount,
    MountType,
    NodeId,
    NodeState,
    NodeTemplate,
    NotFound,
    Placement,
    Reachability,
    ServiceId,
    Shift,
    StoreObject,
    TaskState,
    UnknownPlugin,
    UpdateConfig,
    UpdateOrder,
    UpdateState,
    UpdateStatus,
    WhatIf,
    parse_generic_resources,
)
from swarmlab.cli.plan.commands import exit_code_of, show_forecasts
from swarmlab.control_plane.forecast import DecisionState, compute_forecasts
from swarmlab.plugin import Decision, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import PROMISE_EXTENSION
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task, tasks_of

Rows = list[tuple[str, str, str, int]]


def decision_state(harness: SchedulerHarness) -> DecisionState:
    return DecisionState(
        snapshot=harness.view,
        now=harness.now,
        rng_states={},
        memory=harness.scheduler.failure_history,
        debounce=Duration(50_000_000),
        latency=SECOND,
        settle=SECOND,
    )


def idle_cluster(*objects: StoreObject | Sequence[StoreObject], strategy: str = "spread") -> SchedulerHarness:
    """Return an idle cluster: all placed tasks run."""
    harness = SchedulerHarness(*objects, host=Host.load(strategy, strict=True))
    for task in harness.view.tasks():
        if task.node_id:
            harness.report(task.id, TaskState.RUNNING)
    return harness


def forecast_of(harness: SchedulerHarness, what: WhatIf) -> Forecast:
    before = harness.view
    [found] = compute_forecasts(decision_state(harness), what, harness.host.clone)
    assert harness.view is before
    assert found.version == before.version
    return found


def rows(shifts: Sequence[Shift]) -> Rows:
    """Return the shifts with short host names. A new node has a name of its own, and a random id."""
    found = [(shift.service_name, shift.from_hostname, shift.to_hostname, shift.tasks) for shift in shifts]
    return sorted(
        (service, source.removeprefix("host-"), target.removeprefix("host-"), tasks)
        for service, source, target, tasks in found
    )


def managers_of(*reachable: str, unreachable: str = "") -> dict[NodeId, ManagerStatus]:
    found = {NodeId(name): ManagerStatus(reachability=Reachability.REACHABLE) for name in reachable}
    return found | {NodeId(name): ManagerStatus(reachability=Reachability.UNREACHABLE) for name in unreachable.split()}


@pytest.mark.parametrize(
    ("managers", "failed", "loses_quorum"),
    [
        (managers_of("n1"), "n1", True),
        (managers_of("n1"), "n2", False),
        (managers_of("n1", "n2"), "n2", True),
        (managers_of("n1", "n2", "n3"), "n1", False),
        (managers_of("n1", "n2", "n3"), "n1 n2", True),
        (managers_of("n1", "n2", unreachable="n3"), "n2", True),
        (managers_of("n1", "n2", unreachable="n3"), "n3", False),
        (managers_of("n1", "n2", "n3", unreachable="n4"), "n1", True),
        (managers_of("n1", "n2", "n3") | {NodeId("n4"): ManagerStatus()}, "n1", False),
        ({}, "n1", False),
    ],
)
def test_nothing_restarts_without_a_quorum(
    managers: dict[NodeId, ManagerStatus], failed: str, loses_quorum: bool
) -> None:
    harness = idle_cluster([a_node(f"n{number}") for number in range(1, 5)], web(4))
    lost = tuple(map(NodeId, failed.split()))
    [found] = compute_forecasts(decision_state(harness), WhatIf(failed=lost), harness.host.clone, managers)
    counts = sum(shift.tasks for shift in found.shifts), sum(one.tasks for one in found.unplaced)
    assert (found.loses_quorum, counts) == (loses_quorum, (len(lost), len(lost)) if loses_quorum else (len(lost), 0))
    assert all(bool(shift.to_node) is not loses_quorum for shift in found.shifts)
    assert ("the cluster has only one manager" in found.notes) is (loses_quorum and len(managers) == 1)
    assert exit_code_of(found) == (2 if loses_quorum else 1)
    [drained] = compute_forecasts(decision_state(harness), WhatIf(drained=lost), harness.host.clone, managers)
    assert not drained.loses_quorum


def test_the_output_of_a_lost_quorum(capsys: pytest.CaptureFixture[str]) -> None:
    """One replica already waits, one is stopping, and a global task ends with its node. The manager n3 has no task."""
    service, agent = a_service("web", 3, cpus=3, constraints=("node.id!=n3",)), a_service("agent", 1)
    nodes = [a_node(name, cpus=4) for name in ("n1", "n2", "n3")]
    harness = idle_cluster(nodes, service, tasks_of(service, 3))
    harness.create(agent, replace(a_task("agent-1", agent), slot=0, node_id=NodeId("n1")))
    harness.create(replace(a_task("old", service), node_id=NodeId("n1"), desired_state=TaskState.SHUTDOWN))
    harness.report("old", TaskState.RUNNING)
    state, managers = decision_state(harness), managers_of("n1", "n3")
    found = compute_forecasts(
        state, WhatIf(failed=(NodeId("n1"), NodeId("n3")), each=True), harness.host.clone, managers
    )
    assert rows(found[0].shifts) == [("agent", "n1", "", 1), ("web", "n1", "", 1)]
    assert [(one.service_name, one.tasks, one.before) for one in found[0].unplaced] == [("web", 2, 1)]
    assert show_forecasts(found[1:], Namespace(check_index=None, output="table")) == 2
    assert show_forecasts(found[:1], Namespace(check_index=None, output="table")) == 2
    text = capsys.readouterr().out
    assert text.startswith("lose host-n3: the quorum is lost, so nothing restarts\n")
    assert "note: a quorum needs 2 of the 2 managers, and 1 would answer\n" in text
    assert "done after" not in text
    show_forecasts(found, Namespace(check_index=None, output="table", each=True))
    text = capsys.readouterr().out
    assert (text.count("the quorum is lost"), text.count("note: a quorum needs")) == (2, 1)
    assert max(map(len, text.splitlines())) <= 80
    [both] = compute_forecasts(state, WhatIf(failed=tuple(managers)), harness.host.clone, managers)
    assert both.notes[0].endswith("and none would answer")
    with pytest.raises(NotFound):
        compute_forecasts(state, WhatIf(failed=(NodeId("n1"), NodeId("typo"))), harness.host.clone, managers)


def web(replicas: int = 4, **options: object) -> list[StoreObject]:
    service = a_service("web", replicas, **options)  # type: ignore[arg-type]
    return [service, *tasks_of(service, replicas)]


def test_the_forecast_of_no_change_is_empty() -> None:
    found = forecast_of(idle_cluster([a_node("n0"), a_node("n1")], web()), WhatIf())
    assert (found.about, found.shifts, found.unplaced, found.settled, found.notes) == ("nothing", (), (), True, ())


def test_scaling_up_and_down() -> None:
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(4))
    more = forecast_of(harness, WhatIf(replicas={"web": 7}))
    assert more.about == "scale web=7"
    assert rows(more.shifts) == [("web", "", "n0", 2), ("web", "", "n1", 1)]
    fewer = forecast_of(harness, WhatIf(replicas={"web": 1}))
    assert sum(shift.tasks for shift in fewer.shifts if not shift.to_node) == 3
    assert [one.tasks for one in more.unplaced] == []


def test_tasks_of_a_drained_or_lost_node_move_to_the_others() -> None:
    harness = idle_cluster([a_node("n0"), a_node("n1"), a_node("n2")], web(3))
    for what in (WhatIf(drained=(NodeId("n0"),)), WhatIf(failed=(NodeId("n0"),))):
        assert rows(forecast_of(harness, what).shifts) == [("web", "n0", "n1", 1)]


def test_a_replica_waits_for_the_node_with_its_volume() -> None:
    db = a_service("db", 1, mounts=[Mount(type=MountType.VOLUME, source="db", target="/data")])
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(), [db, a_task("d", db, node="n0")])
    [unplaced] = forecast_of(harness, WhatIf(failed=(NodeId("n0"),))).unplaced
    assert unplaced.reason == "it waits for its volume db on host-n0, which is down"


def test_a_note_names_the_local_data_of_moved_tasks() -> None:
    db = a_service("db", 1, mounts=[Mount(type=MountType.BIND, source="/srv/db", target="/data")])
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(), [db, a_task("d", db, node="n0")])
    notes = [
        [note for note in forecast_of(harness, WhatIf(failed=(NodeId(node),))).notes if "data" in note]
        for node in ("n0", "n1")
    ]
    assert notes == [["db: a moved task starts without its data at /data, unless all nodes share that storage"], []]


def test_tasks_without_a_node_are_listed_with_their_reasons() -> None:
    """Tasks that are pending without the change do not count."""
    big = a_service("big", 1, cpus=100)
    harness = idle_cluster([a_node("n0", cpus=4), a_node("n1", cpus=4)], web(6, cpus=1), [big, a_task("b", big)])
    found = forecast_of(harness, WhatIf(replicas={"web": 10}))
    assert rows(found.shifts) == [("web", "", "n0", 1), ("web", "", "n1", 1)]
    [lacking] = found.unplaced
    assert (lacking.service_name, lacking.tasks, lacking.before) == ("web", 2, 0)
    assert lacking.reason == "no suitable node (insufficient resources on 2 nodes)"
    assert [(one.filter, one.nodes) for one in lacking.shortages] == [("resources", 2)]


def test_nomad_2728_the_removal_of_each_node_and_what_would_not_fit() -> None:
    """hashicorp/nomad#2728: before a node is removed, a user checks which tasks would not fit on the others."""
    db = a_service("db", 1, constraints=["node.labels.disk == ssd"])
    nodes = [a_node("n0", cpus=4, labels={"disk": "ssd"}), a_node("n1", cpus=4), a_node("n2", cpus=2)]
    harness = idle_cluster(nodes, web(8, cpus=1), [db, a_task("d", db)])
    assert harness.on("web") == {"n0": 3, "n1": 3, "n2": 2}
    found = compute_forecasts(decision_state(harness), WhatIf(each=True), harness.host.clone)
    assert [one.about for one in found] == ["lose host-n0", "lose host-n1", "lose host-n2"]
    unplaced = [{lack.service_name: (lack.tasks, lack.reason) for lack in one.unplaced} for one in found]
    short = "no suitable node (insufficient resources on 2 nodes; 1 node not available for new tasks)"
    assert unplaced == [
        {
            "db": (
                1,
                "no suitable node (scheduling constraints not satisfied on 2 nodes; "
                "1 node not available for new tasks)",
            ),
            "web": (2, short),
        },
        {"web": (2, short)},
        {},
    ]
    [alone] = compute_forecasts(decision_state(harness), WhatIf(each=True, failed=(NodeId("n1"),)), harness.host.clone)
    assert alone == found[1]


def test_new_nodes_have_the_given_properties() -> None:
    harness = idle_cluster([a_node("n0", cpus=2, labels={"zone": "a"}, memory=512 * MIB)], web(3, cpus=1))
    assert len(harness.pending()) == 1
    as_it_is = forecast_of(harness, WhatIf(added=(NodeTemplate(count=1),)))
    assert (as_it_is.about, rows(as_it_is.shifts)) == ("add 1 node", [("web", "", "new1", 1)])
    assert as_it_is.shifts[0].to_hostname == "new1"
    gpu = a_service("gpu", 3, generic="gpu=2", constraints=["node.labels.zone == b"], cpus=8, memory=1024 * MIB)
    harness.create(gpu, *tasks_of(gpu, 3))
    other = NodeTemplate(
        count=2,
        like=NodeId("n0"),
        nano_cpus=16 * 10**9,
        memory_bytes=4096 * MIB,
        labels={"zone": "b"},
        generic=parse_generic_resources("gpu=2"),
    )
    found = forecast_of(harness, WhatIf(added=(other,)))
    assert rows(found.shifts) == [
        ("gpu", "", "new1", 1),
        ("gpu", "", "new2", 1),
        ("web", "", found.shifts[-1].to_hostname, 1),
    ]


def test_a_strategy_that_moves_tasks_levels_a_node_that_comes() -> None:
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(6), strategy="rebalance")
    assert rows(forecast_of(harness, WhatIf(added=(NodeTemplate(count=1),))).shifts) == [
        ("web", "n0", "new1", 1),
        ("web", "n1", "new1", 1),
    ]


def test_another_strategy_starts_like_a_new_manager() -> None:
    harness = idle_cluster([a_node("n0")], web(4))
    harness.create(a_node("n1"))
    found = forecast_of(harness, WhatIf(strategy="rebalance"))
    assert (found.strategy, rows(found.shifts)) == ("rebalance", [("web", "n0", "n1", 2)])
    assert forecast_of(harness, WhatIf(strategy="binpack")).shifts == ()


def test_services_are_created_and_updated_with_their_secrets() -> None:
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(2))
    present = harness.view.service(ServiceId("web"))
    assert present is not None
    assert forecast_of(harness, WhatIf(specs=(present.spec,))).shifts == ()
    other = replace(present.spec, task=replace(present.spec.task, force_update=1))
    new = a_service("api", 1).spec
    found = forecast_of(harness, WhatIf(specs=(other, new), secrets=("key",), configs=("conf",)))
    assert found.about == "deploy web; deploy api"
    assert sum(shift.tasks for shift in found.shifts if shift.service_name == "api") == 1
    assert sum(shift.tasks for shift in found.shifts if shift.service_name == "web") == 2


def test_observers_and_the_manager_s_own_host_are_not_called() -> None:
    class RecordingObserver:
        decisions: ClassVar[list[Decision]] = []

        @hookimpl
        def swarmlab_observe(self, decision: Decision) -> None:
            self.decisions.append(decision)

    base = Host.load("spread", strict=True)
    host = Host(base.strategy, {"listener": RecordingObserver()}, strict=True)
    harness = SchedulerHarness([a_node("n0")], web(2), host=host)
    count = len(RecordingObserver.decisions)
    assert count > 0
    calls: list[str] = []
    host.caller.on_call = lambda hook, *_: calls.append(hook)
    for task in list(harness.view.tasks()):
        harness.report(task.id, TaskState.RUNNING)
    calls.clear()
    assert rows(forecast_of(harness, WhatIf(replicas={"web": 3})).shifts) == [("web", "", "n0", 1)]
    assert (len(RecordingObserver.decisions), calls) == (count, [])


def test_changes_under_way_are_noted() -> None:
    harness = SchedulerHarness([a_node("n0")], web(2))
    found = forecast_of(harness, WhatIf())
    assert found.notes == (
        "the cluster is not at rest: 2 tasks are starting, and others may be stopping; the forecast includes them",
    )
    harness = idle_cluster([a_node("n0")], web(1))
    service = harness.view.service(ServiceId("web"))
    assert service is not None
    harness.change(type(service), "web", update_status=UpdateStatus(state=UpdateState.UPDATING))
    assert forecast_of(harness, WhatIf()).notes == ("web is being updated; the forecast includes the update",)


@pytest.mark.parametrize(
    ("what", "error", "words"),
    [
        (WhatIf(drained=(NodeId("n9"),)), NotFound, "node n9 not found"),
        (WhatIf(failed=(NodeId("n9"),), each=True), NotFound, "node n9 not found"),
        (WhatIf(replicas={"nope": 1}), NotFound, "service nope not found"),
        (WhatIf(replicas={"every": 1}), InvalidSpec, "service every: mode global, wanted: replicated"),
        (WhatIf(added=(NodeTemplate(count=0),)), InvalidSpec, "nodes to add: 0, wanted: 1 to 10000"),
        (WhatIf(added=(NodeTemplate(count=1, like=NodeId("n9")),)), NotFound, "node n9 not found"),
        (WhatIf(strategy="nope"), UnknownPlugin, "nope"),
        (
            WhatIf(strategy="spread", drained=(NodeId("n0"),)),
            InvalidSpec,
            "strategy spread together with another change, wanted: only one of them",
        ),
        (
            WhatIf(each=True, drained=(NodeId("n0"),)),
            InvalidSpec,
            "the loss of each node together with another change, wanted: only one of them",
        ),
    ],
)
def test_invalid_forecasts(what: WhatIf, error: type[Exception], words: str) -> None:
    harness = idle_cluster([a_node("n0")], a_service("every", mode="global"))
    with pytest.raises(error, match=words):
        compute_forecasts(decision_state(harness), what, harness.host.clone)


def test_a_new_node_needs_a_model() -> None:
    harness = idle_cluster(a_node("n0", state=NodeState.DOWN))
    with pytest.raises(InvalidSpec, match="no node is ready, so the CPUs and the memory of the new one must be given"):
        compute_forecasts(decision_state(harness), WhatIf(added=(NodeTemplate(count=1),)), harness.host.clone)
    template = NodeTemplate(count=1, nano_cpus=10**9, memory_bytes=MIB)
    assert forecast_of(harness, WhatIf(added=(template,))).shifts == ()


@pytest.mark.parametrize("order", [UpdateOrder.START_FIRST, UpdateOrder.STOP_FIRST])
@pytest.mark.parametrize("action", [FailureAction.ROLLBACK, FailureAction.PAUSE])
def test_an_update_that_no_node_can_take_is_reported(action: FailureAction, order: UpdateOrder) -> None:
    """After a rollback, the tasks are where they were before. The forecast still names those without a node."""
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(2))
    spec = harness.view.service(ServiceId("web")).spec  # type: ignore[union-attr]
    placement = Placement(constraints=("node.labels.disk==nvme",))
    update = UpdateConfig(failure_action=action, order=order)
    other = replace(spec, task=replace(spec.task, placement=placement), update=update)
    found = forecast_of(harness, WhatIf(specs=(other,)))
    [unplaced] = found.unplaced
    assert (unplaced.service_name, unplaced.tasks) == ("web", 2)
    assert "no suitable node" in unplaced.reason
    word = "rolled back" if action is FailureAction.ROLLBACK else "paused"
    assert any(note.startswith(f"web: the update is {word}") for note in found.notes)
    assert not any("none of its tasks runs" in note for note in found.notes), "the old tasks go on"


def test_in_a_docker_swarm_such_an_update_stops_the_tasks() -> None:
    harness = idle_cluster([a_node("n0"), a_node("n1")], web(2))
    harness.create(PROMISE_EXTENSION)
    spec = harness.view.service(ServiceId("web")).spec  # type: ignore[union-attr]
    task = replace(spec.task, placement=Placement(constraints=("node.labels.disk==nvme",)))
    other = replace(spec, task=task, update=UpdateConfig(failure_action=FailureAction.ROLLBACK))
    assert any("none of its tasks runs" in note for note in forecast_of(harness, WhatIf(specs=(other,))).notes)


def test_an_update_that_succeeds_has_no_notes() -> None:
    harness = idle_cluster([a_node("n0")], web(1))
    spec = harness.view.service(ServiceId("web")).spec  # type: ignore[union-attr]
    found = forecast_of(harness, WhatIf(specs=(replace(spec, task=replace(spec.task, force_update=1)),)))
    assert (found.unplaced, found.notes) == ((), ())


@pytest.mark.parametrize(("replicas", "notes"), [(1, 0), (0, 1)])
def test_a_note_says_if_the_order_of_stops_decides_the_node(replicas: int, notes: int) -> None:
    harness = idle_cluster([a_node("n0", cpus=1), a_node("n1", cpus=1)], web(2, cpus=1))
    late = a_service("late", 1, cpus=1)
    harness.create(late, *tasks_of(late, 1))
    found = forecast_of(harness, WhatIf(replicas={"web": replicas}))
    assert [shift.tasks for shift in found.shifts if shift.service_name == "late"] == [1]
    assert found.notes == ("late: a pending task takes the first free capacity, which may be on another node",) * notes


def test_a_new_node_carries_overlays_without_the_troubles_of_its_model() -> None:
    """Neither node can set up the network, so all tasks wait. A node like one of them takes the tasks."""
    network = an_overlay()
    nodes = [a_carrier(1, errors={"": "nft fails"}), a_carrier(2, routes=(HostRoute("10.64.0.0/16", "tun0"),))]
    harness = idle_cluster(nodes, network, a_service_on(network, 2))
    for node in nodes:
        found = forecast_of(harness, WhatIf(added=(NodeTemplate(count=1, like=node.id),)))
        assert rows(found.shifts) == [("web", "", "new1", 2)]
