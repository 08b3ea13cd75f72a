"""The search for harm on Kubernetes. The same cases run on the model and on a real control plane.

A case has bystanders, three Deployments that may move, and some rounds. In a round, nodes are drained and return, so
that `attach --auto` moves pods. Events hit these moves. Then each Deployment must get all its replicas back, and no pod
may have anything of swarmlab. Only a row of failed plans may halt the moves; they are then resumed. `harm_invariants`
has what must hold meanwhile.
"""

import random
from collections import Counter
from collections.abc import Callable
from typing import Protocol

from attached.kubernetes.harm_invariants import OTHER_GATE, HarmInvariants, app_of, find_remains, gates_of, target_of
from attached.kubernetes.kubernetes_model import BROKEN_IMAGE, Json, merge, name_of, node_of, to_unready_status
from attached.kubernetes.move_witness import budget, serves
from support.kubernetes.builders import GATE, ZONE, deployment, node, pod
from support.waiting import PATIENCE_SECONDS

ROUNDS = 3
ZONES = "abc"
#: Named by zone, as the subnets of a cloud do.
NODES = [f"{zone}{number}" for zone in ZONES for number in (1, 2, 3)]
IN_ZONES = {"nodeSelector": {"pool": "zones"}}
URGENT = {"priorityClassName": "urgent", "priority": 1000}
#: How long to wait for a move. swarmlab need not make one, so that is no invariant.
_MOVE_SECONDS = 25
_UNREADY = {"conditions": [{"type": "Ready", "status": "False"}]}
_CRASHED = {"containerStatuses": [{"name": "main", "image": "app", "imageID": "", "ready": False, "restartCount": 1}]}


class HarmStage(Protocol):
    """A cluster with `swarmlab attach --kube --auto`. Changes of a pod that is gone are ignored."""

    invariants: HarmInvariants
    has_watchdog: bool

    def create(self, *objects: Json) -> None: ...
    def apply(self, workload: Json) -> None: ...
    def patch(self, kind: str, name: str, change: Json) -> None: ...
    def delete_pod(self, name: str) -> None: ...
    def set_ready(self, name: str, is_ready: bool) -> None: ...
    def start(self) -> None: ...
    def kill(self) -> None: ...
    def stop(self) -> None: ...
    def resume(self) -> None: ...

    def find_halt(self) -> str:
        """Return why the rebalancer has halted; empty if it has not."""

    def add_bystanders(self, case: HarmCase) -> None:
        """Create the bystanders that only this stage can run."""

    def run(self, seconds: float, until: Callable[[], object] = bool) -> bool:
        """Pass changes to the invariants for this time, or until the condition holds. Return whether it does."""


class HarmCase:
    """The case of one seed."""

    def __init__(self, stage: HarmStage, seed: int) -> None:
        self._stage, self._seen, self._rng = stage, stage.invariants, random.Random(seed)
        self._rounds = draw_rounds(seed)
        self._deployments: dict[str, Json] = {}
        #: What ends the events of this round, and the Deployments that none of them was about.
        self._repairs: list[Callable[[], object]] = []
        self._untouched: list[str] = []
        self._is_gone = self._has_crash = False
        self._round = 0
        #: The events that have happened.
        self.history: list[str] = []

    def find_harm(self) -> list[str]:
        """Run the case, and return the violations."""
        try:
            self._set_up()
            for events in self._rounds:
                self._run_round(events)
            self._leave()
        except AssertionError as error:
            return [*self._seen.violations, str(error)]
        return list(self._seen.violations)

    def wait_for_replicas(self, app: str, count: int) -> None:
        self._expect(lambda: "" if sum(map(serves, self._seen.pods_of(app))) == count else self._describe(app))

    def _expect(self, find_fault: Callable[[], str]) -> None:
        if not self._stage.run(PATIENCE_SECONDS, lambda: not find_fault()):
            raise AssertionError(find_fault())

    def _describe(self, app: str) -> str:
        pods = (
            f"{name_of(each)} {'serves' if serves(each) else 'is not ready'} on {node_of(each) or 'no node'}"
            for each in self._seen.pods_of(app)
        )
        return f"{app} does not get its replicas: {', '.join(pods)}"

    # --- the rounds

    def _set_up(self) -> None:
        stage, rng = self._stage, self._rng
        stage.create(*(node(name, labels={ZONE: name[0], "pool": "zones"}) for name in NODES))
        self._seen.zones = {name: name[0] for name in NODES}
        stage.start()
        gates = [{"name": GATE}, {"name": OTHER_GATE}]
        stage.create(deployment("plain", 2, **IN_ZONES))
        for name in (f"queued{number + 1}" for number in range(ROUNDS + 1)):
            stage.create(pod(name, labels={"app": name}, schedulingGates=gates, **IN_ZONES))
        stage.add_bystanders(self)
        for app, more in (("web", {}), ("api", URGENT), ("shop", {})):
            rolling = {"maxSurge": 1, "maxUnavailable": rng.randrange(2)}
            workload = deployment(app, rng.randint(3, 4), gated=True, **IN_ZONES, **more)
            self._add(merge(workload, {"spec": {"strategy": {"rollingUpdate": rolling}}}))
        stage.create(budget("shop", maxUnavailable=1))
        self._converge()
        self.wait_for_replicas("plain", 2)

    def _add(self, workload: Json) -> None:
        self._deployments[name_of(workload)], self._seen.floors[name_of(workload)] = workload, 0
        self._stage.create(workload)

    def _run_round(self, events: list[str]) -> None:
        self._round += 1
        self._begin_moves()
        self._untouched, self._has_crash = self._rng.sample(["web", "api", "shop"], 3), False
        for event in events:
            self._pause()
            self.history.append(event)
            getattr(self, event)()
        self._pause()
        if self._has_crash or not self._stage.has_watchdog:  # Only swarmlab takes a crashed pod back.
            self._return_swarmlab()
        while self._repairs:
            self._repairs.pop()()
        self._converge()
        self._return_swarmlab()
        self._check_halt()

    def _check_halt(self) -> None:
        if why := self._stage.find_halt():
            assert why.startswith("moves failed in"), f"swarmlab has halted: {why}"
            self.history.append("resume")
            self._stage.resume()

    def _pause(self) -> None:
        """Reach a random step of a move: the first ones take milliseconds, and the last one comes after 5 s."""
        self._stage.run(self._rng.choice((0, 0.3, 3, 8)) * self._rng.random())

    def _begin_moves(self) -> None:
        """Drain the Deployments from all nodes but two, and let these nodes return."""
        left = self._rng.sample(NODES, 2)
        names = [name for name in NODES if name not in left]
        self._cordon(names, is_cordoned=True)
        for name in self._lose_pods_on(names):
            self._stage.delete_pod(name)
        self._converge()
        self._seen.replacements.clear()
        self._cordon(names, is_cordoned=False)
        self._stage.run(_MOVE_SECONDS, lambda: self._seen.replacements)

    def _cordon(self, names: list[str], *, is_cordoned: bool) -> None:
        for name in names:
            self._stage.patch("Node", name, {"spec": {"unschedulable": is_cordoned or None}})

    def _lose_pods_on(self, names: list[str]) -> list[str]:
        pods = (each for each in self._seen.pods.values() if node_of(each) in names)
        lost = {name_of(each): app_of(each) for each in pods if app_of(each) in self._deployments}
        self._seen.lost |= lost
        return list(lost)

    def _converge(self) -> None:
        self._expect(self._find_unconverged)
        self._seen.lost.clear()
        self._seen.floors |= {app: each["spec"]["replicas"] for app, each in self._deployments.items()}

    def _find_unconverged(self) -> str:
        for app, workload in self._deployments.items():
            pods, spec = self._seen.pods_of(app), workload["spec"]
            sound = (each for each in pods if serves(each) and name_of(each) not in self._seen.lost)
            current = [each for each in sound if _image_of(each) == _image_of(spec["template"])]
            if not len(pods) == len(current) == spec["replicas"]:
                return self._describe(app)
        remains = (f"{name} still has {what}" for name, each in self._seen.pods.items() for what in find_remains(each))
        return ", ".join(remains)

    def _return_swarmlab(self) -> None:
        if self._is_gone:
            self._is_gone = False
            self._stage.start()

    def _leave(self) -> None:
        """End swarmlab for good, in the middle of its moves."""
        self._round += 1
        self._begin_moves()
        self._pause()
        is_killed = self._rng.random() < 0.3 and self._stage.has_watchdog
        self.history.append("kill_for_good" if is_killed else "stop_for_good")
        (self._stage.kill if is_killed else self._stage.stop)()
        if is_killed:
            self.open_second_gate()
            self._repairs.pop()()
        self._converge()

    # --- the events

    def _pop_app(self) -> str:
        """Return a Deployment without an event in this round; one that is moving, if possible."""
        self._untouched.sort(key=lambda app: any(map(target_of, self._seen.pods_of(app))))
        return self._untouched.pop()

    def _apply(self, app: str, spec: Json) -> None:
        self._deployments[app] = merge(self._deployments[app], {"spec": spec})
        self._stage.apply(self._deployments[app])

    def _deploy(self, app: str, image: str) -> None:
        spec = self._deployments[app]["spec"]
        self._seen.floors[app] = spec["replicas"] - spec["strategy"]["rollingUpdate"]["maxUnavailable"]
        container = spec["template"]["spec"]["containers"][0] | {"image": image}
        self._apply(app, {"template": {"spec": {"containers": [container]}}})

    def deploy_good_version(self) -> None:
        self._deploy(self._pop_app(), f"app:1.{self._round}")

    def deploy_broken_version(self) -> None:
        app = self._pop_app()
        good = _image_of(self._deployments[app]["spec"]["template"])
        self._deploy(app, BROKEN_IMAGE)

        def find_unplaced() -> str:
            is_placed = any(node_of(each) and _image_of(each) == BROKEN_IMAGE for each in self._seen.pods_of(app))
            return "" if is_placed else f"the new version of {self._describe(app)}"

        self._repairs += lambda: self._deploy(app, good), lambda: self._expect(find_unplaced)

    def scale(self) -> None:
        app = self._pop_app()
        replicas = self._rng.choice([count for count in range(2, 6) if count != self._seen.floors[app]])
        self._seen.floors[app] = min(replicas, self._seen.floors[app])
        self._apply(app, {"replicas": replicas})

    def crash_early(self) -> None:
        """A new pod fails as soon as it is ready."""
        self._crash(is_late=False)

    def crash_late(self) -> None:
        """A new pod fails after the old one is gone."""
        self._crash(is_late=True)

    def _crash(self, *, is_late: bool) -> None:
        """It never gets ready again, with or without a restart. swarmlab may be killed just before or after."""
        pods = self._seen.pods

        def find_moved() -> Json | None:
            moves = self._seen.replacements.items()
            moved = (pods[new] for old, new in moves if new in pods and is_late != (old in pods))
            return next((each for each in moved if serves(each) and app_of(each) in self._untouched), None)

        self._stage.run(0 if self._is_gone else _MOVE_SECONDS * (1 + is_late), find_moved)
        if is_late:
            self._pause()
        if (moved := find_moved()) is None:
            self.history.pop()
            return
        is_silent, kill = self._rng.random() < 0.5, self._rng.choice(("", "", "before", "after"))
        if kill:
            self.history.append(f"kill_{kill}_{'unready' if is_silent else 'restart'}")
        if kill == "before":
            self.kill_swarmlab()
        self._untouched.remove(app_of(moved))
        self._seen.lost[name_of(moved)], self._has_crash = app_of(moved), True
        self._stage.patch("Pod", name_of(moved), {"status": to_unready_status(moved) | ({} if is_silent else _CRASHED)})
        if kill == "after":
            self._pause()
            self.kill_swarmlab()

    def lose_node(self) -> None:
        """The source or the target of a move dies. Its pods turn unready and are deleted, as the controllers do it."""
        ends = {end for each in self._seen.pods.values() if target_of(each) for end in (node_of(each), target_of(each))}
        name = self._rng.choice(sorted(ends.intersection(NODES)) or NODES)
        lost = self._lose_pods_on([name])
        self._stage.set_ready(name, False)
        for each in lost:
            self._stage.patch("Pod", each, {"status": _UNREADY})
        self._pause()
        for each in lost:
            self._stage.delete_pod(each)
        self._repairs.append(lambda: self._stage.set_ready(name, True))

    def kill_swarmlab(self) -> None:
        """It stays away until the watchdog has done its work."""
        self._is_gone = True
        self._stage.kill()

    def restart_swarmlab(self) -> None:
        self.kill_swarmlab()
        self._return_swarmlab()

    def report_nameless_image(self) -> None:
        self._stage.patch("Node", self._rng.choice(NODES), {"status": {"images": [{"names": None, "sizeBytes": 1}]}})

    def add_deployment(self) -> None:
        """kube-scheduler would give it three zones. Each zone has room, also if a node is dead."""
        self._return_swarmlab()
        app = f"new{self._round}"
        self._add(deployment(app, 3, gated=True, labels={"swarmlab.rebalance": "never"}, **IN_ZONES))
        self.wait_for_replicas(app, 3)
        zones = Counter(node_of(each)[0] for each in self._seen.pods_of(app))
        if len(zones) < len(ZONES):
            self._seen.violations[f"the gate has put {app} into the zones {dict(zones)}"] = None

    def spread_over_zones(self) -> None:
        """Nothing disturbs the first moves. They must bring each Deployment back into all zones."""

        def find_narrow() -> str:
            zones = {
                app: {node_of(one)[0] for one in self._seen.pods_of(app) if serves(one)} for app in self._untouched
            }
            return ", ".join(f"the moves leave {app} in {sorted(own)}" for app, own in zones.items() if own < {*ZONES})

        self._expect(lambda: find_narrow() or self._find_unconverged())

    def open_second_gate(self) -> None:
        """A queue admits a pod. swarmlab or the watchdog must open the last gate."""
        name = f"queued{self._round}"
        self._stage.patch("Pod", name, {"spec": {"schedulingGates": [{"name": OTHER_GATE, "$patch": "delete"}]}})
        self._repairs.append(lambda: self.wait_for_replicas(name, 1))

    def miss_claim(self) -> None:
        """A gated pod can never start. An ordinary one needs the same room."""
        self._return_swarmlab()
        spare, stuck, late = (f"{word}{self._round}" for word in ("spare", "stuck", "late"))
        there, volume = {"pool": spare}, {"name": "data", "persistentVolumeClaim": {"claimName": "missing"}}
        self._stage.create(node(spare, labels=there))
        self._stage.run(0.5)
        self._stage.create(pod(stuck, 3, labels={"app": stuck}, gated=True, nodeSelector=there, volumes=[volume]))
        pods = self._seen.pods
        self._expect(lambda: "" if stuck in pods and not gates_of(pods[stuck]) else f"{stuck} stays at the gate")
        self._stage.create(pod(late, 2, labels={"app": late}, nodeSelector=there))
        waits = f"the bystander {late} waits beside an empty node"
        self._repairs.append(lambda: self._expect(lambda: "" if late in pods and node_of(pods[late]) else waits))

    def take_room(self) -> None:
        """An ordinary pod takes the only room for the new pod of an urgent Deployment. It must not be preempted."""
        self._return_swarmlab()
        app, source, target, rival = (f"{word}{self._round}" for word in ("tight", "source", "target", "rival"))
        self._stage.create(node(source, labels={"pool": app}))
        self._add(deployment(app, 2, cpu=2, gated=True, nodeSelector={"pool": app}, **URGENT))
        self.wait_for_replicas(app, 2)
        self._seen.floors[app] = 2
        self._stage.create(node(target, labels={"pool": app}))
        self._stage.run(_MOVE_SECONDS, lambda: any(map(target_of, self._seen.pods_of(app))))
        if self._rng.random() < 0.5:  # The worst instant: swarmlab has just checked the room.
            self._stage.run(1, lambda: len(self._seen.pods_of(app)) > 2)
        self._stage.create(pod(rival, 3, labels={"app": rival}, nodeSelector={"pool": app}))


EVENTS = (
    *("deploy_good_version", "deploy_broken_version", "scale", "crash_early", "lose_node", "open_second_gate"),
    *("kill_swarmlab", "restart_swarmlab", "report_nameless_image", "add_deployment", "miss_claim", "take_room"),
)


def draw_rounds(seed: int) -> list[list[str]]:
    """Return the events of each round. They depend on the seed alone."""
    rng = random.Random(f"rounds {seed}")
    rounds = [["spread_over_zones"]] if rng.random() < 0.3 else []
    late = rng.randrange(len(rounds), ROUNDS)
    while len(rounds) < ROUNDS:
        events = rng.sample(EVENTS, 3)
        if len(rounds) == late:  # It comes first, since most other events end the moves.
            events[0] = "crash_late"
        # After the death of a node, the pod that crashes may be one that its Deployment needs anyway.
        if "lose_node" not in events or {"crash_early", "crash_late"}.isdisjoint(events):
            rounds.append(events)
    return rounds


def _image_of(template: Json) -> str:
    return template["spec"]["containers"][0]["image"]
