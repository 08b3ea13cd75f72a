"""The rows and the pending times that single commits give, also in orders that few runs have."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api import TaskState
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND
from swarmlab.framework.store import EMPTY, Committed, apply
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.meters.task_meter import SETTLED, TaskMeter, find_last_chance
from swarmlab.laboratory.experiment.meters.task_periods import TaskPeriods
from swarmlab.laboratory.experiment.period_tables import TASKS, parse_table, unpack_csv
from swarmlab.scheduling.facts.job_labels import NOT_PREEMPTED, STOPPED
from swarmlab.scheduling.facts.task_states import EXCLUDED
from swarmlab.scheduling.moves import MOVE_FROM

NODE = api.Node(id="n", status=api.NodeStatus(state=api.NodeState.READY), description=api.NodeDescription(hostname="n"))
SPEC = api.ServiceSpec(annotations=api.Annotations(name="web"), replicated=api.ReplicatedService(replicas=1))
WEB = api.Service(id="web", spec=SPEC, spec_version=1)
START = 1000 * api.SECOND


class Cluster:
    """Has a node and a service. Each commit takes a second."""

    def __init__(self, service=WEB):
        self.view, self.moves = EMPTY, 0
        self.events = SimpleNamespace(start=START, now=START)
        self.host = SimpleNamespace(hooks=SimpleNamespace(start_delays=()))
        self.periods, self.meter = TaskPeriods(self, None), TaskMeter(self, 0)
        self.commit(api.Create(NODE), api.Create(service))

    def commit(self, *actions):
        self.view, changes, refused = apply(self.view, [actions], self.events.now, self.view.version + 1)
        assert not refused
        for follower in self.periods, self.meter:
            follower.on_commit(Committed(self.view, changes))
        self.events.now += api.SECOND

    def create(self, name, labels=None, **fields):
        task = api.Task(
            id=name,
            service_id="web",
            service_annotations=SPEC.annotations,
            annotations=api.Annotations(labels=labels or {}),
            spec_version=1,
            slot=1,
            desired_state=TaskState.RUNNING,
            status=api.TaskStatus(state=TaskState.PENDING),
        )
        self.commit(api.Create(replace(task, **fields)))

    def update(self, name, **fields):
        self.commit(api.Update(replace(self.view.task(name), **fields)))

    def report(self, name, state):
        self.update(name, node_id="n", status=api.TaskStatus(state=state))

    def start(self, name, **fields):
        self.create(name, **fields)
        self.report(name, TaskState.RUNNING)

    def read(self, *columns, last_chance=None):
        """End the run, and return {task: its cells}."""
        table = self.periods.finish(last_chance or self.events.now)
        rows = parse_table("".join(unpack_csv(TASKS, table, ("w", "a", 0))).splitlines())
        return {row["task"]: tuple(row[column] for column in columns) for row in rows}

    def read_metric(self, name):
        return self.meter.read(self.view.tasks(), self.events.now, self.events.now)[name]


def test_all_times_count_from_the_start_of_the_run():
    cluster = Cluster()
    cluster.create("a")
    cluster.report("a", TaskState.ASSIGNED)
    cluster.report("a", TaskState.RUNNING)
    cluster.update("a", desired_state=TaskState.SHUTDOWN)
    cluster.report("a", TaskState.SHUTDOWN)
    times = [f"{name}_seconds" for name in ("arrival", "placed", "start", "end", "release", "pending")]
    assert cluster.read(*times) == {"a": (1, 2, 3, 4, 5, 1)}


@pytest.mark.parametrize(
    ("version", "spec", "cause"),
    [
        (1, api.TaskSpec(), "stopped"),
        (2, api.TaskSpec(), "stopped"),
        (2, api.TaskSpec(force_update=1), "updated"),
    ],
)
def test_only_another_task_spec_is_an_update(version, spec, cause):
    cluster = Cluster(replace(WEB, spec_version=version, spec=replace(SPEC, task=spec)))
    cluster.start("a")
    cluster.update("a", desired_state=TaskState.SHUTDOWN)
    assert cluster.read("end_cause") == {"a": (cause,)}


@pytest.mark.parametrize(("desired", "cause"), [(TaskState.RUNNING, "moved"), (TaskState.SHUTDOWN, "stopped")])
def test_an_abandoned_move_is_no_cause(desired, cause):
    cluster = Cluster()
    cluster.start("a")
    cluster.create("b", {MOVE_FROM: "a"}, desired_state=desired)
    cluster.update("a", desired_state=TaskState.SHUTDOWN)
    assert cluster.read("end_cause")["a"] == (cause,)


@pytest.mark.parametrize(("labels", "cause"), [({}, "preempted"), ({NOT_PREEMPTED: "true"}, "resized")])
def test_a_queue_stops_a_task_and_its_successor_fails(labels, cause):
    cluster, labels = Cluster(), {STOPPED: "for another job", **labels}
    cluster.start("a")
    cluster.update("a", desired_state=TaskState.SHUTDOWN, annotations=api.Annotations(labels=labels))
    cluster.start("b", labels=labels)
    cluster.report("b", TaskState.FAILED)
    assert cluster.read("end_cause") == {"a": (cause,), "b": ("failed",)}


def test_a_start_after_the_request_to_stop_does_not_count():
    cluster = Cluster()
    cluster.create("a")
    cluster.report("a", TaskState.ASSIGNED)
    cluster.update("a", desired_state=TaskState.SHUTDOWN)
    cluster.report("a", TaskState.RUNNING)
    assert cluster.read("start_seconds", "end_seconds") == {"a": (None, 3)}


def test_a_lost_node_ends_no_task_that_waits_for_it():
    cluster = Cluster()
    cluster.start("placed")
    cluster.create("waiting", slot=2, node_id="n")
    cluster.commit(api.Update(replace(cluster.view.node("n"), status=api.NodeStatus(state=api.NodeState.DOWN))))
    assert cluster.read("end_cause") == {"placed": ("node_lost",), "waiting": ("run_ended",)}


def test_a_power_loss_explains_no_failure_of_a_task_that_starts_later():
    cluster = Cluster()
    cluster.start("placed")
    cluster.create("waiting", slot=2, node_id="n")
    cluster.periods.on_power_loss("n")
    cluster.report("waiting", TaskState.RUNNING)
    for name in "placed", "waiting":
        cluster.report(name, TaskState.FAILED)
    assert cluster.read("end_cause") == {"placed": ("node_lost",), "waiting": ("failed",)}


def test_a_replica_that_is_bound_to_a_node_keeps_its_slot():
    annotations = api.Annotations(name="web", labels={NODE_BOUND: "true"})
    cluster = Cluster(replace(WEB, spec=replace(SPEC, annotations=annotations)))
    cluster.create("a")
    cluster.create("b", slot=2)
    assert cluster.read("mode", "slot", "predecessor") == {"a": ("global", 1, None), "b": ("global", 2, None)}


def test_tasks_with_one_name_have_their_own_mode_and_size():
    cluster = Cluster()
    large = api.TaskSpec(resources=api.ResourceRequirements(reservations=api.Resources(nano_cpus=2 * 10**9)))
    cluster.create("a")
    cluster.create("b", service_id="", slot=0)
    cluster.create("c", service_id="", slot=0, spec=large)
    assert cluster.read("mode", "cpus") == {"a": ("replicated", 0), "b": ("standalone", 0), "c": ("standalone", 2)}


def test_tasks_share_their_cells_only_if_their_services_have_equal_labels():
    periods = Cluster().periods
    tasks = [api.Task(service_annotations=api.Annotations(labels={"team": team})) for team in "aab"]
    first, equal, other = (periods.begin(task, START).properties for task in tasks)
    assert first is equal
    assert other.cells["label.team"] == "b"


def test_the_cells_of_a_task_outlast_those_of_another_service():
    periods = Cluster().periods
    tasks = [api.Task(service_annotations=api.Annotations(name=name)) for name in "aba"]
    first, _, again = (periods.begin(task, START).properties for task in tasks)
    assert first is again


def test_updates_of_a_service_and_a_node_neither_end_a_task_nor_free_its_slot():
    cluster = Cluster()
    cluster.start("a")
    cluster.commit(api.Update(cluster.view.service("web")), api.Update(cluster.view.node("n")))
    cluster.report("a", TaskState.FAILED)
    cluster.create("b")
    assert cluster.read("predecessor", "end_cause") == {"a": (None, "failed"), "b": ("a", "run_ended")}


@pytest.mark.parametrize(("code", "arrival"), [(EXCLUDED, 2), ("other", 1)])
def test_a_task_that_stands_by_arrives_with_its_placement(code, arrival):
    cluster = Cluster()
    cluster.create("a", status=api.TaskStatus(state=TaskState.PENDING, cause=api.PendingCause(code)))
    cluster.report("a", TaskState.RUNNING)
    assert cluster.read("arrival_seconds") == {"a": (arrival,)}


def test_placements_of_the_warmup_do_not_count():
    cluster = Cluster()
    cluster.start("a")
    cluster.meter.end_warmup()
    cluster.start("b", slot=2)
    assert cluster.read_metric("placed") == 1


@pytest.mark.parametrize(("averages", "wanted"), [(3, 5), (7, 7)])
def test_the_last_chance_is_before_the_time_in_which_the_cluster_settles(averages, wanted):
    assert find_last_chance(SimpleNamespace(ends={Period.AVERAGES: averages, Period.STARTS: 5 + SETTLED})) == wanted


def test_a_task_names_a_predecessor_that_has_ended_unless_its_job_has_grown():
    cluster = Cluster()
    cluster.start("t7.1", service_id="", slot=0)
    cluster.report("t7.1", TaskState.FAILED)
    for name in "t7.2", "t7x1.2":
        cluster.create(name, service_id="", slot=0)
    assert cluster.read("predecessor") == {"t7.1": ("t7",), "t7.2": ("t7.1",), "t7x1.2": (None,)}


def test_a_task_that_arrives_after_the_last_chance_has_no_pending_time():
    cluster = Cluster()
    for slot, name in enumerate("abc", 1):
        cluster.create(name, slot=slot)
    assert cluster.read("pending_seconds", last_chance=START + 2 * api.SECOND) == {"a": (1,), "b": (0,), "c": (None,)}


def test_a_label_that_ends_like_a_time_stays_text():
    cluster = Cluster()
    cluster.create("a", {"limit_seconds": "none"})
    assert cluster.read("label.limit_seconds") == {"a": ("none",)}


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize(
    ("fields", "wait"),
    [
        ({}, 1),
        ({"labels": {MOVE_FROM: "other"}}, 0),
        ({"status": api.TaskStatus(state=TaskState.PENDING, cause=api.PendingCause(EXCLUDED))}, 0),
    ],
    ids=["replica", "move", "excluded"],
)
def test_a_removed_task_has_waited_only_if_a_replica_was_missing(fields, wait, is_deleted):
    cluster = Cluster()
    cluster.create("a", **fields)
    if is_deleted:
        cluster.commit(api.Delete(api.Task, "a"))
    else:
        cluster.update("a", desired_state=TaskState.SHUTDOWN)
        cluster.update("a", desired_state=TaskState.REMOVE)
    assert (cluster.read_metric("pending_seconds_p99"), cluster.meter.waiting) == (wait, 0)
