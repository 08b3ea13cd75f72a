"""Specs that move one task of a stock swarm, and the reasons not to."""

import copy
from collections.abc import Callable
from typing import Any

import pytest
from attached_swarm.swarmkit_model import Json, SwarmKitModel

from swarmlab import api
from swarmlab.attached_swarm.spec_edits import (
    DEFAULT_UPDATE,
    MOVE_UPDATE,
    PAUSED,
    RESTORE,
    find_objection,
    find_repair,
    has_remains,
    is_removable,
    is_safe_to_restore,
    to_move_spec,
    to_owner_node,
    to_owner_service,
    to_owner_spec,
    to_paused_node,
)
from swarmlab.docker_json import format_time

NOW = api.Instant(10 * api.HOUR)
W1, W3 = api.NodeId("w1"), api.NodeId("w3")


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
    assert spec["TaskTemplate"]["Placement"] == {"Constraints": ["node.id!=w1"], "MaxReplicas": 1}
    assert spec["UpdateConfig"] == MOVE_UPDATE
    assert {**spec["TaskTemplate"], "Placement": {}} == service["Spec"]["TaskTemplate"]
    assert to_move_spec(service, tasks, W1, api.NodeId("w2"))["TaskTemplate"]["Placement"]["MaxReplicas"] == 4


@pytest.mark.parametrize(
    "placement", [{}, {"Constraints": ["node.role==worker"], "MaxReplicas": 1}, {"MaxReplicas": 9, "Preferences": [{}]}]
)
@pytest.mark.parametrize(
    "update", [None, {"Parallelism": 2, "MaxFailureRatio": 0, "Order": "stop-first", "Monitor": 9}]
)
def test_the_spec_is_restored_exactly(placement: Json, update: Json | None) -> None:
    """Fields that swarmlab does not know stay, too."""
    service, tasks = _web(Placement=placement, Novelty={"A": [1]})
    if update is not None:
        service["Spec"]["UpdateConfig"] = update
    before = copy.deepcopy(service["Spec"])
    spec = to_move_spec(service, tasks, W1, W3)
    spec["UpdateConfig"]["MaxFailureRatio"] = 0  # Docker shows it always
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
            _set("TaskTemplate", "Placement", "Constraints", to=["node.id!=w1", "node.role==worker"]),
            _set("TaskTemplate", "Placement", "Constraints", to=["node.role==worker"]),
        ),
        (
            _set("UpdateConfig", "Parallelism", to=3),
            _set("UpdateConfig", to=DEFAULT_UPDATE | {"Parallelism": 3}),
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


def test_a_write_never_omits_the_placement() -> None:
    """Docker's managers would crash, and not start again."""
    service, _ = _moving()
    del service["Spec"]["TaskTemplate"]["Placement"]
    assert to_owner_spec(service["Spec"])["TaskTemplate"]["Placement"] == {}


def test_a_label_of_somebody_else_is_removed_only() -> None:
    """A user may have typed it."""
    service, _ = _web()
    assert to_owner_spec({**service["Spec"], "Labels": {RESTORE: "yes"}}) == service["Spec"]


def test_the_final_spec_is_written_twice() -> None:
    """Otherwise `docker service rollback` would restore the temporary one. An update under way is not disturbed."""
    service, _ = _moving()
    owner = service["PreviousSpec"]
    assert find_repair(service) == owner
    service |= {"Spec": owner, "PreviousSpec": service["Spec"]}
    assert find_repair({**service, "UpdateStatus": {"State": "updating"}}) is None
    assert find_repair(service) == owner
    assert has_remains(service)
    service |= {"PreviousSpec": owner}
    assert find_repair(service) is None
    assert not has_remains(service)


def test_a_copy_of_the_state_shows_the_owners_spec() -> None:
    """Only the label shows that something is to be repaired."""
    service, tasks = _moving()
    service["UpdateStatus"] = {"State": "updating"}
    shown = to_owner_service(service)
    assert shown["Spec"] == {**service["PreviousSpec"], "Labels": {RESTORE: ""}}
    assert shown["UpdateStatus"] is None
    assert find_objection(shown, tasks, NOW) is None
    idle, _ = _web()
    assert to_owner_service(idle) is idle


def test_nothing_speaks_against_a_healthy_service() -> None:
    """Old updates do not matter, and neither do scaling and `--force`."""
    service, tasks = _web()
    assert find_objection(service, tasks, NOW) is None
    before = copy.deepcopy(service["Spec"])
    before["Mode"]["Replicated"]["Replicas"] = 1
    before["TaskTemplate"]["ForceUpdate"] = 7
    assert find_objection({**service, "PreviousSpec": before, "UpdatedAt": format_time(NOW)}, tasks, NOW) is None


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (_set("Spec", "Mode", to={"Global": {}}), "only tasks of replicated services are moved"),
        (_set("Spec", "TaskTemplate", "Placement", to=None), "its spec has no Placement, and Docker's managers crash"),
        (
            _set("Spec", "TaskTemplate", "ContainerSpec", "Env", to=["N={{.Task.Slot}}"]),
            "its spec uses the slot number",
        ),
        (_set("UpdateStatus", "State", to="updating"), "its update is updating"),
        (_set("UpdateStatus", "State", to="paused"), "its update is paused"),
        (_set("UpdateStatus", "State", to="rollback_paused"), "its update is rollback_paused"),
        (_set("Spec", "TaskTemplate", "ContainerSpec", "Image", to="v3"), "some of its tasks have an older spec"),
        (_set("Spec", "Mode", "Replicated", "Replicas", to=7), "6 of its 7 replicas run"),
    ],
)
def test_objections(change: Callable[[Json], None], reason: str) -> None:
    """Each of these services could be harmed by a write."""
    service, tasks = _web()
    change(service)
    assert reason in str(find_objection(service, tasks, NOW))


@pytest.mark.parametrize(
    ("container", "removable"),
    [({}, True), ({"Mounts": [{"Source": "data"}]}, False), ({"Hostname": "db{{.Task.Slot}}"}, False)],
)
def test_only_tasks_that_stop_first_and_share_nothing_are_removed(container: Json, removable: bool) -> None:
    """A removal writes nothing, so it needs no Placement and leaves the rollback as it is."""
    service, tasks = _web(ContainerSpec={"Image": "v2", **container})
    assert not is_removable(service["Spec"])
    service["Spec"]["Labels"]["swarmlab.rebalance.order"] = "stop-first"
    assert is_removable(service["Spec"]) == removable
    assert find_objection(service, tasks, NOW) is None
    before = copy.deepcopy(service["Spec"])
    before["TaskTemplate"]["ContainerSpec"]["Image"] = "v1"
    deployed = {**service, "PreviousSpec": before, "UpdatedAt": format_time(NOW)}
    service = copy.deepcopy(service)
    service["Spec"]["TaskTemplate"]["Placement"] = None
    for one in (deployed, service):
        assert find_objection(one, tasks, NOW) is not None
        assert (find_objection(one, tasks, NOW, can_remove=True) is None) == removable


def test_a_deployment_may_be_rolled_back_for_an_hour() -> None:
    """After a move, `docker service rollback` does nothing."""
    service, tasks = _web()
    before = copy.deepcopy(service["Spec"])
    before["TaskTemplate"]["ContainerSpec"]["Image"] = "v1"
    service |= {"PreviousSpec": before, "UpdatedAt": format_time(api.Instant(NOW - 59 * api.MINUTE))}
    wanted = "it was updated less than 60 minutes ago, and may be rolled back"
    assert str(find_objection(service, tasks, NOW)) == wanted
    assert find_objection(service, tasks, NOW, api.Duration(50 * api.MINUTE)) is None
    assert find_objection(service, tasks, api.Instant(NOW + api.MINUTE)) is None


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
    assert is_safe_to_restore(service, [*tasks, second]) is safe
    assert is_safe_to_restore(service, tasks)


def test_a_node_is_paused_until_no_instance_needs_it() -> None:
    before = {"Labels": {"zone": "a"}, "Role": "worker", "Availability": "active"}
    first = to_paused_node(before, "a")
    assert first == {"Labels": {"zone": "a", PAUSED: "a"}, "Role": "worker", "Availability": "pause"}
    assert to_paused_node(first, "a") is None
    second = to_paused_node(first, "b")
    assert second is not None
    assert to_owner_node(second, "b") == first
    assert [to_owner_node(first, "a"), to_owner_node(second, "a", "b")] == [before, before]
    assert to_owner_node(first, "b") is None


@pytest.mark.parametrize("availability", ["pause", "drain"])
def test_a_node_stays_as_its_owner_wants_it(availability: str) -> None:
    node = {"Availability": availability}
    assert [to_paused_node(node, "a"), to_owner_node(node, "a")] == [None, None]
    drained = {"Labels": {PAUSED: "a"}, "Availability": "drain"}  # during a move
    assert to_owner_node(drained, "a") == {"Labels": {}, "Availability": "drain"}
