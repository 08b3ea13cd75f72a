"""Which data binds a replica to its node, which nodes its next task notes, and when that task waits for its node."""

from itertools import product

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.mount_sources import find_written_sources
from swarmlab.framework.store import EMPTY, apply
from swarmlab.scheduling.facts.data_nodes import (
    DATA_NODES,
    find_binding_data,
    find_data_nodes,
    find_lasting_data,
    read_shared_storage,
)
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.state import RebalancerState, state_changes
from swarmlab.testing import START, SchedulerHarness, a_node, a_service, a_spec, a_task
from tests.plugin.hook_builders import a_host

pytestmark = pytest.mark.quick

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
    assert find_lasting_data(spec, ["/mnt/shared"]) == {lasting} - {""}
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
    assert find_binding_data(service.spec, read_shared_storage(apply(EMPTY, changes.groups, START, 1).snapshot)) == data


def earlier(node, state=S.RUNNING, noted="", *, is_old=False, is_live=False, mount=ROWS):
    """Return a task of the slot. `noted` has a letter for each node of its label; `is_old`: it has an earlier spec."""
    return a_task(
        "t",
        DB,
        node=node,
        state=state,
        desired=S.RUNNING if is_live else S.SHUTDOWN,
        spec=a_spec(cpus=1 if is_old else 3, mounts=[mount]),
        annotations=api.Annotations(labels={DATA_NODES: ",".join(noted)}),
    )


@pytest.mark.parametrize(
    ("slot", "is_rollback", "nodes"),
    [
        ([], False, ""),
        ([earlier("a")], False, "a"),
        ([earlier("a"), earlier("b")], False, "b"),
        ([earlier("a", is_live=True), earlier("b")], False, "a"),
        ([earlier("a", is_live=True), earlier("b", is_live=True)], False, "b"),
        ([earlier("a"), earlier("b", mount=a_volume("other"))], False, "a"),
        ([earlier("a"), earlier("b", S.PREPARING)], False, "a"),
        ([earlier("b", S.STARTING, "a")], False, "ba"),
        ([earlier("b", S.FAILED, "ab")], False, "ba"),
        ([earlier("b", S.REJECTED, "a")], False, "a"),
        ([earlier("", S.SHUTDOWN, "a")], False, "a"),
        ([earlier("f", noted="edcba")], False, "fedcb"),
        # An update of a running task ends the list; one of a task that has failed does not.
        ([earlier("b", noted="a", is_old=True)], False, "b"),
        ([earlier("b", S.FAILED, "a", is_old=True)], False, "ba"),
        ([earlier("c", noted="ba", is_old=True)], True, "acb"),
        ([earlier("c", noted="ba")], True, "cba"),
        # The constraints refuse the nodes x and y.
        ([earlier("x", noted="yba", is_old=True)], False, "b"),
        ([earlier("x", noted="y", is_old=True)], False, "x"),
        ([earlier("x", noted="a")], False, "xa"),
        ([earlier("", S.PENDING, "ba", is_old=True)], False, "ba"),
    ],
)
def test_the_nodes_that_the_next_task_notes(slot, is_rollback, nodes):
    state = api.UpdateState.ROLLBACK_STARTED if is_rollback else api.UpdateState.UPDATING
    service = replace(DB, update_status=api.UpdateStatus(state=state))
    assert find_data_nodes(service, slot, (), lambda node: node in "abcdef") == tuple(nodes)


def returning(service=DB, nodes="home,other"):
    return a_task("new", service, annotations=api.Annotations(labels={DATA_NODES: nodes}))


def find_result(harness):
    """Return the node of the new task, or "waits"; and the node that an event names as left behind."""
    left = [record.fields["node"] for record in harness.records if record.name == "data-left-behind"]
    task = harness.task("new")
    return task.node_id or ("waits" if "which has its local data" in task.status.err else "pending"), left


@pytest.mark.parametrize("state", api.NodeState)
def test_a_replica_waits_exactly_if_time_alone_brings_its_node_back(state):
    """Another task may hold the room on that node, and may be stopping."""
    host = a_host()
    for availability, holder, is_allowed in product(api.Availability, (None, S.RUNNING, S.SHUTDOWN), (True, False)):
        service = a_service("db", cpus=3, mounts=[ROWS], constraints=[] if is_allowed else ["node.id!=home"])
        nodes = [a_node("another"), a_node("home", state=state, availability=availability)]
        held = [a_task("old", node="home", state=S.RUNNING, desired=holder, cpus=3)] if holder else []
        harness = SchedulerHarness([*nodes, service, *held, returning(service)], host=host)
        is_lost = state is api.NodeState.DOWN or availability is not api.Availability.ACTIVE
        if is_lost or holder is S.RUNNING or not is_allowed:
            wanted = "another", ["home"]
        else:
            wanted = "home" if state is api.NodeState.READY and holder is None else "waits", []
        assert find_result(harness) == wanted, (availability, holder, is_allowed)


@pytest.mark.parametrize(("state", "node"), [(api.NodeState.READY, "home"), (api.NodeState.DOWN, "another")])
def test_the_wait_ends_when_the_node_returns_or_is_down(state, node):
    harness = SchedulerHarness([a_node("another"), a_node("home", state=api.NodeState.DISCONNECTED), DB, returning()])
    harness.change(api.Node, "home", status=api.NodeStatus(state=state))
    assert harness.task("new").node_id == node


def test_a_replica_whose_node_is_gone_starts_elsewhere():
    assert find_result(SchedulerHarness([a_node("other"), DB, returning()])) == ("other", ["home"])


@pytest.mark.parametrize(("desired", "result"), [(S.SHUTDOWN, "waits"), (S.RUNNING, "another")])
def test_a_filter_may_change_its_result_only_while_a_task_stops(desired, result):
    old = a_task("old", node="home", state=S.RUNNING, desired=desired)
    host = a_host(filter=lambda node: node != "home")
    harness = SchedulerHarness([a_node("another"), a_node("home"), DB, old, returning()], host=host)
    assert find_result(harness)[0] == result


@pytest.mark.parametrize(("size", "quarter"), [("cpus", 1), ("memory", 2**30)])
@pytest.mark.parametrize("is_stopping", [False, True])
def test_an_older_task_does_not_take_the_room_of_one_that_returns(size, quarter, is_stopping):
    service = a_service("db", mounts=[ROWS], **{size: 3 * quarter})
    half = {size: 2 * quarter}
    old = [a_task("old", node="home", state=S.RUNNING, desired=S.SHUTDOWN, **half)] * is_stopping
    harness = SchedulerHarness([a_node("home"), service, *old, a_task("a", **half), returning(service)])
    assert (harness.task("a").node_id, find_result(harness)[0]) == ("", "waits" if is_stopping else "home")
