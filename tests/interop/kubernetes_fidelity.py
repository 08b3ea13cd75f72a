"""swarmlab's filters and the strategy `kube` beside the real kube-scheduler, on random clusters.

    PYTHONPATH=tests python -m interop.kubernetes_fidelity [--seed FIRST] [--clusters NUMBER] [--record FILE]

Pods are created one by one. The scheduler's log has the feasible nodes of each, with their totals. swarmlab gets the
objects as the API server has stored them: one by one, and as a file. `make interop` takes its first seed from the
variable SWARMLAB_FIDELITY_SEED.
"""

import argparse
import contextlib
import json
import os
import re
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TextIO

from interop.steps import Steps
from support.kubernetes.plane import API_SERVER, ETCD, SCHEDULER, KubernetesPlane
from support.kubernetes.pod_cluster import compare_decisions
from support.kubernetes.random_pods import NAMESPACES, RandomPods
from support.waiting import wait_until

CLUSTERS = 200


class LoggedScheduler:
    """kube-scheduler, and the part of its log that has not been read."""

    def __init__(self, plane: KubernetesPlane, log: TextIO, steps: Steps) -> None:
        self._plane, self._log, self.steps = plane, log, steps
        self._nodes = self._pods = 0

    def _read_until(self, pattern: str, times: int = 1) -> str:
        lines: list[str] = []

        def look() -> bool:
            lines.append(self._log.read())
            return len(re.findall(pattern, "".join(lines))) >= times

        wait_until(look, lambda: f"the log has not {times} times {pattern}:\n{''.join(lines)[-3000:]}", 0.003)
        return "".join(lines)

    def _empty(self) -> None:
        for namespace in NAMESPACES:
            self._plane.delete("pods", "", namespace)
            self._plane.delete("replicasets", "", namespace)
        self._read_until("Delete event for scheduled pod", self._pods)
        self._plane.delete("nodes", "", "")
        self._read_until("Delete event for node", self._nodes)
        self._nodes = self._pods = 0

    def decide(self, cluster: RandomPods) -> list[dict[str, Any]]:
        """Return the objects as `compare_decisions` takes them."""
        plane = self._plane
        self._empty()
        # The default spread constraints have the selector of the ReplicaSet.
        plane.create(*cluster.replica_sets)
        stored = [plane.get("namespaces", name, "") for name in NAMESPACES]
        stored += [plane.create(node) for node in cluster.nodes]
        self._nodes = len(cluster.nodes)
        self._read_until("Add event for node", self._nodes)
        for pod in cluster.pods:
            stored.append(made := self._create(pod))
            name, namespace = made["metadata"]["name"], made["metadata"]["namespace"]
            if not made["spec"]["nodeName"]:
                plane.delete("pods", name, namespace)
                continue
            self._pods += 1
            if name in cluster.stopping:
                plane.delete("pods", name, namespace, grace=None)
                self._read_until(f'Update event for scheduled pod" pod="{namespace}/{name}"')
                stored.append({"kind": "Stop", "name": name})
        return stored

    def _create(self, pod: dict[str, Any]) -> dict[str, Any]:
        made = self._plane.create(pod)
        name, namespace = made["metadata"]["name"], made["metadata"]["namespace"]
        own = f'" pod="{namespace}/{name}"'
        log = self._read_until(f"(Add event for scheduled pod|Unable to schedule pod; no fit; waiting){own}")
        if "nodeName" not in pod["spec"]:
            chosen = made["spec"]["nodeName"] = self._plane.get("pods", name, namespace)["spec"].get("nodeName", "")
            totals = re.findall(f'final score for pod{own} node="(.*?)" score=([0-9]+)', log)
            made["real"] = {node: int(total) for node, total in totals} or ({chosen: 0} if chosen else {})
        return made


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[LoggedScheduler]:
    """Run a scheduler that logs its scores. Without controllers and kubelets, the objects stay as they are."""
    with (
        tempfile.TemporaryDirectory(prefix="swarmlab-kubernetes-") as folder,
        KubernetesPlane(Path(folder), (ETCD, API_SERVER), kubelets=False) as plane,
    ):
        for name, labels in NAMESPACES.items():
            plane.create_namespace(name, labels)
        plane.start_program(SCHEDULER, "--vmodule=schedule_one=10,eventhandlers=4,server=3")
        wait_until(lambda: "Handlers synced" in plane.log(SCHEDULER), lambda: plane.log(SCHEDULER)[-3000:])
        with (plane.directory / f"{SCHEDULER}.log").open() as log:
            yield LoggedScheduler(plane, log, steps)


def same_decisions(real: LoggedScheduler, first: int | None = None, clusters: int = CLUSTERS, record: str = "") -> None:
    """Each decision has the same feasible nodes and the same totals."""
    first = int(os.environ.get("SWARMLAB_FIDELITY_SEED", "0")) if first is None else first
    real.steps.title(f"kube-scheduler and swarmlab on {clusters} random clusters, from the seed {first}")
    counts = {way: Counter[str]() for way in ("objects", "file")}
    for seed in range(first, first + clusters):
        stored = real.decide(RandomPods(seed))
        if record:
            with Path(record).open("a") as file:
                print(json.dumps([f"seed {seed}", stored]), file=file)
        for each in compare_decisions(stored):
            counts[each.way].update(
                decisions=1,
                choices=len(each.real) > 1,
                nodes=each.has_same_nodes,
                best=each.chooses_best,
                totals=each.has_same_totals,
            )
            if not each.has_same_totals:
                real.steps.shown(f"seed {seed}, {each.pod}, {each.way}", f"real {each.real}\nours {each.ours}")
    for way, found in counts.items():
        every = found["decisions"]
        real.steps.step(f"From {way}: {every} decisions, {found['choices']} with several feasible nodes")
        for key, what in (("nodes", "the same feasible nodes"), ("best", "a best node"), ("totals", "the same totals")):
            real.steps.checked(found[key] == every, f"{what} in {found[key]} of {every}")


CHAPTERS = (same_decisions,)

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seed", type=int, help="seed of the first cluster")
    parser.add_argument("--clusters", type=int, default=CLUSTERS)
    parser.add_argument("--record", default="", help="file to which each cluster is added as a line of JSON")
    options = parser.parse_args()
    with stage(Steps(lambda text: print(text, flush=True))) as scheduler:
        same_decisions(scheduler, options.seed, options.clusters, options.record)
