"""The invariants of the search for harm that each change of a pod must keep. None of them reads a clock."""

import json

from attached.kubernetes.kubernetes_model import COST, Json, name_of, node_of
from attached.kubernetes.move_witness import serves
from support.kubernetes.builders import GATE

OTHER_GATE = "example.com/admission"


def app_of(pod: Json) -> str:
    return pod["metadata"]["labels"]["app"]


def gates_of(pod: Json) -> list[str]:
    return [gate["name"] for gate in pod["spec"].get("schedulingGates") or ()]


def target_of(pod: Json) -> str:
    """Return the target of a released pod; empty for any other."""
    return json.loads(pod["metadata"].get("annotations", {}).get("swarmlab.io/move", "{}")).get("target", "")


def find_remains(pod: Json) -> list[str]:
    """Return what the pod has of swarmlab."""
    keys = (*pod["metadata"]["labels"], *pod["metadata"].get("annotations", ()))
    remains = [key for key in keys if key.startswith("swarmlab.io/") or key == COST]
    remains += ["a hint"] * bool(pod["status"].get("nominatedNodeName") and not node_of(pod))
    return remains + ["a closed gate"] * (gates_of(pod) == [GATE])


class HarmInvariants:
    """Receives each change of a pod, in the order of the API server."""

    def __init__(self) -> None:
        self.pods: dict[str, Json] = {}
        #: {Deployment whose pods may move: the fewest that would serve without swarmlab}. All others are bystanders.
        self.floors: dict[str, int] = {}
        #: {pod that the search itself has deleted or broken: its app}
        self.lost: dict[str, str] = {}
        #: {released pod: the pod that was created for it}, without the moves that were undone.
        self.replacements: dict[str, str] = {}
        #: Moves that have begun, and those whose old pod was evicted.
        self.releases = self.evictions = 0
        self.violations: dict[str, None] = {}
        #: {node: its zone}
        self.zones: dict[str, str] = {}
        self._ungated: set[str] = set()

    def pods_of(self, app: str) -> list[Json]:
        return [pod for pod in self.pods.values() if app_of(pod) == app]

    def on_pod(self, pod: Json, *, is_gone: bool) -> None:
        name, app = name_of(pod), app_of(pod)
        before, self.pods[name] = self.pods.get(name), pod
        if is_gone:
            del self.pods[name]
            self.evictions += bool(target_of(pod)) and name not in self.lost
        if before is None and GATE not in gates_of(pod):
            self._ungated.add(name)
        if app in self.floors:
            self._follow_move(before, pod)
            serving = {name_of(each) for each in self.pods_of(app) if serves(each)}
            serving |= {each for each, owner in self.lost.items() if owner == app}
            if len(serving) < self.floors[app]:
                self.violations[f"{app} had {len(serving)} ready pods, without swarmlab {self.floors[app]}"] = None
        elif name not in self.lost and (is_gone or "deletionTimestamp" in pod["metadata"] or target_of(pod)):
            self.violations[f"the bystander {name} was stopped or released"] = None
        writers = (each["manager"] for each in pod["metadata"].get("managedFields", ()))
        if name in self._ungated and "swarmlab" in writers:
            self.violations[f"{name} has not asked for swarmlab, and was written"] = None
        if gates_of(pod) == [OTHER_GATE]:
            self.violations[f"the gate of {name} was opened before that of its queue"] = None

    def _follow_move(self, before: Json | None, pod: Json) -> None:
        if before is None:
            for old in map(name_of, self.pods_of(app_of(pod))):
                if self.replacements.get(old) == "":
                    self.replacements[old] = name_of(pod)
        elif target_of(pod) and not target_of(before):
            self.releases += 1
            self._check_zones(pod)
            self.replacements[name_of(pod)] = ""
        elif target_of(before) and not target_of(pod):
            self.replacements.pop(name_of(pod), None)

    def _check_zones(self, released: Json) -> None:
        """A move must not take the last pod out of a zone, unless it leads to an empty one, or the pod has failed."""
        app, source, target = app_of(released), *map(self.zones.get, (node_of(released), target_of(released)))
        others = {self.zones.get(node_of(each)) for each in self.pods_of(app) if each is not released and serves(each)}
        if name_of(released) not in self.lost and source not in others and target in others:
            self.violations[f"a move takes the last pod of {app} from the zone {source} to {target}"] = None
