"""A move on a real control plane. The other cases are in tests/interop/kubernetes_moves.py."""

import asyncio

from attached.kubernetes.move_witness import RIGHTS, MoveWitness, budget, describe_writes, wait_for_counts
from support.kubernetes.plane import deployment, node
from support.waiting import wait_until

from swarmlab import api
from swarmlab.attached.kubernetes import AttachedKubernetes, KubernetesConfig


async def test_a_node_returns(kubernetes, tmp_path, monkeypatch):
    kubernetes.create(node("n1"), node("n2", unschedulable=True), budget("web", maxUnavailable=1))
    monkeypatch.setenv("KUBECONFIG", str(kubernetes.user(*RIGHTS)))
    config = KubernetesConfig(socket=tmp_path / "control.sock", auto=True, settings={"min-age": "0s"})
    async with AttachedKubernetes(config) as cluster:
        kubernetes.create(deployment("web", 2, gated=True))
        await asyncio.to_thread(wait_for_counts, kubernetes, "web", 2)
        before = describe_writes(kubernetes)
        with MoveWitness(kubernetes) as witness:
            kubernetes.patch("nodes", "n2", {"spec": {"unschedulable": False}})
            await asyncio.to_thread(wait_for_counts, kubernetes, "web", 1, 1)
        assert (witness.fewest, len(witness.created)) == ({"web": 2}, 1)
        assert describe_writes(kubernetes) == before
        await asyncio.to_thread(wait_until, lambda: not cluster.core.is_moving, lambda: "the move has not ended")
        plan = cluster.core.rebalance_plan(api.RebalanceOrder())
        assert (plan.moves, plan.kept) == ((), ())
