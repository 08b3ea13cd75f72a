"""Records a scene from the commits of a cluster."""

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import without_digest
from swarmlab.api.quantities import natural_sort_key
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.formats.kubernetes.workloads import IMAGE
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.triggers import NodeArrivals
from swarmlab.serving.page.placement_history import PlacementChange, PlacementHistory, read_reservation
from swarmlab.serving.page.scene import (
    ControlStatus,
    PageNode,
    PageService,
    Scene,
    SlotChange,
    StrategyPanel,
    forget_before,
    with_start,
)
from swarmlab.serving.page.service_troubles import ServiceTrouble, TroubleTracker

#: A flapping node that stays for this long is stable again.
STABLE = api.MINUTE
#: States in which a node has no tasks.
AWAY = ("lost", "stopped", "gone")
#: The outage of a cluster whose managers have no leader.
NO_LEADER = "No manager leads: nothing can be changed, and lost tasks are not replaced"
#: Prefixes of the service labels that swarmlab itself reads or sets.
_OWN_LABELS = ("swarmlab.", "com.docker.stack.")


def page_nodes(view: Snapshot, nodes: Iterable[api.Node], key: str) -> dict[api.NodeId, PageNode]:
    """Return {id: node} of some nodes. Their group is the value of the label `key`."""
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


class SceneRecorder:
    """Records the scene of one strategy from the commits of a cluster.

    Args:
        view: The cluster at the start of the scene.
        start: The instant of second 0.
        strategy: Name of the strategy.
        rule: What it does in general, in one sentence.
        now: The start of the scene, if it is later than `start`.
        absent: Nodes that are in the store, but join later.
        agentless: Simulated managers. They have no agent, so their status in the store means nothing.
        is_live: As for `TroubleTracker`.
    """

    def __init__(
        self,
        view: Snapshot,
        start: api.Instant,
        strategy: str,
        rule: str = "",
        *,
        now: api.Instant | None = None,
        absent: Collection[api.NodeId] = (),
        agentless: Collection[api.NodeId] = (),
        is_live: bool = False,
    ) -> None:
        self._start = start
        self._agentless = agentless
        now = start if now is None else now
        #: The first second of the scene.
        self._first = first = self._seconds(now)
        self.history = PlacementHistory(view, absent)
        self._troubles = TroubleTracker(self.history, now, is_live=is_live)
        self._arrivals = NodeArrivals(view, (), RebalancerSettings(stable=STABLE, return_wait=api.Duration(0)), now)
        #: Nodes that do not answer, whatever the store has.
        self._silent: Collection[api.NodeId] = ()
        #: The facts that hold now, with `at` 0.
        self._nodes: dict[api.NodeId, PageNode] = {}
        self._services: dict[str, PageService] = {}
        self._control = ControlStatus(at=0.0)
        #: The numbers of facts that were in the last news, and of those that hold at the start.
        self._known, self._initial = (0, 0, 0, 0, 0), 0
        places = [_to_change(first, PlacementChange(slot, place, None)) for slot, place in self.history.places.items()]
        places.sort(key=lambda place: natural_sort_key(place.slot))
        troubles = [replace(trouble, at=first) for trouble in self._troubles.present.values()]
        self._set_panel(with_start(StrategyPanel(strategy=strategy, rule=rule, troubles=troubles), places, first))
        #: The node label that the first service with a preference spreads its tasks over.
        self._group_label = next(filter(None, map(_spread_label, view.services())), "")
        self._put_nodes(page_nodes(view, view.nodes(), self._group_label).values(), now)
        for service in sorted(view.services(), key=lambda one: (one.meta.created_at or 0, one.meta.version.index)):
            self._put_service(_page_service(service), now)
        for task in view.tasks():
            self._put_owner(task, now)
        self._begin()

    @property
    def length(self) -> int:
        """The number of facts, without those that hold at the start."""
        return sum(self._count_facts()) - self._initial

    @property
    def last(self) -> float:
        """The second of the last fact."""
        return max((facts[-1].at for facts in self._timelines if facts), default=self._first)

    @property
    def _timelines(self) -> Sequence[Sequence[PageNode | PageService | ControlStatus | SlotChange | ServiceTrouble]]:
        return self.nodes, self.services, self.controls, self.changes, self.troubles

    def find_middle(self) -> float:
        """Return the second that divides the facts after the start into halves."""
        times = sorted(fact.at for facts in self._timelines for fact in facts if fact.at > self._first)
        return times[len(times) // 2] if times else self._first

    def apply(self, committed: Committed, now: api.Instant) -> None:
        """Record a commit."""
        self.advance(now)
        changes = self.history.apply(committed)
        self._troubles.add(committed, now)
        changed_nodes = []
        for change in committed.changes:
            match change.object:
                case api.Node() as node:
                    self._arrivals.apply_change(change, now)
                    changed_nodes.append(node)
                    if node.id in self._silent and self._was_away(node.id):
                        self._silent = dict.fromkeys(other for other in self._silent if other != node.id)
                case api.Service() as service:
                    removed = change.kind is api.ChangeKind.REMOVED
                    self._put_service(replace(_page_service(service), removed=removed), now)
                    if not self._group_label and (label := _spread_label(service)):
                        self._group_label = label
                        changed_nodes += committed.view.nodes()
                case api.Task() as task:
                    self._put_owner(task, now)
        if changed_nodes:
            self._put_nodes(page_nodes(committed.view, changed_nodes, self._group_label).values(), now)
        at = self._seconds(now)
        self.changes += (_to_change(at, placed) for placed in changes)

    def set_silent(self, nodes: Collection[api.NodeId], now: api.Instant) -> None:
        """Record which nodes do not answer, where a manager does not notice that at once."""
        changed = [node for node in (*nodes, *self._silent) if (node in nodes) != (node in self._silent)]
        self._silent = nodes
        self._put_nodes([self._nodes[node] for node in changed if node in self._nodes], now)

    def set_strategy(self, strategy: str, rule: str, now: api.Instant) -> None:
        """Record the strategy that is in use."""
        is_first = (strategy, rule) == (self._panel.strategy, self._panel.rule)
        self._put_control(
            replace(self._control, strategy="" if is_first else strategy, rule="" if is_first else rule), now
        )

    def set_outage(self, outage: str, now: api.Instant) -> None:
        """Record why no changes of the cluster arrive; "" if they do."""
        self._put_control(replace(self._control, outage=outage), now)

    def advance(self, now: api.Instant) -> None:
        """Record what follows from the time alone: a node is stable, a task has not started."""
        self._add_troubles(self._troubles.check(now))
        while (due := self._arrivals.next_release_time) is not None and due <= now:
            flapping = self._arrivals.flapping
            self._arrivals.release_stable_nodes(due)
            self._put_nodes([self._nodes[node] for node in flapping if node in self._nodes], due)

    def news(self) -> StrategyPanel | None:
        """Return what is new in the panel since the last call or the start; None if nothing is."""
        nodes, services, controls, changes, troubles = known = self._known
        self._known = self._count_facts()
        if self._known == known:
            return None
        return StrategyPanel(
            strategy=self._panel.strategy,
            nodes=tuple(self.nodes[nodes:]),
            services=tuple(self.services[services:]),
            controls=tuple(self.controls[controls:]),
            changes=tuple(self.changes[changes:]),
            troubles=tuple(self.troubles[troubles:]),
        )

    def forget(self, first: float) -> None:
        """Let the scene begin at a later second. `news` returns what comes after this call."""
        self._remove_ended_owners(max(self.last, first))
        self._services = {name: service for name, service in self._services.items() if not service.removed}
        self._first = first
        self._set_panel(forget_before(self._whole_panel(), first))
        self._begin()

    def scene(self, name: str, end: api.Instant) -> Scene:
        """Return all that was recorded."""
        self.advance(end)
        self._add_troubles(self._troubles.catch_up())
        return Scene(
            name=name,
            panels=(self._whole_panel(),),
            start=self._first,
            end=self._seconds(end),
            kubernetes=is_kubernetes(self.history.view.cluster()),
        )

    def _add_troubles(self, found: Iterable[tuple[api.Instant, ServiceTrouble]]) -> None:
        self.troubles += (replace(trouble, at=self._seconds(at)) for at, trouble in found)

    def _remove_ended_owners(self, at: float) -> None:
        """Record the end of each name whose tasks had no service, and are gone. No commit removes such a name."""
        used = {slot.rpartition(".")[0] for slot in self.history.places}
        used |= {api.name_of(service) for service in self.history.view.services()}
        for name, owner in self._services.items():
            if name not in used and not owner.removed:
                self._services[name] = replace(owner, removed=True)
                self.services.append(replace(owner, removed=True, at=at))

    def _set_panel(self, panel: StrategyPanel) -> None:
        self._panel = replace(panel, nodes=(), services=(), controls=(), changes=(), troubles=())
        self.nodes, self.services, self.controls = list(panel.nodes), list(panel.services), list(panel.controls)
        self.changes, self.troubles = list(panel.changes), list(panel.troubles)

    def _begin(self) -> None:
        self._known = self._count_facts()
        self._initial = sum(fact.at <= self._first for facts in self._timelines for fact in facts)

    def _count_facts(self) -> tuple[int, int, int, int, int]:
        return len(self.nodes), len(self.services), len(self.controls), len(self.changes), len(self.troubles)

    def _whole_panel(self) -> StrategyPanel:
        return replace(
            self._panel,
            nodes=tuple(self.nodes),
            services=tuple(self.services),
            controls=tuple(self.controls),
            changes=tuple(self.changes),
            troubles=tuple(self.troubles),
        )

    def _put_nodes(self, nodes: Iterable[PageNode], now: api.Instant) -> None:
        """Record these nodes in their present states, if anything differs."""
        for described in nodes:
            node = replace(described, state=self._find_state(described.id))
            if node != self._nodes.get(node.id):
                self._nodes[node.id] = node
                self.nodes.append(replace(node, at=self._seconds(now)))
            if node.state == "gone":
                del self._nodes[node.id]

    def _was_away(self, node: api.NodeId) -> bool:
        """Return whether a node was away before the last commit. A rejoin is later news than that of `set_silent`."""
        return node in self._nodes and self._nodes[node].state in AWAY

    def _find_state(self, node: api.NodeId) -> str:
        state = self.history.states.get(node, "gone")
        before = self._nodes[node].state if node in self._nodes else ""
        if node in self._agentless and state != "gone":
            state = "agentless"
        if node in self._silent and state not in (*AWAY, "absent", "asleep"):
            return "silent"
        if state == "ready" and before in (*AWAY, "silent", "flapping") and node in self._arrivals.flapping:
            return "flapping"
        return "back" if state == "ready" and before in (*AWAY, "silent", "back") else state

    def _put_service(self, service: PageService, now: api.Instant) -> None:
        if service != self._services.get(service.name):
            self._services[service.name] = service
            self.services.append(replace(service, at=self._seconds(now)))

    def _put_owner(self, task: api.Task, now: api.Instant) -> None:
        """Record the name under which a task without a service is shown."""
        name = task.service_annotations.name
        if not task.service_id and name and name not in self._services:
            self._put_service(_describe_tasks(name, task.spec), now)

    def _put_control(self, control: ControlStatus, now: api.Instant) -> None:
        if control != self._control:
            self._control = control
            self.controls.append(replace(control, at=self._seconds(now)))

    def _seconds(self, now: api.Instant) -> float:
        return round(api.between(self._start, now) / api.SECOND, 3)


def _to_change(at: float, change: PlacementChange) -> SlotChange:
    place = change.place
    if place is None:
        return SlotChange(at=at, slot=change.slot, gone=True)
    had_failed = change.before is not None and change.before.state == "failed"
    moved, why = (False, "") if change.stays and place.node else (place.moved, place.why)
    return SlotChange(
        at=at,
        slot=change.slot,
        to=place.node or None,
        why=why,
        moved=moved,
        state=place.state,
        cpus=place.reserved[0],
        memory=place.reserved[1],
        held=place.held,
        others=place.others,
        stays=change.stays,
        restarts=had_failed and not (change.stays and place.state == "failed"),
    )


def _page_service(service: api.Service) -> PageService:
    labels = service.spec.annotations.labels
    status = service.update_status
    return replace(
        _describe_tasks(service.spec.annotations.name, service.spec.task),
        stack=labels.get(STACK_LABEL, ""),
        label_names=tuple(sorted(name for name in labels if not name.startswith(_OWN_LABELS))),
        replicas=service.spec.replicated.replicas if service.spec.replicated is not None else None,
        update=status.state.name.lower() if status is not None and status.state else "",
    )


def _describe_tasks(name: str, task: api.TaskSpec) -> PageService:
    cpus, memory = read_reservation(task)
    image = without_digest(task.container.image) if task.container is not None else ""
    reserved = task.resources.reservations if task.resources is not None else None
    amounts = (resource.discrete_resource_spec for resource in (reserved.generic if reserved is not None else ()))
    generic = {amount.kind: amount.value for amount in amounts if amount is not None}
    return PageService(name=name, image=image, cpus=cpus, memory=memory, generic=generic)


def _spread_label(service: api.Service) -> str:
    """Return the node label that the tasks of a service are spread over; "" if there is none."""
    placement = service.spec.task.placement
    for preference in placement.preferences if placement is not None else ():
        descriptor = preference.spread.spread_descriptor if preference.spread is not None else ""
        if descriptor.startswith("node.labels."):
            return descriptor.removeprefix("node.labels.")
    return ""
