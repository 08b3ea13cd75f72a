"""Scenes: what a page plays. For each strategy a timeline of facts, each with the second from which it holds.

A fact holds until the next one about the same node, service or slot. The browser derives its sentences from them.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol

from msgspec.structs import replace

from swarmlab import api
from swarmlab.serving.page.network_notices import NetworkNotices
from swarmlab.serving.page.placement_history import OtherTask
from swarmlab.serving.page.service_troubles import ServiceTrouble
from swarmlab.serving.page.waiting_moves import WaitingMoves


class PageNode(api.Value, frozen=True, kw_only=True):
    """A node from this time on. Before its first fact, it does not exist."""

    #: Seconds since the start of the scene.
    at: float = 0.0
    id: api.NodeId
    name: str
    #: Value of the label that tasks are spread over; empty: none.
    group: str = ""
    #: Nano-CPUs and bytes.
    cpus: int = 0
    memory: int = 0
    #: Labels that users have set.
    labels: Mapping[str, str] = {}
    #: "ready", "silent", "lost", "stopped", "paused", "drained", "asleep", "booting", "absent" for a node that joins
    #: later, "gone" for a removed node, "agentless" for a simulated manager, or "back" or "flapping" for a node that
    #: is ready again.
    state: str = "ready"


class PageService(api.Value, frozen=True, kw_only=True):
    """A service from this time on, with the reservation of a new task."""

    at: float = 0.0
    name: str
    image: str = ""
    #: The stack that it belongs to.
    stack: str = ""
    #: The names of its users' labels. Anyone may read a page, and a value may be a credential, as for a proxy.
    label_names: tuple[str, ...] = ()
    cpus: int = 0
    memory: int = 0
    #: {kind of generic resource, such as gpu: units}
    generic: Mapping[str, int] = {}
    #: None: it is not replicated.
    replicas: int | None = None
    #: The state of its last update, such as "updating" or "rollback_started"; empty: it has had none.
    update: str = ""
    removed: bool = False


class ControlStatus(api.Value, frozen=True, kw_only=True):
    """The control plane from this time on."""

    at: float
    #: The strategy in use, and its rule; empty: those of the panel.
    strategy: str = ""
    rule: str = ""
    #: Why no changes of the cluster arrive, such as a lost quorum; empty: they do.
    outage: str = ""


class SlotChange(api.Value, frozen=True, kw_only=True):
    """A slot gets another place, or its task another state."""

    at: float
    slot: str
    #: None: it waits for a node.
    to: api.NodeId | None = None
    why: str = ""
    #: The reason of its wait is not kept up to date.
    is_dated: bool = False
    #: The second at which a dated reason was found; None: at this change.
    found_at: float | None = None
    #: Whether the rebalancer moved it.
    moved: bool = False
    #: As in `SlotPlace`.
    state: str = ""
    #: The reservation of its task, in nano-CPUs and bytes.
    cpus: int = 0
    memory: int = 0
    #: Why its task has a node, but may not start yet.
    held: str = ""
    others: tuple[OtherTask, ...] = ()
    #: It keeps its place, and only its tasks or the reason why it waits differ.
    stays: bool = False
    #: Its last task has failed, and the next one takes over.
    restarts: bool = False
    #: The slot no longer exists.
    gone: bool = False


class StrategyPanel(api.Value, frozen=True, kw_only=True):
    """The cluster with one strategy. Each list of facts is in the order of time."""

    strategy: str
    #: What the strategy does in general, in one sentence.
    rule: str = ""
    #: {node: slots on it at the start}
    start: Mapping[api.NodeId, Sequence[str]] = {}
    #: {state, as in `SlotPlace`: slots that have it at the start}
    states: Mapping[str, Sequence[str]] = {}
    #: {slot that has a node and a reservation at the start: nano-CPUs and bytes}
    reservations: Mapping[str, tuple[int, int]] = {}
    nodes: Sequence[PageNode] = ()
    services: Sequence[PageService] = ()
    controls: Sequence[ControlStatus] = ()
    changes: Sequence[SlotChange] = ()
    troubles: Sequence[ServiceTrouble] = ()
    #: The strategy decides from this second on.
    since: float = 0.0
    #: The last second of a run that ends before the scene does; None: it does not.
    until: float | None = None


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
    panels: Sequence[StrategyPanel] = ()
    charts: Sequence[SceneChart] = ()
    waiting: WaitingMoves = WaitingMoves()
    #: The present troubles of a live cluster's networks.
    networks: NetworkNotices = NetworkNotices()
    #: The first second that is known.
    start: float = 0.0
    #: The last second.
    end: float = 0.0
    #: The last second of a run that has too many changes to be played whole; None: nothing is left out.
    run_end: float | None = None
    #: Sentences that hold at all times, such as that a recording is truncated.
    notes: Sequence[str] = ()
    #: Unix time of the start in seconds; 0: virtual time.
    began: float = 0.0
    #: Number of the last news in it; see `SceneNews`.
    version: int = 0
    #: The cluster is Kubernetes: nothing is predicted, and kubectl changes it.
    kubernetes: bool = False


class SceneNews(api.Value, frozen=True, kw_only=True):
    """What happened in a live scene since the last news."""

    version: int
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
    """Return one scene with the panels of all, side by side. It ends with the first one that is cut short."""
    cuts = [scene.end for scene in scenes if scene.run_end is not None]
    end = min(cuts, default=max(scene.end for scene in scenes))
    return replace(
        scenes[0],
        name=name or scenes[0].name,
        panels=tuple(cut_after(panel, end) for scene in scenes for panel in scene.panels),
        start=min(scene.start for scene in scenes),
        end=end,
        run_end=max(scene.run_end or scene.end for scene in scenes) if cuts else None,
    )


def cut_after(panel: StrategyPanel, last: float) -> StrategyPanel:
    """Return a panel without the facts after this second."""

    def keep[FactT: _Fact](facts: Iterable[FactT]) -> tuple[FactT, ...]:
        return tuple(fact for fact in facts if fact.at <= last)

    return replace(
        panel,
        nodes=keep(panel.nodes),
        services=keep(panel.services),
        controls=keep(panel.controls),
        changes=keep(panel.changes),
        troubles=keep(panel.troubles),
    )


def with_news(panel: StrategyPanel, news: StrategyPanel) -> StrategyPanel:
    """Return a panel with the facts of another one after its own."""
    return replace(
        panel,
        nodes=(*panel.nodes, *news.nodes),
        services=(*panel.services, *news.services),
        controls=(*panel.controls, *news.controls),
        changes=(*panel.changes, *news.changes),
        troubles=(*panel.troubles, *news.troubles),
    )


def forget_before(panel: StrategyPanel, first: float) -> StrategyPanel:
    """Return a panel that begins at a later second, with the facts that hold at that time."""
    states = {slot: state for state, slots in panel.states.items() for slot in slots}
    initial = []
    for node, slots in panel.start.items():
        for slot in slots:
            cpus, memory = panel.reservations.get(slot, (0, 0))
            initial.append(SlotChange(at=0.0, slot=slot, to=node, state=states.get(slot, ""), cpus=cpus, memory=memory))
    held, changes = _split([*initial, *panel.changes], first, lambda change: change.slot)
    places = [change for change in held if not change.gone]
    nodes, later_nodes = _split(panel.nodes, first, lambda node: node.id)
    services, later_services = _split(panel.services, first, lambda service: service.name)
    controls, later_controls = _split(panel.controls, first, lambda _: "")
    troubles, later_troubles = _split(panel.troubles, first, lambda trouble: trouble.service)
    # Tasks outlive their node or their service for a moment, and the tasks of Kubernetes may have no service.
    used_nodes = {change.to for change in (*places, *changes)}
    used_services = {change.slot.rpartition(".")[0] for change in (*places, *changes)}
    later = replace(
        panel,
        nodes=(*(node for node in nodes if node.state != "gone" or node.id in used_nodes), *later_nodes),
        services=(*(one for one in services if not one.removed or one.name in used_services), *later_services),
        controls=(*controls, *later_controls),
        changes=changes,
        troubles=(*(trouble for trouble in troubles if trouble.say), *later_troubles),
    )
    return with_start(later, places, first)


def with_start(panel: StrategyPanel, places: Iterable[SlotChange], first: float) -> StrategyPanel:
    """Return a panel that begins at second `first` with these places. What else a slot has becomes a change."""
    start: dict[api.NodeId, list[str]] = {}
    states: dict[str, list[str]] = {}
    reservations, waiting = {}, []
    for place in places:
        if place.to is None:
            waiting.append(replace(place, at=first, stays=False, restarts=False))
            continue
        start.setdefault(place.to, []).append(place.slot)
        if place.state:
            states.setdefault(place.state, []).append(place.slot)
        if place.cpus or place.memory:
            reservations[place.slot] = place.cpus, place.memory
        if place.held or place.others:
            waiting.append(replace(place, at=first, stays=True, restarts=False))
    return replace(panel, start=start, states=states, reservations=reservations, changes=(*waiting, *panel.changes))


class _Fact(Protocol):
    """A value that holds from a second on."""

    @property
    def at(self) -> float: ...


def _split[FactT: _Fact](
    facts: Sequence[FactT], at: float, subject: Callable[[FactT], str]
) -> tuple[list[FactT], list[FactT]]:
    """Return the fact that holds for each subject at this second, and all later facts."""
    held = {subject(fact): fact for fact in facts if fact.at <= at}
    return list(held.values()), [fact for fact in facts if fact.at > at]
