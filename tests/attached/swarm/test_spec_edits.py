"""Specs that move one task of a stock swarm, and the reasons not to."""

import copy
from collections.abc import Callable
from typing import Any

import pytest
from attached.swarm.swarmkit_model import Json, SwarmKitModel

from swarmlab import api
from swarmlab.attached.swarm.node_marks import PAUSED, SOURCE, find_mark, to_marked_node, to_owner_node
from swarmlab.attached.swarm.promises import find_objection, make_promise
from swarmlab.attached.swarm.reading import ServiceReading
from swarmlab.attached.swarm.spec_edits import (
    DEFAULT_UPDATE,
    MOVE_UPDATE,
    RESTORE,
    has_remains,
    to_owner_service,
    to_owner_spec,
)
from swarmlab.attached.swarm.temporary_specs import find_repair, to_evict_spec
from swarmlab.formats.docker_json import format_time

NOW = api.Instant(10 * api.HOUR)
W1, W3 = api.NodeId("w1"), api.NodeId("w3")
ADDED = (f"node.labels.{SOURCE}!=mark", "node.id!=w4")


def to_move_spec(service: Json, tasks: list[Json], source: str, target: str) -> Json:
    return to_evict_spec(
        ServiceReading(service, tasks), ("w1", "w2", "w3", "w4"), (source, target), "start-first", "mark"
    )


def _promise(service: Json, tasks: list[Json], now: int = NOW, minutes: int = 60):
    return make_promise(ServiceReading(service, tasks), api.Instant(now), api.Duration(minutes * api.MINUTE))


def _web(**template: Any) -> tuple[Json, list[Json]]:
    """Return a service with 3, 3 and no tasks on its nodes."""
    swarm = SwarmKitModel("w1", "w2", "w3")
    service, tasks = swarm.read(swarm.create("web", 3, 3, 0, **template))
    assert service is not None
    return service, list(tasks)


def _moving(**template: Any) -> tuple[Json, list[Json]]:
    """Return a service during a move from w1 to w3."""
    service, tasks = _web(**template)
    return service | {"PreviousSpec": service["Spec"], "Spec": to_move_spec(service, tasks, W1, W3)}, tasks


def test_a_move_excludes_the_source_and_closes_fuller_nodes() -> None:
    """Only the placement of tasks differs, so SwarmKit keeps those on other nodes."""
    service, tasks = _web()
    spec = to_move_spec(service, tasks, W1, W3)
    assert spec["TaskTemplate"]["Placement"] == {
        "Constraints": [f"node.labels.{SOURCE}!=mark", "node.id!=w4"],
        "MaxReplicas": 1,
    }
    assert spec["UpdateConfig"] == MOVE_UPDATE | {"Order": "start-first"}
    assert {**spec["TaskTemplate"], "Placement": {}} == service["Spec"]["TaskTemplate"]
    assert to_move_spec(service, tasks, W1, api.NodeId("w2"))["TaskTemplate"]["Placement"]["MaxReplicas"] == 4


@pytest.mark.parametrize(
    "placement",
    [
        {},
        {"Constraints": ["node.id!=w4", "node.role==worker"], "MaxReplicas": 1},
        {"MaxReplicas": 9, "Preferences": [{}]},
    ],
)
@pytest.mark.parametrize(
    "update", [None, {"Parallelism": 2, "MaxFailureRatio": 0, "Order": "stop-first", "Monitor": 9}]
)
@pytest.mark.parametrize("key", ["UpdateConfig", "RollbackConfig"])
def test_the_spec_is_restored_exactly(key: str, placement: Json, update: Json | None) -> None:
    """Fields that swarmlab does not know stay, too."""
    service, tasks = _web(Placement=placement, Novelty={"A": [1]})
    if update is not None:
        service["Spec"][key] = update
    before = copy.deepcopy(service["Spec"])
    spec = to_move_spec(service, tasks, W1, W3)
    spec[key]["MaxFailureRatio"] = 0  # Docker shows it always
    assert to_owner_spec(spec) == before == service["Spec"]


def _set(*path: str, to: Any) -> Callable[[Json], None]:
    def change(spec: Json) -> None:
        for key in path[:-1]:
            spec = spec.setdefault(key, {})
        spec[path[-1]] = to

    return change


@pytest.mark.parametrize(
    ("change", "wanted"),
    [
        (_set("TaskTemplate", "ContainerSpec", "Image", to="v3"), None),
        (_set("Mode", "Replicated", "Replicas", to=9), None),
        (_set("Labels", "team", to="blue"), None),
        (_set("TaskTemplate", "Placement", "MaxReplicas", to=5), None),
        (
            _set("TaskTemplate", "Placement", "Constraints", to=[*ADDED, "node.role==worker"]),
            _set("TaskTemplate", "Placement", "Constraints", to=["node.role==worker"]),
        ),
        (
            _set("UpdateConfig", "Parallelism", to=3),
            _set("UpdateConfig", to=DEFAULT_UPDATE | {"Parallelism": 3}),
        ),
        (
            _set("RollbackConfig", "Parallelism", to=3),
            _set("RollbackConfig", to=DEFAULT_UPDATE | {"Parallelism": 3}),
        ),
    ],
)  # fmt: skip
def test_what_the_owner_changed_meanwhile_stays(change: Callable[[Json], None], wanted: Any) -> None:
    """Only the parts of the move are taken back."""
    service, tasks = _web()
    spec = to_move_spec(service, tasks, W1, W3)
    change(spec)
    expected = service["Spec"]
    (wanted or change)(expected)
    assert to_owner_spec(spec) == expected


@pytest.mark.parametrize(("replicas", "seconds", "noted"), [(1, 50, ["50s"]), (1, 0, ["30s"]), (1, 2, []), (6, 50, [])])
def test_the_promise_states_how_long_a_single_replica_waits_for_its_check(
    replicas: int, seconds: int, noted: list[str]
) -> None:
    service, tasks = _web(ContainerSpec={"Healthcheck": {"Test": ["CMD", "true"], "Interval": seconds * api.SECOND}})
    service["Spec"]["Mode"]["Replicated"]["Replicas"] = replicas
    assert [note.split()[-1] for note in _promise(service, tasks).notes if "health check" in note] == noted


def test_a_write_never_omits_the_placement() -> None:
    """Docker's managers would crash, and not start again."""
    service, _ = _moving()
    del service["Spec"]["TaskTemplate"]["Placement"]
    assert to_owner_spec(service["Spec"])["TaskTemplate"]["Placement"] == {}


@pytest.mark.parametrize(
    ("order", "replicas", "updates", "wanted"),
    [
        ("start-first", 6, "stop-first", "start-first"),
        ("start-first", 1, "start-first", "start-first"),
        ("start-first", 1, "stop-first", "stop-first"),
        ("stop-first", 6, "stop-first", "stop-first"),
    ],
)
def test_rollbacks_start_first_only_if_two_tasks_may_overlap(
    order: str, replicas: int, updates: str, wanted: str
) -> None:
    service, tasks = _web()
    service["Spec"] |= {"UpdateConfig": {"Order": updates}, "RollbackConfig": {"Order": "stop-first"}}
    service["Spec"]["Mode"]["Replicated"]["Replicas"] = replicas
    spec = to_evict_spec(ServiceReading(service, tasks), (), (W1, W3), order, "")
    assert (spec["RollbackConfig"], to_owner_spec(spec)) == ({"Order": wanted}, service["Spec"])


def test_a_move_of_release_0_3_is_restored() -> None:
    """It has not changed the order of rollbacks."""
    service, _ = _web()
    owners = service["Spec"] | {"UpdateConfig": {"Parallelism": 2}, "RollbackConfig": {"Order": "start-first"}}
    label = (
        '{"constraint":"node.id!=w1","version":1,"max_replicas":[1,0],"update":{"Order":"only a later release"},'
        '"kind":"evict","leaves":"w1","before":{"Parallelism":2}}'
    )
    left = copy.deepcopy(owners) | {"Labels": {RESTORE: label}, "UpdateConfig": MOVE_UPDATE | {"Order": "start-first"}}
    left["TaskTemplate"]["Placement"] = {"Constraints": ["node.id!=w1"], "MaxReplicas": 1}
    assert to_owner_spec(left) == owners


def test_a_label_of_somebody_else_is_removed_only() -> None:
    """A user may have typed it."""
    service, _ = _web()
    assert to_owner_spec({**service["Spec"], "Labels": {RESTORE: "yes"}}) == service["Spec"]


def test_the_final_spec_is_written_twice() -> None:
    """Otherwise `docker service rollback` would restore the temporary one. An update under way is not disturbed."""
    service, _ = _moving()
    owner = service["PreviousSpec"]
    assert find_repair(ServiceReading(service, ())) == owner
    service |= {"Spec": owner, "PreviousSpec": service["Spec"]}
    assert find_repair(ServiceReading({**service, "UpdateStatus": {"State": "updating"}}, ())) is None
    assert find_repair(ServiceReading(service, ())) == owner
    assert has_remains(service)
    service |= {"PreviousSpec": owner}
    assert find_repair(ServiceReading(service, ())) is None
    assert not has_remains(service)


def test_a_copy_of_the_state_shows_the_owners_spec() -> None:
    service, tasks = _moving()
    service["UpdateStatus"] = {"State": "updating"}
    shown = to_owner_service(service)
    assert shown["Spec"] == service["PreviousSpec"]
    assert shown["UpdateStatus"] is None
    assert find_objection(ServiceReading(shown, tasks)) is None
    idle, _ = _web()
    assert to_owner_service(idle) is idle


def test_scaling_and_force_are_no_deployments() -> None:
    service, tasks = _web()
    before = copy.deepcopy(service["Spec"])
    before["Mode"]["Replicated"]["Replicas"] = 1
    before["TaskTemplate"]["ForceUpdate"] = 7
    promise = _promise({**service, "PreviousSpec": before, "UpdatedAt": format_time(NOW)}, tasks)
    assert (promise.objection, promise.only_on_request, promise.refused_orders) == ("", "", {})


@pytest.mark.parametrize(
    ("container", "refused"),
    [
        ({"Env": ["N={{.Task.Slot}}"]}, ["start-first"]),
        ({"StopGracePeriod": 55 * api.SECOND}, []),
        ({"StopGracePeriod": 60 * api.SECOND}, ["stop-first"]),
    ],
)
def test_orders_that_docker_cannot_keep(container: Json, refused: list[str]) -> None:
    assert list(_promise(*_web(ContainerSpec={"Image": "v2", **container})).refused_orders) == refused


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (_set("Spec", "Mode", to={"Global": {}}), "only tasks of replicated services are moved"),
        (_set("Spec", "TaskTemplate", "Placement", to=None), "its spec has no Placement, and Docker's managers crash"),
        (_set("UpdateStatus", "State", to="updating"), "its update is in progress"),
        (_set("UpdateStatus", "State", to="paused"), "its update is paused"),
        (_set("UpdateStatus", "State", to="rollback_paused"), "its rollback is paused"),
        (_set("Spec", "TaskTemplate", "ContainerSpec", "Image", to="v3"), "some of its tasks have an older spec"),
        (_set("Spec", "Mode", "Replicated", "Replicas", to=7), "6 of its 7 replicas run"),
    ],
)
def test_objections(change: Callable[[Json], None], reason: str) -> None:
    """Each of these services could be harmed by a write."""
    service, tasks = _web()
    change(service)
    assert reason in str(find_objection(ServiceReading(service, tasks)))


@pytest.mark.parametrize(
    "change",
    [
        _set("TaskTemplate", "ContainerSpec", "Image", to="v1"),
        _set("Labels", "route", to="old"),
        _set("EndpointSpec", "Ports", to=[{"TargetPort": 80}]),
        _set("UpdateConfig", "Parallelism", to=2),
    ],
)
def test_a_deployment_may_be_rolled_back_for_an_hour(change: Callable[[Json], None]) -> None:
    """After a move, `docker service rollback` does nothing."""
    service, tasks = _web()
    before = copy.deepcopy(service["Spec"])
    change(before)
    service |= {"PreviousSpec": before, "UpdatedAt": format_time(api.Instant(NOW - 59 * api.MINUTE))}
    wanted = "it was updated less than 60 minutes ago, and may be rolled back"
    wanted += "; 'swarmlab attach --rollback-time' sets this time"
    assert _promise(service, tasks).only_on_request == wanted
    assert _promise(service, tasks, minutes=50).only_on_request == ""
    assert _promise(service, tasks, NOW + api.MINUTE).only_on_request == ""


@pytest.mark.parametrize(
    ("new", "safe"),
    [
        ({"ID": "0", "NodeID": "w3", "DesiredState": "running", "Status": {"State": "starting"}}, False),
        ({"ID": "z", "NodeID": "w3", "DesiredState": "running", "Status": {"State": "starting"}}, True),
        ({"ID": "0", "NodeID": "w3", "DesiredState": "ready", "Status": {"State": "ready"}}, False),
        ({"ID": "0", "NodeID": "", "DesiredState": "running", "Status": {"State": "pending"}}, True),
        ({"ID": "0", "NodeID": "w3", "DesiredState": "running", "Status": {"State": "running"}}, True),
    ],
)
def test_the_spec_is_restored_while_swarmkit_keeps_the_running_task(new: Json, safe: bool) -> None:
    """Of two tasks of a slot, it keeps the first one by id that has a node and is to run."""
    service, tasks = _moving()
    second = {**tasks[0], **new}
    assert ServiceReading(service, [*tasks, second]).is_safe_to_restore is safe
    assert ServiceReading(service, tasks).is_safe_to_restore


@pytest.mark.parametrize("availability", ["active", "pause", "drain"])
def test_a_node_is_as_before_after_its_mark(availability: str) -> None:
    before = {"Labels": {"zone": "a"}, "Role": "worker", "Availability": availability}
    marked = to_marked_node(before, "a")
    assert marked["Availability"] == ("pause" if availability == "active" else availability)
    assert (to_marked_node(marked, "b"), to_owner_node(marked, "b")) == (None, None)
    assert to_owner_node(marked, "a") == before
    assert to_owner_node({**marked, "Availability": "drain"}, "a") == {**before, "Availability": "drain"}


def test_the_pause_of_an_earlier_release_is_undone() -> None:
    paused = {"Labels": {PAUSED: "1f,2e"}, "Availability": "pause"}
    assert to_owner_node(paused, find_mark(paused)) == {"Labels": {}, "Availability": "active"}


def test_a_slot_with_two_tasks_is_an_objection() -> None:
    service, tasks = _web()
    assert find_objection(ServiceReading(service, [*tasks, {**tasks[0], "ID": "second"}])) is not None


def test_a_service_of_engine_plugins_has_no_pinned_image() -> None:
    service, _ = _web()
    del service["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert _promise(service, []).has_unpinned_image
