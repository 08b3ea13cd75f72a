"""Hard rules as an operator meets them: partners stay together, and global services skip the excluded nodes."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from across.simulated_swarm import SimulatedSwarm

from swarmlab import api
from swarmlab.cli.diagnosis import doctor_checks
from swarmlab.cli.run.live_view import pending_lines
from swarmlab.control_plane.manager.meter.meter import StoreCounters
from swarmlab.framework.metrics.registry import MetricRegistry
from swarmlab.scheduling.facts.service_health import find_problems

PLUGIN = '''
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_filter(task, node):
    """the node is reserved"""
    return task.image != "banned" and "reserved" not in node.labels

@hookimpl
def swarmlab_score(node):
    return -len(node.tasks)
'''


@pytest.fixture
def start(tmp_path):
    """Return a function that starts three nodes of 4 CPUs. By its score, a task would leave its partners."""
    (tmp_path / "mine.py").write_text(PLUGIN)
    with ExitStack() as stack:
        flags = f"--plugin {tmp_path}/mine.py"
        yield lambda more="": stack.enter_context(SimulatedSwarm(tmp_path / "s", f"{flags} {more}"))


def create_pair(swarm, db="", term="service==db"):
    swarm.type(f"service create --name db {db} app", f"service create --name web --replicas 2 --affinity '{term}' app")
    return swarm.running("db")


@pytest.mark.parametrize(
    ("db", "term", "stays"),
    [
        ("--reserve-cpu 3", "service==db", True),
        ("--reserve-cpu 2 --update-order start-first", "service==db", True),
        ("--reserve-cpu 3 --update-order start-first", "service==db", False),
        ("--publish mode=host,published=80,target=80", "service==db", True),
        ("", "service==cache else service==db", True),
        ("", "service==db else any", False),
        ("", "service==db symmetric=no", False),
    ],
)
def test_an_update_keeps_a_required_partner_if_it_fits(start, db, term, stays):
    swarm = start()
    before = create_pair(swarm, db, term)
    swarm.type("service update --image app:2 db")
    assert [task.spec.container.image for task in swarm.tasks("db")] == ["app:2"]
    assert (swarm.running("db") == before) == stays
    assert ("web" in swarm.run("violations").out) == (not stays and "any" not in term)


@pytest.mark.parametrize(("stop", "stays"), [("50s", True), ("3m", False)])
def test_a_partner_waits_a_minute_for_the_room_of_a_stopping_task(start, stop, stays):
    swarm = start()
    swarm.model("db", "app", stop=stop)
    before = create_pair(swarm, "--reserve-cpu 3 --stop-grace-period 5m")
    swarm.type("service scale db=0", "service scale db=1")
    swarm.pass_time("70s")
    assert len(swarm.tasks("db")) == 1
    assert (swarm.running("db") == before) == stays


@pytest.mark.parametrize("priority", [0, 1])
def test_only_a_higher_priority_takes_the_room_of_a_crashed_partner(start, priority):
    swarm = start()
    swarm.model("db", "app", exit_code=1, run="5m")
    [node] = create_pair(swarm, "--reserve-cpu 3")
    rules = f"--constraint node.hostname=={node} --label swarmlab.priority={priority}"
    swarm.type(f"service create --name rival --reserve-cpu 3 {rules} app")
    swarm.pass_time("6m")
    assert len(swarm.tasks("db")) == 1
    assert swarm.running("rival" if priority else "db") == {node: 1}


@pytest.mark.parametrize("gang", ["", "--label swarmlab.gang=a"])
def test_one_replica_of_a_recreated_partner_joins_its_followers(start, gang):
    swarm = start("--plugin gang")
    [node] = create_pair(swarm)
    swarm.type("service rm db", f"service create --name db --replicas 2 {gang} app")
    assert len(swarm.tasks("db")) == 2
    assert swarm.running("db")[node] == 1


@pytest.mark.parametrize(
    "strategy",
    [
        "spread",
        pytest.param("binpack", marks=pytest.mark.long),
        pytest.param("optimal", marks=pytest.mark.long),
        pytest.param("rebalance", marks=pytest.mark.long),
        pytest.param("random", marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize("priorities", [(0, 9), (9, 5)])
@pytest.mark.parametrize("is_drained", [False, True])
def test_partners_with_different_priorities_get_the_node_with_room_for_both(tmp_path, strategy, priorities, is_drained):
    with SimulatedSwarm(tmp_path / "s", f"--strategy {strategy}", workers=4) as swarm:
        for node, replicas, cpus in (("w1", 1, 2), ("w2", 1, 2), ("w3", 3, 0)):
            rules = f"--replicas {replicas} --reserve-cpu {cpus} --constraint node.hostname=={node}"
            swarm.type(f"service create --name on-{node} {rules} app", f"node update --availability pause {node}")
        create = "service create --name {} --reserve-cpu 2 --label swarmlab.priority={} {} app"
        lines = [create.format("web", priorities[1], "--affinity service==db"), create.format("db", priorities[0], "")]
        change = [*(f"node update --availability active w{at}" for at in "123"), "node update --availability drain w4"]
        if is_drained:
            swarm.type(*lines, *change)
        else:
            swarm.type(*change, *lines)
        assert swarm.running("db") == swarm.running("web") == {"w3": 1}


def test_a_partner_takes_the_turn_of_its_follower(start):
    swarm = start()
    swarm.type("node update --label-add reserved=1 w1", *(f"node update --availability pause w{at}" for at in "23"))
    create = "service create --name {} --reserve-cpu 2 --label swarmlab.priority={} {} app"
    swarm.type(create.format("web", 9, "--affinity service==db"), create.format("db", 0, ""))
    swarm.type(create.format("rival", 5, "--constraint node.hostname==w2"), "node update --availability active w2")
    assert swarm.running("db") == swarm.running("web") == {"w2": 1}


def create_global(swarm, flags=""):
    swarm.type("node update --label-add reserved=1 w2", f"service create --name logs --mode global {flags} app")


def list_problems(swarm):
    service = swarm.service("logs")
    return find_problems(service, swarm.view.tasks_of(service.id), swarm.cluster.events.now)


def count_findings(swarm):
    facts = SimpleNamespace(tasks=swarm.view.tasks(), now=swarm.cluster.events.now)
    return str(doctor_checks._waiting(facts)).count("1 task pending for more than a minute")


def list_images(swarm):
    return sorted(task.spec.container.image for task in swarm.tasks("logs"))


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_nothing_waits_for_an_excluded_node(start, order):
    swarm = start()
    create_global(swarm, f"--update-order {order}")
    swarm.type("service update --image app:2 logs", "node update --availability pause w2")
    swarm.pass_time("15m")
    assert swarm.service("logs").update_status.state is api.UpdateState.COMPLETED
    assert len(swarm.pending("logs")) == 1
    assert " 2/2 " in swarm.type("service ls")
    assert "1 node is excluded; " in swarm.type("explain logs")
    assert not list_problems(swarm)
    assert count_findings(swarm) == 0
    assert "pending 0" in swarm.type("top --once")
    assert "reserved" not in swarm.run("plan drain w1").out
    assert (swarm.cluster.count_waiting(), pending_lines(swarm.view)) == (0, [])
    assert swarm.service("logs").update_status.message == "update completed without 1 excluded node"
    for line in (
        "service update --label-add a=b logs",
        "service update -q --label-rm a logs",
        "node update --label-add a=b w1",
    ):
        waited = swarm.run(f"{line} --wait --timeout 1s")
        assert waited.code == 0
        assert "logs: 2 of 2 tasks running; 1 node excluded (the node is reserved)" in waited.err
    swarm.type("node update --availability active --label-rm reserved w2")
    assert list_images(swarm) == ["app:2"] * 3


def test_a_node_is_excluded_even_if_all_nodes_are_full(start):
    swarm = start()
    swarm.type("service create --name big --reserve-cpu 3 --constraint node.hostname==w2 app")
    create_global(swarm, "--reserve-cpu 3")
    assert " 2/2 " in swarm.type("service ls")
    assert swarm.pending("logs") == ["the node is reserved on 1 node"]
    swarm.type("node update --label-rm reserved w2")
    assert " 2/3 " in swarm.type("service ls")
    assert (swarm.cluster.count_waiting(), len(pending_lines(swarm.view))) == (1, 1)
    assert count_findings(swarm) == 0
    swarm.pass_time("2m")
    assert count_findings(swarm) == 1


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_a_later_exclusion_stops_no_task_and_blocks_no_update(start, order):
    swarm = start()
    swarm.type(f"service create --name logs --mode global --update-order {order} app")
    swarm.type("node update --label-add reserved=1 w2", "service update --image app:2 --update-monitor 5m logs")
    assert "blocked" not in swarm.type("service ls")
    swarm.in_server(lambda: (swarm.cluster.managers.crash_leader(), swarm.cluster.managers.start_all()))
    swarm.pass_time("20m")
    assert swarm.service("logs").update_status.state is api.UpdateState.COMPLETED
    assert list_images(swarm) == ["app", "app:2", "app:2"]
    assert ["keeps an old version" in each.text for each in list_problems(swarm)] == [True]
    waited = swarm.run("service update --wait --timeout 1s --label-add a=b logs")
    assert (waited.code, "the old version stays on 1 excluded node" in waited.err) == (3, True)
    swarm.type("node update --label-rm reserved w2")
    swarm.pass_time("10s")
    assert list_images(swarm) == ["app:2"] * 3


def test_a_filter_that_rejects_every_node_excludes_none(start):
    swarm = start()
    swarm.type("service create --name logs --mode global app", "service update --image banned logs")
    swarm.type("node update --availability drain w3", "service create --name other --mode global banned")
    swarm.pass_time("15m")
    assert swarm.service("logs").update_status.state is api.UpdateState.PAUSED
    assert list_images(swarm) == ["app"] * 2
    assert " 0/2 " in swarm.type("service ls")


def test_a_global_job_completes_without_an_excluded_node(start):
    swarm = start()
    swarm.model("prune", "app", run="1s")
    swarm.type("node update --label-add reserved=1 w2", "service create --name prune --mode global-job app")
    assert "(2/2 completed)" in swarm.type("service ls")


def test_a_global_job_takes_turns_in_a_zone(start):
    swarm = start()
    swarm.model("prune", "app", run="1s")
    swarm.type("service create --name prune --mode global-job --affinity 'service!=self domain=zone' app")
    swarm.pass_time("20s")
    assert "(3/3 completed)" in swarm.type("service ls")


def test_exclusions_last_while_the_only_other_node_is_paused(start):
    swarm = start()
    create_global(swarm, "--affinity node.hostname==w3")
    swarm.type("node update --availability pause w3")
    assert " 1/1 " in swarm.type("service ls")
    assert " 0/2 " in swarm.type("node update --availability drain w3", "service ls")


def test_an_update_that_reaches_no_node_fails(start):
    swarm = start()
    swarm.type("service create --name logs --mode global --update-order start-first app")
    swarm.type("service update --affinity-add 'service!=self domain=zone' --image app:2 logs")
    swarm.pass_time("15m")
    assert swarm.service("logs").update_status.state is api.UpdateState.PAUSED
    assert swarm.run("service update --wait --timeout 200ms --label-add a=b logs").code == 3


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_a_paused_update_stays_off_nodes_that_are_accepted_again(start, order):
    swarm = start()
    swarm.model("logs", "bad", exit_code=1, run="2s")
    swarm.type(f"service create --name logs --mode global --update-order {order} --update-parallelism 0 app")
    swarm.type(*(f"node update --label-add reserved=1 w{at}" for at in "12"), "service update --image bad logs")
    swarm.type(*(f"node update --label-rm reserved w{at}" for at in "12"))
    swarm.pass_time("1m")
    assert list_images(swarm).count("app") == 2


def test_two_partners_of_one_round_join_different_followers(start):
    swarm = start()
    swarm.type(*(f"service create --name {name} --label role=db app" for name in "ab"))
    swarm.type("service create --name web --replicas 2 --affinity service.labels.role==db app")
    swarm.type("service scale a=0 b=0", "service scale a=1 b=1")
    assert swarm.running("a") | swarm.running("b") == swarm.running("web")
    assert len(swarm.running("web")) == 2


def test_a_higher_priority_with_room_elsewhere_leaves_the_node_to_a_partner(tmp_path):
    with SimulatedSwarm(tmp_path / "s", "--strategy binpack") as swarm:
        before = create_pair(swarm, "--reserve-cpu 2")
        swarm.type("service update --reserve-cpu 0.5 web", "service scale db=0")
        swarm.type("service create --name rival --replicas 0 --reserve-cpu 2 --label swarmlab.priority=1 app")
        swarm.type("service scale db=1 rival=1")
        assert (swarm.running("db"), len(swarm.tasks("rival"))) == (before, 1)


def test_a_global_service_leaves_a_crashed_task_the_node_that_it_avoids(start):
    swarm = start()
    swarm.model("db", "app", exit_code=1, run="5m")
    swarm.type("service create --name db app", "service create --name logs --mode global --affinity service!=db app")
    swarm.pass_time("6m")
    assert (len(swarm.tasks("db")), len(swarm.tasks("logs"))) == (1, 2)


def test_a_late_failure_does_not_roll_back_a_completed_update(start):
    swarm = start()
    swarm.type("service create --name logs --mode global --update-failure-action rollback app")
    swarm.type("service create --name big --reserve-cpu 3 --constraint node.hostname==w2 app")
    swarm.type("node update --label-add reserved=1 w2", "service update --image app:2 --reserve-cpu 2 logs")
    swarm.pass_time("1m")
    swarm.type("node update --label-rm reserved w2")
    swarm.pass_time("15m")
    assert swarm.service("logs").update_status.state is api.UpdateState.PAUSED
    assert list_images(swarm) == ["app", "app:2", "app:2"]


def test_the_time_limit_of_a_task_begins_when_its_node_is_accepted(start):
    swarm = start()
    swarm.model("logs", "large", prepare="9m")
    create_global(swarm, "--update-parallelism 0")
    swarm.type("service update --image large logs")
    swarm.pass_time("8m")
    swarm.type("node update --label-rm reserved w2")
    swarm.pass_time("10m")
    assert swarm.service("logs").update_status.state is api.UpdateState.COMPLETED


def test_a_global_service_does_not_yield_to_other_tasks(start):
    swarm = start()
    create_global(swarm, "--reserve-cpu 1 --affinity service!=db")
    swarm.type("service create --name big --reserve-cpu 4 app", "node update --label-rm reserved w2")
    assert len(swarm.tasks("logs")) == 3


def test_a_node_that_is_accepted_during_an_update_takes_its_turn(start):
    swarm = start()
    swarm.model("logs", "large", prepare="2m")
    swarm.type("service create --name logs --mode global --update-parallelism 0 app")
    swarm.type("node update --label-add reserved=1 w2", "service update --image large logs")
    swarm.type("node update --label-rm reserved w2")
    swarm.pass_time("3m")
    assert list_images(swarm) == ["large"] * 3


def test_a_rollback_with_only_an_excluded_node_left_completes(start):
    swarm = start()
    swarm.type("service create --name logs --mode global --update-delay 1h app", "service update --image app:2 logs")
    [new] = (task for task in swarm.tasks("logs") if task.spec.container.image == "app:2")
    swarm.type(f"node update --label-add reserved=1 {new.node_id}", "service rollback logs")
    swarm.pass_time("15m")
    assert swarm.service("logs").update_status.state is api.UpdateState.ROLLBACK_COMPLETED


def test_a_global_service_yields_to_a_task_that_has_long_been_without_a_node(start):
    swarm = start()
    swarm.type("service create --name db app", "service create --name logs --mode global --affinity service!=db app")
    [node] = swarm.running("db")
    swarm.type(f"node update --availability drain {node}")
    swarm.pass_time("1m")
    swarm.type(f"node update --availability active {node}")
    assert swarm.running("db") == {node: 1}


def test_a_global_task_that_never_starts_fails_an_update_that_has_reached_other_nodes(start):
    swarm = start()
    swarm.type("service create --name logs --mode global --update-parallelism 0 app")
    swarm.type("service create --name big --reserve-cpu 3 app", "service update --reserve-cpu 2 logs")
    swarm.pass_time("15m")
    assert swarm.service("logs").update_status.state is api.UpdateState.PAUSED


def test_the_gauge_of_desired_replicas_follows_the_exclusions(start):
    swarm, registry = start(), MetricRegistry()
    counters, desired = StoreCounters(registry, swarm.view), []
    swarm.cluster.subscribe(lambda event: counters.apply_commit(event.view, event.changes, swarm.cluster.events.now))
    create_global(swarm)
    for change in ("--label-add a=b w1", "--availability drain w2", "--availability active --label-rm reserved w2"):
        swarm.type(f"node update {change}")
        counters.write_gauges()
        desired.append(registry.snapshot()["swarmlab_service_replicas_desired"]["logs",])
    assert desired == [2, 2, 3]


def test_a_forecast_leaves_out_the_excluded_node(start):
    swarm = start()
    create_global(swarm, "--affinity node.hostname==w1")
    result = swarm.run("plan add-node --like w1")
    assert (result.code, "logs" in result.out) == (0, False), result
