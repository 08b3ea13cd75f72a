"""The search for harm, against a real control plane. tests/attached/kubernetes/harm_search.py has the cases.

SWARMLAB_SEARCH_MINUTES    begin further cases for this time; by default, there is one case
SWARMLAB_SEARCH_SEED       the first seed, or several with commas; by default, a random one
SWARMLAB_SEARCH_CHECKOUT   examine the swarmlab and the watchdog of this checkout, which needs its .venv

A seed fixes the events and their order, but not the steps of the moves that they hit.
"""

import contextlib
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import yaml
from attached.kubernetes.harm_invariants import HarmInvariants
from attached.kubernetes.harm_search import IN_ZONES, NODES, URGENT, HarmCase
from attached.kubernetes.kubernetes_model import BROKEN_IMAGE, Json, merge, name_of, node_of
from attached.kubernetes.move_witness import MoveWitness
from interop.attach_process import AttachProcess
from interop.kubernetes_moves import swarmlab
from support.kubernetes.plane import MANIFEST, KubernetesPlane, RequestRefused, deployment

#: Shorter than in the manifest, and longer than a successor needs for the Lease.
_WATCHDOG_SECONDS = 24


@contextlib.contextmanager
def ignoring_gone() -> Iterator[None]:
    try:
        yield
    except RequestRefused as error:
        if error.status != 404:
            raise


@contextlib.contextmanager
def watchdog(plane: KubernetesPlane, manifest: Path, seconds: int = _WATCHDOG_SECONDS) -> Iterator[None]:
    """Run the watchdog's script with the rights of its service account."""
    [workload] = (each for each in yaml.safe_load_all(manifest.read_text()) if each["kind"] == "Deployment")
    command = workload["spec"]["template"]["spec"]["containers"][0]["command"]
    environment = plane.environment(plane.service_account("swarmlab-watchdog", "swarmlab"))
    environment["LIMIT_SECONDS"] = str(seconds)
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, start_new_session=True) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def to_workload(kind: str, name: str, spec: Json, **fields: object) -> Json:
    return merge(deployment(name, **IN_ZONES, **fields), {"kind": kind, "spec": spec})


def create_local_volume(plane: KubernetesPlane, node: str) -> Json:
    """Create a bound claim for a disk of this node, and return it as the volume of a pod."""
    size, storage = {"storage": "1Gi"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    local = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    disk = {"capacity": size, "local": {"path": "/data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [local]}}}
    bound = {"name": "data", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    claim = {"volumeName": "data", "resources": {"requests": size}}
    plane.create(
        {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"}, "spec": storage | disk},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": bound, "spec": storage | claim},
    )
    return {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}


class RealHarmStage:
    """The `HarmStage` of a real control plane."""

    has_watchdog = True

    def __init__(self, plane: KubernetesPlane, witness: MoveWitness, python: str) -> None:
        self._plane, self._witness = plane, witness
        self._dead: set[str] = set()
        self._is_running = False
        self.invariants = HarmInvariants()
        account = plane.service_account("swarmlab", "swarmlab")
        self.attach = AttachProcess(plane, "--auto", "--return-wait=0s", kubeconfig=account, python=python)
        #: The output of the processes that have ended.
        self.log = ""
        plane.kubelets.hold(start=self._cannot_start)
        plane.kubectl("create", "priorityclass", URGENT["priorityClassName"], f"--value={URGENT['priority']}")

    def _cannot_start(self, pod: Json) -> bool:
        return node_of(pod) in self._dead or pod["spec"]["containers"][0]["image"] == BROKEN_IMAGE

    def create(self, *objects: Json) -> None:
        self._plane.create(*objects)

    def apply(self, workload: Json) -> None:
        self._plane.kubectl("apply", "--validate=false", "-f", "-", stdin=json.dumps(workload))

    def patch(self, kind: str, name: str, change: Json) -> None:
        if "$patch" in (text := json.dumps(change)):
            self._plane.kubectl("patch", kind, name, "--patch", text)
            return
        with ignoring_gone():
            self._plane.patch(f"{kind.lower()}s{'/status' * ('status' in change)}", name, change)

    def delete_pod(self, name: str) -> None:
        with ignoring_gone():
            self._plane.delete("pods", name, grace=None)

    def set_ready(self, name: str, is_ready: bool) -> None:
        (self._dead.discard if is_ready else self._dead.add)(name)
        self._plane.set_ready(name, is_ready)
        self._plane.kubelets.hold(start=self._cannot_start)

    def start(self) -> None:
        self.attach.__enter__()
        self._is_running = True

    def kill(self) -> None:
        if self._is_running:
            self._is_running = False
            self.attach.kill()
            self.log += self.attach.log

    def stop(self) -> None:
        self.attach.__exit__(None)
        self.kill()

    def find_halt(self) -> str:
        return json.loads(swarmlab(self.attach.environment, "rebalance", "status", "-o", "json")).get("halted", "")

    def resume(self) -> None:
        swarmlab(self.attach.environment, "rebalance", "resume", "--kube")

    def add_bystanders(self, case: HarmCase) -> None:
        """A finished Job, a DaemonSet in a paused update, a database, and a slow rollout. All have the gate."""
        volumes = [create_local_volume(self._plane, NODES[4])]
        job = to_workload("Job", "job", {"replicas": None, "selector": None}, cpu=3, gated=True, restartPolicy="Never")
        self.create(
            job | {"apiVersion": "batch/v1"},
            to_workload("DaemonSet", "agent", {"replicas": None, "updateStrategy": {"type": "OnDelete"}}, gated=True),
            to_workload("StatefulSet", "database", {"replicas": 2}, gated=True, volumes=volumes),
            to_workload("Deployment", "slow", {"replicas": 2}, gated=True),
        )
        for app, count in (("job", 1), ("agent", len(NODES)), ("database", 2), ("slow", 2)):
            case.wait_for_replicas(app, count)
        self.patch("Pod", name_of(self.invariants.pods_of("job")[0]), {"status": {"phase": "Succeeded"}})
        update = {"minReadySeconds": 3600, "template": {"metadata": {"annotations": {"version": "2"}}}}
        self.patch("DaemonSet", "agent", {"spec": update})
        self.patch("Deployment", "slow", {"spec": update | {"progressDeadlineSeconds": 7200}})
        case.wait_for_replicas("slow", 3)

    def run(self, seconds: float, until: Callable[[], object] = bool) -> bool:
        end, changes = time.monotonic() + seconds, self._witness.changes
        while True:
            while changes:
                change = changes.popleft()
                self.invariants.on_pod(change["object"], is_gone=change["type"] == "DELETED")
            if self._is_running and self.attach.process.poll() is not None:
                raise AssertionError(f"swarmlab has ended by itself: {self.attach.log[-300:]}")
            if (holds := bool(until())) or time.monotonic() >= end:
                return holds
            time.sleep(0.03)


def run_case(plane: KubernetesPlane, seed: int, counts: Counter[str]) -> list[str]:
    """Print and return the violations of one case, and count what has happened in it."""
    checkout = os.environ.get("SWARMLAB_SEARCH_CHECKOUT")
    python = f"{checkout}/.venv/bin/python" if checkout else sys.executable
    manifest = Path(checkout, *MANIFEST.parts[-3:]) if checkout else MANIFEST
    plane.empty()
    plane.apply_manifest()
    with MoveWitness(plane) as witness, watchdog(plane, manifest):
        stage = RealHarmStage(plane, witness, python)
        case = HarmCase(stage, seed)
        try:
            violations = case.find_harm()
        finally:
            stage.kill()
    seen = stage.invariants
    counts.update(case.history, cases=1, begun=seen.releases, moves=seen.evictions)
    print(f"  seed {seed}: {seen.evictions} of {seen.releases} moves made; {', '.join(case.history)}", flush=True)
    if violations:
        moves = [line for line in stage.log.splitlines() if '"move' in line or "Error" in line]
        print(*(f"    {line}" for line in (*moves[-20:], *map("HARM: {}".format, violations))), sep="\n", flush=True)
    return violations


def nothing_but_the_moved_pod_changes(plane: KubernetesPlane) -> None:
    end = time.monotonic() + 60 * float(os.environ.get("SWARMLAB_SEARCH_MINUTES") or 0)
    given = [int(word) for word in (os.environ.get("SWARMLAB_SEARCH_SEED") or str(random.randrange(10**6))).split(",")]
    further = itertools.takewhile(lambda _: time.monotonic() < end, itertools.count(given[-1] + 1))
    counts = Counter[str]()
    failed = [str(seed) for seed in itertools.chain(given, further) if run_case(plane, seed, counts)]
    print(f"  in all: {', '.join(f'{name} {count}' for name, count in sorted(counts.items()))}")
    assert not failed, f"the search has found harm; SWARMLAB_SEARCH_SEED={','.join(failed)} repeats these cases"
    assert counts["begun"], "no move has begun, so the search has shown nothing"
    assert counts["crash_late"] >= counts["cases"] // 2, "too few moves have ended for the late crashes"


CHAPTERS = (nothing_but_the_moved_pod_changes,)
