"""`rebalance plan` and `apply` empty nodes of a real control plane, and say which nodes could go."""

import json
import shlex

from attached.kubernetes.move_witness import RIGHTS, MoveWitness, budget, describe_writes, wait_for_counts
from interop.attach_process import AttachProcess
from interop.kubernetes_moves import set_cordon, swarmlab
from support.kubernetes.plane import KubernetesPlane, deployment, node, pod
from support.waiting import wait_until


def _show(environment: dict[str, str], line: str, *, fails: bool = False) -> str:
    output = swarmlab(environment, *shlex.split(line), fails=fails)
    print(f"  $ swarmlab {line}", *(f"    {each}" for each in output.splitlines()), sep="\n")
    return output


def _daemon_set() -> dict:
    agent = deployment("agent", cpu=1) | {"kind": "DaemonSet"}
    del agent["spec"]["replicas"]
    return agent


def a_single_replica_leaves_a_cordoned_node(plane: KubernetesPlane) -> None:
    """Its budget blocks a drain for ever. It then moves back at once, as in the maintenance of all nodes."""
    plane.create(node("n1"), node("n2", unschedulable=True))
    with AttachProcess(plane, kubeconfig=plane.user(*RIGHTS)) as attach:
        plane.create(deployment("web", 1, gated=True), budget("web", minAvailable=1), _daemon_set())
        wait_for_counts(plane, "web", 1)
        plane.wait_for_pods(3)
        wait_until(lambda: plane.get("poddisruptionbudgets", "web")["status"]["currentHealthy"], lambda: "no status")
        assert plane.get("poddisruptionbudgets", "web")["status"]["disruptionsAllowed"] == 0
        before = describe_writes(plane)
        with MoveWitness(plane) as witness:
            for source, target, counts in (("n1", "n2", (0, 1)), ("n2", "n1", (1, 0))):
                set_cordon(plane, source, True)
                set_cordon(plane, target, False)
                plan = _show(attach.environment, f"rebalance plan --kube --empty {source}")
                assert f"{source} is empty" in _show(attach.environment, plan.rpartition(": swarmlab ")[2])
                wait_for_counts(plane, "web", *counts)
        assert (witness.fewest, len(witness.created)) == ({"web": 1, "agent": 2}, 2), vars(witness)
        assert describe_writes(plane) == before, "a Deployment or ReplicaSet was written"
        print("  never fewer than 1 ready pod")
    plane.create(pod("bare", nodeName="n1"))
    set_cordon(plane, "n2", False)
    alone = attach.environment | {"XDG_RUNTIME_DIR": str(plane.directory)}
    output = _show(alone, "rebalance apply --kube --empty n1", fails=True)
    assert all(part in output for part in ("n1 is not emptied", "a bare pod", "'kubectl cordon n1'")), output
    wait_for_counts(plane, "web", 0, 1)


def three_of_six_nodes_could_go(plane: KubernetesPlane) -> None:
    """No pod has the gate at first. With the DaemonSet, the three remaining nodes are exactly full."""
    plane.create(*(node(f"n{number}", cpu=7) for number in range(1, 7)))
    plane.create(deployment("web", 6, cpu=2), deployment("api", 6, cpu=1))
    plane.wait_for_pods(12)
    with AttachProcess(plane) as attach:
        alone = attach.environment | {"XDG_RUNTIME_DIR": str(plane.directory)}
    assert _show(alone, "rebalance plan --kube --spare").startswith("3 of 6 nodes could go")
    plane.create(_daemon_set())
    plane.wait_for_pods(18)
    output = _show(alone, "rebalance plan --kube --spare")
    assert output.startswith("3 of 6 nodes could go after 6 moves, if their workloads opted in"), output
    with AttachProcess(plane) as attach:
        for app in ("web", "api"):
            gate = "spec: {template: {spec: {schedulingGates: [{name: swarmlab.io/placement}]}}}"
            plane.kubectl("patch", "deployment", app, "--patch", gate)
            plane.kubectl("rollout", "status", "deployment", app, "--timeout=100s")
        wait_until(lambda: len(plane.list("pods")) == 18, lambda: "old pods are left")
        spare = json.loads(swarmlab(attach.environment, "rebalance", "plan", "--kube", "--spare", "-o", "json"))[
            "spare"
        ]
        plane.kubectl("cordon", *spare)
        with MoveWitness(plane) as witness:
            _show(attach.environment, f"rebalance apply --kube --empty {' --empty '.join(spare)}")
        assert witness.fewest == {"web": 6, "api": 6, "agent": 6}, witness.fewest
    used = {each["spec"]["nodeName"] for each in plane.list("pods", labelSelector="app!=agent")}
    assert (len(spare), len(used), used & set(spare)) == (3, 3, set()), (spare, used)


CHAPTERS = (a_single_replica_leaves_a_cordoned_node, three_of_six_nodes_could_go)
