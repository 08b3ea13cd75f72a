"""Records a scene from the commits of a cluster, with the headlines and sentences about it."""

from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import without_digest
from swarmlab.api.quantities import count_of, natural_sort_key
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.formats.kubernetes.workloads import IMAGE
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.triggers import NodeArrivals
from swarmlab.serving.page.placement_history import NOT_SCHEDULED, NodeChange, PlacementChange, PlacementHistory
from swarmlab.serving.page.scene import (
    Beat,
    PageNode,
    PageService,
    Saying,
    Scene,
    SlotChange,
    StrategyPanel,
    forget_before,
    slots_by_state,
)
from swarmlab.serving.page.service_troubles import TroubleTracker

#: A node that got no task within this time after it came stays empty.
ANSWER_TIME = api.SECOND
#: Node events within this time are one event, and so are the creation and the placement of a task.
TOGETHER = api.SECOND
#: A flapping node that stays for this long is stable again.
STABLE = api.MINUTE
#: States in which a node has no tasks.
AWAY = ("lost", "stopped", "gone")


def page_nodes(view: Snapshot, nodes: Iterable[api.Node]) -> dict[api.NodeId, PageNode]:
    """Return {id: node} of some nodes. Their group is the label that the first service spreads its tasks over."""
    key = next(filter(None, map(_spread_label, view.services())), "")
    # The nodes of Kubernetes also have a label for each of their images.
    hidden = ("swarmlab.", IMAGE) if is_kubernetes(view.cluster()) else ("swarmlab.",)
    found = {}
    for node in nodes:
        resources, labels = node.description.resources if node.description else None, node.spec.annotations.labels
        found[node.id] = PageNode(
            id=node.id,
            name=api.node_name(node) or node.id,
            group=labels.get(key, ""),
            cpus=resources.nano_cpus if resources is not None else 0,
            memory=resources.memory_bytes if resources is not None else 0,
            labels={name: value for name, value in labels.items() if not name.startswith(hidden)},
        )
    return found


def page_services(view: Snapshot) -> tuple[PageService, ...]:
    """Return the services of a cluster, in the order of their creation."""
    services = sorted(view.services(), key=lambda service: (service.meta.created_at or 0, service.meta.version.index))
    return tuple(_page_service(service) for service in services)


class SceneRecorder:
    """Records the scene of one strategy from the commits of a cluster.

    Args:
        view: The cluster at the start of the scene.
        start: The time of the start.
        strategy: Name of the strategy.
        rule: What it does in general, in one sentence.
        patience: A node that came is called empty for good once it got no task for this long.
    """

    def __init__(
        self,
        view: Snapshot,
        start: api.Instant,
        strategy: str,
        rule: str = "",
        *,
        patience: api.Duration = ANSWER_TIME,
    ) -> None:
        self._start = start
        self._patience = patience
        self.history = PlacementHistory(view)
        states = slots_by_state({slot: place.state for slot, place in self.history.places.items()})
        self._panel = StrategyPanel(strategy=strategy, rule=rule, start=self._places(), states=states)
        self._verdict = _VerdictTracker(self.history)
        self._troubles = TroubleTracker(self.history, start)
        self._arrivals = NodeArrivals(view, (), RebalancerSettings(stable=STABLE, return_wait=api.Duration(0)), start)
        #: The first second of the scene, and the states of nodes at that time.
        self._first = 0.0
        self._first_states = {node: state for node, state in self.history.states.items() if state != "ready"}
        self.beats: list[Beat] = [Beat(at=0.0, say="")]
        self.changes: list[SlotChange] = [
            SlotChange(at=0.0, slot=slot, why=place.why)
            for slot, place in self.history.places.items()
            if not place.node
        ]
        #: Number of changes of places.
        self.moves = 0
        self.troubles = list(self._troubles.present.values())
        self.says: list[Saying] = [Saying(at=0.0, say=self._verdict.verdict)]
        #: By name and by id.
        self.services = {service.name: service for service in page_services(view)}
        self.nodes = page_nodes(view, view.nodes())
        #: Numbers of changes, sentences and troubles that were in the last news.
        self._known = len(self.changes), len(self.says), len(self.troubles)
        #: When the nodes came that have no tasks yet.
        self._came: api.Instant | None = None

    def apply(self, committed: Committed, now: api.Instant) -> None:
        """Record a commit."""
        self.advance(now)
        changes = self.history.apply(committed)
        self._troubles.add(committed, now)
        nodes = [change for change in changes if isinstance(change, NodeChange)]
        changed_nodes = []
        for change in committed.changes:
            if isinstance(change.object, api.Node):
                self._arrivals.apply_change(change, now)
                changed_nodes.append(change.object)
            if isinstance(change.object, api.Service) and change.kind is not api.ChangeKind.REMOVED:
                service = _page_service(change.object)
                self.services[service.name] = service
            if isinstance(change.object, api.Task) and not change.object.service_id:
                name = change.object.service_annotations.name
                if name and name not in self.services:
                    self.services[name] = _reservation(name, change.object.spec)
        if changed_nodes:
            self.nodes |= page_nodes(committed.view, changed_nodes)
        if nodes:
            self._add_beats(nodes, now)
        for placed in changes:
            if isinstance(placed, PlacementChange):
                self.changes.append(_move(self._seconds(now), placed))
                if not placed.stays:
                    self.moves += 1
                    self._verdict.add_placement(placed)
        self._say(now)

    def fall_silent(self, node: api.NodeId, now: api.Instant) -> None:
        """Record that a node stops answering, where its manager does not notice that at once."""
        if self.history.states.get(node) == "ready":
            self._add_beats([NodeChange(node, "silent", "ready")], now)

    def advance(self, now: api.Instant) -> None:
        """Record what follows from the time alone: a node stays empty or is stable, a task has not started."""
        self.troubles += (replace(trouble, at=self._seconds(now)) for trouble in self._troubles.check(now))
        flapping = self._arrivals.flapping
        self._arrivals.release_stable_nodes(now)
        if len(self._arrivals.flapping) < len(flapping):
            stable = [node for node in flapping if node not in self._arrivals.flapping and node in self.history.states]
            self._add_beats([NodeChange(node, "ready", "flapping") for node in stable], now)
        if self._came is not None and now >= api.after(self._came, self._patience):
            due, self._came = api.after(self._came, self._patience), None
            self._verdict.wait_ended()
            self._say(due)

    def news(self) -> StrategyPanel | None:
        """Return what is new in the panel since the last call or the start; None if nothing is."""
        changes, says, troubles = self._known
        self.changes[changes:] = _without_short_waits(self.changes[changes:])
        panel = StrategyPanel(
            strategy=self._panel.strategy,
            changes=tuple(self.changes[changes:]),
            says=tuple(self.says[says:]),
            troubles=tuple(self.troubles[troubles:]),
        )
        self._known = len(self.changes), len(self.says), len(self.troubles)
        return panel if panel.changes or panel.says or panel.troubles else None

    def rename(self, strategy: str, rule: str) -> None:
        """Show another strategy. What happened before stays."""
        self._panel = replace(self._panel, strategy=strategy, rule=rule)

    def forget(self, first: float) -> None:
        """Let the scene begin at a later second. `news` returns what comes after this call."""
        panel = forget_before(self._whole_panel(), first)
        self._panel = replace(panel, changes=(), says=(), troubles=())
        self.changes, self.says, self.troubles = list(panel.changes), list(panel.says), list(panel.troubles)
        while len(self.beats) > 1 and self.beats[1].at <= first:
            beat = self.beats.pop(1)
            self._first_states |= dict.fromkeys(beat.nodes, "" if beat.state in ("back", "ready") else beat.state)
        self.beats[0], self._first = replace(self.beats[0], at=first), first
        used = {node for beat in self.beats for node in beat.nodes} | {change.to for change in self.changes}
        used |= self.history.states.keys() | panel.start.keys()
        self.nodes = {node: of for node, of in self.nodes.items() if node in used}
        self._first_states = {node: state for node, state in self._first_states.items() if state and node in used}
        slots = [*self.history.places, *(slot for some in panel.start.values() for slot in some)]
        names = {slot.rpartition(".")[0] for slot in (*slots, *(change.slot for change in self.changes))}
        names |= {service.spec.annotations.name for service in self.history.view.services()}
        self.services = {name: service for name, service in self.services.items() if name in names}
        self._known = len(self.changes), len(self.says), len(self.troubles)

    def scene(self, name: str, end: api.Instant) -> Scene:
        """Return all that was recorded."""
        self.advance(end)
        states = self._first_states
        nodes = [replace(node, state=states[node.id]) if node.id in states else node for node in self.nodes.values()]
        nodes.sort(key=lambda node: (node.group, natural_sort_key(node.name), node.id))
        return Scene(
            name=name,
            nodes=tuple(nodes),
            services=tuple(self.services.values()),
            beats=tuple(self.beats),
            panels=(self._whole_panel(),),
            start=self._first,
            end=self._seconds(end),
            kubernetes=is_kubernetes(self.history.view.cluster()),
        )

    def _whole_panel(self) -> StrategyPanel:
        troubles = tuple(self.troubles)
        return replace(self._panel, changes=tuple(self.changes), says=tuple(self.says), troubles=troubles)

    def _add_beats(self, changes: Iterable[NodeChange], now: api.Instant) -> None:
        by_state: dict[tuple[str, str], list[api.NodeId]] = {}
        for change in changes:
            state = "back" if change.state == "ready" and change.before in (*AWAY, "silent") else change.state
            state = "flapping" if state == "back" and change.node in self._arrivals.flapping else state
            by_state.setdefault((state, change.before), []).append(change.node)
        for (state, before), nodes in by_state.items():
            earlier = self.beats[-1]
            if state == earlier.state and self._seconds(now) - earlier.at <= TOGETHER / api.SECOND:
                nodes = [*earlier.nodes, *nodes]
                self.beats.pop()
            names = [self.nodes[node].name if node in self.nodes else node for node in nodes]
            say, mark = _headline(names, state, before, self._group(nodes))
            self.beats.append(Beat(at=self._seconds(now), say=say, nodes=tuple(nodes), state=state, mark=mark))
            self._verdict.add_nodes(nodes, "back" if state == "flapping" else state, before)
            self._came = now if state in ("back", "flapping") or (state == "ready" and not before) else None

    def _group(self, nodes: Sequence[api.NodeId]) -> str:
        """Return the group that has exactly these nodes; "" if there is none."""
        groups = {self.nodes[node].group for node in nodes if node in self.nodes}
        group = min(groups, default="")
        members = sum(node.group == group for node in self.nodes.values())
        return group if len(groups) == 1 and len(nodes) == members > 1 else ""

    def _say(self, now: api.Instant) -> None:
        if self.says[-1].say != self._verdict.verdict:
            self.says.append(Saying(at=self._seconds(now), say=self._verdict.verdict))

    def _places(self) -> dict[api.NodeId, tuple[str, ...]]:
        found = {node: self.history.slots_on(node) for node in self.history.states}
        return {node: tuple(sorted(slots, key=natural_sort_key)) for node, slots in found.items() if slots}

    def _seconds(self, now: api.Instant) -> float:
        return round(api.between(self._start, now) / api.SECOND, 3)


class _VerdictTracker:
    """Finds the sentence that says what a strategy made of the last event of a node."""

    def __init__(self, history: PlacementHistory) -> None:
        self._history = history
        waiting = sum(not place.node for place in history.places.values())
        self.verdict = (
            f"{count_of(waiting, 'task')} wait{'s' if waiting == 1 else ''} for a node." if waiting else "All is quiet."
        )
        #: Nodes of the last event, and what happened to them.
        self._nodes: tuple[api.NodeId, ...] = ()
        self._event = ""
        #: Slots that lost their place because of it, and how many of them have a new one.
        self._displaced: set[str] = set()
        self._placed = 0
        #: Slots that came to the nodes: moved ones, and others.
        self._came: Counter[bool] = Counter()

    def add_nodes(self, nodes: Sequence[api.NodeId], state: str, before: str) -> None:
        if state == "silent":
            return
        self._nodes, self._event = tuple(nodes), "joined" if state == "ready" and not before else state
        self._placed, self._came = 0, Counter()
        self._displaced = set()
        if self._event in ("back", "joined"):
            count = sum(len(self._history.slots_on(node)) for node in nodes)
            self.verdict = f"{_its(nodes)} {count_of(count, 'task')} went on." if count else f"{_it_is(nodes)} empty."
        elif state in (*AWAY, "drained"):
            self.verdict = f"{_it(nodes)} had no tasks."
        elif any(self._history.slots_on(node) for node in nodes):
            self.verdict = f"{_its(nodes)} tasks stay."
        else:
            self.verdict = f"{_it_is(nodes)} empty."

    def add_placement(self, change: PlacementChange) -> None:
        """Count a change of a place as a consequence of the last event."""
        place, before = change.place, change.before
        if place is None or not self._nodes:
            return
        left = before is not None and before.node in self._nodes
        if self._event in (*AWAY, "drained"):
            if left:
                self._displaced.add(change.slot)
            if place.node and change.slot in self._displaced:
                self._placed += 1
            if self._displaced:
                tasks = f"{_its(self._nodes)} {count_of(len(self._displaced), 'task')}"
                count = len(self._displaced)
                if 0 < self._placed < count:  # Others belong to their node, or wait for it.
                    count = self._placed
                    tasks = f"{count} of {tasks.lower()}"
                one = "s" if count == 1 else ""
                self.verdict = (
                    f"{tasks} restart{one} on other nodes." if self._placed else f"{tasks} wait{one} for a node."
                )
        elif place.node in self._nodes:
            self._came[place.moved] += 1
            moved, others = self._came[True], self._came[False]
            if moved:
                verb = "travel{} back" if self._event == "back" else "move{} there"
                self.verdict = f"{count_of(moved, 'task')} {verb.format('s' if moved == 1 else '')}."
            else:
                self.verdict = f"{count_of(others, 'task')} start{'s' if others == 1 else ''} there."

    def wait_ended(self) -> None:
        """Say that the nodes stay empty, if no task came."""
        if not self._came and not any(self._history.slots_on(node) for node in self._nodes):
            self.verdict = f"{_it(self._nodes)} stay{'s' if len(self._nodes) == 1 else ''} empty."


def _without_short_waits(changes: Sequence[SlotChange]) -> list[SlotChange]:
    """Leave out that a task had no node, if the scheduler gave it one at once. That is a third of all changes."""
    kept: list[SlotChange] = []
    later: dict[str, SlotChange] = {}
    for change in reversed(changes):
        after = later.get(change.slot)
        is_placed = after is not None and after.to is not None and after.at - change.at < TOGETHER / api.SECOND
        if not is_placed or change != SlotChange(at=change.at, slot=change.slot, why=NOT_SCHEDULED):
            kept.append(change)
        later[change.slot] = change
    return kept[::-1]


def _move(at: float, change: PlacementChange) -> SlotChange:
    place = change.place
    if place is None:
        return SlotChange(at=at, slot=change.slot, gone=True)
    moved, why = (False, "") if change.stays and place.node else (place.moved, place.why)
    return SlotChange(
        at=at,
        slot=change.slot,
        to=place.node or None,
        why=why,
        moved=moved,
        state=place.state,
        stays=change.stays,
        restarts=change.before is not None and change.before.state == "failed" and not change.stays,
    )


def _headline(names: Sequence[str], state: str, before: str, group: str) -> tuple[str, str]:
    """Return the headline about nodes, and its short form. `group` is the group that consists of them, or ""."""
    many = len(names) > 1
    who = (
        f"Node {names[0]}"
        if not many
        else f"{len(names)} nodes"
        if len(names) > 3
        else f"Nodes {', '.join(names[:-1])} and {names[-1]}"
    )
    short = names[0] if not many else f"{len(names)} nodes"
    if group:
        who, short = f"All nodes of {group}", group
    ends, are, were, have = ("", "are", "were", "have") if many else ("s", "is", "was", "has")
    back = {"stopped": f"{were} stopped, and {are} back", "silent": f"answer{ends} again"}
    what, mark = {
        "silent": (f"stop{ends} answering", ""),
        "stopped": (f"{were} stopped", "stopped"),
        "gone": (f"{were} removed", "gone"),
        "back": (back.get(before, "died and came back"), "back"),
        "flapping": (f"come{ends} and go{'' if many else 'es'} again and again", "flapping"),
        "ready": {
            "": (f"{have} joined", "joined"),
            "flapping": (f"{are} stable again", "stable"),
        }.get(before, (f"take{ends} tasks again", "active")),
    }.get(state, (f"{are} {state}", state))
    return f"{who} {what}.", mark and f"{short} {mark}"


def _it(nodes: Sequence[api.NodeId]) -> str:
    return "It" if len(nodes) == 1 else "They"


def _it_is(nodes: Sequence[api.NodeId]) -> str:
    return "It is" if len(nodes) == 1 else "They are"


def _its(nodes: Sequence[api.NodeId]) -> str:
    return "Its" if len(nodes) == 1 else "Their"


def _page_service(service: api.Service) -> PageService:
    known = _reservation(service.spec.annotations.name, service.spec.task)
    return replace(
        known,
        stack=service.spec.annotations.labels.get(STACK_LABEL, ""),
        replicas=service.spec.replicated.replicas if service.spec.replicated is not None else None,
    )


def _reservation(name: str, task: api.TaskSpec) -> PageService:
    reserved = task.resources.reservations if task.resources is not None else None
    return PageService(
        name=name,
        image=without_digest(task.container.image) if task.container is not None else "",
        cpus=reserved.nano_cpus if reserved is not None else 0,
        memory=reserved.memory_bytes if reserved is not None else 0,
    )


def _spread_label(service: api.Service) -> str:
    """Return the node label that the tasks of a service are spread over; "" if there is none."""
    placement = service.spec.task.placement
    for preference in placement.preferences if placement is not None else ():
        descriptor = preference.spread.spread_descriptor if preference.spread is not None else ""
        if descriptor.startswith("node.labels."):
            return descriptor.removeprefix("node.labels.")
    return ""
