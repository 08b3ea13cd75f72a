"""The opt-in rollouts replace only pods that the rebalancer may move."""

import re

import pytest
from laboratory.measured_clusters import list_rollouts, to_node, to_pod, write_inventory
from msgspec.structs import replace
from support.command_line import run_command
from support.kubernetes.builders import deployment

from swarmlab import api
from swarmlab.laboratory.ab.cluster_commands import find_origin, write_commands
from swarmlab.laboratory.experiment.move_settings import refuse_unused_settings
from swarmlab.laboratory.experiment.platforms.rollout_plan import plan_rollouts
from swarmlab.laboratory.experiment.runs import Arm, Run
from swarmlab.laboratory.traces.pod_lifecycle import PodLifecycle, with_lifecycle
from swarmlab.laboratory.traces.sources import open_trace

ALLOW, POLICY = "swarmlab.rebalance.allow", "swarmlab.rebalance"
SINGLES = {"allow": "one-replica"}
MOUNT = {"volumeMounts": [{"name": "data", "mountPath": "/data", "readOnly": True}]}
PORT = {"ports": [{"containerPort": 80, "hostPort": 80}]}


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def running(name, replicas, labels=(), container=()):
    """Return a Deployment, and its pods on the node a."""
    pods = [to_pod(f"{name}-{number}", "a", f"{name}-1") for number in range(replicas)]
    for pod in pods:
        pod["metadata"]["labels"].update(labels)
        pod["spec"]["containers"][0].update(container)
        if container == MOUNT:
            pod["spec"]["volumes"] = [{"name": "data", "hostPath": {"path": "/srv/data"}}]
    return [deployment(name, replicas), *pods]


def export(*objects):
    write_inventory("app.json", to_node("a"), to_node("b"), *objects)
    return open_trace("app.json")


@pytest.mark.parametrize(
    ("app", "settings", "outcome"),
    [
        (running("db", 2), {}, "replaced"),
        (running("db", 2), {"min-age": "1000h"}, "replaced"),
        (running("db", 1), {}, "needs permission"),
        (running("db", 1), SINGLES, "replaced"),
        (running("db", 1, {ALLOW: "one-replica"}), {}, "replaced"),
        (running("db", 1, {POLICY: "never"}), SINGLES, "kept"),
        (running("db", 2, {POLICY: "plan"}), {}, "kept"),
        (running("db", 2, {"swarmlab.rebalnce": "never"}), {}, "kept"),
        (running("db", 2, {"swarm.other": "never"}), {}, "replaced"),
        (running("db", 1), {"only-labelled": "true"}, "kept"),
        (running("db", 2, {POLICY: "auto"}), {"only-labelled": "true"}, "replaced"),
        (running("db", 1, container=MOUNT), {}, "kept"),
        (running("db", 2, container=MOUNT), {"shared": "/srv"}, "replaced"),
        (running("db", 2, {ALLOW: "volumes"}, MOUNT), {}, "replaced"),
        (running("db", 1, container=PORT), SINGLES, "kept"),
        (running("db", 1, {ALLOW: "node-address"}, PORT), SINGLES, "replaced"),
    ],
)
def test_labels_and_settings_apply_as_for_a_move(app, settings, outcome):
    plan = plan_rollouts(export(*app), settings)
    assert ("default/db" in plan.rollouts, "db" in plan.staying_out) == (outcome == "replaced", outcome != "replaced")
    assert bool(plan.describe_kept_singles()) == (outcome == "needs permission")


@pytest.mark.parametrize(
    ("part", "fields"),
    [
        ("metadata", {"annotations": {"karpenter.sh/do-not-disrupt": "true"}}),
        ("metadata", {"annotations": {POLICY: "plan"}}),
        ("metadata", {"annotations": {POLICY: "auto"}, "labels": {"pod-template-hash": "1", POLICY: "never"}}),
        ("metadata", {"labels": {"pod-template-hash": "1", "role": "leader"}}),
        ("metadata", to_pod("of-a-rollout", "a", "db-2")["metadata"]),
        ("spec", {"volumes": [{"name": "data", "iscsi": {}}]}),
    ],
)
def test_one_protected_pod_keeps_its_whole_deployment_out(part, fields):
    app = running("db", 3)
    app[-1][part] |= fields
    service = {"kind": "Service", "metadata": {"name": "leader"}, "spec": {"selector": {"role": "leader"}}}
    trace = export(*app, service)
    plan = plan_rollouts(trace, SINGLES)
    assert (plan.rollouts, len(plan.staying_out)) == ({}, len(trace.kinds))


def test_a_resized_pod_is_no_single_replica():
    app = running("web", 2)
    app[-1]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "1"
    assert len(plan_rollouts(export(*app), {}).rollouts["default/web"]) == 2


def test_a_transform_does_not_hide_a_single_replica():
    export(*running("db", 1))
    trace = open_trace("app.json | inflate:3")
    assert (len(trace), plan_rollouts(trace, {}).rollouts) == (3, {})


def test_a_table_does_not_hide_local_data():
    export(*running("db", 2, container=MOUNT), *running("web", 2))
    assert run_command(["trace", "import", "app.json", "tables"]).code == 0
    assert list_rollouts("tables") == ["default/web"]


def test_a_trace_of_an_earlier_release_keeps_its_single_replica():
    trace = export(*running("db", 1), *running("web", 2))
    kinds = tuple(with_lifecycle(kind, PodLifecycle(opt_in=f"default/{kind.name}")) for kind in trace.kinds)
    assert list(plan_rollouts(replace(trace, kinds=kinds), {}).rollouts) == ["default/web"]


@pytest.mark.parametrize(
    ("allowed", "loop", "words"),
    [
        ("", "default/web", "skip db: a rollout would replace the only replica, and discard the data"),
        ("one-replica", "default/web default/db", "only pod of default/db. That pod loses the data"),
    ],
)
def test_the_commands_name_the_permission_and_its_risk(allowed, loop, words):
    origin = find_origin(export(*running("db", 1), *running("web", 2), *running("files", 2, container=MOUNT)))
    arm = Arm(name="new", strategy="binpack", parameters={"rebalancer.allow": allowed})
    [found] = write_commands(arm, Run(workload="app.json", strategy=""), origin, has_moved=True)
    assert re.findall("for d in (.*); do", "\n".join(found.commands)) == [loop, loop]
    assert [words in text for text in found.needs if "one-replica" in text] == [True]
    assert "Do not opt in files: " in " ".join(found.needs)


def test_a_strategy_without_moves_accepts_only_the_settings_of_its_rollouts():
    export(*running("db", 1))
    write_inventory("manifest.json", deployment("db"))
    refuse_unused_settings(["allow", "shared"], "binpack", ["manifest.json", "app.json | failures:mtbf=8h,mttr=2m"])
    for key, workload in ("cooldown", "app.json"), ("allow", "manifest.json"), ("allow", "services:count=1"):
        with pytest.raises(api.InvalidSpec, match=f"{key} has no effect"):
            refuse_unused_settings([key], "binpack", [workload])


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["rebalance", "least-allocated"])
def test_single_replicas_bring_a_gain_only_with_the_permission_that_the_report_names(strategy):
    export(*(each for name in ("db", "mail", "wiki", "git") for each in running(name, 1)))
    command = ["ab", "--workload=app.json", f"--candidate={strategy}", "--seeds=2", "--jobs=1"]
    out = " ".join(run_command(command).out.split())
    verdict = "inconclusive (untested: rebalance)" if strategy == "rebalance" else "same"
    assert (f"verdict: {verdict}" in out, "the data in its container" in out) == (True, True), out
    permission = re.search(r"--set \S+one-replica", out)[0].split()
    assert "verdict: better" in run_command([*command, *permission]).out
