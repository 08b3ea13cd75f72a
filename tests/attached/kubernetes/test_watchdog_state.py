"""Whether the watchdog is ready, and which Deployments need it."""

import json
from unittest.mock import AsyncMock, Mock, PropertyMock

import pytest
from support.kubernetes.builders import deployment

from swarmlab import api
from swarmlab.attached.kubernetes import attached_kubernetes
from swarmlab.attached.kubernetes.messages import KindUnreadable, ObjectsSeen
from swarmlab.attached.kubernetes.workload_index import DEPLOYMENTS, REPLICA_SETS, WorkloadIndex


def index(deployments, replica_sets=()):
    found = WorkloadIndex()
    for path, objects in (DEPLOYMENTS, deployments), (REPLICA_SETS, replica_sets):
        found.apply(ObjectsSeen(path, tuple(json.dumps(each).encode() for each in objects), is_list=True))
    return found


@pytest.mark.parametrize("forbidden", [DEPLOYMENTS, REPLICA_SETS])
@pytest.mark.parametrize(
    ("name", "available", "state"),
    [("swarmlab-watchdog", 1, "ready"), ("swarmlab-watchdog", 0, "unready"), ("web", 1, "missing")],
)
def test_the_state_of_the_watchdog(name, available, state, forbidden):
    workloads = index([deployment(name) | {"status": {"availableReplicas": available}}])
    assert workloads.read_watchdog() == state
    workloads.apply(KindUnreadable(forbidden, "403"))
    assert workloads.read_watchdog() == ""


@pytest.mark.parametrize(("gated", "names"), [("1", []), ("2", ["default/web"])])
def test_only_the_newest_revision_needs_the_watchdog(gated, names):
    def build(uid, revision, **metadata):
        found = deployment("web", 0, gated=revision == gated)
        found["metadata"] |= {"uid": uid, "annotations": {"deployment.kubernetes.io/revision": revision}, **metadata}
        return found

    owners = [{"kind": "Deployment", "name": "web", "uid": "d", "controller": True}]
    assert index([build("d", "2")], [build(each, each, ownerReferences=owners) for each in "12"]).list_gated() == names


@pytest.mark.parametrize(("first", "warnings"), [("missing", 0), ("ready", 1)])
async def test_only_a_new_risk_is_logged(first, warnings, monkeypatch):
    monkeypatch.setattr(attached_kubernetes, "_FACTS_SECONDS", 0)
    states = [api.KubernetesStatus(watchdog=each, gated_deployments=("a/b",)) for each in (first, "missing", "missing")]
    cluster = Mock(_read_facts=AsyncMock(side_effect=[None, None, EOFError]))
    type(cluster).status = PropertyMock(side_effect=states)
    with pytest.raises(EOFError):
        await attached_kubernetes.AttachedKubernetes._follow_facts(cluster)
    assert cluster.event_log.record.call_count == warnings
