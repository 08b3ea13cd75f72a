"""Which data binds a replica to its node, what the cluster remembers, and when a task waits for its node."""

from itertools import product

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.mount_sources import find_written_sources
from swarmlab.framework.store import EMPTY, apply
from swarmlab.scheduling.facts.data_nodes import (
    RETURN_TO_DATA,
    find_binding_data,
    find_lasting_data,
    read_shared_storage,
)
from swarmlab.scheduling.facts.replica_data import DATA_EXTENSION, DATA_KIND, GIVEN_UP, ReplicaData
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.state import RebalancerState, state_changes
from swarmlab.testing import START, SchedulerHarness, a_node, a_service, a_spec, a_task
from tests.plugin.hook_builders import a_host

S = api.TaskState


def a_volume(source, driver="", *, readonly=False, **options):
    config = api.VolumeOptions(driver_config=api.Driver(driver, options)) if driver or options else None
    return api.Mount(type=api.MountType.VOLUME, source=source, target="/data", readonly=readonly, volume_options=config)


ROWS = a_volume("rows")
DB = a_service("db", cpus=3, mounts=[ROWS])


@pytest.mark.parametrize(
    ("mount", "lasting", "written"),
    [
        (ROWS, "rows", "rows"),
        (a_volume("rows", readonly=True), "", ""),
        (a_volume(""), "", ""),
        (a_volume("r{{.Task.Slot}}"), "r{{.Task.Slot}}", "r{{.Task.Slot}}"),
        (a_volume("r{{.Node.ID}}"), "r{{.Node.ID}}", "r{{.Node.ID}}"),
        (a_volume("r{{.Task.ID}}"), "", "r{{.Task.ID}}"),
        (a_volume("r{{ .Task.Name }}"), "", "r{{ .Task.Name }}"),
        (api.Mount(source="/srv/{{.Task.ID}}"), "", "/srv/{{.Task.ID}}"),
        (a_volume("rows", type="nfs", o="addr=10.0.0.1", device=":/rows"), "", "rows"),
        (a_volume("rows", type="nfs", o="addr=127.0.0.1", device=":/rows"), "rows", "rows"),
        (a_volume("rows", "rexray/ebs"), "", "rows"),
        (a_volume("rows", o="bind", device="/srv/rows/"), "/srv/rows", "/srv/rows"),
        (a_volume("rows", o="rw,rbind", device="/srv/rows"), "/srv/rows", "/srv/rows"),
        (api.Mount(source="/srv/x/../rows/"), "/srv/rows", "/srv/rows"),
        (api.Mount(source="/mnt/shared/rows"), "", "/mnt/shared/rows"),
        (api.Mount(source="/mnt/shared2"), "/mnt/shared2", "/mnt/shared2"),
        (api.Mount(source="/etc/localtime"), "", ""),
        (api.Mount(source="/var/run/docker.sock"), "", ""),
        (api.Mount(type=api.MountType.TMPFS, target="/data"), "", ""),
    ],
)
def test_the_data_that_a_mount_leaves_on_its_node_and_that_it_writes(mount, lasting, written):
    spec = a_spec(mounts=[mount])
    assert find_lasting_data(spec, ["/mnt/shared"]).keys() == {lasting} - {""}
    assert find_written_sources(spec) == {written} - {""}


@pytest.mark.parametrize(
    ("fields", "setting", "data"),
    [
        ({}, "", {"rows", "logs", "keys"}),
        ({"mode": "global"}, "", set()),
        ({"labels": {"swarmlab.return-to-data": "false"}}, "", set()),
        ({"labels": {"swarmlab.return-to-data": "true"}}, "logs, keys", {"rows"}),
        ({"labels": {"swarmlab.rebalance.shared": "rows"}}, "logs", {"keys"}),
    ],
)
def test_labels_and_the_setting_say_which_data_binds(fields, setting, data):
    service = a_service("db", mounts=map(a_volume, ("rows", "logs", "keys")), **fields)
    changes = state_changes(EMPTY, lambda _: RebalancerState(settings=RebalancerSettings(shared=setting)))
    assert (
        find_binding_data(service.spec, read_shared_storage(apply(EMPTY, changes.groups, START, 1).snapshot)).keys()
        == data
    )


def earlier(node, state=S.RUNNING, noted="", *, is_live=False, mount=ROWS, **labels):
    """Return a task of the slot. `noted` has a letter for each node of the label that swarmlab 0.6.0 wrote."""
    return a_task(
        "t",
        DB,
        node=node,
        state=state,
        desired=S.RUNNING if is_live else S.SHUTDOWN,
        spec=a_spec(mounts=[mount]),
        annotations=api.Annotations(labels={"swarmlab.data-nodes": ",".join(noted), **labels}),
    )


def by_age(slot):
    return [replace(task, meta=api.Meta(created_at=10 * age)) for age, task in enumerate(slot, 1)]


@pytest.mark.parametrize(
    ("slot", "nodes"),
    [
        ([], ""),
        ([earlier("a")], "a"),
        ([earlier("a"), earlier("b", S.STARTING)], "ba"),
        ([earlier("a", S.STARTING, is_live=True)], ""),
        ([earlier("a", S.COMPLETE)], "a"),
        ([replace(earlier("a"), status=api.TaskStatus(state=S.FAILED, cause=api.PendingCause("start-refused")))], ""),
        ([replace(earlier("a"), status=api.TaskStatus(state=S.FAILED, err="starting container failed: no port"))], ""),
        ([earlier("a"), earlier("b", mount=a_volume("other"))], "a"),
        *(([earlier("a"), earlier("b", state)], "a") for state in (S.PREPARING, S.READY, S.REJECTED, S.SHUTDOWN)),
        ([earlier("a"), earlier("b", S.FAILED, **{MOVE_FROM: "t"})], "a"),
        ([earlier("a"), earlier("b", **{MOVE_FROM: "t"})], "b"),
        ([earlier("b", S.FAILED, "ab")], "ba"),
        ([earlier("", S.PENDING, "ba")], "ba"),
        ([earlier("f", noted="edcba")], "fedcb"),
    ],
)
def test_the_nodes_that_the_tasks_of_a_slot_show(slot, nodes):
    record = ReplicaData("db", 1).with_tasks(by_age(slot))
    assert record.nodes.get("rows", ()) == tuple(nodes)
    assert record.with_tasks(by_age(slot)[:1]) == record, "a task that a lost node has left behind changes nothing"


def test_a_choice_overrules_the_tasks_so_far_and_a_task_that_runs_on_takes_back_what_was_given_up():
    slot = by_age([earlier("a"), earlier("b", is_live=True)])
    record = ReplicaData("db", 1).with_tasks(slot)
    assert record.with_choice(["rows"], "a", slot).with_tasks(slot).nodes == {"rows": ("a",)}
    assert record.with_choice(["rows"], GIVEN_UP, slot).with_tasks(slot).nodes == {"rows": ("b",)}


def returning(service=DB):
    """Return a pending task, and what the cluster remembers of its data."""
    record = ReplicaData("db", 1, dict.fromkeys(find_lasting_data(service.spec.task), ("home", "other")), START + 1)
    stored = api.Resource(id="data", annotations=api.Annotations("db.1"), kind=DATA_KIND, payload=record.to_payload())
    return DATA_EXTENSION, stored, a_task("new", service)


def find_result(harness):
    """Return the node of the new task, or "waits"; and the node that an event names as left behind."""
    left = [record.fields["node"] for record in harness.records if record.name == "data-left-behind"]
    task = harness.task("new")
    return task.node_id or ("waits" if task.status.err.startswith("it waits for its") else "pending"), left


@pytest.mark.parametrize("state", api.NodeState)
@pytest.mark.parametrize(
    ("mount", "label", "leaves"),
    [
        (ROWS, "", "never"),
        (ROWS, "0s", "unless time helps"),
        (api.Mount(source="/srv/rows"), "", "if the node is away or excluded"),
        (api.Mount(source="/srv/rows"), "true", "never"),
        (a_volume("rows", o="bind", device="/srv/rows"), "", "if the node is away or excluded"),
    ],
)
def test_when_a_replica_leaves_its_data(state, mount, label, leaves):
    """Another task may hold the room on that node, and may be stopping."""
    host, labels = a_host(), {RETURN_TO_DATA: label} if label else {}
    for availability, holder, is_allowed in product(api.Availability, (None, S.RUNNING, S.SHUTDOWN), (True, False)):
        constraints = [] if is_allowed else ["node.id!=home"]
        service = a_service("db", cpus=3, mounts=[mount], constraints=constraints, labels=labels)
        nodes = [a_node("another"), a_node("home", state=state, availability=availability)]
        held = [a_task("old", node="home", state=S.RUNNING, desired=holder, cpus=3)] if holder else []
        harness = SchedulerHarness([*nodes, service, *held, *returning(service)], host=host)
        is_away = state is api.NodeState.DOWN or availability is api.Availability.DRAIN
        is_refused = is_away or availability is api.Availability.PAUSE or holder is S.RUNNING or not is_allowed
        if {
            "never": False,
            "if the node is away or excluded": is_away or not is_allowed,
            "unless time helps": is_refused,
        }[leaves]:
            wanted = "another", ["home"]
        else:
            wanted = "home" if state is api.NodeState.READY and holder is None and not is_refused else "waits", []
        assert find_result(harness) == wanted, (availability, holder, is_allowed)


def test_the_wait_ends_when_the_node_returns():
    harness = SchedulerHarness([a_node("another"), a_node("home", state=api.NodeState.DOWN), DB, *returning()])
    assert harness.task("new").status.err == "it waits for its volume rows on host-home, which is down"
    harness.change(api.Node, "home", status=api.NodeStatus(state=api.NodeState.READY))
    assert harness.task("new").node_id == "home"


def test_a_limited_wait_ends_by_itself():
    service = a_service("db", mounts=[ROWS], labels={RETURN_TO_DATA: "10m"})
    harness = SchedulerHarness(
        [a_node("another"), a_node("home", state=api.NodeState.DOWN), service, *returning(service)]
    )
    harness.events.run_until(START + 9 * api.MINUTE)
    assert harness.task("new").status.err.endswith("which is down, for at most 10m")
    harness.events.run_until(START + 11 * api.MINUTE)
    assert find_result(harness) == ("another", ["home"])


def test_a_replica_whose_node_is_gone_starts_elsewhere():
    assert find_result(SchedulerHarness([a_node("other"), DB, *returning()])) == ("other", ["home"])


@pytest.mark.parametrize(("size", "quarter"), [("cpus", 1), ("memory", 2**30)])
@pytest.mark.parametrize("is_stopping", [False, True])
def test_an_older_task_does_not_take_the_room_of_one_that_returns(size, quarter, is_stopping):
    service = a_service("db", mounts=[ROWS], **{size: 3 * quarter})
    half = {size: 2 * quarter}
    old = [a_task("old", node="home", state=S.RUNNING, desired=S.SHUTDOWN, **half)] * is_stopping
    harness = SchedulerHarness([a_node("home"), service, *old, a_task("a", **half), *returning(service)])
    assert (harness.task("a").node_id, find_result(harness)[0]) == ("", "waits" if is_stopping else "home")


def test_a_volume_decides_before_a_directory():
    record = ReplicaData("db", 1, {"/srv/a": ("n1",), "rows": ("n2",), "/srv/b": ("n1",)})
    assert record.find_home({"/srv/a": False, "rows": True, "/srv/b": False}).node == "n2"


@pytest.mark.parametrize("minutes", [(1, 5), (5, 1)])
def test_each_limited_wait_ends_at_its_own_time(minutes):
    harness = SchedulerHarness([a_node("n1", state=api.NodeState.DOWN), a_node("n2")])
    for wait in minutes:
        service = a_service(f"db{wait}", mounts=[a_volume(f"rows{wait}")], labels={RETURN_TO_DATA: f"{wait}m"})
        harness.create(service, a_task(f"old{wait}", service, node="n1", state=S.FAILED, desired=S.SHUTDOWN))
        harness.pass_time(1)
        harness.create(a_task(f"new{wait}", service))
    harness.pass_time(api.seconds(61))
    assert [*harness.pending()] == ["new5"]
