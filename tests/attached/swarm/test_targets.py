"""Where a moved task ends up in a stock swarm, and what happens if it fails there later."""

import pytest
from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel

from swarmlab import api
from swarmlab.attached.swarm.spec_edits import EVICT, find_label, to_owner_spec
from swarmlab.cli.diagnosis.docker_remedies import find_update_notes
from swarmlab.scheduling.facts.mounts import find_local_volumes


def _reasons(attached: AttachedHarness) -> str:
    return "\n".join(each.reason for each in attached.core.rebalance_plan(api.RebalanceOrder()).kept)


def test_a_closed_node_gets_no_task_although_docker_would_prefer_it() -> None:
    """It has a task of the service, so no constraint can exclude it. The way out of the plan works."""
    swarm = SwarmKitModel("a", "b", "closed")
    swarm.node_specs["closed"]["Labels"]["swarmlab.rebalance"] = "never"
    swarm.create("site", 8, 0, 2)
    swarm.create("other", 0, 3, 0, Placement={"Constraints": ["node.id==b"]})
    attached = AttachedHarness(swarm, {"mode": "auto", "drift": "10s"})
    attached.run(60)
    assert swarm.spread("site") == (6, 2, 2)
    assert "'docker node update --availability pause closed'" in _reasons(attached)
    swarm.write_node("closed", {**swarm.node_specs["closed"], "Availability": "pause"})
    attached.run(3)
    attached.core.rebalance_apply(api.RebalanceOrder())
    attached.run(60)
    assert swarm.spread("site") == (4, 4, 2)


def test_a_node_that_has_just_returned_gets_no_task_either() -> None:
    swarm = SwarmKitModel("a", "b", "c")
    swarm.create("other", 0, 3, 0, Placement={"Constraints": ["node.id==b"]})
    swarm.down.add("c")
    attached = AttachedHarness(swarm, {"mode": "auto", "return-wait": "5m", "drift": "10s"})
    swarm.down.clear()
    swarm.create("site", 7, 1, 1)
    attached.run(120)
    assert swarm.spread("site")[2] == 1


@pytest.mark.parametrize("seed", [*range(1), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 3))])
@pytest.mark.parametrize("replicas", [2, 4])
@pytest.mark.parametrize("policy", [{"Condition": "on-failure", "MaxAttempts": 2}, {"Condition": "any"}])
def test_replicas_come_back_after_a_late_crash(policy: dict[str, object], replicas: int, seed: int) -> None:
    swarm = SwarmKitModel("a", "b", seed=seed)
    swarm.images["late"] = ImageModel(dies_on={"b": 40})
    container = {"Image": "late", "Healthcheck": {"Test": ["CMD", "true"]}}
    swarm.create("shop", replicas, 0, ContainerSpec=container, RestartPolicy={**policy, "Delay": 9 * api.SECOND})
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(30)
    assert swarm.spread("shop") == (replicas // 2,) * 2
    attached.run(200)
    status = attached.core.rebalance_status()
    assert (swarm.spread("shop"), status.halted) == ((replicas, 0), "")
    assert [(each.target, "within the cool-down" in each.why) for each in status.failures] == [("b", True)]
    assert (status.plans[0].state, status.plans[0].failed) == ("stopped", replicas // 2)


_CHECKED = {"Image": "v2", "Healthcheck": {"Test": ["CMD", "true"]}}
_ON_FAILURE = {"Condition": "on-failure"}


def _exit_with_0(swarm: SwarmKitModel, task: Json) -> None:
    swarm.crash(task)
    task["Status"] = {"State": "complete"}


@pytest.mark.parametrize("seconds", [0, 3, 30], ids=["at once", "monitor", "cool-down"])
@pytest.mark.parametrize(
    ("policy", "is_server"),
    [
        (_ON_FAILURE, True),
        (_ON_FAILURE, False),
        ({"Condition": "none"}, False),
        ({"Condition": "any", "Delay": api.HOUR}, False),
    ],
)
def test_a_server_comes_back_after_an_exit_with_code_0_and_a_job_does_not(
    policy: Json, is_server: bool, seconds: int
) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("shop", 2, 0, ContainerSpec=_CHECKED, RestartPolicy=policy)
    labels = {} if is_server else {"swarmlab.rebalance.allow": "jobs"}
    swarm.services["shop"]["Spec"]["Labels"] |= {**labels, "swarmlab.rebalance.order": "stop-first"}
    attached = AttachedHarness(swarm, {"mode": "auto"})
    while not swarm.spread("shop")[1]:
        assert swarm.step() or attached.act() or swarm.pass_time(attached.next_time)
    attached.run(seconds)
    _exit_with_0(swarm, *swarm.read_on("b")[1])
    attached.run(60)
    assert (swarm.spread("shop"), len(attached.core.rebalance_status().failures)) == ((1 + is_server, 0), is_server)


@pytest.mark.parametrize("seed", range(3))
def test_a_job_that_has_succeeded_does_not_return_with_one_that_fails(seed: int) -> None:
    swarm = SwarmKitModel("a", "b", seed=seed)
    swarm.create("batch", 4, 0, RestartPolicy=_ON_FAILURE)
    swarm.services["batch"]["Spec"]["Labels"]["swarmlab.rebalance.allow"] = "jobs"
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(40)
    good, bad = swarm.read_on("b")[1]
    _exit_with_0(swarm, good)
    attached.run(5)
    swarm.crash(bad)
    attached.run(60)
    assert {task["Slot"] for task in swarm.live("batch")} == {1, 2, 3, 4} - {good["Slot"]}


@pytest.mark.parametrize("opened", ["a", "c"])
def test_a_replica_whose_source_is_paused_comes_back_once_a_node_takes_it(opened: str) -> None:
    swarm = SwarmKitModel("a", "b", "c")
    swarm.images["late"] = ImageModel(dies_on={"b": 20})
    swarm.create("shop", 2, 0, 0, ContainerSpec={"Image": "late"}, RestartPolicy={"Condition": "any", "MaxAttempts": 1})
    attached = AttachedHarness(swarm, {"mode": "auto"})
    for node, availability, seconds in (("c", "pause", 15), ("a", "pause", 60), (opened, "active", 30)):
        swarm.write_node(node, {**swarm.node_specs[node], "Availability": availability})
        attached.refresh()
        attached.run(seconds)
    assert swarm.spread("shop") == ((2, 0, 0) if opened == "a" else (1, 0, 1))


@pytest.mark.parametrize("seed", range(3))
def test_a_replica_that_is_given_up_returns_to_no_closed_node(seed: int) -> None:
    swarm = SwarmKitModel("a", "b", "closed", seed=seed)
    swarm.node_specs["closed"]["Labels"]["swarmlab.rebalance"] = "never"
    swarm.create("site", 1, 3, 0, RestartPolicy={"Condition": "any", "MaxAttempts": 1, "Delay": api.SECOND})
    service, spec = swarm.services["site"], swarm.services["site"]["Spec"]
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(20)
    moved = max(swarm.live("site"), key=lambda task: task["CreatedAt"])
    swarm.crash(moved)
    moved["DesiredState"] = "shutdown"
    attached.run(30)
    assert (swarm.spread("site"), len(swarm.stops)) == ((1, 3, 0), 1)
    assert (service["Spec"], service["PreviousSpec"], service["UpdateStatus"]) == (spec, spec, None)


@pytest.mark.parametrize("seed", range(4))
def test_a_move_that_an_election_has_undone_is_planned_again(seed: int) -> None:
    swarm = SwarmKitModel("a", "b", seed=seed)
    swarm.images["v2"] = ImageModel(start=6)
    swarm.create("site", 3, 0)
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(4)
    swarm.change_leader()
    attached.run(30)
    assert swarm.spread("site") == (2, 1)


def test_no_service_is_taken_down_while_a_failed_move_keeps_another_down() -> None:
    swarm = SwarmKitModel("a", "b", "c")
    names = [f"member{number}" for number in range(6)]
    for name in names:
        swarm.images[name] = ImageModel(start=20, missing_on=("b",))
        swarm.create(name, 1, 0, 0, ContainerSpec={"Image": name})
    attached = AttachedHarness(swarm, {"mode": "auto", "allow": "one-replica"})
    down = set()
    for _ in range(120):
        attached.run(1)
        down.add(sum(not any(swarm.spread(name)) for name in names))
    assert (down, bool(attached.core.rebalance_status().failures)) == ({0, 1}, True)
    assert any(swarm.spread(name)[2] for name in names)


@pytest.mark.parametrize("driver", ["macvlan", "ipvlan", "host"])
def test_a_task_on_a_network_of_its_node_stays(driver: str) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("resolver", 2, 0)
    for task in swarm.tasks.values():
        network = {"ID": "n", "Spec": {"Name": "lan"}, "DriverState": {"Name": driver}}
        task["NetworksAttachments"] = [{"Network": network}]
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(20)
    assert (swarm.spread("resolver"), f"on the {driver} network lan" in _reasons(attached)) == ((2, 0), True)


def test_a_volume_of_a_plugin_that_is_named_after_the_task_is_local_data() -> None:
    swarm = SwarmKitModel("a", "b")
    options = {"DriverConfig": {"Name": "glusterfs"}}
    mount = {"Type": "volume", "Source": "of-{{ .Task.Name }}", "Target": "/data", "VolumeOptions": options}
    swarm.create("queue", 2, 0, ContainerSpec={"Image": "v2", "Mounts": [mount]})
    task, _ = AttachedHarness(swarm, {"mode": "plan"}).core.view.tasks()
    assert find_local_volumes(task) == (("volume named after {{ .Task.Name }}", "", "/data"),)


def test_a_crash_of_a_later_version_fails_no_move() -> None:
    """A write would also cost the owner the rollback."""
    swarm = SwarmKitModel("a", "b")
    swarm.images["late"] = ImageModel(dies_on={"b": 40})
    swarm.create("shop", 2, 0)
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(30)
    swarm.edit("shop", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image="late"))
    attached.run(100)
    assert attached.core.rebalance_status().failures == ()
    assert swarm.services["shop"]["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "v2"


def test_the_plan_names_a_variable_that_may_lead_to_other_shared_data() -> None:
    swarm, mount = SwarmKitModel("a", "b"), {"Type": "bind", "Source": "/nas", "Target": "/d"}
    swarm.create("shop", 2, 0, ContainerSpec={"Image": "v2", "Env": ["DATA=/d/{{.Node.Hostname}}"], "Mounts": [mount]})
    plan = AttachedHarness(swarm, {"mode": "plan", "shared": "/nas"}).core.rebalance_plan(api.RebalanceOrder())
    assert "{{.Node.Hostname}} changes with the move" in str(plan)


def test_a_single_replica_that_stops_slowly_is_told_both_obstacles() -> None:
    swarm = SwarmKitModel("a", "b")
    for name in ("mail", "wiki"):
        swarm.create(name, 1, 0, ContainerSpec={"Image": "v2", "StopGracePeriod": 90 * api.SECOND})
    reasons = _reasons(AttachedHarness(swarm, {"mode": "plan"}))
    assert ("grace period" in reasons, "also needs --allow one-replica" in reasons) == (True, True)


@pytest.mark.parametrize("volumes", ["db www", "www db"])
def test_a_way_out_warns_of_an_update_that_would_sort_the_mounts(volumes: str) -> None:
    swarm = SwarmKitModel("a", "b")
    mounts = [{"Type": "volume", "Source": name, "Target": f"/{name}"} for name in volumes.split()]
    swarm.create("shop", 2, 0, ContainerSpec={"Image": "v2", "Mounts": mounts})
    core = AttachedHarness(swarm, {"mode": "plan"}).core
    status = api.LabStatus(cluster_id="", strategy="", version=0, attached="unix:///docker.sock")
    advice = find_update_notes("'docker service update shop'", status, list(core.view.services()))
    assert find_update_notes("shop runs", status, list(core.view.services())) == []
    assert find_update_notes("shop", status, list(core.view.services()), changes_spec=True) == advice
    for notes in (core.rebalance_plan(api.RebalanceOrder()).notes, advice):
        assert ("restart all tasks: shop" in str(notes)) == (volumes == "www db")


@pytest.mark.parametrize("seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
@pytest.mark.parametrize("is_killed", [False, True])
def test_moves_go_on_after_a_new_leader_has_begun_a_second_one(is_killed: bool, seed: int) -> None:
    swarm, attached = _begin_move("start-first", seed)
    _run_unattached(swarm, 30)
    swarm.change_leader()
    _run_unattached(swarm, 30)
    assert sorted(task["NodeID"] for task in swarm.live("site")) == ["", "a", "a", "a", "b"]
    if is_killed:
        attached = AttachedHarness(swarm, {"mode": "auto"}, attached.state)
    attached.run(60)
    assert (swarm.spread("site"), attached.fields_of("move-failed")) == ((2, 2), [])


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 12))])
def test_a_second_move_of_a_new_leader_restarts_no_task_on_the_source(seed: int) -> None:
    swarm, attached = _begin_move("start-first", seed)
    swarm.images["v2"] = ImageModel(start=4)
    _run_unattached(swarm, 1)
    swarm.change_leader()
    _run_unattached(swarm, 1)
    on_source = {task["ID"] for task in swarm.read_on("a")[1]}
    attached.run(0.1)
    swarm.change_node("b")  # It has found the new leader.
    attached.run(60)
    assert {task["ID"] for task in swarm.read_on("a")[1]} == on_source
    assert bool(attached.core.rebalance_status().halted) == (swarm.fewest["site"] < 4)


def test_a_deployment_that_stops_all_tasks_during_a_move_halts_nothing() -> None:
    def deploy(spec: Json) -> None:
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "v3"
        spec["UpdateConfig"] = {"Parallelism": 0, "Order": "stop-first"}

    swarm, attached = _begin_move("start-first")
    swarm.images["v2"] = ImageModel(start=30)
    attached.run(3)
    swarm.edit("site", deploy)
    attached.run(70)
    assert (swarm.fewest["site"], attached.core.rebalance_status().halted) == (0, "")


@pytest.mark.parametrize("seed", range(24))
def test_two_elections_in_a_move_halt_if_they_cost_a_replica(seed: int) -> None:
    swarm, attached = _begin_move("start-first", seed)
    swarm.images["v2"] = ImageModel(start=30)
    for _ in range(2):
        _run_unattached(swarm, 1)
        swarm.change_leader()
        _run_unattached(swarm, 1)
        attached.run(2)
    attached.run(60)
    assert bool(attached.core.rebalance_status().halted) == (swarm.fewest["site"] < 4)


@pytest.mark.parametrize("seed", [*range(1), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 3))])
@pytest.mark.parametrize(("before", "after"), [(2, 3), (30, 3), (30, 30)])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_second_task_that_a_new_leader_stops_halts_the_moves(is_killed, before, after, seed) -> None:
    swarm, attached = _begin_move("stop-first", seed)
    _run_unattached(swarm, before)
    staying = {task["ID"] for task in swarm.live("site")}
    swarm.change_leader()
    _run_unattached(swarm, after)
    [second] = staying - {task["ID"] for task in swarm.live("site")}
    if is_killed:
        attached = AttachedHarness(swarm, {"mode": "auto"}, attached.state)
    attached.run(60)
    assert "stopped a task of site on a" in attached.core.rebalance_status().halted
    assert [each["task"] for each in attached.fields_of("task-replaced")] == [second]
    assert (sum(swarm.spread("site")), swarm.marked) == (4, {})


@pytest.mark.parametrize("seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
@pytest.mark.parametrize("away", [5, 20, 40, 90])
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_the_second_replica_of_a_new_leader_returns_if_it_crashes(order: str, away: int, seed: int) -> None:
    policy = {"Condition": "any", "MaxAttempts": 1, "Delay": api.SECOND}
    swarm, attached = _begin_move(order, seed, replicas=3, RestartPolicy=policy)
    swarm.images["v2"] = ImageModel(start=5, dies_on={"b": 7})
    first = {task["ID"] for task in swarm.live("site")}
    _run_unattached(swarm, 1)
    swarm.change_leader()
    _run_unattached(swarm, away)
    for slot in (1, 2, 3):  # With this policy, Docker keeps two tasks of a slot.
        history = sorted((task["CreatedAt"], task["ID"]) for task in swarm.tasks_of("site") if task["Slot"] == slot)
        for _, key in history[:-2]:
            if swarm.tasks[key]["Status"]["State"] in ("failed", "shutdown"):
                del swarm.tasks[key]
    attached.run(120)
    assert swarm.spread("site") == (3, 0)
    reported = {each["task"] for name in ("move-begun", "task-replaced") for each in attached.fields_of(name)}
    assert first - {task["ID"] for task in swarm.live("site")} <= reported


@pytest.mark.parametrize("seconds", [0, 0.5, 3])
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_the_loss_of_the_source_halts_nothing(order: str, seconds: float) -> None:
    swarm, attached = _begin_move(order)
    swarm.images["v2"] = ImageModel(start=5, stop=10)
    attached.run(seconds)
    swarm.cut_power("a")
    attached.run(90)
    assert (swarm.spread("site"), attached.core.rebalance_status().halted) == ((0, 4), "")


def test_a_broken_update_before_the_first_reading_is_no_failure_of_the_target() -> None:
    swarm, attached = _begin_move("stop-first", replicas=1)
    swarm.images["broken"] = ImageModel(missing_on=("a", "b"))
    swarm.edit("site", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image="broken"))
    attached.run(90)
    [failed] = attached.fields_of("move-failed")
    assert ("updated meanwhile" in failed["why"], attached.core.rebalance_status().failures) == (True, ())


def _move_to_fatal_node(seed: int) -> tuple[SwarmKitModel, AttachedHarness]:
    swarm = SwarmKitModel("a", "b", seed=seed)
    swarm.images["v2"] = ImageModel(start=5, dies_on={"b": 20})
    policy = {"Condition": "any", "MaxAttempts": 1, "Delay": api.SECOND}
    swarm.create(
        "site", 3, 0, ContainerSpec={"Image": "v2", "Healthcheck": {"Test": ["CMD", "true"]}}, RestartPolicy=policy
    )
    swarm.services["site"]["Spec"]["UpdateConfig"] = {"Parallelism": 1, "Order": "start-first"}
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(22)
    return swarm, attached


@pytest.mark.parametrize("seed", [*range(1), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 4))])
@pytest.mark.parametrize("seconds", [0, 0.3, 0.8, 5])
def test_a_login_that_is_renewed_around_a_return_stops_no_healthy_task(seconds: int, seed: int) -> None:
    swarm, attached = _move_to_fatal_node(seed)
    _run_unattached(swarm, 60)
    healthy = swarm.live("site")
    attached.run(seconds)
    swarm.log_in("site", "new")
    attached.run(15)
    _run_unattached(swarm, 60)
    attached.run(40)
    assert [task["DesiredState"] for task in healthy] == ["running", "running"]
    assert any(task["Spec"]["Placement"] and not task["NodeID"] for task in swarm.tasks_of("site")), "no probe was made"


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("has_new_login", [False, True])
def test_docker_does_not_roll_back_to_the_probe_for_a_return(has_new_login: bool, seed: int) -> None:
    swarm, attached = _move_to_fatal_node(seed)
    service = swarm.services["site"]
    if has_new_login:
        swarm.log_in("site", "new")
    _run_unattached(swarm, 90)
    service["Spec"]["UpdateConfig"]["FailureAction"] = "rollback"
    service["Spec"]["RollbackConfig"] = {"Parallelism": 1, "Order": "stop-first"}
    swarm.failing.add("b")
    healthy, earlier = swarm.live("site"), set(swarm.tasks)
    swarm.images["v2"] = ImageModel(start=2)
    swarm.roll_back = lambda _: pytest.fail("Docker rolls back")
    attached.run(60)
    assert [task["DesiredState"] for task in healthy] == ["running", "running"]
    if not has_new_login:
        assert swarm.spread("site") == (3, 0)
        assert "b" not in {swarm.tasks[key]["NodeID"] for key in swarm.tasks.keys() - earlier}


@pytest.mark.parametrize("seed", range(4))
def test_a_login_between_the_probe_and_the_return_is_tested_again(seed: int) -> None:
    swarm, attached = _begin_move("start-first", seed, 2, RestartPolicy={"Condition": "any", "Delay": api.MINUTE})
    attached.run(30)
    healthy, moved = sorted(swarm.live("site"), key=lambda task: task["NodeID"])
    swarm.crash(moved)
    while not find_label(swarm.services["site"]["PreviousSpec"]):
        if not (swarm.step() or attached.act()):
            swarm.pass_time(attached.next_time)
    swarm.log_in("site", "new")
    attached.run(30)
    assert healthy["DesiredState"] == "running"


@pytest.mark.parametrize("seed", range(4))
def test_a_return_excludes_the_target_only_for_a_moment(seed: int) -> None:
    """Two replicas have failed there, and one write brings only one of them back."""
    swarm = SwarmKitModel("a", "b", seed=seed)
    swarm.images["v2"] = ImageModel(dies_on={"b": 40})
    swarm.create("site", 4, 0, RestartPolicy={"Condition": "any", "Delay": api.MINUTE})
    swarm.services["site"]["Spec"]["Labels"]["swarmlab.rebalance.order"] = "start-first"
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(30)
    assert swarm.spread("site") == (2, 2)
    excluded_seconds = 0.0
    for _ in range(400):
        attached.run(0.25)
        excluded_seconds += 0.25 * ("node.id!=b" in str(swarm.services["site"]["Spec"]["TaskTemplate"]))
    assert (swarm.spread("site"), len(attached.fields_of("moved"))) == ((4, 0), 2)
    assert 0 < excluded_seconds < 2


@pytest.mark.parametrize("seed", range(3))
def test_tasks_that_crash_on_all_nodes_cause_few_returns(seed: int) -> None:
    swarm = SwarmKitModel("a", "b", seed=seed)
    service = swarm.services[swarm.create("site", 4, 1, RestartPolicy={"Condition": "any", "Delay": 5 * api.SECOND})]
    service["Spec"]["Labels"]["swarmlab.rebalance.order"] = "start-first"
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(30)
    swarm.images["v2"], before = ImageModel(dies_on={"a": 3, "b": 3}), service["Version"]["Index"]
    for task in swarm.live("site"):
        if task["NodeID"] == "b":
            swarm.crash(task)
    attached.run(100)
    assert 0 < service["Version"]["Index"] - before < 20


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_task_that_the_owner_removes_is_no_second_move(order: str, seed: int) -> None:
    swarm, attached = _begin_move(order, seed)
    swarm.images["v2"] = ImageModel(start=20)
    attached.run(3)
    swarm.edit("site", lambda spec: spec["Mode"]["Replicated"].update(Replicas=2))
    _run_unattached(swarm, 1)
    for task in swarm.tasks_of("site"):
        if task["Slot"] not in {each["Slot"] for each in swarm.live("site")}:
            del swarm.tasks[task["ID"]]
    swarm.edit("site", lambda spec: spec["Mode"]["Replicated"].update(Replicas=4))
    attached.run(90)
    assert attached.core.rebalance_status().halted == ""


@pytest.mark.parametrize("seed", [*range(1), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 4))])
@pytest.mark.parametrize("seconds", [0.5, 8])
def test_a_source_that_fails_and_returns_halts_nothing(seconds: float, seed: int) -> None:
    swarm, attached = _begin_move("start-first", seed)
    swarm.images["v2"] = ImageModel(start=30)
    attached.run(1)
    swarm.cut_power("a")
    attached.run(seconds)
    swarm.down.clear()
    attached.run(90)
    assert (sum(swarm.spread("site")), attached.core.rebalance_status().halted) == (4, "")


def test_the_login_is_tested_although_a_rollback_has_deleted_the_previous_spec() -> None:
    swarm = SwarmKitModel("a", "b")
    service = swarm.services[swarm.create("site", 4, 0)]
    service["Spec"]["Labels"]["swarmlab.rebalance.order"] = "start-first"
    swarm.logins["site"], service["UpdateStatus"] = "new", {"State": "rollback_completed"}
    attached = AttachedHarness(swarm, {"mode": "auto"})
    attached.run(30)
    assert swarm.stops == []
    assert "login was renewed, or the Engine was upgraded" in attached.core.rebalance_status().failures[0].why


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 12))])
@pytest.mark.parametrize("has_room_again", [False, True])
def test_an_election_before_the_new_task_has_a_node_halts_if_it_costs_a_replica(has_room_again, seed) -> None:
    swarm, attached = _begin_move("start-first", seed, replicas=3)
    swarm.full.add("b")  # Nodes take no tasks until they have found the new leader.
    _run_unattached(swarm, 11)
    swarm.change_leader()
    _run_unattached(swarm, 1)
    if has_room_again:
        swarm.full.clear()
        _run_unattached(swarm, 1)
    is_missing = sum(swarm.spread("site")) < 3
    attached.run(30)
    assert bool(attached.core.rebalance_status().halted) == is_missing


def test_the_target_has_time_to_find_a_new_leader() -> None:
    swarm, attached = _begin_move("start-first", replicas=2)
    swarm.full.add("b")
    _run_unattached(swarm, 11)
    attached.run(8)
    swarm.full.clear()
    attached.run(30)
    assert (swarm.spread("site"), attached.fields_of("move-failed")) == ((1, 1), [])


def test_a_later_loss_of_the_source_hides_no_second_stop() -> None:
    swarm, attached = _begin_move("stop-first")
    swarm.images["v2"] = ImageModel(start=30, stop=10)
    _run_unattached(swarm, 1)
    swarm.change_leader()
    _run_unattached(swarm, 2)
    attached.run(1)
    swarm.cut_power("a")
    attached.run(90)
    assert "stopped a task of site on a" in attached.core.rebalance_status().halted


def test_a_replica_returns_although_it_crashes_during_each_probe() -> None:
    swarm, attached = _begin_move("start-first", replicas=2, RestartPolicy={"Condition": "any", "Delay": 0})
    attached.run(30)
    swarm.images["v2"] = ImageModel(start=0.3)
    swarm.failing.add("b")
    swarm.crash(next(task for task in swarm.live("site") if task["NodeID"] == "b"))
    attached.run(60)
    assert (swarm.spread("site"), attached.core.is_moving) == ((2, 0), False)


def test_a_replica_that_runs_again_after_the_probe_returns_at_its_next_crash() -> None:
    policy = {"Condition": "any", "Delay": api.SECOND}
    swarm, attached = _begin_move("start-first", replicas=2, RestartPolicy=policy)
    attached.run(30)
    swarm.images["v2"] = ImageModel(dies_on={"b": 21})
    swarm.crash(next(task for task in swarm.live("site") if task["NodeID"] == "b"))
    attached.run(200)
    crashes = sum(task["Status"]["State"] == "failed" for task in swarm.tasks_of("site"))
    assert (swarm.spread("site"), crashes) == ((2, 0), 2)


def test_an_unchanged_stack_with_a_wrong_login_stays_paused() -> None:
    swarm, attached = _begin_move("start-first", replicas=8)
    while swarm.spread("site") != (4, 4) or attached.next_written != "site":
        if not (swarm.step() or attached.act()):
            swarm.pass_time(attached.next_time)
    swarm.images["v2"], swarm.logins["site"] = ImageModel(start=2, is_broken=True), "wrong"
    service = swarm.services["site"]
    swarm.write("site", service["Version"]["Index"], to_owner_spec(service["Spec"]))
    attached.run(60)
    assert sum(swarm.spread("site")) == 7


def test_a_replica_returns_despite_the_tasks_of_an_old_failed_update() -> None:
    swarm, attached = _begin_move("stop-first", replicas=2, has_failed_update=True)
    swarm.hanging.add("b")
    attached.run(660)
    assert swarm.spread("site") == (2, 0)


def test_the_tasks_of_an_old_failed_update_hide_no_second_stop() -> None:
    swarm, attached = _begin_move("stop-first", has_failed_update=True)
    _run_unattached(swarm, 1)
    swarm.change_leader()
    _run_unattached(swarm, 40)
    attached.run(60)
    assert "stopped a task of site on a" in attached.core.rebalance_status().halted


def test_a_deployment_whose_tasks_never_run_keeps_its_rollback_and_no_process_waits() -> None:
    swarm, attached = _begin_move("stop-first", replicas=2)
    swarm.images["broken"] = ImageModel(start=3, is_broken=True)
    spec = swarm.read("site")[0]["PreviousSpec"] | {"UpdateConfig": {"Parallelism": 0, "FailureAction": "continue"}}
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "broken"
    swarm.edit("site", lambda deployed: deployed.update(spec))
    attached.run(61)
    assert swarm.services["site"]["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "v2"
    assert not attached.core.is_moving


def _begin_move(
    order: str, seed: int = 0, replicas: int = 4, *, has_failed_update: bool = False, **template
) -> tuple[SwarmKitModel, AttachedHarness]:
    """Run until the temporary spec is written. Any mark is still there."""
    swarm = SwarmKitModel("a", "b", seed=seed)
    swarm.images["v2"] = ImageModel(stop=10)
    swarm.create("site", replicas, 0, **template)
    swarm.create("pinned", 1, 0, Placement={"Constraints": ["node.id==a"]})
    swarm.services["site"]["Spec"]["Labels"]["swarmlab.rebalance.order"] = order
    if has_failed_update:
        swarm.images["broken"] = ImageModel(start=3, is_broken=True)
        swarm.services["site"]["Spec"]["UpdateConfig"] = {"Parallelism": 0, "Order": "start-first"}
        swarm.edit("site", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image="broken"))
        _run_unattached(swarm, 4)
        swarm.roll_back("site")
        _run_unattached(swarm, 7200)
        del swarm.services["site"]["Spec"]["UpdateConfig"]
    attached = AttachedHarness(swarm, {"mode": "auto", "allow": "one-replica"})
    while EVICT not in (find_label(swarm.services["site"]["Spec"]) or ""):
        if not (swarm.step() or attached.act()):
            swarm.pass_time(attached.next_time)
    return swarm, attached


def _run_unattached(swarm: SwarmKitModel, seconds: float) -> None:
    end = api.after(swarm.now, api.seconds(seconds))
    while swarm.now < end:
        if not swarm.step():
            swarm.pass_time(end)
