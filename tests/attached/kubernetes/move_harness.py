"""Runs what `swarmlab attach --kube` runs on a model of Kubernetes, one small step at a time, in a seeded order."""

import json
import random
from collections import deque
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any

import msgspec
from attached.kubernetes.kubernetes_model import Json, KubernetesModel, WatchEvent

from swarmlab import api
from swarmlab.attached.kubernetes.cluster_watches import ClusterWatches
from swarmlab.attached.kubernetes.kubernetes_core import ClusterChanges, KubernetesCore, KubernetesPorts
from swarmlab.attached.kubernetes.messages import (
    ActingChanged,
    KindUnreadable,
    KubernetesAnswer,
    KubernetesRequest,
    ObjectsSeen,
)
from swarmlab.attached.kubernetes.workload_index import BUDGETS, DEPLOYMENTS, REPLICA_SETS, SERVICES
from swarmlab.control_plane.node import Ports
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer.state import configure_start, encode_state, restore_state

PATHS = {"ReplicaSet": REPLICA_SETS, "Deployment": DEPLOYMENTS, "Service": SERVICES, "PodDisruptionBudget": BUDGETS}


@cache
def _load_host(plugins: tuple[str, ...]) -> Host:
    return Host.load("rebalance", plugins)


class SwarmlabProcess:
    """One run of the program. It has a watch for each kind, and each lags by itself."""

    def __init__(
        self,
        model: KubernetesModel,
        settings: Mapping[str, str],
        state: bytes,
        *,
        is_acting: bool,
        plugins: tuple[str, ...] = (),
    ) -> None:
        self._model = model
        self.records: list[tuple[str, Mapping[str, Any]]] = []
        self.timers: dict[tuple[str, str], api.Instant] = {}
        #: Requests on their way, each with the number of the first event that was not delivered then; and answers.
        self.requests: deque[tuple[str, KubernetesRequest, int]] = deque()
        self.answers: deque[tuple[str, KubernetesAnswer]] = deque()
        #: {kind: the number of the next event to look at}
        self._read = dict.fromkeys(model.objects, len(model.events))
        self._wants_commit = False
        self._watches = ClusterWatches(lambda: None)
        ports = Ports(lambda: model.now, self._create_timers, print, lambda _, *record: self.records.append(record))
        own = KubernetesPorts(self._send, lambda: setattr(self, "_wants_commit", True), lambda _: None)
        self.core = KubernetesCore(0, _load_host(plugins), ports, own, "cluster", api.seconds(30))
        lists = self._to_changes([event for kind in ("Node", "Pod") for event in self._list(kind)])
        self.core.load(lists)
        if state:
            self.core.store.commit(restore_state(self.core.view, state))
        self.core.store.commit(configure_start(self.core.view, settings))
        self.core.begin(lists)
        for kind in PATHS:
            self.relist(kind)
        self.set_acting(is_acting)

    def set_acting(self, is_acting: bool) -> None:
        self.core.set_acting(ActingChanged(is_acting, is_acting))

    def relist(self, kind: str) -> None:
        self._read[kind] = len(self._model.events)
        self.core.report(ObjectsSeen(PATHS[kind], tuple(each.raw for each in self._list(kind)), is_list=True))

    def break_watch(self, kind: str, error: str) -> None:
        del self._read[kind]
        self.core.report(KindUnreadable(PATHS[kind], error))

    def fields_of(self, name: str) -> list[Mapping[str, Any]]:
        """Return the fields of all records with this name."""
        return [fields for each, fields in self.records if each == name]

    def find_work(self) -> list[Callable[[], object]]:
        """Return the things that may happen now."""
        work: list[Callable[[], object]] = [lambda kind=kind: self._deliver(kind) for kind in self._find_lagging()]
        if self.answers:
            work.append(lambda: self.core.answer(*self.answers.popleft()))
        if self._wants_commit:
            work.append(lambda: self._commit([]))
        if due := next((key for key, at in self.timers.items() if at <= self._model.now), None):
            work.append(lambda: (self.cancel(*due), self._fire(*due)))
        return work

    def _find_lagging(self) -> list[str]:
        events = self._model.events
        for kind, place in self._read.items():
            self._read[kind] = next((at for at in range(place, len(events)) if events[at].kind == kind), len(events))
        return [kind for kind, place in self._read.items() if place < len(events)]

    def _deliver(self, kind: str) -> None:
        """Deliver the next event of a kind; at every third number, all of them at once."""
        place = self._read[kind]
        self._read[kind] = place + 1 if place % 3 else len(self._model.events)
        events = [each for each in self._model.events[place : self._read[kind]] if each.kind == kind]
        if kind not in PATHS:
            self._commit(events)
            return
        last = {json.loads(each.raw)["metadata"]["uid"]: each for each in events}.values()
        changed, gone = (tuple(each.raw for each in last if each.is_gone == is_gone) for is_gone in (False, True))
        self.core.report(ObjectsSeen(PATHS[kind], changed, gone))

    def _commit(self, events: list[WatchEvent]) -> None:
        self._wants_commit = False
        self.core.follow(self._to_changes(events))

    def _to_changes(self, events: list[WatchEvent]) -> ClusterChanges:
        for kind, is_gone, raw in events:
            watch = self._watches.nodes if kind == "Node" else self._watches.pods
            watch.apply(msgspec.Raw(raw), is_gone=is_gone or b'"phase": "Failed"' in raw)
        return self._watches.pop_changes()

    def _list(self, kind: str) -> list[WatchEvent]:
        return [WatchEvent(kind, False, json.dumps(each).encode()) for each in self._model.all(kind)]

    def _send(self, component: str, request: KubernetesRequest) -> None:
        self._find_lagging()
        self.requests.append((component, request, min(self._read.values())))

    def _create_timers(self, fire: Callable[[str, str], None]) -> SwarmlabProcess:
        self._fire = fire
        return self

    def set(self, owner: str, name: str, at: api.Instant) -> None:
        """Set a timer of a component."""
        self.timers[owner, name] = at

    def cancel(self, owner: str, name: str) -> None:
        """Cancel a timer of a component."""
        self.timers.pop((owner, name), None)


class MoveHarness:
    """A model, and the processes of swarmlab beside it."""

    def __init__(self, *objects: Json, seed: int = 0) -> None:
        self.model = KubernetesModel()
        self.model.create(*objects)
        self.processes: list[SwarmlabProcess] = []
        self._rng = random.Random(seed)
        self._state = b""
        #: The plugins of the processes that start from now on.
        self.plugins: tuple[str, ...] = ()
        #: The requests about pods that were carried out.
        self.handled: list[KubernetesRequest] = []
        #: The share of requests whose answer is lost, before or after their effect.
        self.loss = 0.0
        #: The number of the first event of a disturbance. A write that was sent before swarmlab saw it is excused.
        self.disturbed_at = -1
        self.is_excused = False

    @property
    def process(self) -> SwarmlabProcess:
        return self.processes[0]

    def start(self, settings: Mapping[str, str] | None = None, *, is_acting: bool = True) -> SwarmlabProcess:
        """Start a further process. By default, it moves on request only."""
        self.processes.append(
            SwarmlabProcess(
                self.model, {"mode": "plan", **(settings or {})}, self._state, is_acting=is_acting, plugins=self.plugins
            )
        )
        return self.processes[-1]

    def kill(self, *, keeps_state: bool = False) -> None:
        """End all processes at once. `keeps_state`: the next one has the state file of the first."""
        self._state = encode_state(self.process.core.view) if keeps_state else b""
        self.processes.clear()

    def plan(self, **order: Any) -> api.RebalancePlan:
        return self.process.core.rebalance_plan(api.RebalanceOrder(**order))

    def apply(self, **order: Any) -> api.RebalancePlan:
        return self.process.core.rebalance_apply(api.RebalanceOrder(**order))

    def step(self, end: api.Instant) -> bool:
        """Do one thing, or else let time pass. Return False if nothing is left to do before `end`."""
        work = [each for process in self.processes for each in process.find_work()]
        work += (lambda each=each: self._handle(each) for each in self.processes if each.requests)
        if (not work or self._rng.random() < 0.4) and self.model.step(self._rng.randrange(6)):
            return True
        if work:
            self._rng.choice(work)()
            return True
        times = (*(at for each in self.processes for at in each.timers.values()), self.model.next_time or end, end)
        is_over, self.model.now = self.model.now >= end, min(times)
        return not is_over

    def run(self, seconds: float, until: Callable[[], object] = lambda: False) -> bool:
        """Let the time pass, or run until the condition holds. Return whether it does."""
        end = api.after(self.model.now, api.seconds(seconds))
        for _ in range(100_000):
            if until() or not self.step(end):
                return bool(until())
        raise AssertionError(f"no end: {self.handled[-5:]}")

    def _handle(self, process: SwarmlabProcess) -> None:
        component, request, seen = process.requests.popleft()
        is_lost, answer = self._rng.random() < self.loss, None
        if not is_lost or self._rng.random() < 0.5:
            self.handled += [request] * ("/pods/" in request.path)
            harms = len(self.model.harms)
            answer = self.model.handle(request)
            self.is_excused |= seen <= self.disturbed_at and len(self.model.harms) > harms
        lost = KubernetesAnswer(request.tag, 0, error="no answer")
        process.answers.append((component, lost if is_lost or answer is None else answer))
