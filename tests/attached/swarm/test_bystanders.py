"""What the writes of a move do to other tasks, under all that `swarmlab attach` runs."""

from collections.abc import Callable

import pytest
from attached.swarm.mover_harness import AttachedHarness
from attached.swarm.swarmkit_model import ImageModel, Json, SwarmKitModel

from swarmlab import api
from swarmlab.scheduling.rebalancer.state import encode_failures, resume

NEVER = {"swarmlab.rebalance": "never"}
DATA = {"ContainerSpec": {"Image": "db", "Mounts": [{"Type": "volume", "Source": "db", "Target": "/db"}]}}
OVERLAY = {"Networks": [{"Target": "front"}]}


def _reserving(field: str, amount: int) -> Json:
    return {"Resources": {"Reservations": {field: amount}}}


def _stay(swarm: SwarmKitModel, name: str, *counts: int, **template: object) -> None:
    swarm.services[swarm.create(name, *counts, **template)]["Spec"]["Labels"] |= NEVER


def _finished_jobs(swarm: SwarmKitModel) -> None:
    swarm.create_job("backup", 9, 0, **_reserving("MemoryBytes", 1 << 30))
    _stay(swarm, "ledger", 1, 0, **_reserving("MemoryBytes", 3 << 30))


def _too_few_cores(swarm: SwarmKitModel) -> None:
    _stay(swarm, "encoder", 2, 0, **_reserving("NanoCPUs", 3 * 10**9))


def _lost_label(swarm: SwarmKitModel) -> None:
    _stay(swarm, "ledger", 1, 0, Placement={"Constraints": ["node.labels.disk==ssd"]})


def _lost_gpu(swarm: SwarmKitModel) -> None:
    _stay(swarm, "trainer", 1, 0)
    swarm.tasks_of("trainer")[0]["GenericResources"] = [{"NamedResourceSpec": {"Kind": "gpu", "Value": "a"}}]


def _new_ports(swarm: SwarmKitModel) -> None:
    """Docker's JSON of the tasks does not show that they are outdated."""
    service = swarm.services[swarm.create_global("agent", "updating")]
    service["Spec"] = {**service["PreviousSpec"], "EndpointSpec": {"Ports": [{"TargetPort": 80}]}}


#: {what is on the first node: the words of the plan}
HAZARDS: dict[Callable[[SwarmKitModel], object], tuple[str, ...]] = {
    _finished_jobs: ("reject tasks of ledger there", "'docker service rm backup'"),
    _too_few_cores: ("reject tasks of encoder there", "more CPU than the node has"),
    _lost_label: ("reject the task of ledger there", "node.labels.disk"),
    _lost_gpu: ("reject the task of trainer there", "generic resource"),
    _new_ports: ("replace the outdated task of agent",),
    lambda swarm: swarm.create_global("agent", "paused"): ("task of agent", "'docker service rollback agent'"),
    lambda swarm: swarm.create_global("agent", "rollback_paused"): ("'docker service update --force agent'",),
}


def _attach(swarm: SwarmKitModel, seconds: float = 60, **settings: str) -> AttachedHarness:
    attached = AttachedHarness(swarm, {"mode": "auto", **settings})
    attached.run(seconds)
    return attached


def _reasons(attached: AttachedHarness) -> str:
    return "\n".join(each.reason for each in attached.core.rebalance_plan(api.RebalanceOrder()).kept)


def _stopped(swarm: SwarmKitModel) -> list[str]:
    return [stop.task["ServiceID"] for stop in swarm.stops]


@pytest.mark.parametrize("hazard", HAZARDS)
def test_a_task_stays_if_its_mark_would_stop_another(hazard: Callable[[SwarmKitModel], object]) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 4, 0)
    hazard(swarm)
    reasons = _reasons(_attach(swarm))
    assert (swarm.spread("site"), swarm.written_nodes, swarm.stops) == ((4, 0), [], [])
    assert [words for words in ("has to mark a", *HAZARDS[hazard]) if words not in reasons] == []


@pytest.mark.parametrize("hazard", HAZARDS)
def test_the_only_task_of_its_service_on_a_node_leaves_without_a_mark(
    hazard: Callable[[SwarmKitModel], object],
) -> None:
    swarm = SwarmKitModel("a", "b")
    for name in ("mail", "wiki", "chat", "shop"):
        swarm.create(name, 1, 0)
    hazard(swarm)
    _attach(swarm, allow="one-replica")
    assert swarm.written_nodes == []
    assert set() < set(_stopped(swarm)) <= {"mail", "wiki", "chat", "shop"}


def test_bystanders_that_no_write_disturbs_keep_no_task() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 4, 0)
    swarm.create_job("backup", 5, 9, **_reserving("MemoryBytes", 1 << 30))
    _stay(swarm, "ledger", 1, 0, **_reserving("MemoryBytes", 3 << 30))
    swarm.create_global("agent")
    swarm.create_global("proxy", "paused", Placement={"Constraints": ["node.id==b"]})
    _attach(swarm)
    assert (swarm.spread("site"), _stopped(swarm)) == ((2, 2), ["site"] * 2)


def test_the_tasks_that_a_removed_job_has_left_have_their_own_way_out() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 4, 0)
    _finished_jobs(swarm)
    del swarm.services["backup"]
    assert "only a new leader forgets them" in _reasons(_attach(swarm))


def test_the_source_is_read_again_before_its_mark() -> None:
    """The jobs have run since the last reading of all tasks."""
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 2, 0)
    attached = _attach(swarm, 0.5, mode="plan")
    attached.core.rebalance_apply(api.RebalanceOrder())
    _finished_jobs(swarm)
    attached.run(1)
    [result] = attached.fields_of("rebalance-move")
    assert (result["outcome"], "ledger" in result["why"], swarm.written_nodes) == ("failed", True, [])


def test_a_task_stays_if_docker_might_replace_a_misplaced_one_instead() -> None:
    swarm = SwarmKitModel("a", "b", "c")
    swarm.create("site", 5, 1, 0, Placement={"Constraints": ["node.id!=b"]})
    attached = _attach(swarm, 1, mode="plan")
    plan = attached.core.rebalance_plan(api.RebalanceOrder())
    assert {move.source for move in plan.moves} <= {"b"}
    assert "might replace its task on b instead" in _reasons(attached)


def test_no_node_is_marked_while_another_move_excludes_it() -> None:
    """The removal of the mark would stop the only replica before its new task runs."""
    swarm = SwarmKitModel("a", "b")
    swarm.images["slow"] = ImageModel(start=30)
    swarm.create("mail", 1, 0, ContainerSpec={"Image": "slow"})
    swarm.services["mail"]["Spec"]["Labels"]["swarmlab.rebalance.allow"] = "one-replica"
    _stay(swarm, "ledger", 3, 0)
    attached = _attach(swarm, 5)
    assert len(swarm.live("mail")) == 2
    swarm.create("site", 2, 0)
    other = AttachedHarness(swarm, {"mode": "auto"})
    for _ in range(600):
        attached.run(0.05)
        other.run(0.05)
    assert (swarm.spread("mail"), swarm.spread("site"), swarm.fewest["mail"]) == ((0, 1), (1, 1), 1)


def _run_until_marked(swarm: SwarmKitModel, attached: AttachedHarness) -> None:
    while not swarm.marked:
        attached.run(0.01)


@pytest.mark.parametrize(
    ("hazard", "victim"), [(_lost_label, "ledger"), (lambda swarm: swarm.create_global("agent", "paused"), "agent")]
)
@pytest.mark.parametrize("replicas", [2, 6])
def test_an_unforeseen_stop_halts_all_moves(
    hazard: Callable[[SwarmKitModel], object], victim: str, replicas: int
) -> None:
    """The hazard appears while the node has its mark. The halt outlasts the process, also that of a single command."""
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", replicas, 0)
    swarm.services["site"]["Spec"]["UpdateConfig"] = {"Parallelism": 1, "Monitor": 1}
    attached = _attach(swarm, 0)
    _run_until_marked(swarm, attached)
    hazard(swarm)
    attached.refresh()
    attached.PERIOD = api.HOUR
    attached.run(60)
    status = attached.core.rebalance_status()
    assert f"Docker has stopped a task of {victim} on a" in status.halted
    assert [(plan.state, plan.why) for plan in status.plans] == [("stopped", status.halted)]
    assert swarm.spread("site") == (replicas - 1, 1)
    later = AttachedHarness(swarm, {"mode": "auto"}, encode_failures(attached.core.view))
    later.run(60)
    assert (later.core.rebalance_status().halted, swarm.spread("site")[1]) == (status.halted, 1)
    swarm.remove(victim)
    later.core.store.commit(resume(later.core.view)[0])
    later.run(60)
    assert swarm.spread("site") == (replicas // 2, replicas // 2)


def test_a_halt_ends_the_moves_that_wait_for_their_turn() -> None:
    swarm = SwarmKitModel("a", "b")
    for name in ("mail", "wiki", "chat"):
        swarm.create(name, 2, 0)
    attached = _attach(swarm, 0)
    _run_until_marked(swarm, attached)
    swarm.create_global("agent", Placement={"Constraints": ["node.id==a"]})
    swarm.services["agent"]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["NEXT=1"]
    attached.refresh()
    attached.run(60)
    assert swarm.written_nodes == ["a", "a"]
    assert sorted(each["outcome"] for each in attached.fields_of("rebalance-move")) == ["left", "left", "moved"]


def test_no_overlay_network_comes_to_a_node_whose_check_would_stop_a_task() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 0, 4, **OVERLAY)
    _finished_jobs(swarm)
    attached = _attach(swarm)
    assert swarm.stops == []
    assert "whether a is on the network front, and Docker would reject tasks of ledger" in _reasons(attached)
    _stay(swarm, "proxy", 1, 0, **OVERLAY)
    attached.run(400)
    assert (swarm.spread("site"), _stopped(swarm)) == ((2, 2), ["site"] * 2)


def test_the_last_task_of_an_overlay_network_stays_on_such_a_node() -> None:
    swarm = SwarmKitModel("a", "b")
    for name in ("mail", "wiki"):
        swarm.create(name, 1, 0, **OVERLAY)
    _stay(swarm, "ledger", 5, 0, Placement={"Constraints": ["node.labels.disk==ssd"]})
    attached = _attach(swarm, allow="one-replica")
    assert _stopped(swarm) in (["mail"], ["wiki"])
    assert "whether a is on the network front" in _reasons(attached)


def test_a_replica_does_not_bring_its_overlay_network_back_to_such_a_node() -> None:
    swarm = SwarmKitModel("a", "b", "c")
    swarm.images["late"] = ImageModel(dies_on={"b": 30})
    swarm.create("mail", 1, 0, 0, ContainerSpec={"Image": "late"}, **OVERLAY)
    _stay(swarm, "fixed", 3, 0, 2)
    attached = _attach(swarm, 20, allow="one-replica")
    _stay(swarm, "ledger", 1, 0, 0, Placement={"Constraints": ["node.labels.disk==ssd"]})
    attached.run(60)
    assert (swarm.spread("mail"), _stopped(swarm)) == ((0, 0, 1), ["mail"])


def test_a_stop_after_the_end_of_the_old_task_is_part_of_the_result() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.images["slow"] = ImageModel(start=5, stop=20)
    swarm.create("mail", 1, 0, ContainerSpec={"Image": "slow"}, **OVERLAY)
    swarm.services["mail"]["Spec"]["Labels"]["swarmlab.rebalance.allow"] = "one-replica"
    _stay(swarm, "fixed", 3, 0)
    attached = _attach(swarm, 3)
    _lost_label(swarm)
    attached.run(60)
    [plan] = attached.core.rebalance_status().plans
    assert (plan.state, "a task of ledger on a" in plan.why) == ("stopped", True)


def test_the_removal_of_a_killed_instances_mark_is_watched_too() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 2, 0)
    _run_until_marked(swarm, _attach(swarm, 0))
    swarm.create_global("agent", "paused")
    assert "a task of agent on a" in _attach(swarm, mode="plan").core.rebalance_status().halted


@pytest.mark.parametrize("hazard", [_lost_label, lambda swarm: swarm.create_global("agent", "paused")])
@pytest.mark.parametrize("start", [0, 5])
def test_a_kill_just_after_the_mark_hides_no_stop(hazard: Callable[[SwarmKitModel], object], start: int) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.images["v2"] = ImageModel(start)
    swarm.create("site", 2, 0)
    killed = _attach(swarm, 0)
    _run_until_marked(swarm, killed)
    hazard(swarm)
    killed.PERIOD = api.HOUR
    killed.refresh()
    killed.run(0.8)
    assert (swarm.marked, killed.core.rebalance_status().halted) == ({}, "")
    assert "its node was written for a move" in _attach(swarm, mode="plan").core.rebalance_status().halted
    assert _attach(swarm, 5, mode="plan").core.rebalance_status().halted == "", "it is reported once"


@pytest.mark.parametrize("kill_at", [0.25, 2])
@pytest.mark.parametrize("replicas", [1, 3])
def test_the_overlay_of_another_service_stops_no_task_of_a_killed_move(replicas: int, kill_at: float) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.images["slow"] = ImageModel(start=30)
    swarm.create("mail", replicas, 0, ContainerSpec={"Image": "slow"})
    swarm.services["mail"]["Spec"]["Labels"]["swarmlab.rebalance.allow"] = "one-replica"
    _stay(swarm, "proxy", 3, 0, **OVERLAY)
    _stay(swarm, "ledger", 1, 0, **DATA)
    killed = _attach(swarm, 0.5, mode="plan")
    killed.core.rebalance_apply(api.RebalanceOrder())
    killed.run(kill_at)
    swarm.remove("proxy")
    swarm.change_node("a")
    _attach(swarm, mode="plan")
    assert (swarm.spread("mail"), swarm.fewest["mail"]) == ((replicas - 1, 1), replicas)


@pytest.mark.parametrize("placement", [{}, {"MaxReplicas": 1}])
def test_no_pause_sends_a_restart_away_from_its_data(placement: Json) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 2, 0)
    _stay(swarm, "ledger", 1, 1, Placement=placement, **DATA)
    stays = "has to pause a, and Docker would restart ledger elsewhere" in _reasons(_attach(swarm, 20))
    assert (stays, swarm.spread("site")) == ((False, (1, 1)) if placement else (True, (2, 0)))


def test_a_mark_ends_within_the_restart_delay_of_a_bystander() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 6, 0)
    _stay(swarm, "ledger", 1, 0, Placement={"Constraints": ["node.id==a"]}, RestartPolicy={"Delay": api.SECOND})
    attached = _attach(swarm, 0)
    _run_until_marked(swarm, attached)
    swarm.crash(swarm.live("ledger")[0])
    attached.run(1.01)
    assert swarm.spread("ledger") == (1, 0)


@pytest.mark.parametrize("is_fragile", [False, True])
def test_a_replica_that_is_given_up_beside_a_sibling_returns_unless_that_stops_a_task(is_fragile: bool) -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.images["v2"] = ImageModel(dies_on={"a": 20})
    swarm.create("site", 1, 3, RestartPolicy={"Condition": "any", "MaxAttempts": 1, "Delay": api.SECOND})
    attached = _attach(swarm, 10)
    if is_fragile:
        _lost_label(swarm)
    attached.run(60)
    assert (swarm.spread("site"), _stopped(swarm), swarm.marked) == ((1, 3 - is_fragile), ["site"], {})
    assert (swarm.services["site"]["UpdateStatus"], attached.core.rebalance_status().halted) == (None, "")


def test_a_change_of_an_excluded_node_halts_all_moves() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.images["slow"] = ImageModel(start=30)
    swarm.create("mail", 1, 0, ContainerSpec={"Image": "slow"})
    swarm.services["mail"]["Spec"]["Labels"]["swarmlab.rebalance.allow"] = "one-replica"
    _stay(swarm, "ledger", 3, 0)
    attached = _attach(swarm, 5)
    swarm.change_node("a")
    attached.run(60)
    assert "a task of mail on a: its node changed" in attached.core.rebalance_status().halted


def test_a_crash_or_a_later_stop_halts_nothing() -> None:
    swarm = SwarmKitModel("a", "b")
    swarm.create("site", 2, 0)
    swarm.create_global("agent")
    attached = _attach(swarm, 0)
    _run_until_marked(swarm, attached)
    swarm.crash(next(task for task in swarm.live("agent") if task["NodeID"] == "a"))
    attached.run(20)
    _lost_label(swarm)
    attached.run(5)
    swarm.change_node("a")
    attached.run(5)
    assert ("ledger" in _stopped(swarm), attached.core.rebalance_status().halted) == (True, "")
