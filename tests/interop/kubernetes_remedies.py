"""The remedies of `doctor`, `explain` and a plan work as typed."""

import json
import re
import shlex
import subprocess
import sys
from collections import Counter

from attached.kubernetes.move_witness import wait_for_counts
from interop.attach_process import AttachProcess
from interop.kubernetes_moves import find_events, safe_deployment, set_cordon, swarmlab, type_remedy
from interop.kubernetes_search import create_local_volume, watchdog
from support.kubernetes.plane import (
    API_SERVER,
    CONTROLLERS,
    GATE,
    MANIFEST,
    SCHEDULER,
    KubernetesPlane,
    deployment,
    is_ready,
    node,
    pod,
)
from support.waiting import wait_until

from swarmlab.formats.kubernetes.watchdog import HELD_BY


def type_first_command(plane: KubernetesPlane, environment: dict[str, str], remedy: str) -> str:
    """Run the first quoted command, of kubectl or swarmlab, and return its output."""
    program, *words = shlex.split(re.findall("'(.+?)'", remedy)[0])
    output = plane.kubectl(*words) if program == "kubectl" else swarmlab(environment, *words)
    print(f"  {program} {shlex.join(words)}", *(f"    {line}" for line in output.splitlines()[:8]), sep="\n")
    return output


def the_commands_of_doctor_and_of_a_plan_work(plane: KubernetesPlane) -> None:
    """`attach` was killed in the middle of a move."""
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

    wait_until(is_complete, lambda: remedies, 8)
    for remedy in remedies:
        type_first_command(plane, alone, remedy)
    wait_for_counts(plane, "web", 2)
    plane.kubelets.release()
    type_remedy(alone, swarmlab(alone, "rebalance", "plan", "--kube"), "rebalance resume")
    swarmlab(alone, "rebalance", "apply", "--kube")
    wait_for_counts(plane, "web", 1, 1)
    print("  after a failed move, the remedy of the plan allows it again")


def mounting(volume: dict, **mount: object) -> dict:
    container = pod("")["spec"]["containers"][0] | {"volumeMounts": [{"name": "data", "mountPath": "/data", **mount}]}
    return {"containers": [container], "volumes": [{"name": "data", **volume}]}


def patch_template(plane: KubernetesPlane, app: str, **template: object) -> None:
    plane.patch("deployments", app, {"spec": {"template": template}})


def the_settings_that_a_plan_names_let_pods_move(plane: KubernetesPlane) -> None:
    plane.create(node("n1"), node("n2", cpu=64, memory="256Gi", unschedulable=True))
    folder, nfs = {"hostPath": {"path": "/srv"}}, {"nfs": {"server": "nas", "path": "/"}}
    allow, order = r"(swarmlab.rebalance.allow)=([\w-]+)", r"(swarmlab.rebalance.order)=([\w-]+)"
    #: {Deployment: (its fields, the annotation in its reason)}
    annotated = {
        "recreated": ({}, order),
        "writer": (mounting(nfs), order),
        "cached": (mounting({"emptyDir": {}}), r"(\S+/safe-to-evict)=(\w+)"),
        "scratch": (mounting({"emptyDir": {}}), allow),
        "folder": (mounting(folder, readOnly=True), allow),
        "shared": (mounting(folder, readOnly=True), r"(?=.*(swarmlab.rebalance.shared)).*\((/srv)\)"),
        "named": (mounting(nfs, readOnly=True, subPathExpr="$(NODE)"), allow),
        "host": ({"hostNetwork": True}, allow),
        "local": ({}, allow),
        "single": ({"replicas": 1}, allow),
    }
    ungated = {"plain": {}, "bound": {"schedulerName": "swarmlab"}}
    flagged = {"flags": {"replicas": 1, **mounting({"hostPath": {"path": "/nas"}}, readOnly=True)}}
    apps = {app: fields for app, (fields, _) in annotated.items()} | ungated | flagged
    count = sum(fields.get("replicas", 2) for fields in apps.values())
    with AttachProcess(plane).without_min_age() as attach:
        plane.create(*(deployment(app, gated=app not in ungated, **{"replicas": 2} | apps[app]) for app in apps))
        plane.patch("deployments", "recreated", {"spec": {"strategy": {"type": "Recreate", "rollingUpdate": None}}})
        plane.kubectl("expose", "deployment", "local", "--port=80", "--type=NodePort")
        plane.patch("services", "local", {"spec": {"externalTrafficPolicy": "Local"}})
        plane.wait_for_pods(count)
        set_cordon(plane, "n2", False)
        plan = swarmlab(attach.environment, "rebalance", "plan", "--kube")
        print(*(f"  {line}" for line in plan.splitlines()), sep="\n")
        set_cordon(plane, "n2", True)
        for app, (_, pattern) in annotated.items():
            # Several reasons may share the way out, which then follows them.
            text = re.split(rf"(?m)^  (?:\w+, )*{app}[,:]", plan)[1].replace("\n", " ")
            patch_template(plane, app, metadata={"annotations": dict(re.findall(pattern, text)[:1])})
        gate = re.findall("'(schedulingGates: .*?)'", plan)[0]
        for app in ungated:
            plane.kubectl(
                "patch", "deployment", app, f"-pspec: {{template: {{spec: {{{gate}, schedulerName: null}}}}}}"
            )
        plane.kubectl("rollout", "status", "deployment", "--timeout=100s")
        plane.wait_for_pods(count)
        set_cordon(plane, "n2", False)
        for flags, moved in (((), apps.keys() - flagged), (("--allow=one-replica", "--shared=/nas"), apps.keys())):
            plan = swarmlab(attach.environment, "rebalance", "plan", "--kube", *flags)
            command = shlex.split(plan.rpartition("To make these moves: swarmlab")[2])
            swarmlab(attach.environment, *command, "--wait", "--timeout=3m")
            pods = plane.list("pods", fieldSelector="spec.nodeName=n2")
            assert {each["metadata"]["labels"]["app"] for each in pods} == moved, plan


def a_plan_keeps_the_pods_of_a_service_and_never_gates_the_watchdog(plane: KubernetesPlane) -> None:
    plane.create(node("n1"), node("n2", unschedulable=True))
    plane.kubectl("apply", "-f", str(MANIFEST))
    with AttachProcess(plane).without_min_age() as attach:
        plane.create(safe_deployment("web", 2))
        wait_for_counts(plane, "web", 2)
        plane.kubectl("rollout", "status", "deployment", "--namespace=swarmlab", "--timeout=100s")
        plane.kubectl("label", "pods", "--selector=app=web", "role=leader")
        plane.kubectl("expose", "deployment", "web", "--port=80", "--selector=app=web,role=leader")
        set_cordon(plane, "n2", False)
        plan = swarmlab(attach.environment, "rebalance", "plan", "--kube")
        assert "the Service web selects it by role=leader" in plan, plan
        assert GATE not in plan, plan
        leader, follower = (each["metadata"]["name"] for each in plane.list("pods", labelSelector="app=web"))
        plane.kubectl("label", "pod", follower, "role-")
        swarmlab(attach.environment, "rebalance", "apply", "--kube", "--wait", "--timeout=2m")
        wait_for_counts(plane, "web", 1, 1)
        assert is_ready(plane.get("pods", leader))
    plane.kubectl("delete", "deployments", "--all", "--namespace=swarmlab")


def wait_for_remedies(environment: dict[str, str], *checks: str) -> str:
    """Wait until only these checks of `doctor` find something. Return the remedies.

    Late pods do not count. Nor does the watchdog, which these clusters lack; kubernetes_predictions.py checks that.
    """
    findings: list[dict] = []

    def has_them() -> bool:
        command = [sys.executable, "-m", "swarmlab", "doctor", "--kube", "-o", "json"]
        output = subprocess.run(command, env=environment, capture_output=True, check=False).stdout
        findings[:] = (each for each in json.loads(output) if each.get("remedy") and each["check"] != "watchdog")
        return {each["check"] for each in findings} - {"services", "tasks"} == set(checks)

    wait_until(has_them, lambda: findings, 2)
    remedies = "\n".join(f"  {each['check']}: {each['remedy']}" for each in findings)
    print(remedies or "  doctor finds nothing")
    return remedies


def the_remedies_for_waiting_pods_start_them(plane: KubernetesPlane) -> None:
    alone = plane.environment() | {"XDG_RUNTIME_DIR": str(plane.directory)}
    disk, gates = mounting({"csi": {"driver": "disk"}}), {"schedulingGates": [{"name": GATE}]}
    plane.create(node("n1"), deployment("gated", gated=True), deployment("bound", schedulerName="swarmlab"))
    plane.create(deployment("disk", schedulerName="swarmlab", **disk))
    wait_for_remedies(alone, "gate", "binding", "unmodelled")
    patch_template(plane, "bound", spec={"schedulerName": None})
    patch_template(plane, "disk", spec={"schedulerName": None, **gates})
    plane.apply_manifest()
    with watchdog(plane, MANIFEST, seconds=4):
        plane.wait_for_pods(3)
    with AttachProcess(plane) as attach:
        plane.create(deployment("typo", schedulingGates=[{"name": "swarmlab/placement"}]))
        plane.create(deployment("ssd", gated=True, nodeSelector={"disk": "ssd"}))
        assert GATE in wait_for_remedies(attach.environment, "gate")
        patch_template(plane, "typo", spec=gates)
        text = swarmlab(attach.environment, "explain", "--kube", "deployment/ssd")
        plane.kubectl("get", "pod", re.findall(r"for example default/(\S+):", text)[0])
        plane.kubectl(
            "label", "node", *re.findall(r"fits on node (\S+) but for this: the node selector (\S+)", text)[0]
        )
        plane.wait_for_pods(5)
        plane.create(deployment("big", cpu=9, gated=True))
        plane.wait_for_pods(6, lambda each: not each["spec"].get("schedulingGates"))
        [cpu] = re.findall(r"reservation is <= (\S+)", swarmlab(attach.environment, "explain", "--kube", "big"))
        plane.kubectl("set", "resources", "deployment/big", f"--requests=cpu={cpu}")
        plane.wait_for_pods(6)
        wait_for_remedies(attach.environment)


_REGION = """from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_filter(node):
    "data stays at home"
    return node.name.startswith("home")
"""


def the_remedies_for_held_pods_start_them(plane: KubernetesPlane) -> None:
    """A filter refuses the only node with room. Old and new pods outlast their deadline, `attach` and the watchdog."""
    (file := plane.directory / "region.py").write_text(_REGION)
    alone = plane.environment() | {"XDG_RUNTIME_DIR": str(plane.directory)}

    def wait_for_places(**wanted: int) -> None:
        """Wait for these numbers of pods by node, or by the plugin that holds them."""

        def count() -> Counter[str]:
            pods = plane.list("pods", "default")
            marks = (each["metadata"].get("annotations", {}).get(HELD_BY, "") for each in pods)
            return Counter(each["spec"].get("nodeName", "") + mark for each, mark in zip(pods, marks, strict=True))

        wait_until(lambda: count() == wanted, count, 0.2)

    plane.apply_manifest()
    plane.create(node("home1", cpu=1), node("abroad", cpu=8))
    account = plane.service_account("swarmlab", "swarmlab")
    with AttachProcess(plane, f"--plugin={file}", "--deadline=2s", kubeconfig=account) as attach:
        plane.create(deployment("records", 4, cpu=1, gated=True))
        wait_for_places(home1=1, region=3)
        shown = type_first_command(plane, alone, wait_for_remedies(attach.environment, "held"))
        assert re.search("held by the plugin region; .*data stays at home", shown), shown
        plane.create(node("home2", cpu=1))
        wait_for_places(home1=1, home2=1, region=2)
        attach.kill()
    with watchdog(plane, MANIFEST, seconds=4):
        plane.create(pod("plain", gated=True, cpu=1))
        plane.patch("deployments", "records", {"spec": {"replicas": 5}})
        wait_for_places(home1=1, home2=1, region=3, abroad=1)
        remedies = wait_for_remedies(alone, "gate", "held")
        type_first_command(plane, alone, remedies.partition("held: ")[2])
        wait_for_places(home1=1, home2=1, abroad=4)
    wait_for_remedies(alone)


def the_remedies_for_missing_rights_end_the_findings(plane: KubernetesPlane) -> None:
    plane.create(node("n1"), pod("web", gated=True))
    user = plane.user("list,watch pods,nodes,replicasets,deployments,services,poddisruptionbudgets")
    with AttachProcess(plane, "--deadline=2s", kubeconfig=user) as attach:
        remedies = wait_for_remedies(attach.environment, "server", "rights", "lease", "gate", "hints")
        events = type_remedy(attach.environment, remedies, "events")
        assert "write-failed" in events, events
        assert "gates-late" in events, events
    with AttachProcess(plane, "--read-only", kubeconfig=user) as attach:
        wait_for_remedies(attach.environment, "gate")
    plane.apply_manifest()
    with AttachProcess(plane, kubeconfig=plane.service_account("swarmlab", "swarmlab")) as attach:
        plane.wait_for_pods(1)
        wait_for_remedies(attach.environment)


_FAULTY = """from swarmlab.plugin import Scores, Strategy

class Mine(Strategy):
    name = "mine"

    def score(self, group, nodes, view):
        return Scores(1.0 / (1.0 + nodes.taskz))
"""


def the_remedies_for_a_faulty_strategy_and_a_host_port_work(plane: KubernetesPlane) -> None:
    (file := plane.directory / "mine.py").write_text(_FAULTY)
    container = pod("")["spec"]["containers"][0] | {"ports": [{"containerPort": 80, "hostPort": 80}]}
    web = deployment("web", gated=True, containers=[container])
    web["spec"]["strategy"] = {"rollingUpdate": {"maxUnavailable": 1}}
    plane.create(node("n1"), node("n2", unschedulable=True), web, deployment("plain", 4, cpu="500m"))
    process = AttachProcess(plane, f"--strategy={file}", "--allow=one-replica")
    with process.with_faulty_plugin().without_min_age() as attach:
        remedies = wait_for_remedies(attach.environment, "plugins")
        file.write_text(_FAULTY.replace("taskz", "tasks"))
        for command in ("plugin check", "plugin reload"):
            type_remedy(attach.environment, remedies, command)
        wait_for_remedies(attach.environment)
        set_cordon(plane, "n2", False)
        plan = swarmlab(attach.environment, "rebalance", "plan", "--kube")
        labels = dict(re.findall(r"(swarmlab.rebalance.allow)=(node-address)", plan))
        assert labels, plan
        plane.patch("deployments", "web", {"metadata": {"labels": labels}})
        plan = swarmlab(attach.environment, "rebalance", "plan", "--kube")
        assert "pod template" in plan.partition("  web:")[2].partition("  plain:")[0], plan
        set_cordon(plane, "n2", True)
        patch_template(plane, "web", metadata={"labels": labels})
        plane.kubectl("rollout", "status", "deployment/web", "--timeout=100s")
        plane.wait_for_pods(5)
        set_cordon(plane, "n2", False)
        swarmlab(attach.environment, "rebalance", "apply", "--kube", "--wait")
        plane.wait_for_pods(1, fieldSelector="spec.nodeName=n2")


def the_remedies_for_hints_show_and_remove_them(plane: KubernetesPlane) -> None:
    """Ten pods prefer n1, but their disk is on n2. Then `attach` ends beside a hint, and a pod with two gates."""
    plane.create(node("n1", labels={"near": "yes"}), node("n2"))
    near = {"weight": 1, "preference": {"matchExpressions": [{"key": "near", "operator": "Exists"}]}}
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [near]}}
    volumes = [create_local_volume(plane, "n2")]

    def read_hint() -> str:
        return plane.get("pods", "untried")["status"].get("nominatedNodeName", "")

    with AttachProcess(plane) as attach:
        plane.create(*(pod(f"db{number}", gated=True, affinity=affinity, volumes=volumes) for number in range(10)))
        plane.wait_for_pods(10)
        remedy = wait_for_remedies(attach.environment, "hints").replace("POD", "db0")
        assert re.search("hint.* n1", type_first_command(plane, attach.environment, remedy))
        plane.create(pod("queued", schedulingGates=[{"name": GATE}, {"name": "example.com/queue"}]))
        plane.create(pod("untried", gated=True, schedulerName="absent"))
        wait_until(lambda: "schedulingGates" not in plane.get("pods", "untried")["spec"], lambda: attach.log)
    remedies = wait_for_remedies(attach.environment | {"XDG_RUNTIME_DIR": str(plane.directory)}, "hints", "gate")
    assert (bool(read_hint()), remedies.count("'swarmlab attach --kube'")) == (True, 2), remedies
    with AttachProcess(plane) as attach:
        wait_for_remedies(attach.environment)
        wait_until(lambda: not read_hint(), lambda: attach.log, 0.2)


def the_remedy_for_a_pause_ends_it(plane: KubernetesPlane) -> None:
    plane.create(node("n1"))
    with AttachProcess(plane) as attach:
        swarmlab(attach.environment, "rebalance", "pause")
        remedies = wait_for_remedies(attach.environment, "rebalancer")
        for command in ("rebalance status", "rebalance resume"):
            type_remedy(attach.environment, remedies, command)
        wait_for_remedies(attach.environment)


def the_remedies_for_an_unreadable_pod_and_a_lost_server_work(plane: KubernetesPlane) -> None:
    plane.create_namespace("shop")
    plane.create(node("n1"), pod("odd", namespace="shop"))
    plane.wait_for_pods(1)
    field = {"op": "add", "path": "/status/containerStatuses/0/allocatedResources", "value": {"memory": "-5"}}
    plane.patch("pods/status", "odd", [field], "shop")
    alone = plane.environment() | {"XDG_RUNTIME_DIR": str(plane.directory)}
    with AttachProcess(plane) as attach:
        assert 'memory: "-5"' in type_first_command(plane, alone, wait_for_remedies(attach.environment, "server"))
        plane.delete("pods", "odd", "shop")
        wait_for_remedies(attach.environment)
        plane.stop()
        remedies = wait_for_remedies(attach.environment, "server"), wait_for_remedies(alone, "cluster")
        plane.start()
        for remedy in remedies:
            assert "n1" in type_first_command(plane, alone, remedy)
        wait_for_remedies(attach.environment)


def the_right_that_openshift_demands_lets_pods_move(plane: KubernetesPlane) -> None:
    """The API server has the admission plugin of OpenShift. With the right, the watchdog can undo a move, too."""
    for program in (CONTROLLERS, SCHEDULER, API_SERVER):
        plane.stop_program(program)
    plane.start_program(API_SERVER, "--enable-admission-plugins=OwnerReferencesPermissionEnforcement")
    plane.start()
    plane.apply_manifest()
    plane.create(node("n1"), node("n2", unschedulable=True), safe_deployment("web", 3))
    account = plane.service_account("swarmlab", "swarmlab")
    with AttachProcess(plane, "--auto", "--return-wait=0s", kubeconfig=account).without_min_age() as attach:
        wait_for_counts(plane, "web", 3)
        set_cordon(plane, "n2", False)
        wait_until(lambda: find_events(attach, "rebalance-done"), lambda: attach.log, 0.2)
        report = swarmlab(attach.environment, "doctor", "--kube", "-o", "json")
        [(verb, resource, *roles)] = re.findall(r"the verb (\w+) for (\w+) to the roles (\S+) and ([\w-]+)", report)
        rule = {"apiGroups": [""], "resources": [resource], "verbs": [verb]}
        for role in roles:
            plane.patch("clusterroles", role, [{"op": "add", "path": "/rules/-", "value": rule}])
        type_remedy(attach.environment, report, "rebalance resume")
        wait_for_counts(plane, "web", 2, 1)
        plane.kubelets.hold(start=lambda _: True)
        plane.create(node("n3"))
        plane.wait_for_pods(4, bool)
        attach.kill()
    with watchdog(plane, MANIFEST, seconds=4):
        plane.wait_for_pods(3, lambda each: is_ready(each) and "pod-template-hash" in each["metadata"]["labels"])
    print(f"  with '{verb} {resource}' in {' and '.join(roles)}, a pod moves, and the watchdog undoes the next move")
    plane.stop()  # The next chapter starts it without the plugin.


CHAPTERS = (
    the_remedies_for_hints_show_and_remove_them,
    the_remedy_for_a_pause_ends_it,
    the_remedies_for_an_unreadable_pod_and_a_lost_server_work,
    the_remedies_for_a_faulty_strategy_and_a_host_port_work,
    the_remedies_for_waiting_pods_start_them,
    the_remedies_for_held_pods_start_them,
    the_remedies_for_missing_rights_end_the_findings,
    the_settings_that_a_plan_names_let_pods_move,
    a_plan_keeps_the_pods_of_a_service_and_never_gates_the_watchdog,
    the_commands_of_doctor_and_of_a_plan_work,
    the_right_that_openshift_demands_lets_pods_move,
)
