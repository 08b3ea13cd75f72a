"""The remedies of `doctor`, `explain` and a plan work as typed, after `attach` was killed in the middle of a move."""

import json
import re
import shlex

from attached_kubernetes.move_witness import wait_for_counts
from interop.attach_process import AttachProcess
from interop.kubernetes_moves import find_events, safe_deployment, set_cordon, swarmlab, type_remedy
from kubernetes_plane import KubernetesPlane, deployment, node, pod
from waiting import wait_until


def the_commands_of_doctor_and_of_a_plan_work(plane: KubernetesPlane) -> None:
    plane.create(node("n1"), node("n2", unschedulable=True), node("down"))
    plane.set_ready("down", False)
    plane.create_namespace("shop")
    plane.kubectl("create", "quota", "pods", "--hard=pods=1", "--namespace=shop")
    wait_until(lambda: plane.get("resourcequotas", "pods", "shop")["status"].get("used"), lambda: "no use is computed")
    plane.create(deployment("big", 2, cpu=9, namespace="shop"), pod("gpu", resources={"nvidia.com/gpu": 1}))
    with AttachProcess(plane, "--auto") as attach:
        web = safe_deployment("web", 2)
        web["spec"]["progressDeadlineSeconds"] = 10
        plane.create(web)
        wait_for_counts(plane, "web", 2)
        plane.kubelets.hold(start=lambda _: True)
        set_cordon(plane, "n2", False)
        wait_until(lambda: find_events(attach, "move-begun"), lambda: attach.log, 0.2)
        attach.kill()
    alone = attach.environment | {"XDG_RUNTIME_DIR": str(plane.directory)}
    remedies: dict[str, str] = {}

    def is_complete() -> bool:
        findings, _ = json.JSONDecoder().raw_decode(swarmlab(alone, "doctor", "--kube=test", "-o", "json", fails=True))
        remedies.update({each["remedy"]: each["check"] for each in findings if each.get("remedy")})
        return set(remedies.values()) >= {"nodes", "released", "created", "services", "tasks"}

    wait_until(is_complete, lambda: remedies, 15)
    for remedy in remedies:
        program, *words = shlex.split(re.findall("'(.+?)'", remedy)[0])
        output = plane.kubectl(*words) if program == "kubectl" else swarmlab(alone, *words)
        print(f"  {program} {shlex.join(words)}", *(f"    {line}" for line in output.splitlines()[:8]), sep="\n")
    wait_for_counts(plane, "web", 2)
    plane.kubelets.release()
    type_remedy(alone, swarmlab(alone, "rebalance", "plan", "--kube"), "rebalance resume")
    swarmlab(alone, "rebalance", "apply", "--kube")
    wait_for_counts(plane, "web", 1, 1)
    print("  after a failed move, the remedy of the plan allows it again")


def the_settings_that_a_plan_names_let_pods_move(plane: KubernetesPlane) -> None:
    plane.create(node("n1"), node("n2", unschedulable=True))
    mounting = [pod("")["spec"]["containers"][0] | {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}]
    recreated = deployment("recreated", 2, gated=True)
    recreated["spec"]["strategy"] = {"type": "Recreate"}
    cached = deployment("cached", 2, gated=True, containers=mounting, volumes=[{"name": "data", "emptyDir": {}}])
    with AttachProcess(plane) as attach:
        swarmlab(attach.environment, "rebalance", "set", "min-age=0s")
        plane.create(recreated, cached, deployment("plain", 2))
        plane.wait_for_pods(6)
        set_cordon(plane, "n2", False)
        plan = swarmlab(attach.environment, "rebalance", "plan", "--kube")
        print(*(f"  {line}" for line in plan.splitlines()), sep="\n")
        set_cordon(plane, "n2", True)
        for app, pattern, template in (
            ("recreated", r"(swarmlab.rebalance.order)=([\w-]+)", r"metadata: {annotations: {\1: '\2'}}"),
            ("cached", r"(\S+/safe-to-evict)=(\w+)", r"metadata: {annotations: {\1: '\2'}}"),
            ("plain", r"'(schedulingGates: .*?)'", r"spec: {\1}"),
        ):
            setting = re.search(pattern, plan)
            assert setting is not None, plan
            plane.kubectl("patch", "deployment", app, "--patch", f"spec: {{template: {{{setting.expand(template)}}}}}")
            plane.kubectl("rollout", "status", "deployment", app, "--timeout=100s")
        plane.wait_for_pods(6)
        set_cordon(plane, "n2", False)
        swarmlab(attach.environment, "rebalance", "apply", "--kube", "--wait")
        for app in ("recreated", "cached", "plain"):
            wait_for_counts(plane, app, 1, 1)


CHAPTERS = (the_settings_that_a_plan_names_let_pods_move, the_commands_of_doctor_and_of_a_plan_work)
