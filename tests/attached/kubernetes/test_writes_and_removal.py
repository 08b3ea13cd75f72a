"""The manual's table has all writes, and its commands remove swarmlab."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from attached.kubernetes.move_cases import DISTURBANCES, LONG, moving, released
from attached.kubernetes.placer_harness import PlacerHarness
from interop.attach_process import AttachProcess
from support.kubernetes.plane import MANIFEST, node, pod

from swarmlab.attached.kubernetes.rights import WRITING
from swarmlab.edges.kubernetes.lease import NOTE

ROOT = MANIFEST.parents[2]


def read_section(page, heading):
    return (ROOT / "docs" / page).read_text().partition(f"## {heading}\n")[2].partition("\n## ")[0]


def collect_requests():
    """Return the requests of a move, of one that is undone, and of pods that are placed, refused and held."""
    found = []
    for name in ("nothing", "never ready"):
        harness = moving()
        harness.run(LONG, until=lambda harness=harness: released(harness.model))
        DISTURBANCES[name][0](harness.model)
        harness.run(LONG)
        found += harness.handled
    gang = {"swarmlab.gang": "true", "swarmlab.gang.size": "2"}
    cluster = PlacerHarness(node("n1"), pod("refused", gated=True), pod("held", labels=gang, gated=True))
    cluster.create(pod("bound", schedulerName="swarmlab"), pod("big", 9, schedulerName="swarmlab"))
    cluster.refused.add("refused")
    for _ in range(10):
        cluster.schedule()
        cluster.deliver()
        found += (request for _, request in cluster.requests)
        cluster.answer()
    return found


def describe(request):
    """Return the right that a request needs, and the labels, annotations and fields that it writes."""
    resource, *rest = request.path.split("/")[5:]
    right = f"{'patch' if request.method == 'PATCH' else 'create'} {'/'.join((resource, *rest[1:]))}"
    body = json.loads(request.body) if request.method == "PATCH" else {}
    parts = (*(body.get("metadata", {}).get(key, ()) for key in ("labels", "annotations")), body.get("spec", ()))
    status = body.get("status", {})
    fields = [each["type"] for each in status["conditions"]] if "conditions" in status else status
    return right, {*fields, *(key for part in parts for key in part)}


def test_the_table_has_each_write_and_no_other():
    table = read_section("internals/kubernetes-rules.md", "What swarmlab writes")
    rows = [line.split("|")[1:3] for line in table.splitlines() if line[:2] == "| "][1:]
    wanted = {"update leases": {NOTE}, "update configmaps": {"swarmlab-state"}}
    for right, names in map(describe, collect_requests()):
        wanted.setdefault(right, set()).update(names)
    listed = {}
    for write, right in rows:
        listed.setdefault(right.strip(" `"), set()).update(re.findall("`(.+?)`", write))
    assert listed == wanted
    assert listed.keys() - {"update leases", "update configmaps"} == {
        f"{each.verb} {each.resource}" for each in WRITING
    }


@pytest.mark.long
def test_after_the_removal_new_pods_start_and_nothing_is_left(kubernetes, tmp_path):
    kubernetes.create(node("n1", 16), node("n2", 16))
    for path in (MANIFEST, MANIFEST.parent):  # The first has the namespace.
        kubernetes.kubectl("apply", "--filename", path)
    with AttachProcess(kubernetes):
        kubernetes.wait_for_pods(12, namespace="default")
    environment = kubernetes.environment() | {"SWARMLAB_SOCKET": str(tmp_path / "none.sock")}
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    script = read_section("guides/kubernetes.md", "Uninstall swarmlab").split("```")[1].partition("\n")[2]
    done = subprocess.run(["sh", "-ec", script], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"web +swarmlab.io/placement +default-scheduler\n", done.stdout)
    assert re.search(r"lab +<none> +swarmlab\n", done.stdout)
    kubernetes.kubectl("delete", "pods", "--all", "--wait=false")
    for each in kubernetes.wait_for_pods(12, lambda found: "nodeName" in found["spec"], namespace="default"):
        assert "swarmlab" not in json.dumps(each)
    # No controller of this control plane ends a deleted namespace, and later tests create it again.
    namespace = kubernetes.get("namespaces", "swarmlab")
    kubernetes.request("PUT", "/api/v1/namespaces/swarmlab/finalize", namespace | {"spec": {"finalizers": []}})
    kinds = "namespaces,clusterroles,clusterrolebindings,roles,rolebindings,leases,serviceaccounts,deployments"
    assert "swarmlab" not in kubernetes.kubectl("get", kinds, "--all-namespaces", "-o", "name")
