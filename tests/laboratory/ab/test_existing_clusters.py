"""Exports of real clusters: finished tasks, dedicated nodes, obstacles to moves, and who gets the gate."""

import json
from pathlib import Path

import numpy as np
import pytest
from laboratory.measured_clusters import list_rollouts, to_node, to_pod, write_inventory
from support.kubernetes.builders import deployment

from swarmlab import api
from swarmlab.laboratory.ab.advice import _describe_standstill
from swarmlab.laboratory.experiment.runs import Arm, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.formats.docker_swarm import trace_from_api
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.standstill import StandstillNotes
from swarmlab.scheduling.scheduler.views.usable_nodes import find_unusable_nodes
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

DIGEST = f"sha256:{'0' * 64}"
ROLLBACK = {"UpdateConfig": {"Parallelism": 1, "Order": "start-first", "FailureAction": "rollback"}}
NEVER = {"Labels": {"swarmlab.rebalance": "never"}}
ONCE = {"RestartPolicy": {"Condition": "none"}}
NOT_ON_C = {"Placement": {"Constraints": ["node.hostname != c"]}}
VOLUME = {"ContainerSpec": {"Image": f"db@{DIGEST}", "Mounts": [{"Type": "volume", "Source": "db", "Target": "/db"}]}}
LARGE = {"Resources": {"Reservations": {"MemoryBytes": 2**31}}}


@pytest.fixture(autouse=True)
def in_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def service(name, on, template=(), state="running", desired="running", **spec):
    """Return a service of a stack, and its tasks. `on` has a letter for the node of each."""
    task = {"ContainerSpec": {"Image": f"app@{DIGEST}"}, "Placement": {}, **dict(template)}
    usual = {"Mode": {"Replicated": {"Replicas": len(on)}}, "Labels": {"com.docker.stack.namespace": "shop"}}
    same = {"ServiceID": name, "Spec": task, "Status": {"State": state}, "DesiredState": desired}
    tasks = [{"ID": f"{name}.{slot}", "Slot": slot, "NodeID": node, **same} for slot, node in enumerate(on, 1)]
    return [{"ID": name, "Spec": {"Name": name, "TaskTemplate": task, **usual, **spec}}, *tasks]


def singles(on, template=(), **spec):
    return [service(f"one{number}", node, template, **spec) for number, node in enumerate(on)]


def export(*services, gib_of_c=32):
    """Write swarm.json, and return the same as the lists of the API."""
    nodes = []
    for name, gib in ("a", 32), ("b", 32), ("c", gib_of_c):
        about = {"Hostname": name, "Resources": {"NanoCPUs": 4 * 10**9, "MemoryBytes": gib * 2**30}}
        spec = {"Role": "worker", "Availability": "active"}
        nodes.append({"ID": name, "Spec": spec, "Description": about, "Status": {"State": "ready"}})
    lists = nodes, [each[0] for each in services], [task for each in services for task in each[1:]]
    Path("swarm.json").write_text("".join(map(json.dumps, lists)))
    return lists


def test_finished_tasks_run_neither_in_an_export_nor_in_a_live_swarm():
    job = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    lists = export(
        service("web", "aba", desired="ready")[:-1],
        service("crashed", "a", state="failed"),
        service("unlisted", "a")[:1],
        service("busy", "b", ONCE),
        service("migration", "a", ONCE, "complete", "shutdown"),
        service("just-done", "a", ONCE, "complete"),
        service("exhausted", "a", (), "failed", "shutdown"),
        service("pruned", "a", ONCE)[:1],
        service("nightly", "a", {"RestartPolicy": {"Condition": "any", "Delay": 900 * 10**9}}, "ready", "ready"),
        service("job", "", Mode=job),
        service("setup", "abc", ONCE, "complete", "shutdown", Mode={"Global": {}}),
    )
    for trace in open_trace("swarm.json"), trace_from_api(*lists):
        assert [trace.kinds[kind].name for kind in trace.kind] == ["busy", "crashed", "unlisted", "web", "web"]
        assert "left out: exhausted, job, " in trace.about["notes"][0]
        assert [note.partition("shows ")[2] for note in trace.about["notes"][1:]] == [
            "only 2 of the 3 tasks of web as running"
        ]
    assert simulate(Run(workload="swarm.json", strategy="spread")).series["tasks"][-1] == 5
    assert len(trace_from_api(*export(service("unknown", "a", ONCE)[:1]))) == 1


def test_a_tainted_node_counts_only_if_a_workload_tolerates_it():
    def measure(namespace):
        dns, web = to_pod("dns", "c", "dns-1"), [to_pod(f"web-{at}", node) for at, node in enumerate("aabb")]
        dns["metadata"]["namespace"] = namespace
        dns["spec"] |= {"tolerations": [{"operator": "Exists"}], "nodeSelector": {"kubernetes.io/hostname": "c"}}
        tainted = to_node("c", taints=[{"key": "control-plane", "effect": "NoSchedule"}])
        write_inventory("pods.json", to_node("a"), to_node("b"), tainted, *web, dns)
        return simulate(Run(workload="pods.json | usage:span=10m", strategy="kube")).metrics

    system, workload = measure("kube-system"), measure("default")
    assert (system["imbalance_tasks"], system["imbalance_cpu"], system["peak_cpu"]) == (0, 0, 1)
    assert workload["peak_cpu"] == pytest.approx(1.2)
    assert system["imbalance_measured_cpu"] < workload["imbalance_measured_cpu"]


def test_a_global_service_does_not_make_a_manager_usable():
    export(service("web", "aabb", NOT_ON_C), service("agent", "abc", Mode={"Global": {}}))
    result = simulate(Run(workload="swarm.json", strategy="spread", samples=True))
    assert (result.metrics["imbalance_tasks"], result.samples[-1][1].measures["imbalance_tasks"]) == (0, 0)


def test_unusable_nodes_follow_the_workload():
    harness = SchedulerHarness(a_node("a"), a_node("b"))
    assert not find_unusable_nodes(harness.seen())
    harness.create(a_service("web", constraints=["node.id == a"]))
    harness.create(a_service("off", 0))
    assert find_unusable_nodes(harness.seen()) == {"b"}
    harness.create(a_task("standalone"))
    assert not find_unusable_nodes(harness.seen())


API, MAIL = service("zapi", "aaaaabbbb", **ROLLBACK), service("mail", "abb")
LABEL, DOWNTIME = "swarmlab.rebalance=auto", "allow=one-replica"


def advise(*services, **sizes):
    export(*services, **sizes)
    result = simulate(Run(workload="swarm.json", strategy="rebalance", platform="docker"))
    return _describe_standstill(Arm(strategy="rebalance"), [result])


def test_an_export_moves_an_image_without_a_digest_only_if_that_is_allowed():
    assert "rebalancer.allow=unpinned-image" in str(advise(service("web", "aaabbb", {"ContainerSpec": {"Image": "a"}})))
    run = {"workload": "swarm.json", "strategy": "rebalance", "platform": "docker"}
    allowed = simulate(Run(**run, parameters={"rebalancer.allow": "unpinned-image"}))
    assert (simulate(Run(**run)).metrics["moves"], allowed.metrics["moves"]) == (0, 2)


@pytest.mark.parametrize(
    ("services", "named"),
    [
        ([API, MAIL], ["zapi", LABEL]),
        ([API, MAIL, *singles("a")], ["zapi", LABEL]),
        ([API, *singles("a")], ["zapi", LABEL]),
        ([API, MAIL, *singles("ab", **NEVER)], ["zapi", LABEL, "=never"]),
        ([service("zapi", "aab", **ROLLBACK), *singles("aaaabbbbb")], [DOWNTIME, "zapi", LABEL]),
        ([service("zapi", "aaabbb", **NEVER), *singles("ab")], ["zapi", "=never", DOWNTIME]),
        ([service("zapi", "ab", **NEVER), *singles("aaabbb")], [DOWNTIME]),
        ([service("zapi", "abc", **ROLLBACK), *singles("aaabbb")], [DOWNTIME]),
        ([service("zapi", "aaaaabbbb", NOT_ON_C, **ROLLBACK), MAIL], []),
        ([service("zapi", "aaaaabbbb", VOLUME, **ROLLBACK), *singles("aabb")], ["zapi", DOWNTIME]),
        (singles("aabb", **ROLLBACK), [LABEL]),
        ([service("zapi", "ab" * 8 + "cc", **ROLLBACK)], ["zapi", LABEL]),
    ],
)
def test_the_largest_obstacle_is_named_first(services, named):
    text = advise(*services)
    assert sorted((word for word in ("zapi", LABEL, DOWNTIME, "=never") if word in text), key=text.index) == named, text


def test_no_remedy_is_suggested_for_tasks_that_do_not_fit():
    text = advise(service("api", "aabb", LARGE, **ROLLBACK), *singles("ab", LARGE), gib_of_c=1)
    assert text.endswith("c stays empty: api, one0, one1 (insufficient resources).")


@pytest.mark.parametrize(
    ("path", "value", "opts_in"),
    [
        ("pod.spec.priority", 1_000_000_000, True),
        ("pod.spec.priority", 2_000_000_000, False),
        ("pod.spec.schedulerName", "swarmlab", False),
        ("pod.metadata.annotations", {"swarmlab.rebalance": "never"}, False),
        ("pod.spec.nodeName", "", False),
        ("pod.status.conditions", [{"type": "Ready", "status": "False"}], False),
        ("pod.status.conditions", [{"type": "Ready", "status": "True"}, {"type": "Other", "status": "False"}], True),
        ("owner.spec.replicas", 2, False),
        ("owner.spec.template.spec.schedulingGates", [{"name": "example.org/quota"}], False),
        ("owner.metadata.deletionTimestamp", "2026-01-01T00:00:00Z", False),
        ("owner.spec.paused", True, False),
        ("owner.spec.template.spec.priorityClassName", "system-cluster-critical", False),
        ("owner.spec.template.spec.priorityClassName", "high", True),
        ("owner.metadata.name", "other", False),
        ("owner.metadata.labels", {"swarmlab.rebalance": "never"}, False),
        ("owner.metadata.ownerReferences", [{"kind": "App", "name": "it", "controller": True}], False),
        ("owner.metadata.ownerReferences", [{"kind": "App", "name": "it"}], False),
        ("owner.spec.strategy", {"rollingUpdate": {"maxUnavailable": 1}}, False),
        ("owner.spec.strategy", {"rollingUpdate": {"maxUnavailable": "100%"}}, False),
        ("owner.spec.strategy", {"rollingUpdate": {"maxUnavailable": "99%"}}, True),
        ("owner.spec.strategy", {"rollingUpdate": {"maxSurge": 0}}, False),
        ("owner.spec.strategy", {"type": "Recreate"}, False),
        ("owner.spec.strategy", {"rollingUpdate": {"maxUnavailable": "all"}}, False),
    ],
)
def test_which_deployments_get_the_gate(path, value, opts_in):
    objects = parent = {"pod": to_pod("web-1", "a"), "owner": deployment("web")}
    objects["pod"]["metadata"]["annotations"] = {"swarmlab.rebalance.order": "start-first"}
    *keys, last = path.split(".")
    for key in keys:
        parent = parent[key]
    parent[last] = value
    write_inventory("app.json", to_node("a"), *objects.values())
    assert ("default/web" in list_rollouts()) == opts_in


def test_system_namespaces_and_bare_replica_sets_get_no_gate():
    pods = [to_pod("web-1", "a") for _ in range(5)]
    for pod, namespace in zip(pods, ("bare", "calico-system", "openshift-dns", "swarmlab", "shop"), strict=True):
        pod["metadata"]["namespace"] = namespace
    pods[0]["metadata"]["labels"] = {}
    write_inventory("app.json", to_node("a"), *pods)
    assert list_rollouts() == ["shop/web"]


def test_a_remedy_is_suggested_if_one_of_several_targets_has_room(monkeypatch):
    """The tasks of an overloaded node have several targets: here the full node b, and c."""
    find, targets = StandstillNotes._find_reason, np.array([False, True, True])
    monkeypatch.setattr(StandstillNotes, "_find_reason", lambda own, move, _, checks: find(own, move, targets, checks))
    filling = {"Resources": {"Reservations": {"MemoryBytes": 31 * 2**30}}}
    assert LABEL in advise(service("api", "aaaa", LARGE, **ROLLBACK), service("db", "b", filling, **NEVER))


@pytest.mark.parametrize("delay", [{}, {"Delay": 0}, {"Delay": 899 * 10**9}])
def test_a_task_that_restarts_soon_counts_as_running(delay):
    restarting = service("web", "a", {"RestartPolicy": {"Condition": "any", **delay}}, "ready", "ready")
    assert len(trace_from_api(*export(restarting, MAIL))) == 4


def test_a_temporary_obstacle_does_not_hide_the_label(monkeypatch):
    check, temporary = MoveChecks.check_departure, api.Reason("budget", "the budget is used up")
    monkeypatch.setattr(MoveChecks, "check_departure", lambda *given, **more: check(*given, **more) or temporary)
    assert LABEL in advise(API)
