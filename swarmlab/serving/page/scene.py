"""Scenes: what a page plays. Events of nodes; for each strategy the places of all tasks, and a sentence about them."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.serving.page.network_notices import NetworkNotices
from swarmlab.serving.page.service_troubles import ServiceTrouble
from swarmlab.serving.page.waiting_moves import WaitingMoves


class PageNode(api.Value, frozen=True, kw_only=True):
    """A node, as the page shows it."""

    id: api.NodeId
    name: str
    #: Value of the label that tasks are spread over; empty: none.
    group: str = ""
    #: Nano-CPUs and bytes.
    cpus: int = 0
    memory: int = 0
    #: Labels that users have set.
    labels: Mapping[str, str] = {}
    #: Its state at the start of the scene, as in `NodeChange`; empty: ready.
    state: str = ""


class PageService(api.Value, frozen=True, kw_only=True):
    """A service, as the page shows it, with the reservation of one task."""

    name: str
    image: str = ""
    #: The stack that it belongs to. Other labels may hold credentials, such as those for a proxy.
    stack: str = ""
    cpus: int = 0
    memory: int = 0
    #: None: it is not replicated.
    replicas: int | None = None


class Beat(api.Value, frozen=True, kw_only=True):
    """An event of nodes, which is the same for all strategies."""

    #: Seconds since the start of the scene.
    at: float
    #: The headline; empty: the page counts tasks and nodes.
    say: str
    nodes: tuple[api.NodeId, ...] = ()
    #: State of these nodes from now on.
    state: str = ""
    #: Short form, for the line of time.
    mark: str = ""
    #: Takes the place of the event before it, which was a part of it.
    replaces: bool = False


class SlotChange(api.Value, frozen=True, kw_only=True):
    """A slot gets another place, or its task another state."""

    at: float
    slot: str
    #: None: it waits for a node.
    to: api.NodeId | None = None
    why: str = ""
    #: Whether the rebalancer moved it.
    moved: bool = False
    #: As in `SlotPlace`.
    state: str = ""
    #: It keeps its place; only its state, or the reason why it waits, is another one.
    stays: bool = False
    #: Its last task has failed.
    restarts: bool = False
    #: The slot no longer exists.
    gone: bool = False


class Saying(api.Value, frozen=True, kw_only=True):
    """What a strategy made of the last event of a node."""

    at: float
    say: str


class StrategyPanel(api.Value, frozen=True, kw_only=True):
    """The places of all tasks with one strategy."""

    strategy: str
    #: What the strategy does in general, in one sentence.
    rule: str = ""
    #: {node: slots on it at the start}
    start: Mapping[api.NodeId, Sequence[str]] = {}
    #: {state, as in `SlotPlace`: slots that have it at the start}
    states: Mapping[str, Sequence[str]] = {}
    changes: Sequence[SlotChange] = ()
    says: Sequence[Saying] = ()
    troubles: Sequence[ServiceTrouble] = ()
    #: The strategy decides from this second on.
    since: float = 0.0


class SceneChart(api.Value, frozen=True, kw_only=True):
    """A metric over time, for each panel."""

    #: Its name, and what it is in words.
    metric: str
    title: str
    #: Follows a value.
    unit: str = ""
    #: "lower" or "higher"; empty: neither.
    better: str = ""
    #: (second, value) for each panel.
    lines: Sequence[Sequence[tuple[float, float]]] = ()


class Scene(api.Value, frozen=True, kw_only=True):
    """All that a page plays."""

    name: str = ""
    nodes: Sequence[PageNode] = ()
    services: Sequence[PageService] = ()
    beats: Sequence[Beat] = ()
    panels: Sequence[StrategyPanel] = ()
    charts: Sequence[SceneChart] = ()
    waiting: WaitingMoves = WaitingMoves()
    #: The present troubles of a live cluster's networks.
    networks: NetworkNotices = NetworkNotices()
    #: The first second that is known.
    start: float = 0.0
    #: The last second.
    end: float = 0.0
    #: Unix time of the start in seconds; 0: virtual time.
    began: float = 0.0
    #: Number of the last news in it; see `SceneNews`.
    version: int = 0
    #: The cluster is Kubernetes: nothing is predicted, and kubectl changes it.
    kubernetes: bool = False


class SceneNews(api.Value, frozen=True, kw_only=True):
    """What happened in a live scene since the last news."""

    version: int
    nodes: Sequence[PageNode] = ()
    services: Sequence[PageService] = ()
    beats: Sequence[Beat] = ()
    panels: Sequence[StrategyPanel] = ()
    #: None: the same as before.
    waiting: WaitingMoves | None = None
    networks: NetworkNotices | None = None
    #: The scene began again: ask for all of it.
    again: bool = False


def strategy_rule(name: str, proposers: Sequence[str]) -> str:
    """Return what a strategy does in general, in one or two sentences. `proposers`: names of all that move tasks."""
    if not proposers:
        return f"{name} only chooses nodes for new tasks. It never moves a running one."
    if list(proposers) != [name]:
        return f"{name} chooses nodes for new tasks. Running ones are moved by {' and '.join(proposers)}."
    if name == "rebalance":
        return f"{name} moves the fewest tasks that make each service even again."
    return f"{name} also moves running tasks."


def join_scenes(scenes: Sequence[Scene], name: str = "") -> Scene:
    """Return one scene with the strategies of all, side by side. Its events of nodes are those of the first scene."""
    first = scenes[0]
    services = {service.name: service for scene in scenes for service in scene.services}
    return replace(
        first,
        name=name or first.name,
        services=tuple(services.values()),
        panels=tuple(panel for scene in scenes for panel in scene.panels),
        end=max(scene.end for scene in scenes),
    )


def forget_before(panel: StrategyPanel, first: float) -> StrategyPanel:
    """Return a panel that begins at a later second, with the places of that time."""
    places = {slot: node for node, slots in panel.start.items() for slot in slots}
    states = {slot: state for state, slots in panel.states.items() for slot in slots}
    #: The last change of each slot that waits at `first`.
    waiting: dict[str, SlotChange] = {}
    for change in panel.changes:
        if change.at > first:
            break
        for known in (waiting, places, states):
            known.pop(change.slot, None)
        if change.to is not None:
            places[change.slot], states[change.slot] = change.to, change.state
        elif not change.gone:
            waiting[change.slot] = replace(change, at=first, stays=False)
    start: dict[api.NodeId, list[str]] = {}
    for slot, node in places.items():
        start.setdefault(node, []).append(slot)
    troubles = {trouble.service: trouble for trouble in panel.troubles if trouble.at <= first}
    says = [saying for saying in panel.says if saying.at <= first][-1:]
    return replace(
        panel,
        start={node: tuple(slots) for node, slots in start.items()},
        states=slots_by_state(states),
        changes=(*waiting.values(), *(change for change in panel.changes if change.at > first)),
        says=(*(replace(saying, at=first) for saying in says), *(one for one in panel.says if one.at > first)),
        troubles=(
            *(replace(trouble, at=first) for trouble in troubles.values() if trouble.say),
            *(trouble for trouble in panel.troubles if trouble.at > first),
        ),
    )


def slots_by_state(states: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    """Return {state: its slots} of those that do not run."""
    found: dict[str, list[str]] = {}
    for slot, state in states.items():
        if state:
            found.setdefault(state, []).append(slot)
    return {state: tuple(slots) for state, slots in found.items()}
