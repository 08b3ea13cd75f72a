"""`swarmlab attach --kube --auto` moves pods to a node that returns, also with trouble in the middle.

A watch of all pods checks in each chapter that no Deployment ever has fewer ready pods than it wants.
"""

import contextlib
import json
import re
import shlex
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from attached.kubernetes.move_witness import (
    RIGHTS,
    MoveWitness,
    budget,
    describe_writes,
    is_untouched,
    wait_for_counts,
)
from interop.attach_process import AttachProcess
from interop.write_trap import WriteTrap
from support.kubernetes.builders import ZONE
from support.kubernetes.plane import SCHEDULER, KubernetesPlane, deployment, node, pod
from support.waiting import wait_until

_TAINT = {"key": "maintenance", "effect": "NoSchedule"}
_RELEASED = {"labelSelector": "swarmlab.io/released"}


def swarmlab(environment: dict[str, str], *words: str, fails: bool = False) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "swarmlab", *words], env=environment, capture_output=True, text=True, check=False
    )
    assert bool(done.returncode) == fails, f"swarmlab {' '.join(words)}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr * fails


def attach_for_moves(plane: KubernetesPlane, *flags: str, kubeconfig: Path | None = None) -> AttachProcess:
    """Return `attach` for moves of new pods. By default, it has only the rights that these need."""
    return AttachProcess(plane, *flags, kubeconfig=kubeconfig or plane.user(*RIGHTS)).without_min_age()


def find_events(attach: AttachProcess, name: str) -> list[dict]:
    lines = (
        json.loads(line) for line in attach.log.splitlines(keepends=True) if line.startswith("{") and line[-1] == "\n"
    )
    return [line for line in lines if line["event"] == name]


def wait_for_failure(attach: AttachProcess, words: str) -> None:
    wait_until(lambda: find_events(attach, "move-failed"), lambda: f"no move has failed:\n{attach.log}", 0.2)
    why = find_events(attach, "move-failed")[0]["why"]
    assert words in why, why
    print(f"  undone: {why}")


def safe_deployment(name: str, replicas: int, **fields: object) -> dict:
    """Return a Deployment with the gate whose own rollouts keep all replicas."""
    found = deployment(name, replicas, gated=True, **fields)
    found["spec"] |= {"strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}}
    return found


def set_cordon(plane: KubernetesPlane, name: str, is_cordoned: bool) -> None:
    plane.patch("nodes", name, {"spec": {"unschedulable": is_cordoned}})


def check_plan_is_empty(attach: AttachProcess) -> None:
    plan = json.loads(swarmlab(attach.environment, "rebalance", "plan", "--kube", "-o", "json"))
    assert not plan["moves"], plan


@contextlib.contextmanager
def in_the_middle(plane: KubernetesPlane, fewest: int = 4, **spec: object) -> Iterator[AttachProcess]:
    """Enter with four pods on n1, of which one is released, while its replacement on n2 does not get ready."""
    plane.create(node("n1"), node("n2", unschedulable=True))
    web = safe_deployment("web", 4)
    web["spec"] |= spec
    with attach_for_moves(plane, "--auto") as attach:
        plane.create(web)
        wait_for_counts(plane, "web", 4)
        plane.kubelets.hold(start=lambda _: True)
        with MoveWitness(plane) as witness:
            set_cordon(plane, "n2", False)
            wait_until(lambda: find_events(attach, "move-begun"), lambda: attach.log, 0.2)
            yield attach
        assert witness.fewest["web"] == fewest, f"only {witness.fewest} pods were ready"
        check_plan_is_empty(attach)
        print(f"  never fewer than {fewest} ready pods; moves: {len(find_events(attach, 'moved'))}; no further move")


def a_node_returns(plane: KubernetesPlane) -> None:
    """By losing its cordon, by losing a taint, and by becoming ready."""
    plane.create(node("n1"), node("n2", unschedulable=True), node("n3", taints=[_TAINT]), node("n4"))
    plane.set_ready("n4", False)
    returns = {
        "loses its cordon": (lambda: set_cordon(plane, "n2", False), 4),
        "loses its taint": (lambda: plane.patch("nodes", "n3", {"spec": {"taints": None}}), 2),
        "becomes ready": (lambda: plane.set_ready("n4", True), 2),
    }
    with AttachProcess(plane, "--auto", kubeconfig=plane.user(*RIGHTS)) as attach:
        swarmlab(attach.environment, "rebalance", "set", "cooldown=0s")
        plane.create(safe_deployment("web", 4), safe_deployment("api", 4))
        plane.create(budget("web", minAvailable=4), budget("api", maxUnavailable="25%"))
        for app in ("web", "api"):
            wait_for_counts(plane, app, 4)
        before = describe_writes(plane)
        for number, (way, (bring_back, moves)) in enumerate(returns.items(), 2):
            with MoveWitness(plane) as witness:
                bring_back()
                for app in ("web", "api"):
                    wait_until_even(plane, app, 4, number)
                wait_until(lambda: is_at_rest(attach), lambda: attach.log, 0.2)
            assert (witness.fewest, len(witness.created)) == ({"web": 4, "api": 4}, moves), vars(witness)
            check_plan_is_empty(attach)
            print(f"  n{number} {way}: even after {moves} moves, all replicas ready throughout, the next plan is empty")
        assert describe_writes(plane) == before, "a Deployment or ReplicaSet was written"
        assert not find_events(attach, "move-failed"), attach.log
        warnings = [each["message"] for each in plane.list("events") if each["type"] == "Warning"]
        assert not warnings, warnings


def is_at_rest(attach: AttachProcess) -> bool:
    begun = [each for each in find_events(attach, "rebalance-plan") if each["plan"]]
    return len(begun) == len(find_events(attach, "rebalance-done"))


def wait_until_even(plane: KubernetesPlane, app: str, replicas: int, nodes: int) -> None:
    def count() -> list[int]:
        pods = plane.list("pods", labelSelector=f"app={app}")
        names = [pod["spec"]["nodeName"] for pod in pods if is_untouched(pod)]
        return [names.count(f"n{place + 1}") for place in range(nodes)] if len(names) == len(pods) == replicas else []

    def is_even() -> bool:
        counts = count()
        return sum(counts) == replicas and max(counts) - min(counts) <= 1

    wait_until(is_even, lambda: f"{app} has {count()}", 0.2)


def a_rollout_begins(plane: KubernetesPlane) -> None:
    with in_the_middle(plane) as attach:
        plane.kubectl("rollout", "restart", "deployment/web")
        wait_for_failure(attach, "a rollout")
        plane.kubelets.release()
        plane.kubectl("rollout", "status", "deployment/web", "--timeout=100s")
        wait_for_counts(plane, "web", 2, 2)


def it_is_scaled_up(plane: KubernetesPlane) -> None:
    with in_the_middle(plane) as attach:
        plane.kubectl("scale", "deployment/web", "--replicas=6")
        wait_for_failure(attach, "needs a further pod")
        plane.kubelets.release()
        wait_for_counts(plane, "web", 3, 3)


def it_is_scaled_down(plane: KubernetesPlane) -> None:
    with in_the_middle(plane, fewest=2) as attach:
        plane.kubectl("scale", "deployment/web", "--replicas=2")
        wait_for_failure(attach, "scaled down")
        plane.kubelets.release()
        wait_for_counts(plane, "web", 1, 1)


def it_is_scaled_to_zero(plane: KubernetesPlane) -> None:
    with in_the_middle(plane, fewest=0):
        plane.kubectl("scale", "deployment/web", "--replicas=0")
        wait_for_counts(plane, "web")


def a_budget_forbids_the_eviction(plane: KubernetesPlane) -> None:
    with in_the_middle(plane) as attach:
        old = {pod["metadata"]["uid"] for pod in plane.list("pods", fieldSelector="spec.nodeName=n1")}
        plane.create(budget("web", minAvailable=5))
        plane.kubelets.release()
        wait_for_failure(attach, "the disruption budget web allows none")
        wait_for_counts(plane, "web", 4)
        assert {pod["metadata"]["uid"] for pod in plane.list("pods")} == old, "a pod that the budget protects is gone"
        plan = swarmlab(attach.environment, "rebalance", "plan", "--kube")
        assert "the disruption budget web needs 5 ready pods" in plan, plan
        plane.delete("poddisruptionbudgets", "web")
        wait_for_counts(plane, "web", 2, 2)


def the_new_pod_never_gets_ready(plane: KubernetesPlane) -> None:
    with in_the_middle(plane, progressDeadlineSeconds=5) as attach:
        wait_for_failure(attach, "was not ready within 5s")
        wait_for_counts(plane, "web", 4)


def the_kubelet_evicts_the_new_pod(plane: KubernetesPlane) -> None:
    with in_the_middle(plane) as attach:
        [new] = plane.list("pods", fieldSelector="spec.nodeName=n2")
        plane.patch("pods/status", new["metadata"]["name"], {"status": {"phase": "Failed"}})
        wait_for_failure(attach, "has ended")
        plane.delete("pods", new["metadata"]["name"])
        wait_for_counts(plane, "web", 4)


def the_released_pod_is_deleted(plane: KubernetesPlane) -> None:
    with in_the_middle(plane, fewest=3):
        plane.kubectl("delete", "pods", "--selector=swarmlab.io/released")
        plane.kubelets.release()
        wait_for_counts(plane, "web", 2, 2)


def the_target_dies(plane: KubernetesPlane) -> None:
    with in_the_middle(plane) as attach:
        plane.set_ready("n2", False)
        wait_for_failure(attach, "the node n2 is down")
        wait_for_counts(plane, "web", 4)


def a_quota_allows_no_further_pod(plane: KubernetesPlane) -> None:
    plane.create(node("n1"), node("n2", unschedulable=True))
    with attach_for_moves(plane, "--auto") as attach:
        plane.create(safe_deployment("web", 2))
        wait_for_counts(plane, "web", 2)
        plane.kubectl("create", "quota", "pods", "--hard=pods=2")
        wait_until(lambda: plane.get("resourcequotas", "pods")["status"].get("used"), lambda: "no use is computed")
        with MoveWitness(plane) as witness:
            set_cordon(plane, "n2", False)
            wait_for_failure(attach, "exceeded quota")
            wait_for_counts(plane, "web", 2)
        assert (witness.fewest, witness.created) == ({"web": 2}, []), vars(witness)


@contextlib.contextmanager
def killed_at(plane: KubernetesPlane, write: int, *more: dict) -> Iterator[MoveWitness]:
    """Enter with two pods of n1, after the process that moves one to n2 was killed at its write with this number.

    `more` is created while the new pod starts.
    """
    plane.empty()
    plane.create(node("n1"), node("n2", unschedulable=True))
    with WriteTrap(plane) as trap, attach_for_moves(plane, "--auto", kubeconfig=trap.kubeconfig) as attach:
        plane.create(safe_deployment("web", 2))
        wait_for_counts(plane, "web", 2)
        trap.arm(write, attach.process.kill)
        plane.kubelets.hold(start=lambda _: bool(more))
        with MoveWitness(plane) as witness:
            set_cordon(plane, "n2", False)
            if more:
                wait_until(lambda: find_events(attach, "move-begun"), lambda: attach.log, 0.2)
                plane.create(*more)
            wait_until(trap.has_killed.is_set, lambda: f"there was no write {write}:\n{attach.log}")
            yield witness


def it_is_killed_at_each_step_of_a_move(plane: KubernetesPlane) -> None:
    for write, name in enumerate(("release", "hint", "opening of the gate", "eviction"), 1):
        with killed_at(plane, write) as witness:
            before = describe_writes(plane)
            assert bool(plane.list("pods", **_RELEASED)) or name == "eviction"
            if write > 1:  # Otherwise the next process waits for 15 s, as it does once.
                plane.delete("leases", "swarmlab", "kube-system")
            with attach_for_moves(plane, "--auto") as attach:
                wait_for_counts(plane, "web", 1, 1)
                check_plan_is_empty(attach)
        assert (witness.fewest, len(witness.created)) == ({"web": 2}, 1), vars(witness)
        assert describe_writes(plane) == before, "a Deployment or ReplicaSet was written"
        print(f"  killed after the {name}: a new process, without the old state, has finished the move")


def it_is_killed_at_each_step_of_an_undo(plane: KubernetesPlane) -> None:
    for write, name in enumerate(("mark of the new pod", "return of the old pod"), 4):
        with killed_at(plane, write, budget("web", maxUnavailable=0)) as witness:
            plane.delete("leases", "swarmlab", "kube-system")
            plane.kubelets.release()
            with attach_for_moves(plane):
                wait_for_counts(plane, "web", 2)
        assert (witness.fewest, len(witness.created)) == ({"web": 2}, 1), vars(witness)
        print(f"  killed after the {name}: a new process has undone the move")


def it_is_deleted_while_nothing_runs(plane: KubernetesPlane) -> None:
    with killed_at(plane, 1):
        assert plane.list("pods", **_RELEASED)
        plane.kubectl("delete", "deployment/web")
        wait_for_counts(plane, "web")
    print("  the garbage collector has deleted the released pod, too")


def a_plugin_moves_alone(plane: KubernetesPlane) -> None:
    """best_move.py makes one move in each plan, for `attach` and then for a single command."""
    plugin = f"--plugin={Path(__file__).parents[2]}/examples/plugins/best_move.py"
    plane.create(node("n1"), node("n2", unschedulable=True), node("n3", unschedulable=True))
    with attach_for_moves(plane, "--auto", plugin) as attach:
        plane.create(safe_deployment("web", 10))
        wait_for_counts(plane, "web", 10)
        with MoveWitness(plane) as witness:
            set_cordon(plane, "n2", False)
            wait_until_even(plane, "web", 10, 2)
            wait_until(lambda: is_at_rest(attach), lambda: attach.log, 0.2)
        assert (witness.fewest, len(witness.created)) == ({"web": 10}, 5), vars(witness)
        assert "moves are proposed by best_move\n" in attach.log, attach.log
        check_plan_is_empty(attach)
    set_cordon(plane, "n3", False)
    plan = ("rebalance", "plan", "--kube", plugin)
    wait_until(lambda: "evens its service" in swarmlab(attach.environment, *plan), lambda: "no move is planned", 0.2)
    made = swarmlab(attach.environment, "rebalance", "apply", "--kube", plugin)
    assert "1 of 1" in made, made
    print("  even after 5 moves, all replicas ready throughout; a single command makes one further move")


def a_command_makes_the_moves(plane: KubernetesPlane) -> None:
    """Without `attach`. A Deployment without the gate stays, and a reader who lacks a right gets no moves."""
    plane.create(node("n1"), node("n2", unschedulable=True))
    with AttachProcess(plane) as attach:
        plane.create(safe_deployment("web", 2), deployment("plain", 2))
        for app in ("web", "plain"):
            wait_for_counts(plane, app, 2)
    set_cordon(plane, "n2", False)
    alone = attach.environment | {"XDG_RUNTIME_DIR": str(plane.directory)}
    reader = plane.user("list,watch nodes,pods,replicasets,deployments,services")
    plan = swarmlab(alone | {"KUBECONFIG": str(reader)}, "rebalance", "plan", "--kube")
    assert "list and watch poddisruptionbudgets" in plan, plan
    wait_until(lambda: "min-age" not in swarmlab(alone, "rebalance", "plan", "--kube"), lambda: "the pods stay young")
    plan = swarmlab(alone, "rebalance", "plan", "--kube")
    assert "schedulingGates: [{name: swarmlab.io/placement}]" in plan, plan
    with MoveWitness(plane) as witness:
        result = swarmlab(alone, "rebalance", "apply", "--kube")
        wait_for_counts(plane, "web", 1, 1)
    assert (witness.fewest, len(witness.created)) == ({"web": 2, "plain": 2}, 1), vars(witness)
    print(*(f"  {line}" for line in (plan + result).splitlines()), sep="\n")


def count_zones(plane: KubernetesPlane) -> list[int]:
    """Return in how many zones each of twelve Deployments of three replicas is."""
    places = {
        (each["metadata"]["labels"]["app"], each["spec"]["nodeName"][0])
        for each in plane.wait_for_pods(36, is_untouched)
    }
    return list(Counter(app for app, _ in places).values())


def twelve_deployments_keep_three_zones(plane: KubernetesPlane) -> None:
    """On nine nodes that are named by zone: with the gate, and by `rebalance apply` after a zone has returned."""
    plane.create(*(node(f"{zone}{number}", labels={ZONE: zone}) for zone in "abc" for number in range(3)))
    with attach_for_moves(plane) as attach:
        plane.create(*(deployment(f"app{number}", 3, gated=True) for number in range(12)))
        assert count_zones(plane) == [3] * 12, count_zones(plane)
        assert not find_events(attach, "gates-late"), attach.log
        check_plan_is_empty(attach)
        print("  with the gate, each Deployment is in three zones, and the plan is empty")
        plane.kubectl("drain", f"--selector={ZONE}=c")
        assert count_zones(plane) == [2] * 12, count_zones(plane)
        plane.kubectl("uncordon", f"--selector={ZONE}=c")
        with MoveWitness(plane) as witness:
            swarmlab(attach.environment, "rebalance", "apply", "--kube", "--wait")
            assert count_zones(plane) == [3] * 12, count_zones(plane)
        assert list(witness.fewest.values()) == [3] * 12, witness.fewest
        print(f"  after the return of a zone and {len(witness.created)} moves, each is in three zones again")


def type_remedy(environment: dict[str, str], text: str, start: str) -> str:
    """Run the quoted command of this text that begins with these words."""
    command = re.search(f"'swarmlab ({start}[^']*)'", text)
    assert command is not None, text
    return swarmlab(environment, *shlex.split(command[1]))


def a_preemption_halts_all_moves(plane: KubernetesPlane) -> None:
    """A pod that names its node takes the room after the gate has opened. The halt outlasts the process."""
    plane.create(node("n1"), node("n2", unschedulable=True))
    plane.kubectl("create", "priorityclass", "urgent", "--value=1000")
    with attach_for_moves(plane) as attach, ThreadPoolExecutor() as threads:
        alone = attach.environment | {"XDG_RUNTIME_DIR": str(plane.directory)}
        plane.create(safe_deployment("web", 2, cpu=2, priorityClassName="urgent"))
        wait_for_counts(plane, "web", 2)
        plane.stop_program(SCHEDULER)
        set_cordon(plane, "n2", False)
        result = threads.submit(swarmlab, alone, "rebalance", "apply", "--kube", "--wait", fails=True)
        plane.wait_for_pods(3, lambda each: "schedulingGates" not in each["spec"])
        plane.create(pod("rival", 3, nodeName="n2"))
        plane.start()
        assert "has preempted default/rival on n2" in result.result(), result.result()
    with AttachProcess(plane, "--auto") as successor:
        assert "has preempted default/rival" in swarmlab(successor.environment, "doctor", "--kube", fails=True)
        assert "has preempted default/rival" in swarmlab(alone, "rebalance", "status", "--kube")
    report = swarmlab(alone, "doctor", "--kube", fails=True)
    assert "has preempted default/rival" in report, report
    type_remedy(alone, report, "rebalance resume")
    assert "halted" not in swarmlab(alone, "doctor", "--kube")
    print(*(f"  {line}" for line in result.result().splitlines()), sep="\n")
    print("  doctor reports the halt, also beside a successor and alone; its remedy ends it")


CHAPTERS = (
    twelve_deployments_keep_three_zones,
    a_preemption_halts_all_moves,
    a_node_returns,
    a_plugin_moves_alone,
    a_command_makes_the_moves,
    a_rollout_begins,
    it_is_scaled_up,
    it_is_scaled_down,
    it_is_scaled_to_zero,
    a_budget_forbids_the_eviction,
    the_new_pod_never_gets_ready,
    the_released_pod_is_deleted,
    the_kubelet_evicts_the_new_pod,
    the_target_dies,
    a_quota_allows_no_further_pod,
    it_is_killed_at_each_step_of_a_move,
    it_is_killed_at_each_step_of_an_undo,
    it_is_deleted_while_nothing_runs,
)
