"""Swarms of single replicas: the note with its step, few interruptions, and calm while nodes go in turn."""

import json
import random
from types import SimpleNamespace

import numpy as np
import pytest
from long_cluster import LongCluster, silent_agents  # noqa: F401
from msgspec.structs import replace
from swarmlab_strategies.rebalance.guest_load import GuestLoad
from swarmlab_strategies.rebalance.memory_load import MemoryLoad
from swarmlab_strategies.rebalance.node_load import ReservedLoad
from swarmlab_strategies.rebalance.strategy import Rebalance

from swarmlab import api
from swarmlab.control_plane.manager import controlapi
from swarmlab.laboratory import run_workload
from swarmlab.plugin import Placement, Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.scheduling.moves import MovePromise
from swarmlab.scheduling.rebalancer.guards.rules import JUST_DEPLOYED, SlotRules
from swarmlab.scheduling.rebalancer.late_failures import has_ended_by_itself
from swarmlab.scheduling.rebalancer.planner import find_advice
from swarmlab.scheduling.scheduler.views.object_views import to_service_view, to_task_view
from swarmlab.testing import a_node, a_service
from tests.plugin.hook_builders import a_host, place

STOPS = "each service with one replica has brief downtime when it moves"


def start(singles=12, sizes=(8, 8, 8), **settings):
    cluster = LongCluster(Host.load("rebalance", ["affinity"], strict=True))
    for size in sizes:
        cluster.join(cpus=8, memory=f"{size}GiB")
    if settings:
        cluster.set(**settings)
    for number in range(singles):
        cluster.deploy(f"s{number}")
    cluster.wait(1)
    return cluster


def count_tasks(cluster):
    return [sum(counts) for counts in zip(*map(cluster.counts, cluster.entries), strict=True)]


def reboot(cluster, name, minutes=2):
    cluster.stop(name)
    cluster.wait(1)
    cluster.start_worker(name)
    cluster.wait(minutes)


def advise(cluster):
    """Return the note of a live cluster."""
    rebalancer = cluster.manager._rebalancer
    host = rebalancer.term.host
    return str(find_advice(rebalancer.term.context(cluster.events.now), host, host.registry.proposers).note or "")


def mount(cluster, name, sources):
    def request(view, _, now):
        service = view.by_name(api.Service, name)
        mounts = tuple(api.Mount(type=api.MountType.BIND, source=each, target=each) for each in sources.split(","))
        task = replace(service.spec.task, container=replace(service.spec.task.container, mounts=mounts))
        spec = replace(service.spec, task=task)
        return controlapi.update_service(view, service.id, service.meta.version.index, spec, api.Rollback.NONE, now)

    cluster.request_with_retry(request)


def test_tasks_stay_where_they_were_placed():
    cluster = start(sizes=(4, 16, 4), allow="one-replica")
    cluster.wait(20)
    assert (count_tasks(cluster), cluster.moves) == ([2, 8, 2], 0)


def test_the_note_has_both_steps_if_only_together_they_bring_a_task():
    cluster = start()
    for name in cluster.entries:
        mount(cluster, name, f"/srv/nas/{name}")
    reboot(cluster, "w3")
    assert advise(cluster).startswith("w3 stays empty: 'swarmlab rebalance set allow=one-replica shared=/srv/nas' ")


@pytest.mark.quick
def test_the_step_of_the_note_brings_what_it_says():
    cluster = start()
    assert not advise(cluster)
    reboot(cluster, "w3")
    step = "allow=one-replica"
    assert advise(cluster) == (
        f"w3 stays empty: 'swarmlab rebalance set {step}' would move 3 tasks there, but {STOPS} "
        "(the label swarmlab.rebalance.allow=one-replica moves a stateless service without downtime)"
    )
    assert tuple(map(str, cluster.manager.explain_standstill())) == (
        f"w3 stays empty: --set rebalancer.{step} would move 3 tasks there, but {STOPS}",
    )
    cluster.set(mode="plan", allow="unknown-image")
    assert "'swarmlab rebalance apply --allow " in advise(cluster)
    assert "would move 4 tasks there" in advise(cluster)
    cluster.set(mode="auto", allow="one-replica")
    cluster.wait(2)
    assert (count_tasks(cluster)[2], cluster.moves, advise(cluster)) == (3, 3, "")


@pytest.mark.parametrize(
    ("source", "folder"),
    [
        ("/mnt/nas/{}", "/mnt/nas"),
        ("/srv/my data/{}/x", r"/srv/my\ data"),
        ("/mnt/nas/config/{},/mnt/nas/media", "/mnt/nas"),
        ("/data/nas/{}", "/data/nas"),
        ("/etc/{}", None),
        ("/mnt/{}", None),
    ],
)
def test_the_note_offers_the_common_folder_with_its_risk(source, folder):
    cluster = start()
    for name in cluster.entries:
        mount(cluster, name, "/data/postgres" if name == "s0" else source.format(name))
    cluster.wait(1)
    reboot(cluster, "w3")
    if folder:
        assert f"set allow=one-replica shared={folder}' would move 3 tasks there" in advise(cluster)
        assert "lose their data unless all nodes share" in advise(cluster)
    else:
        assert "shared=" not in advise(cluster)


@pytest.mark.parametrize("end", ["answer", "loss"])
@pytest.mark.quick
def test_the_alert_ends_with_its_cause(end):
    cluster = start()
    rebalancer = cluster.manager._rebalancer
    rebalancer.term.host.real_time = True
    reboot(cluster, "w3")
    assert [each["reason"] for each in cluster.records("node-short")] == [cluster.manager.rebalance_status().advice]
    assert len(rebalancer.automatic.short_nodes.places) == 1
    if end == "answer":
        cluster.set(hours="03:00-03:01", allow="one-replica")
    else:
        cluster.stop("w3")
    cluster.wait(1)
    assert (rebalancer.automatic.short_nodes.places, cluster.manager.rebalance_status().advice) == ((), "")


def test_replicas_refill_a_node_before_any_single_one():
    cluster = start(singles=3, sizes=(8, 8), allow="one-replica")
    for name in "abcdefg":
        cluster.deploy(name, replicas=3)
    reboot(cluster, "w2")
    assert count_tasks(cluster)[1] >= 10
    assert [cluster.counts(f"s{number}") for number in range(3)] == [[1, 0]] * 3


@pytest.mark.parametrize("elects", [False, True])
@pytest.mark.quick
def test_single_replicas_wait_while_nodes_go_in_turn(elects):
    cluster = start(allow="one-replica")
    cluster.deploy("web", replicas=3)
    reboot(cluster, "w1")
    assert (count_tasks(cluster)[0], cluster.manager.rebalance_status().turns_end) == (4, None)
    for name in ("w2", "w3"):
        if elects:
            cluster.elect()
        reboot(cluster, name)
        assert cluster.counts("web") == [1, 1, 1]
    assert count_tasks(cluster)[2] == 1
    assert 7 * api.MINUTE < cluster.manager.rebalance_status().turns_end - cluster.events.now < 9 * api.MINUTE
    assert not advise(cluster)
    cluster.wait(10)
    assert (count_tasks(cluster)[2], cluster.manager.rebalance_status().turns_end) == (4, None)


def test_they_also_wait_if_the_rebalancer_has_gone_with_the_node():
    cluster = start(allow="one-replica")
    reboot(cluster, "w1")
    cluster.set(mode="plan")  # So it misses the loss.
    cluster.stop("w2")
    cluster.set(mode="auto")
    assert not cluster.state.turns_end
    cluster.elect()
    cluster.start_worker("w2")
    cluster.wait(2)
    assert count_tasks(cluster)[1] == 0
    cluster.wait(10)
    assert count_tasks(cluster)[1] >= 3


def test_a_deployment_by_docker_interrupts_nothing_until_a_node_changes(monkeypatch):
    cluster = start(singles=1, allow="one-replica")
    [service] = cluster.view.services()

    def check():
        context = cluster.manager._rebalancer.term.vetting_context(Trigger("drift"), cluster.events.now)
        rules = SlotRules(context)
        monkeypatch.setattr(rules, "promise_of", lambda _: MovePromise(edits_placement=True))
        [task] = cluster.view.tasks_of(service.id)
        return rules.check_task(to_task_view(task, context.now), to_service_view(service))

    cluster.deploy("s0", cpus=1)
    cluster.wait(1)
    assert check() == JUST_DEPLOYED
    cluster.join()
    cluster.wait(1)
    assert check() is None


@pytest.mark.parametrize(
    ("error", "is_failure"),
    [
        ("task: non-zero exit (1)", True),
        (f"{api.ENDED_WITH_ENGINE} (exit code 255)", False),
        (api.ENDED_WITH_NODE, False),
    ],
)
def test_a_power_cut_fails_no_move(error, is_failure):
    status = api.TaskStatus(state=api.TaskState.FAILED, err=error)
    assert has_ended_by_itself(api.Task(status=status, desired_state=api.TaskState.RUNNING)) == is_failure


@pytest.mark.parametrize(("hours", "counts"), [(26, [2, 2]), (20, [4, 0])])
def test_a_replica_that_has_run_for_a_day_is_no_job(hours, counts, tmp_path):
    (tmp_path / "stack.yml").write_text(
        "services: {worker: {image: app, deploy: {replicas: 4, restart_policy: {condition: on-failure}}}}"
    )
    events = [(0, "a", "stop"), (0, "b", "stop"), (5, "a", "start"), (7, "b", "start")]
    nodes = {
        "format": "swarmlab-trace",
        "version": 1,
        "name": "nodes",
        "machines": [{"name": name, "cpus": 4, "memory": 2**33} for name in "ab"],
        "events": [
            {"at": hours * api.HOUR + minute * api.MINUTE, "machine": name, "event": event}
            for minute, name, event in events
        ],
    }
    (tmp_path / "nodes.json").write_text(json.dumps(nodes))
    result = run_workload(f"{tmp_path}/stack.yml", f"{tmp_path}/nodes.json", "rebalance", horizon=f"{hours + 1}h")
    assert [row[-1] for row in result.heat] == counts


@pytest.mark.search(3)
def test_a_task_is_placed_by_the_cost_of_the_moves(seed):
    rng = random.Random(seed)
    cluster = start(singles=0, sizes=[rng.choice((4, 8, 32)) for _ in range(4)], mode="plan")
    for name in "abcdef":
        cluster.deploy(name, replicas=rng.randint(1, 5), cpus=rng.choice((0, 0.5)), memory=rng.choice(("0", "512MiB")))
    cluster.wait(1)
    view = cluster.current_view()
    free = [service for service in view.services if not view.group_of(service).reservation.memory_bytes]
    assert view.nodes.unreserved.tolist() == sum(map(view.nodes.tasks_of, free), np.zeros(4)).tolist()
    for service in view.services:
        # The means count one task of the service.
        group, own = view.group_of(service), view.nodes.tasks_of(service).astype(np.int64)
        one = view.after(Placement.of(group.id, np.eye(4, dtype=np.int64)[own.argmax()] - own))
        memory = MemoryLoad(one)
        load = ReservedLoad(GuestLoad(one, memory), one.nodes, one.nodes.ready, 0.0, memory.used)
        amounts = load.amounts + np.outer(need := load.need(group), own - one.nodes.tasks_of(service))
        rise = load.measure(np.arange(4), amounts + need[:, None]) - load.measure(np.arange(4), amounts)
        assert Rebalance().order(group, view)[-2] / 1e9 == pytest.approx(rise, abs=1e-6)


def test_scaling_down_keeps_the_zones_of_a_cluster_even():
    cluster = start(singles=0, sizes=(), mode="plan")
    for name in ("a1", "a2", "a3", "b1"):
        cluster.join(name, labels={"zone": name[0]})
    for replicas in (12, 4):
        cluster.deploy("web", replicas=replicas, spread_over=("node.labels.zone",))
        cluster.wait(1)
        assert cluster.counts("web")[3] == replicas / 2


@pytest.mark.parametrize("usage", ["off", "on"])
def test_the_step_refills_a_node_beside_all_kinds_of_rules(usage):
    def swarmlab_filter(task, node):
        return task.service != "s0" or node.name == "a1"

    shipped = Host.load("rebalance", ["affinity"], {"usage": usage})
    plugins = {**shipped.hooks.plugins, "mine": SimpleNamespace(swarmlab_filter=hookimpl(swarmlab_filter))}
    cluster = LongCluster(Host(shipped.strategy, plugins, strict=True))
    cluster.host.usage_history = UsageHistory()
    for name, size in (("a1", 8), ("a2", 4), ("b1", 16)):
        cluster.join(name, cpus=8, memory=f"{size}GiB", labels={"zone": name[0]})
    cluster.deploy("agent", mode="global")
    cluster.deploy("web", replicas=2, spread_over=("node.labels.zone",))
    for number in range(12):
        cluster.deploy(f"s{number}", labels={"swarmlab.affinity.term": "service==s2"} if number == 3 else {})
    mount(cluster, "s1", "/srv/rows")
    cluster.wait(20)
    assert cluster.moves == 0
    reboot(cluster, "b1")
    assert advise(cluster).startswith("b1 stays underloaded with 1 task instead of about")
    data = cluster.counts("s1")
    cluster.set(allow="one-replica")
    cluster.wait(5)
    assert (count_tasks(cluster)[2] >= 6, advise(cluster), cluster.counts("web")[2]) == (True, "", 1)
    assert (cluster.counts("s0"), cluster.counts("s1"), cluster.counts("s2")) == ([1, 0, 0], data, cluster.counts("s3"))


@pytest.mark.quick
def test_a_drained_node_does_not_change_how_unequal_nodes_are_filled():
    nodes = [a_node(f"n{size}", memory=size * 2**30) for size in (4, 8, 32)]
    drained = a_node("old", memory=2**40, availability=api.Availability.DRAIN)
    services = [a_service(f"s{at:02}", memory=2**30) for at in range(22)]
    for cluster in (nodes, [*nodes, drained]):
        found = place(a_host("rebalance"), cluster, *services).on()
        assert [found[node.id] for node in nodes] == [2, 4, 16]


@pytest.mark.quick
def test_services_with_local_data_share_one_reason():
    cluster = start(singles=0, sizes=(8,))
    for name in "ab":
        cluster.deploy(name, replicas=2)
        mount(cluster, name, f"/{name}")
    cluster.wait(1)
    cluster.join("late")
    cluster.wait(2)
    [note] = cluster.manager.explain_standstill()
    assert note.format("--set").startswith(
        "late stays empty: a, b (each has data on its node; --set rebalancer.shared="
    )
