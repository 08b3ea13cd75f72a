"""The search for harm on the model. tests/interop/kubernetes_search.py runs the same cases on a real control plane."""

import json
from collections.abc import Callable

import pytest
from attached.kubernetes.harm_invariants import HarmInvariants
from attached.kubernetes.harm_search import HarmCase, draw_rounds
from attached.kubernetes.kubernetes_model import Json, name_of
from attached.kubernetes.move_harness import MoveHarness

from swarmlab.attached.kubernetes.asking_pod import way_of
from swarmlab.scheduling.rebalancer.state import resume

_PACKAGE = "swarmlab.attached.kubernetes"


class ModelHarmStage:
    """The `HarmStage` of the model."""

    has_watchdog = False

    def __init__(self, seed: int) -> None:
        self.harness = MoveHarness(seed=seed)
        self._model, self._read = self.harness.model, 0
        self.invariants = HarmInvariants()
        self.create, self.set_ready = self._model.create, self._model.set_node_ready

    def apply(self, workload: Json) -> None:
        self.patch(workload["kind"], name_of(workload), workload)

    def patch(self, kind: str, name: str, change: Json) -> None:
        if name in self._model.objects[kind]:
            self._model.patch(kind, name, change)

    def delete_pod(self, name: str) -> None:
        if name in self._model.objects["Pod"]:
            self._model.delete("Pod", name)

    def start(self) -> None:
        self.harness.start({"mode": "auto", "return-wait": "0s"})

    def kill(self) -> None:
        if self.harness.processes:
            self.harness.kill(keeps_state=True)

    def stop(self) -> None:
        core = self.harness.process.core
        core.stop_moves()
        self.run(60, lambda: not core.is_moving)
        self.kill()

    def find_halt(self) -> str:
        return self.harness.process.core.rebalance_status().halted

    def resume(self) -> None:
        core = self.harness.process.core
        core.store.commit(resume(core.view)[0])

    def add_bystanders(self, case: HarmCase) -> None:
        """The model has only Deployments and bare pods."""

    def run(self, seconds: float, until: Callable[[], object] = bool) -> bool:
        def check() -> object:
            events, self._read = self._model.events[self._read :], len(self._model.events)
            for event in events:
                if event.kind == "Pod":
                    self.invariants.on_pod(json.loads(event.raw), is_gone=event.is_gone)
            return until()

        return self.harness.run(seconds, check)


@pytest.mark.search(1)
def test_nothing_but_the_moved_pod_changes(seed: int) -> None:
    stage = ModelHarmStage(seed)
    case = HarmCase(stage, seed)
    assert not case.find_harm(), case.history
    assert stage.invariants.releases


def halt_at_once(*_: object, **__: object) -> str:
    return "plans undo each other"


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "without", "event", "harm"),
    [
        (f"{_PACKAGE}.workload_table.DEFAULT_SPREAD", "unused", "add_deployment", "into the zones"),
        (f"{_PACKAGE}.workload_table.DEFAULT_SPREAD", "unused", "spread_over_zones", "the moves leave"),
        (f"{_PACKAGE}.workload_table.DEFAULT_SPREAD", "unused", "crash_late", "takes the last pod"),
        (f"{_PACKAGE}.hint_reclaimer.HintReclaimer._reclaim", lambda *_: (), "miss_claim", "beside an empty node"),
        (f"{_PACKAGE}.cooling_pods.CoolingPods.add", lambda *_: None, "crash_late", "does not get its replicas"),
        (f"{_PACKAGE}.placer.way_of", lambda pod: way_of(pod) if pod.owner.name else "", "open_second_gate", "queued1"),
        ("swarmlab.scheduling.rebalancer.oscillation.OscillationDetector.check", halt_at_once, "scale", "has halted"),
    ],
)
def test_the_search_finds_the_harm_of_a_missing_rule(rule, without, event, harm, monkeypatch) -> None:
    monkeypatch.setattr(rule, without)
    seeds = (seed for seed in range(100) if event in draw_rounds(seed)[0])
    assert any(harm in " ".join(HarmCase(ModelHarmStage(seed), seed).find_harm()) for seed in seeds)


@pytest.mark.long
def test_the_search_finds_a_successor_that_takes_an_unready_pod_for_a_slow_one(monkeypatch) -> None:
    monkeypatch.setattr(f"{_PACKAGE}.pod_index._has_changed_since_start", lambda *_: False)
    case = HarmCase(ModelHarmStage(147), 147)
    assert "does not get its replicas" in " ".join(case.find_harm())
    assert case.history[:2] == ["crash_early", "kill_before_unready"]
