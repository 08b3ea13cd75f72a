"""The process beside a real control plane. Slower failures are in tests/interop/kubernetes_failures.py."""

import asyncio
import subprocess

import aiohttp
import pytest
from support.command_line import SWARMLAB, run_command
from support.kubernetes.plane import deployment, node, pod
from support.waiting import until

from swarmlab import api
from swarmlab.attached.kubernetes import AttachedKubernetes, KubernetesConfig
from swarmlab.attached.kubernetes.messages import WorkloadChecked
from swarmlab.edges.kubernetes import KubernetesError
from swarmlab.scheduling.rebalancer.state import RebalancerState, hold_pause, load_state, pause, resume, state_changes
from swarmlab.serving.config import MetricsConfig

READ = "list,watch nodes,pods,replicasets,deployments,services,poddisruptionbudgets"
LEASE = "get,create,update leases"


def attached(tmp_path, name="control", **config):
    return AttachedKubernetes(KubernetesConfig(socket=tmp_path / f"{name}.sock", **config))


def has_node(found):
    return "nodeName" in found["spec"]


async def placed(plane, count, **query):
    pods = await asyncio.to_thread(plane.wait_for_pods, count, has_node, **query)
    return [each["spec"]["nodeName"] for each in pods]


def logged(cluster, name):
    return [event for event in cluster.event_log.since() if event.name == name]


async def test_one_of_two_instances_places_in_both_ways_and_the_other_takes_over(kubernetes, tmp_path):
    kubernetes.create(*(node(f"n{number}") for number in range(4)))
    first = await attached(tmp_path, "first", strategy="binpack").__aenter__()
    async with attached(tmp_path, "second", strategy="spread") as second:
        kubernetes.create(deployment("hinted", 4, gated=True), deployment("bound", 4, schedulerName="swarmlab"))
        assert len(set(await placed(kubernetes, 8))) == 1, "kube-scheduler would have spread them"
        await until(lambda: (first.status.followed_hints, first.status.bindings) == (4, 4))
        assert (second.status.hints, second.status.bindings, second.status.is_acting) == (0, 0, False)
        with pytest.raises(api.Precondition, match=f"{first.status.lease_holder} holds the Lease kube-system/swarmlab"):
            second.core.rebalance_apply(api.RebalanceOrder())
        first.core.store.commit(pause(first.core.view, "release day")[0])
        await first.__aexit__()
        kubernetes.create(deployment("later", 4, schedulerName="swarmlab"))
        assert len(set(await placed(kubernetes, 4, labelSelector="app=later"))) == 4
        assert load_state(second.core.view).paused == "release day"
        second.core.store.commit(resume(second.core.view)[0])
    async with attached(tmp_path, "third") as third:
        assert (third.status.is_acting, load_state(third.core.view).paused) == (True, "")


async def test_attach_stores_the_restricted_workloads_until_their_plugin_is_disabled(kubernetes, tmp_path):
    """The only refused node is not ready, and the allowed one has capacity for one pod."""
    (plugin := tmp_path / "region.py").write_text(
        "from swarmlab.plugin import hookimpl\n@hookimpl\n"
        "def swarmlab_filter(task, node): return task.service != 'records' or node.name == 'home'"
    )

    def read_record():
        return kubernetes.get("configmaps", "swarmlab-state", "kube-system").get("data", {}).get("restricted")

    kubernetes.apply_manifest()
    kubernetes.create(node("home", cpu=2), node("abroad"))
    down = '{"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}'
    kubernetes.kubectl("patch", "node", "abroad", "--subresource=status", f"--patch={down}")
    async with attached(tmp_path, plugins=(str(plugin),), state_dir=tmp_path / "state") as cluster:
        kubernetes.create(deployment("records", 1, cpu=1, gated=True), deployment("web", 1, cpu=1, gated=True))
        assert await placed(kubernetes, 2) == ["home", "home"]
        await until(read_record)
        kubernetes.patch("deployments", "records", {"spec": {"replicas": 2}})
        await until(lambda: cluster.status.held_count == 1)
        assert read_record() == 'default/ReplicaSet/records "region"\n'
        kubernetes.patch("deployments", "records", {"spec": {"replicas": 1}})  # Then no check removes the entry.
        await until(lambda: not cluster.status.gated_count)
        disable = [*SWARMLAB, "plugin", "disable", "region", f"--socket={tmp_path / 'control.sock'}"]
        await asyncio.to_thread(subprocess.run, disable, check=True)
        await until(lambda: not read_record())


@pytest.mark.long
async def test_a_new_pod_has_what_commands_on_another_machine_have_set(kubernetes, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))

    async def rebalance(verb, *words):
        command = (*SWARMLAB, "rebalance", verb, *words, "--kube")
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    async with attached(tmp_path, "first", auto=True, state_dir=tmp_path / "first") as first:
        await rebalance("set", "allow=one-replica")
        await rebalance("pause", "--holder", "ci", "--wait")
        assert first.core.rebalance_status().holders == ("ci",)
    async with attached(tmp_path, "second", auto=True, state_dir=tmp_path / "second") as second:
        status = second.core.rebalance_status()
        assert (status.settings["allow"], status.holders) == ("one-replica", ("ci",))
        assert "auto" in await rebalance("status")
        await rebalance("resume")
        await until(lambda: not load_state(second.core.view).paused)


async def test_with_earlier_rbac_rules_it_warns_and_the_lease_keeps_a_pause(kubernetes, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user(READ, LEASE)))
    for name, wanted in (("first", ""), ("second", "release day")):
        async with attached(tmp_path, name, state_dir=tmp_path / name) as cluster:
            assert (cluster.status.is_acting, load_state(cluster.core.view).paused) == (True, wanted)
            assert "no RBAC permission to get the ConfigMap" in logged(cluster, "state-not-stored")[0].fields
            cluster.core.store.commit(pause(cluster.core.view, "release day")[0])


async def test_the_status_names_a_restricted_workload_that_is_not_stored(kubernetes, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user(READ, LEASE)))
    async with attached(tmp_path) as cluster:
        assert cluster.status.write_error == ""
        cluster._restricted.on_check(WorkloadChecked("default/ReplicaSet/records", "gang"))
        await until(lambda: logged(cluster, "write-failed"))
        assert cluster.status.write_error.startswith("a restricted workload is not stored")


async def test_the_lease_carries_all_holders_beside_a_halt(kubernetes, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    holders = [f"job-{number}" for number in range(20)]
    async with attached(tmp_path, "first") as first:
        first.core.store.commit(state_changes(first.core.view, lambda _: RebalancerState(halted="moves failed")))
        for holder in holders:
            first.core.store.commit(hold_pause(first.core.view, holder, "long " * 100)[0])
    done = run_command(["rebalance", "resume", "--holder", holders.pop(), "--kube"])
    assert (done.code, "still halted" in done.out) == (0, True), done.err
    async with attached(tmp_path, "second") as second:
        status = second.core.rebalance_status()
        assert (status.halted, list(status.holders)) == ("moves failed", holders)
        second.core.store.commit(resume(second.core.view)[0])


async def test_a_reader_sees_that_the_holder_of_the_lease_is_dead(kubernetes, tmp_path):
    spec = {"holderIdentity": "killed", "leaseDurationSeconds": 12, "renewTime": "2020-01-01T00:00:00.000000Z"}
    metadata = {"name": "swarmlab", "namespace": "kube-system"}
    kubernetes.create({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec})
    async with attached(tmp_path, acts=False) as cluster:
        assert (cluster.status.lease_holder, cluster.status.lease_error) == ("", "")


async def test_reading_needs_only_list_and_watch(kubernetes, tmp_path, monkeypatch):
    kubernetes.create(node("n1") | {"status": {}}, pod("web", gated=True))
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user("list,watch nodes,pods")))
    async with attached(tmp_path, acts=False) as cluster:
        assert "v1.34" in cluster.core.view.node("n1").spec.annotations.labels["swarmlab.kube.node"]
        [task] = cluster.core.view.tasks()
        assert task.status.err == "waits at the scheduling gate swarmlab.io/placement"
        assert (cluster.status.gated, cluster.status.version[:5]) == (("default/web",), "v1.34")
        assert "list replicasets" in cluster.status.missing_rights
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user("list,watch nodes")))
    with pytest.RaisesGroup(pytest.RaisesExc(KubernetesError, match="list pods")):
        await attached(tmp_path, acts=False).__aenter__()


@pytest.mark.parametrize(
    ("rights", "event", "named"),
    [
        ((LEASE, "patch pods"), "write-failed", "patch pods/status"),
        (("patch pods,pods/status",), "lease-failed", "leases"),
    ],
)
async def test_gates_open_although_a_right_is_missing(kubernetes, tmp_path, monkeypatch, rights, event, named):
    kubernetes.create(node("n1"), pod("web", gated=True))
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user(READ, *rights)))
    async with attached(tmp_path, deadline=api.seconds(1)) as cluster:
        assert await placed(kubernetes, 1) == ["n1"]
        assert named in logged(cluster, event)[0].fields


async def test_kubectl_shows_why_a_pod_is_not_bound(kubernetes, tmp_path):
    claim = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    kubernetes.create(
        node("n1"), pod("big", 5, schedulerName="swarmlab"), pod("db", volumes=claim, schedulerName="swarmlab")
    )
    async with attached(tmp_path):
        await asyncio.to_thread(kubernetes.wait_for_pods, 2, lambda found: found["status"].get("conditions"))
        await until(lambda: len(kubernetes.list("events", fieldSelector="source=swarmlab")) == 2, pause=0.02)
    assert "FailedScheduling" in (big := kubernetes.kubectl("describe", "pod", "big"))
    assert "insufficient resources on 1 node" in big
    assert "swarmlab does not model persistent volumes" in kubernetes.kubectl("describe", "pod", "db")


async def test_the_page_shows_an_outage_without_its_error(kubernetes, tmp_path):
    """Errors name servers, users and files. Listing again after a 410 is routine."""
    async with attached(tmp_path, acts=False, metrics=MetricsConfig(address="127.0.0.1:0")) as cluster:
        for status in (410, 403, 500):
            cluster._watches.nodes.error = KubernetesError(f"alice gets {status}", status=status)
            async with aiohttp.request("GET", f"{cluster.metrics.url}/page/state") as answer:
                text = await answer.text()
            assert (text.count("The cluster cannot be read"), "alice" in text) == (status != 410, False)
