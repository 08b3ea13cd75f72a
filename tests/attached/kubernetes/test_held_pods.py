"""No gate opens without a hint while a plugin's filter or hard term refuses a node. Such pods have a mark."""

import copy
import random

import pytest
from attached.kubernetes.kubernetes_model import node_of
from attached.kubernetes.move_cases import LONG, check_tidy, released, result, uneven
from attached.kubernetes.placer_harness import ACTING, PlacerHarness, owned
from support.kubernetes.builders import deployment, node, pod

from swarmlab import api
from swarmlab.attached.kubernetes.admission import WINDOW
from swarmlab.attached.kubernetes.messages import ActingChanged
from swarmlab.formats.kubernetes.watchdog import HELD, HELD_BY
from swarmlab.plugin import Plan, Strategy

REGION = '''from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_filter(task, node):
    """data stays at home"""
    return task.cpus < 0.5 or node.labels.get("region") != "abroad"
'''
TEN_PODS = """import numpy as np
from swarmlab.plugin import Limit, hookimpl

@hookimpl
def swarmlab_limit(nodes, view):
    used = sum(int(nodes.tasks_of(service).sum()) for service in view.services)
    return Limit(np.zeros(len(nodes), np.int64), np.array([max(0, 10 - used)]), "ten pods")
"""
ABROAD = {"region": "abroad"}
WITHOUT_LEASE = ActingChanged(is_acting=False, opens_gates=True)


class SkipsAll(Strategy):
    name = "skips"

    def place(self, groups, view):
        return Plan()


@pytest.fixture(scope="module")
def region(tmp_path_factory):
    path = tmp_path_factory.mktemp("plugins") / "region.py"
    path.write_text(REGION)
    return str(path)


@pytest.fixture
def start(region):
    """Return a function that starts a cluster with the filter. kube-scheduler would choose the refused node."""

    def start(*objects, home=0, abroad=8, plugins=(), **options):
        nodes = node("abroad", abroad, labels=ABROAD), node("home", home)
        return PlacerHarness(*nodes, *objects, plugins=[region, *plugins], **options)

    return start


def write_filter(folder, expression):
    (path := folder / "mine.py").write_text(
        f"from swarmlab.plugin import hookimpl\n@hookimpl\n"
        f"def swarmlab_filter(task, node, cluster): return {expression}"
    )
    return str(path)


def gated(name="db", cpu=1, **fields):
    return pod(name, cpu, gated=True, **fields)


def annotations(cluster, name="db"):
    return cluster.pods[name]["metadata"]["annotations"]


def marks(cluster):
    return {name: annotations(cluster, name)[HELD_BY] for name in cluster.pods if HELD_BY in annotations(cluster, name)}


def set_region(cluster, name, region):
    cluster.nodes[name]["metadata"]["labels"]["region"] = region
    cluster.touch(cluster.nodes[name])


def restart(cluster, **options):
    return PlacerHarness(*copy.deepcopy([*cluster.nodes.values(), *cluster.pods.values()]), **options)


# --- no room


@pytest.mark.parametrize("abroad", [8, 0], ids=["room abroad", "all full"])
def test_a_pod_without_room_is_held_until_an_allowed_node_has_some(start, abroad):
    cluster = start(gated(), abroad=abroad)
    cluster.settle()
    assert marks(cluster) == {"db": "region"}
    why = annotations(cluster)[HELD]
    assert why.startswith("held by the plugin region; ")
    assert (why.count("data stays at home"), why.count("no suitable node (")) == (1, 1)
    assert cluster.events == [("db", "FailedScheduling", why)]
    writes, version = len(cluster.answered), cluster.core.view.version
    cluster.settle(100)
    assert cluster.core.view.version == version, "it is not offered again and again"
    assert (cluster.gated(), len(cluster.answered), cluster.status.late_gates) == (["db"], writes, 0)
    assert (cluster.status.held, cluster.status.held_count) == ({"default/db": "region"}, 1)
    cluster.create(node("second"))
    cluster.settle()
    assert (cluster.per_node(), annotations(cluster), cluster.status.held) == ({"second": 1}, {}, {})


@pytest.mark.parametrize("fields", [{"unschedulable": True}, {"taints": [{"key": "a", "effect": "NoSchedule"}]}])
def test_a_refused_node_counts_while_it_takes_no_pods(region, fields):
    cluster = PlacerHarness(node("abroad", labels=ABROAD, **fields), gated(), plugins=[region])
    cluster.settle()
    assert marks(cluster) == {"db": "region"}


def set_ready(cluster, name, status):
    cluster.nodes[name]["status"]["conditions"] = [{"type": "Ready", "status": status}]
    cluster.touch(cluster.nodes[name])


@pytest.mark.parametrize("acting", [ACTING, WITHOUT_LEASE], ids=["no room", "deadline"])
@pytest.mark.parametrize(("label", "wanted"), [("abroad", ["db"]), ("home", [])])
def test_the_filter_is_called_for_a_node_that_is_not_ready(start, acting, label, wanted):
    cluster = start(acting=acting)
    set_region(cluster, "abroad", label)
    set_ready(cluster, "abroad", "Unknown")
    cluster.create(gated())
    cluster.settle(40)
    assert cluster.gated() == wanted


def test_a_filter_that_fails_for_a_node_that_is_not_ready_leaves_the_others_usable(tmp_path):
    rule = write_filter(tmp_path, "node.labels['region'] > ''")
    cluster = PlacerHarness(node("new"), plugins=[rule])
    set_ready(cluster, "new", "False")
    cluster.create(gated())
    cluster.settle(40)
    assert marks(cluster) == {"db": "mine"}
    cluster.create(node("second", labels=ABROAD))
    cluster.settle(20)
    assert cluster.per_node() == {"second": 1}


@pytest.mark.parametrize("home", [8, 0], ids=["hinted", "no room"])
def test_each_gated_pod_reports_whether_its_workload_is_restricted(start, home):
    bound = pod("bound", 1, schedulerName="swarmlab")
    cluster = start(gated(), gated("small", "100m"), bound, home=home, abroad=0)
    cluster.settle()
    checks = {check.workload: check.plugin for check in cluster.checks}
    assert checks == {"default/Pod/db": "region", "default/Pod/small": ""}


def test_only_the_pods_that_the_filter_refuses_are_held(start):
    """They belong to one service."""
    small, large = (owned(gated(name, cpu), "ReplicaSet", "db") for name, cpu in (("small", "100m"), ("large", 1)))
    for order in ((small, large), (large, small)):
        cluster = start(*order, abroad=0)
        cluster.settle()
        assert cluster.task("small").service_id == cluster.task("large").service_id
        assert (cluster.gated(), marks(cluster), cluster.status.held_count) == (["large"], {"large": "region"}, 1)


@pytest.mark.parametrize(("weight", "held"), [("", {"db": "affinity"}), (" weight=1", {})])
def test_only_a_hard_term_holds(weight, held):
    term = {"swarmlab.affinity.1": f"node.labels.region!=abroad{weight}"}
    cluster = PlacerHarness(node("abroad", 0, labels=ABROAD), node("home", 0), gated(annotations=term))
    cluster.settle()
    assert (marks(cluster), cluster.gated()) == (held, list(held))


def test_pods_that_get_no_hint_are_not_marked(start):
    daemon, bound = owned(gated("daemon"), "DaemonSet", "daemon"), gated("bound", schedulerName="swarmlab")
    for acting in (ACTING, WITHOUT_LEASE):
        cluster = start(daemon, bound, acting=acting)
        cluster.settle(30)
        assert (cluster.gated(), marks(cluster)) == ([], {})
        assert "nodeName" not in cluster.pods["bound"]["spec"]


@pytest.mark.parametrize("change", ["label", "delete"])
def test_the_gate_opens_for_preemption_once_no_node_is_refused(start, change):
    cluster = start(gated(), abroad=0)
    cluster.settle(2)
    if change == "label":
        set_region(cluster, "abroad", "home")
    else:
        cluster.delete("abroad")
    cluster.settle(5)
    assert (cluster.gated(), annotations(cluster), cluster.status.late_gates) == ([], {}, 0)


def test_a_mark_that_is_removed_beside_attach_comes_back(start):
    cluster = start(gated())
    cluster.settle(2)
    del annotations(cluster)[HELD_BY]
    cluster.touch(cluster.pods["db"])
    cluster.settle(5)
    assert marks(cluster) == {"db": "region"}


@pytest.mark.parametrize("cpu", [8, 0], ids=["room", "all full"])
def test_a_filter_that_fails_holds_its_pods_until_it_works(tmp_path, cpu):
    cluster = PlacerHarness(node("n1", cpu), gated(), plugins=[write_filter(tmp_path, "node.labels['region'] > ''")])
    cluster.settle(70)
    assert (cluster.gated(), marks(cluster)) == (["db"], {"db": "mine"})
    assert annotations(cluster)[HELD].count("KeyError") == 1
    set_region(cluster, "n1", "home")
    cluster.settle(20)
    assert (cluster.gated(), annotations(cluster), cluster.status.followed_hints) == ([], {}, bool(cpu))


def test_a_needless_mark_is_removed():
    cluster = PlacerHarness(node("home"), gated(), strategy=SkipsAll)
    cluster.settle(2)
    annotations(cluster)[HELD_BY] = "region"
    cluster.touch(cluster.pods["db"])
    cluster.settle(30)
    assert (cluster.gated(), annotations(cluster)) == ([], {})


def test_the_annotation_follows_the_rule_that_refuses():
    terms = {"swarmlab.affinity.1": "node.labels.region!=east", "swarmlab.affinity.2": "node.labels.region!=west"}
    cluster = PlacerHarness(node("n1"), gated(annotations=terms, labels=HOLDS["gang"][0]["metadata"]["labels"]))
    for region in ("east", "west"):
        set_region(cluster, "n1", region)
        cluster.settle(6)
        assert region in annotations(cluster)[HELD]


def test_a_hint_under_way_stays_when_the_rule_ends(start):
    cluster = start(gated())
    cluster.settle(2)
    cluster.create(node("second"))
    cluster.deliver()
    set_region(cluster, "abroad", "home")
    cluster.deliver()
    version = cluster.core.view.version
    cluster.time.run_until(api.after(cluster.time.clock(), api.seconds(8)))
    cluster.deliver()
    assert (cluster.core.view.version, cluster.task("db").node_id) == (version, "second")


# --- gangs, queues and quotas

QUOTA = {"plugins": ["quota"], "parameters": {"quota.label": "swarmlab.team", "quota.limits": "a cpus=0.5"}}
HOLDS = {
    "gang": (gated(labels={"swarmlab.gang": "true", "swarmlab.gang.size": "2"}), {}),
    "queue": (owned(gated(cpu=9), "Job", "db"), {"queue": "fcfs"}),
    "quota": (gated(labels={"swarmlab.team": "a"}), QUOTA),
}


@pytest.mark.parametrize("hold", HOLDS)
def test_a_pod_that_is_held_anyway_is_marked_at_once(start, hold):
    """The watchdog would take a reason without a mark for a released pod."""
    waiting, options = HOLDS[hold]
    cluster = start(waiting, home=8, **options)
    cluster.deliver()
    cluster.answer()
    assert marks(cluster) == {"db": "region"}


@pytest.mark.parametrize("hold", HOLDS)
def test_a_pod_that_is_held_anyway_has_the_mark_only_while_a_node_is_refused(start, hold):
    waiting, options = HOLDS[hold]
    cluster = start(waiting, home=8, **options)
    for region, wanted in (("home", {}), ("abroad", {"db": "region"}), ("home", {})):
        set_region(cluster, "abroad", region)
        cluster.settle(6)
        assert (marks(cluster), cluster.gated()) == (wanted, ["db"])
        assert ("data stays at home" in annotations(cluster)[HELD]) == bool(wanted)
    version = cluster.core.view.version
    cluster.settle(20)
    assert cluster.core.view.version == version, "it is not offered again and again"


# --- the deadline


def test_a_pod_that_the_strategy_skips_is_held_only_while_a_node_is_refused(start):
    cluster = start(gated(), home=8, strategy=SkipsAll)
    cluster.settle(70)
    assert (marks(cluster), [reason for _, reason, _ in cluster.events]) == ({"db": "region"}, ["Waiting"])
    set_region(cluster, "abroad", "home")
    cluster.settle(6)
    assert (annotations(cluster), cluster.gated()) == ({}, ["db"])
    cluster.settle(30)
    assert (cluster.gated(), cluster.status.late_gates) == ([], 1)


def test_a_backlog_outlasts_its_deadline(start):
    count = WINDOW + 20
    cluster = start(*(owned(gated(f"db{n}"), "ReplicaSet", "db") for n in range(count)))
    cluster.create(node("large", count, "1Ti", resources={"pods": count}))
    cluster.deliver()
    cluster.time.run_until(api.after(cluster.time.clock(), api.seconds(40)))  # The API server does not answer.
    cluster.settle(1)
    assert (cluster.per_node(), marks(cluster), cluster.status.late_gates) == ({"large": count}, {}, 0)


def test_a_pod_with_an_invalid_label_is_held_at_its_deadline(start):
    cluster = start(gated(annotations={"swarmlab.priority": "((("}), home=8)
    cluster.settle(70)
    assert marks(cluster) == {"db": "region"}
    set_region(cluster, "abroad", "home")
    cluster.settle(30)
    assert (cluster.gated(), marks(cluster)) == ([], {})


def test_an_unreadable_pod_is_held_and_reported(tmp_path):
    harness = uneven()
    harness.plugins = (write_filter(tmp_path, "node.name != 'n1'"),)
    core = harness.start().core
    harness.model.create(pod("odd", memory="-5", gated=True))
    harness.run(70)
    assert {request.tag.split()[0] for request in harness.handled} == {"hold"}
    assert core.with_pod_facts(api.KubernetesStatus()).held == {"default/odd": "mine"}


def test_an_instance_without_the_lease_opens_only_the_other_gates(start):
    cluster = start(gated(), gated("small", "100m"), home=8, acting=WITHOUT_LEASE)
    cluster.settle(70)
    assert (cluster.gated(), cluster.answered) == (["db"], [("open", ["small"])])
    cluster.core.set_acting(ACTING)
    cluster.settle()
    assert cluster.pods["db"]["spec"]["nodeName"] == "home"


def test_a_standby_without_the_plugin_keeps_the_mark_of_the_leader():
    cluster = PlacerHarness(node("abroad"), gated(), acting=ActingChanged(is_acting=False))
    annotations(cluster).update({HELD: "why", HELD_BY: "region"})
    cluster.touch(cluster.pods["db"])
    cluster.settle()
    cluster.core.set_acting(WITHOUT_LEASE)
    cluster.settle(70)
    assert cluster.answered == []


def test_a_standby_does_not_check_the_held_pods(start):
    cluster = start(gated(), acting=ActingChanged(is_acting=False))
    cluster.settle(70)
    assert cluster.time.next_due() is None


# --- writes that fail


@pytest.mark.parametrize("status", [403, 500])
@pytest.mark.parametrize("write", ["hint", "open"])
def test_after_a_failed_write_the_node_is_chosen_again(start, write, status):
    cluster = start(gated(), gated("small", "100m"), home=8)
    cluster.failing[write] = status
    cluster.settle(70)
    assert marks(cluster) == {"db": "region"}
    assert cluster.answered.count((write, ["db"])) <= 16, "once in five seconds"
    cluster.delete("small")
    assert cluster.events[0][2].endswith(f"data stays at home; {write} failed with {status}")
    set_region(cluster, "home", "abroad")
    cluster.create(node("second"))
    cluster.settle()
    cluster.failing.clear()
    cluster.settle(5)
    assert (cluster.per_node(), annotations(cluster)) == ({"second": 1}, {})


def test_a_mark_that_cannot_be_written_opens_no_gate(start):
    cluster = start(gated())
    cluster.failing["hold"] = 500
    cluster.settle(70)
    assert (cluster.gated(), cluster.status.write_error) == (["db"], "hold failed with 500")
    cluster.failing.clear()
    cluster.settle(5)
    assert marks(cluster) == {"db": "region"}


def test_a_late_mark_does_not_reach_a_pod_whose_gate_is_open(start):
    cluster = start(gated())
    cluster.deliver()
    late = [*cluster.requests]
    cluster.requests.clear()
    cluster.create(node("second"))
    cluster.settle(schedules=False)
    cluster.requests.extend(late)
    cluster.settle(5, schedules=False)
    assert (cluster.gated(), annotations(cluster)) == ([], {})


def test_an_open_gate_without_an_answer_leaves_no_mark_and_no_missed_hint(start):
    cluster = start(gated(), home=8)
    cluster.deliver()
    cluster.answer()
    cluster.answer(lose=True)
    cluster.settle(10)
    assert (cluster.per_node(), annotations(cluster)) == ({"home": 1}, {})
    assert cluster.status.hints == cluster.status.followed_hints


# --- a restart


@pytest.mark.parametrize("waiting", [gated(), HOLDS["gang"][0]], ids=["no room", "gang"])
def test_a_restart_keeps_the_mark_at_all_times(start, region, waiting):
    before = start(waiting)
    before.settle(6)
    cluster = restart(before, plugins=[region])
    for _ in range(5):
        cluster.deliver()
        cluster.answer()
        assert marks(cluster) == {"db": "region"}


def test_the_mark_stays_until_the_gate_opens(start):
    cluster = start(gated())
    cluster.settle()
    cluster.create(node("second"))
    for _ in range(5):
        cluster.deliver()
        cluster.answer()
        assert list(marks(cluster)) == cluster.gated()
    assert not cluster.gated()


@pytest.mark.parametrize(("abroad", "where"), [(8, "abroad"), (0, "")])
def test_a_restart_without_the_plugin_releases_its_pods(start, abroad, where):
    before = start(gated(), abroad=abroad)
    before.settle()
    cluster = restart(before)
    cluster.settle()
    assert (cluster.per_node(), cluster.gated(), annotations(cluster)) == ({where: 1}, [], {})


def test_a_single_command_without_the_plugin_leaves_them(start):
    before = start(gated())
    before.settle()
    cluster = restart(before, keeps_holds=True)
    cluster.settle(70)
    assert cluster.answered == []


# --- moves


@pytest.mark.parametrize("is_refused", [True, False])
def test_the_new_pod_of_a_move_does_not_pass_a_filter_that_has_changed_since_the_plan(region, is_refused):
    harness = uneven(cpu=1)
    harness.plugins = (region,)
    harness.start()
    harness.apply()
    harness.run(LONG, until=lambda: released(harness.model))
    harness.model.patch("Node", "n3" if is_refused else "n2", {"metadata": {"labels": ABROAD}})
    has_arrived = harness.run(LONG, until=lambda: "n3" in map(node_of, harness.model.all("Pod")))
    assert has_arrived != is_refused
    harness.run(LONG)
    check_tidy(harness)
    assert result(harness)[1].endswith("data stays at home") == is_refused


def test_a_filter_does_not_count_the_pod_that_a_move_replaces(tmp_path):
    harness = uneven()
    others = "sum(each.count(task.service) for each in cluster.nodes)"
    harness.plugins = (write_filter(tmp_path, f"'region' not in node.labels or {others} < 3"),)
    harness.start()
    harness.apply()
    harness.run(LONG, until=lambda: released(harness.model))
    harness.model.patch("Node", "n3", {"metadata": {"labels": ABROAD}})
    harness.run(LONG)
    assert result(harness)[0] == "moved"


def test_the_extra_pod_of_one_move_does_not_fail_another_at_a_limit(tmp_path):
    (path := tmp_path / "ten.py").write_text(TEN_PODS)
    harness = uneven(deployment("api", 3, gated=True), deployment("shop", 3, gated=True))
    harness.plugins = (str(path),)
    harness.start()
    assert len(harness.apply().moves) == 3
    harness.run(LONG)
    assert [each["outcome"] for each in harness.process.fields_of("rebalance-move")] == ["moved"] * 3


def test_pods_that_must_stay_together_move_together(tmp_path):
    def tied(partner):
        return {"annotations": {"swarmlab.affinity.1": f"service=={partner}"}, "gated": True}

    harness = uneven(deployment("api", 2, **tied("web")), replicas=2, **tied("api"))
    (path := tmp_path / "mover.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_rebalance(cluster):\n"
        "    return [task.move_to(cluster.node('n3'), 'why') for task in cluster.node('n2').tasks]"
    )
    harness.plugins = ("affinity", str(path))
    harness.start()
    plan = harness.apply()
    harness.run(LONG)
    assert [each["outcome"] for each in harness.process.fields_of("rebalance-move")] == ["moved"] * 2, plan


def test_a_move_ends_if_its_target_loses_the_partner():
    term = {"swarmlab.affinity.1": "service==cache"}
    caches = (pod(f"cache{n}", nodeName=f"n{n}", labels={"app": "cache"}) for n in (1, 2, 3))
    harness = uneven(*(owned(each, "StatefulSet", "cache") for each in caches), annotations=term)
    harness.plugins = ("affinity",)
    harness.start()
    harness.apply()
    harness.run(LONG, until=lambda: released(harness.model))
    harness.model.delete("Pod", "cache3")
    harness.run(LONG)
    assert "must be where cache is" in result(harness)[1]


@pytest.mark.search(20)
def test_in_any_order_no_pod_runs_on_a_refused_node_and_all_run_in_the_end(start, region, seed):
    rng, cluster = random.Random(seed), start(home=3, abroad=100)
    for number in range(80):
        match rng.randrange(8):
            case 0 | 1:
                cluster.create(owned(gated(f"db{number}"), "ReplicaSet", rng.choice("ab")))
            case 2 if cluster.pods:
                cluster.delete(rng.choice(sorted(cluster.pods)))
            case 3:
                cluster.failing = {rng.choice(["hint", "open", "hold", "none"]): rng.choice([403, 429, 500])}
            case 4:
                cluster.core.set_acting(rng.choice([ACTING, WITHOUT_LEASE]))
            case 5:
                cluster.deliver()
                cluster.answer(rng.randint(0, len(cluster.requests)), lose=rng.random() < 0.3)
                cluster.schedule()
            case 6:
                cluster.settle(rng.choice([0, 6, 31]))
            case 7 if rng.random() < 0.3:
                cluster.settle()
                cluster = restart(cluster, plugins=[region])
        assert not cluster.per_node()["abroad"]
    cluster.failing.clear()
    cluster.core.set_acting(ACTING)
    cluster.settle(15)
    assert list(marks(cluster)) == cluster.gated()
    cluster.create(node("second", 100))
    cluster.settle(15)
    assert (cluster.per_node().keys() - {"home", "second"}, marks(cluster)) == (set(), {})


def test_a_pod_without_room_gets_its_preemption_once_the_filter_works_again(tmp_path):
    """Nothing in the cluster changes, so no scheduling round follows the error."""
    outage = tmp_path / "outage"
    outage.touch()
    rule = write_filter(tmp_path, f"1 / (not __import__('os').path.exists({str(outage)!r})) > 0")
    cluster = PlacerHarness(node("n1", 0), gated(), plugins=[rule])
    cluster.settle(3)
    assert len(cluster.gated()) == 1
    outage.unlink()
    cluster.settle(20)
    assert cluster.gated() == []


def test_a_move_goes_on_if_the_node_of_its_old_pod_is_deleted_while_the_new_one_has_its_gate(region):
    harness = uneven()
    harness.plugins = (region,)
    harness.start()
    [move] = harness.apply().moves
    harness.run(LONG, until=lambda: released(harness.model))
    harness.model.delete("Node", move.source)
    assert harness.run(LONG, until=lambda: "n3" in map(node_of, harness.model.all("Pod")))
