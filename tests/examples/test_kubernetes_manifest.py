"""The files of examples/kubernetes on a real API server: rights, workloads, and the script of the watchdog."""

import json
import os
import shlex
import shutil
import signal
import subprocess
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
import yaml
from attached.kubernetes.placer_harness import owned
from support.kubernetes.plane import API_SERVER, GATE, MANIFEST, deployment, is_ready, node, pod
from support.waiting import wait_until

from swarmlab.attached.kubernetes import rights
from swarmlab.attached.kubernetes.messages import hint_request, open_gate_request, patch_request
from swarmlab.attached.kubernetes.pod_mover import PodMover
from swarmlab.attached.kubernetes.released_pods import DELETION_COST, HASH, SURPLUS, ReleaseNote, release_request
from swarmlab.attached.kubernetes.restricted_workloads import KEY
from swarmlab.formats.kubernetes.objects import Pod
from swarmlab.formats.kubernetes.watchdog import HELD_BY, REMOVE_MARKS, to_workload_path

OBJECTS = list(yaml.safe_load_all(MANIFEST.read_text()))
HELD = {"swarmlab.io/held": "its gang is not complete"}
#: The rights that swarmlab checks at its start.
READING, WRITING = (
    {f"{right.verb} {right.resource}" for right in needed}
    for needed in (rights.to_reading_rights(("/api/v1/nodes", "/api/v1/pods", *PodMover.FOLLOWED)), rights.WRITING)
)


def rights_of(plane, account, namespace):
    """Return the rights of a service account beyond those that all have, as the API server lists them."""
    found = []
    for name in (account, "nobody"):
        path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews"
        headers = {"Impersonate-User": f"system:serviceaccount:swarmlab:{name}"}
        review = plane.request("POST", path, {"spec": {"namespace": namespace}}, headers=headers)
        found.append(
            {
                " ".join((verb, resource, *rule.get("resourceNames", ())))
                for rule in review["status"]["resourceRules"]
                for verb in rule["verbs"]
                for resource in rule["resources"]
            }
        )
    return found[0] - found[1]


def test_each_account_has_its_rights_and_no_others(kubernetes):
    kubernetes.apply_manifest()
    state = {"get leases swarmlab", "get configmaps swarmlab-state"}
    for account, everywhere, in_system in (
        ("swarmlab-reader", READING, state),
        ("swarmlab", READING | WRITING, state | {"update leases swarmlab", "update configmaps swarmlab-state"}),
        ("swarmlab-watchdog", {"list pods", "get pods", "patch pods", "get pods/status", "patch pods/status"}, state),
    ):
        assert rights_of(kubernetes, account, "default") == everywhere
        assert rights_of(kubernetes, account, "kube-system") == everywhere | in_system


def test_the_files_apply_and_only_the_examples_wait_for_swarmlab(kubernetes):
    kubernetes.apply_manifest()
    kubernetes.patch(
        "namespaces", "swarmlab", {"metadata": {"labels": {"pod-security.kubernetes.io/warn": "restricted"}}}
    )
    files = sorted(MANIFEST.parent.glob("*.yml"))
    kubernetes.kubectl("apply", "--warnings-as-errors", *(f"--filename={file}" for file in files))
    pods = kubernetes.wait_for_pods(12, bool, namespace="default")
    ways = {(str(each["spec"].get("schedulingGates")), each["spec"]["schedulerName"]) for each in pods}
    assert ways == {(str([{"name": GATE}]), "default-scheduler"), ("None", "swarmlab")}
    for own in kubernetes.list("deployments", "swarmlab"):
        spec = own["spec"]["template"]["spec"]
        assert (spec.get("schedulingGates"), spec["schedulerName"]) == (None, "default-scheduler")
        assert kubernetes.get("serviceaccounts", spec["serviceAccountName"], "swarmlab")


class Watchdog:
    """The command of the manifest, with its service account. Its `sleep` lasts until the test ends it."""

    def __init__(self, plane, folder):
        plane.apply_manifest()
        spec = OBJECTS[-1]["spec"]["template"]["spec"]
        [container] = spec["containers"]
        self._plane, self._sleeps, self._log = plane, folder / "sleeps", folder / "log"
        self._sleeps.touch()
        (folder / "sleep").write_text(f'#!/bin/sh\necho "$1" >>{self._sleeps}\nread _\n')
        (folder / "sleep").chmod(0o755)
        environment = plane.environment(plane.service_account(spec["serviceAccountName"], "swarmlab"))
        environment |= {each["name"]: each["value"] for each in container["env"]}
        environment["PATH"] = f"{folder}:{plane.programs}"  # no other program may be needed
        shell, *words = container["command"]
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                [shutil.which(shell), *words],
                env=environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        #: Seconds of the sleeps that have ended.
        self.seconds = 0
        self._ended = 0
        self._wait_for_sleep()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self._process:
            os.killpg(self._process.pid, signal.SIGKILL)

    @property
    def output(self):
        return self._log.read_text()

    def _wait_for_sleep(self):
        def is_asleep():
            assert self._process.poll() is None, self.output
            return len(self._sleeps.read_text().split()) > self._ended

        wait_until(is_asleep, lambda: self.output)

    def advance(self, seconds):
        """Let so much time pass for the script. Return {pod: its gates} of the pods that have some."""
        end = self.seconds + seconds
        while self.seconds < end:
            self.seconds += int(self._sleeps.read_text().split()[self._ended])
            self._ended += 1
            self._process.stdin.write(b"\n")
            self._wait_for_sleep()
        pods = self._plane.list("pods") if self._plane.pid(API_SERVER) else ()
        gates = {each["metadata"]["name"]: each["spec"].get("schedulingGates") for each in pods}
        return {name: [gate["name"] for gate in found] for name, found in gates.items() if found}


def renew(plane, hours):
    """Renew the Lease, as a holder whose clock is wrong by so many hours."""
    now = (datetime.now(UTC) + timedelta(hours=hours)).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    plane.patch("leases", "swarmlab", {"spec": {"holderIdentity": "a", "renewTime": now}}, "kube-system")


@pytest.mark.long
def test_the_watchdog_opens_gates_only_when_swarmlab_is_gone(kubernetes, tmp_path):
    kubernetes.create_namespace("shop")
    other = {"name": "example.com/quota"}
    kubernetes.create(
        pod("old", gated=True, namespace="shop"),
        pod("held", gated=True, annotations=HELD),
        pod("two-gates", schedulingGates=[{"name": GATE}, other]),
        pod("foreign", schedulingGates=[other]),
        pod("plain"),
    )
    foreign = {"two-gates": [GATE, other["name"]], "foreign": [other["name"]]}
    with Watchdog(kubernetes, tmp_path) as watchdog:
        for hours in (-5, 5):
            renew(kubernetes, hours)
            assert len(watchdog.advance(60)) == 4
        assert watchdog.advance(15) == foreign
        kubernetes.create(pod("young", gated=True))
        assert watchdog.advance(15) == foreign
        assert sorted(watchdog.output.splitlines()) == [f"pod/{name} patched" for name in ("held", "old", "young")]


def test_the_watchdog_skips_marked_pods_until_their_marks_are_removed(kubernetes, tmp_path):
    kubernetes.create_namespace("shop")
    marks = HELD | {HELD_BY: "region"}
    kubernetes.create(
        pod("marked", gated=True, annotations={"a": "first", **marks, "z": "last"}),
        pod("elsewhere", gated=True, annotations=marks, namespace="shop"),
        pod("gang", gated=True, annotations=HELD),
        pod("plain", gated=True),
    )
    with Watchdog(kubernetes, tmp_path) as watchdog:
        assert watchdog.advance(90) == {"marked": [GATE], "elsewhere": [GATE]}, watchdog.output
        kubernetes.kubectl(*shlex.split(REMOVE_MARKS)[1:])
        assert watchdog.advance(15) == {}, watchdog.output
    assert "swarmlab.io/held" not in json.dumps(
        [each["metadata"].get("annotations") for each in kubernetes.list("pods")]
    )


def test_the_watchdog_marks_the_new_pods_of_restricted_workloads_once(kubernetes, tmp_path):
    def replica(name, kind, owner, template="", **fields):
        labels = {HASH: template} if template else {}
        made = owned(pod(name, gated=True, labels=labels, **fields), kind, owner)
        made["metadata"]["ownerReferences"][0]["apiVersion"] = "example.com/v1"  # so that the pod is never collected
        return made

    earlier = (
        replica("a", "ReplicaSet", "web-1a", "1a"),
        replica("b", "Job", "night-29990000"),
        replica("c", "Odd", "* $x"),
        pod("single", gated=True),
    )
    record = "".join(f'{to_workload_path(msgspec.convert(each, Pod))} "region"\n' for each in earlier)
    kept = ["next-revision", "next-job", "odd", "single"]
    kubernetes.create_namespace("fault")  # "default" ends with it.
    kubernetes.create(
        replica("next-revision", "ReplicaSet", "web-2b", "2b"),
        replica("next-job", "Job", "night-29991440"),
        replica("odd", "Odd", "* $x"),
        pod("single", gated=True),
        replica("other-name", "ReplicaSet", "we-2b", "2b"),
        replica("other-kind", "StatefulSet", "web"),
        replica("other-job", "Job", "night-2"),
        replica("other-namespace", "ReplicaSet", "web-2b", "2b", namespace="fault"),
    )
    with Watchdog(kubernetes, tmp_path) as watchdog:
        kubernetes.patch("configmaps", "swarmlab-state", {"data": {KEY: record}}, "kube-system")
        assert watchdog.advance(75) == {name: [GATE] for name in kept}, watchdog.output
        marks = [each["metadata"].get("annotations", {}).get(HELD_BY) for each in kubernetes.list("pods")]
        assert [*filter(None, marks)] == ["region"] * len(kept)
        kubernetes.kubectl(*shlex.split(REMOVE_MARKS)[1:])
        assert watchdog.advance(15) == {}, watchdog.output


def test_the_watchdog_opens_no_gate_without_the_record(kubernetes, tmp_path):
    kubernetes.create(pod("new", gated=True))
    real = kubernetes.programs / "kubectl"
    (tmp_path / "kubectl").write_text(f'#!/bin/sh\n[ "$2" != configmap ] && exec {real} "$@"\n')
    (tmp_path / "kubectl").chmod(0o755)
    with Watchdog(kubernetes, tmp_path) as watchdog:
        assert watchdog.advance(60) == {"new": [GATE]}, watchdog.output


def test_the_watchdog_leaves_a_pod_that_is_marked_after_its_list(kubernetes, tmp_path):
    kubernetes.create(pod("late", gated=True))
    real = kubernetes.programs / "kubectl"
    mark = f"{real} annotate pod late --namespace default {HELD_BY}=region"
    (tmp_path / "kubectl").write_text(f'#!/bin/sh\n[ "$1" != patch ] || {mark}\nexec {real} "$@"\n')
    (tmp_path / "kubectl").chmod(0o755)
    with Watchdog(kubernetes, tmp_path) as watchdog:
        assert watchdog.advance(90) == {"late": [GATE]}, watchdog.output
    assert watchdog.output.count("has been modified") == 1, watchdog.output


def send(plane, request, manager="swarmlab"):
    headers = {"Content-Type": request.content_type, "User-Agent": manager}
    plane.request(request.method, request.path, json.loads(request.body), headers=headers)


def release(plane, app):
    """Release the only pod of a Deployment, as a move does, and return it as it was."""
    [old] = plane.wait_for_pods(1, is_ready, labelSelector=f"app={app}")
    found = msgspec.convert(old, Pod)
    note = ReleaseNote(
        pod=found.metadata.uid,
        template_hash=found.metadata.labels[HASH],
        replica_set=found.owner.name,
        replica_set_uid=found.owner.uid,
        deployment_uid=plane.get("deployments", app)["metadata"]["uid"],
        target="n2",
        reason='a "quoted"\nreason',
    )
    send(plane, release_request("", found, note, app))
    return old


@pytest.mark.long
def test_the_watchdog_ends_what_a_killed_swarmlab_has_left(kubernetes, tmp_path):
    kubernetes.create(node("n1"), deployment("web", gated=True), deployment("worker"))
    [first] = kubernetes.wait_for_pods(1, bool, labelSelector="app=web")
    send(kubernetes, open_gate_request("", msgspec.convert(first, Pod)))
    web, _ = release(kubernetes, "web"), release(kubernetes, "worker")
    kubernetes.patch("deployments", "worker", {"spec": {"replicas": 0}})
    preempted = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}
    preempted["lastTransitionTime"] = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"  # A controller resets an old one.
    nominations = {"hinted": ("swarmlab", "n1"), "nominated": ("kube-scheduler", "n1"), "preempts": ("swarmlab", "n2")}
    kubernetes.create(*(pod(name, schedulerName="absent") for name in nominations), pod("victim", nodeName="n2"))
    kubernetes.wait_for_pods(1, is_ready, fieldSelector="metadata.name=victim")  # Its kubelet replaces all conditions.
    pods = {each["metadata"]["name"]: msgspec.convert(each, Pod) for each in kubernetes.list("pods")}
    for name, (manager, target) in nominations.items():
        send(kubernetes, hint_request("", pods[name], target), manager)
    send(kubernetes, patch_request("", pods["victim"], {"status": {"conditions": [preempted]}}, "status"))
    for name, earlier in (("marked", ""), ("costly", "7")):
        kubernetes.create(pod(name, labels={HASH: "a"}, annotations={SURPLUS: earlier, DELETION_COST: "-9"}))
    with Watchdog(kubernetes, tmp_path) as watchdog:
        watchdog.advance(75)
    costs = [kubernetes.get("pods", name)["metadata"].get("annotations") for name in ("marked", "costly")]
    assert costs == [None, {DELETION_COST: "7"}], watchdog.output
    left = {each["metadata"]["name"] for each in kubernetes.list("pods") if each["status"].get("nominatedNodeName")}
    assert left == {"nominated", "preempts"}, watchdog.output
    kubernetes.wait_for_pods(0, bool, labelSelector="app=worker")
    [kept] = kubernetes.wait_for_pods(1, is_ready, labelSelector="app=web")
    for field in ("uid", "labels", "annotations", "ownerReferences"):
        assert kept["metadata"].get(field) == web["metadata"].get(field)


@pytest.mark.long
def test_the_watchdog_opens_held_gates_if_there_is_no_lease(kubernetes, tmp_path):
    kubernetes.create(pod("held", gated=True, annotations=HELD))
    with Watchdog(kubernetes, tmp_path) as watchdog:
        kubernetes.delete("leases", "swarmlab", "kube-system")
        assert watchdog.advance(60) == {}


@pytest.mark.long
def test_the_watchdog_outlasts_the_api_server_and_does_not_blame_swarmlab(kubernetes, tmp_path):
    kubernetes.apply_manifest()
    kubernetes.create(pod("held", gated=True, annotations=HELD))
    renew(kubernetes, 5)
    with Watchdog(kubernetes, tmp_path) as watchdog:
        kubernetes.stop_program(API_SERVER)
        watchdog.advance(75)
        kubernetes.start()
        assert watchdog.advance(60) == {"held": [GATE]}
        assert watchdog.advance(15) == {}
