"""Plans that empty named nodes, and the search for spare nodes: those that could be emptied together.

A node is empty if it has only node-bound tasks, such as those of a global service. No strategy takes part, since the
tasks to move are given. `SlotRules` decides which tasks may move, and `TargetSearch` chooses their targets. The moves
are vetted and executed like those of any plan.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import combinations

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.label_keys import to_label_key
from swarmlab.formats.kubernetes.store_labels import is_kubernetes, is_node_bound
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Flags, Move
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.node_availability import shown_availability
from swarmlab.scheduling.facts.pending_causes import waits_for_any_node
from swarmlab.scheduling.moves import PROMISE_EXTENSION, STOP_FIRST, load_promise
from swarmlab.scheduling.rebalancer.guards.hard_rules import list_parted
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import create_view
from swarmlab.scheduling.rebalancer.guards.rules import VettingContext
from swarmlab.scheduling.rebalancer.guards.score_guard import ScoreGuard
from swarmlab.scheduling.rebalancer.guards.vetting import MoveVetting
from swarmlab.scheduling.rebalancer.notes import format_names, write_notes, write_shared_note
from swarmlab.scheduling.rebalancer.target_hints import propose_targets
from swarmlab.scheduling.rebalancer.target_search import TargetChoice, TargetSearch
from swarmlab.scheduling.rebalancer.vetted_plan import PlanScope, VettedPlan
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Work budget, in `TargetSearch.steps`, for the thorough search, which chooses all targets anew for each set of nodes.
MAX_THOROUGH_STEPS = 3_000
#: With more candidate nodes, the thorough search is skipped: its budget would end before the last nodes, where it
#: helps.
MAX_THOROUGH_NODES = 30
_CONTROL_PLANE = to_label_key("node-role.kubernetes.io/control-plane")


def plan_emptying(context: VettingContext, host: Host, scope: PlanScope) -> VettedPlan:
    """Return a plan that moves all movable tasks off the nodes `scope.empty`, and says why the others stay."""
    snapshot, context = context.snapshot, scope.widen(context)
    checks = MoveChecks(context)
    view = create_view(context, host, checks.rules)
    nodes = sorted(filter(None, map(snapshot.node, scope.empty)), key=api.node_name)
    wanted = {node.id: _to_moves(node, find_guests(snapshot, node), checks) for node in nodes}
    targets = TargetSearch(view, checks.rules)
    wanted = {node: [*map(targets.check_alone, moves)] for node, moves in wanted.items()}
    movable = [move for moves in wanted.values() for move in moves if not move.why]
    choice = targets.choose(movable, _to_mask(view, scope.empty))
    vetting = MoveVetting(context, checks, view, host, None, ScoreGuard(view, context))
    vetting.vet(choice.moves)
    left = {move.task: move for move in (*choice.left, *vetting.refused)}
    notes = [
        *write_notes(vetting.moves, snapshot, checks.rules, context.now),
        *write_shared_note(snapshot, checks.rules),
    ]
    if stopping := sorted({view.services[move.service].name for move in vetting.moves if move.order == STOP_FIRST}):
        notes.insert(0, f"a replica is missing during a move, since the order is stop-first: {format_names(stopping)}")
    if any(api.to_reason(move.why).code == "budget" for move in vetting.refused):
        notes.append("the settings cluster-moves, service-moves and node-moves are the budgets")
    if targets.is_cut_short:
        notes.append("the search for targets has reached its limit, so the other tasks may fit, too")
    notes += (
        f"{api.node_name(node)} still takes new tasks; {format_pause(snapshot, node)} prevents that"
        for node in filter(is_open, nodes)
    )
    return VettedPlan(
        strategy=api.EMPTY_NODES,
        version=snapshot.version,
        moves=vetting.moves,
        bound=len(vetting.moves),
        parted=list_parted(view, context.state.parted, vetting.moves),
        faults=host.caller.pop_faults(),
        scope=scope,
        notes=tuple(notes),
        nodes=tuple(_to_result(node, [left.get(move.task, move) for move in wanted[node.id]]) for node in nodes),
    )


def plan_spare(context: VettingContext, host: Host, scope: PlanScope) -> VettedPlan:
    """Return a plan without moves that lists which nodes could be removed together, and why the rest are needed."""
    snapshot, context = context.snapshot, scope.widen(context)
    checks = MoveChecks(context)
    view = create_view(context, host, checks.rules)
    nodes = sorted(snapshot.nodes(), key=api.node_name)
    wanted = {node.id: _to_moves(node, filter(is_active, find_guests(snapshot, node)), checks) for node in nodes}
    targets = TargetSearch(view, checks.rules)
    wanted = {node: [*map(targets.check_alone, moves)] for node, moves in wanted.items()}
    candidates = [
        node for node in nodes if not _explain_needed_node(node) and not any(move.why for move in wanted[node.id])
    ]
    search = _SpareSearch(view, targets, candidates, wanted)
    obstacles = search.run()
    opting = {each for each in view.services if load_promise(snapshot, each).if_opted_in is not None}
    results = []
    for node in nodes:
        result = _to_result(node, wanted[node.id], _explain_needed_node(node), obstacles.get(node.id))
        services = opting.intersection(move.service for move in wanted[node.id] if result.can_go)
        results.append(replace(result, needs_opt_in=tuple(sorted(services))))
    notes = [*_write_spare_notes(results, view), *write_shared_note(snapshot, checks.rules)]
    if obstacles and (search.is_cut_short or targets.is_cut_short):
        notes.append("the search has reached its limit, so another choice may free more nodes")
    return VettedPlan(
        strategy=api.EMPTY_NODES,
        version=snapshot.version,
        faults=host.caller.pop_faults(),
        scope=scope,
        notes=tuple(notes),
        nodes=tuple(results),
    )


class _SpareSearch:
    """Searches a large set of nodes whose tasks fit on the remaining nodes.

    1. Within `MAX_THOROUGH_STEPS`, it adds one node at a time, checks each set as `plan_emptying` would, and then
       tries all larger sets.
    2. A local search by moves and swaps may find a larger set.
    3. It tries the remaining nodes one by one. Earlier moves keep their targets, so each task costs about one step.
    """

    def __init__(
        self,
        view: SchedulerView,
        targets: TargetSearch,
        candidates: Sequence[api.Node],
        wanted: dict[api.NodeId, list[Move]],
    ) -> None:
        self._view, self._targets, self._wanted = view, targets, wanted
        self._places = {node: place for place, node in enumerate(view.nodes.ids)}
        self._order = self._sort(candidates)
        #: Whether the search has skipped some larger sets of nodes, so that the result may not be the best.
        self.is_cut_short = True

    def run(self) -> dict[api.NodeId, Move]:
        """Run the search, and return {candidate node that cannot be emptied: a move that would have no target}."""
        found = self._search_thoroughly() if len(self._order) <= MAX_THOROUGH_NODES else ((), TargetChoice(self._view))
        spare, choice = self._search_by_swaps(len(found[0])) or found
        self._targets.hints = {}
        view, emptied = choice.view, _to_mask(self._view, spare)
        # Prefer as targets the nodes that are least likely to be emptied.
        ranks = np.zeros(len(emptied), np.int64)
        ranks[[self._places[node] for node in self._order]] = np.arange(len(self._order), 0, -1)
        hosted = {node: list(moves) for node, moves in self._wanted.items()}
        for move in choice.moves:
            hosted[move.to].append(move)
        obstacles: dict[api.NodeId, Move] = {}
        for node in self._order:
            place = self._places[node]
            if emptied[place]:
                continue
            emptied[place] = True
            choice = self._targets.extend(view, hosted[node], emptied, ranks)
            if choice.left:
                [move], emptied[place], ranks[place] = choice.left, False, 0
                own = next((each for each in self._wanted[node] if each.service == move.service), None)
                origin = "" if own else "it would come from a node that goes, and "
                obstacles[node] = replace(own or move, why=f"{origin}{move.why}")
                continue
            view = choice.view
            for move in choice.moves:
                hosted[move.to].append(move)
        return obstacles

    def _sort(self, candidates: Sequence[api.Node]) -> list[api.NodeId]:
        """Return the candidates in the order to try them: paused nodes, then the smallest, then the least loaded.

        The last open node of each zone comes at the very end.
        """
        nodes, places = self._view.nodes, self._places
        sizes = self._targets.to_size(nodes.cpu_total, nodes.memory_total)
        loads = sizes - self._targets.to_size(nodes.cpu_free, nodes.memory_free)
        sizes = sizes.round(1)  # Machines of one type differ by a few bytes.
        keys = {
            node.id: (is_open(node), sizes[places[node.id]], loads[places[node.id]], len(self._wanted[node.id]))
            for node in candidates
        }
        order, (zones, _) = sorted(keys, key=keys.__getitem__), nodes.domain("node.labels.zone")
        last = {zones[places[node]]: node for node in order if keys[node][0]}
        return sorted(order, key=set(last.values()).__contains__)

    def _search_by_swaps(self, known: int) -> tuple[Sequence[api.NodeId], TargetChoice] | None:
        """Return more than `known` spare nodes and their moves, by local search; None if it finds no such valid set."""
        moves, places = [move for node in self._order for move in self._wanted[node]], self._places
        emptied, self._targets.hints = propose_targets(
            self._view, moves, _to_mask(self._view, ()), [places[node] for node in self._order]
        )
        spare = [node for node in self._order if emptied[places[node]]]
        if len(spare) <= known:
            return None
        choice = self._targets.extend(
            self._view,
            [move for node in spare for move in self._wanted[node]],
            emptied,
            np.zeros(len(emptied), np.int64),
        )
        return None if choice.left else (spare, choice)

    def _search_thoroughly(self) -> tuple[Sequence[api.NodeId], TargetChoice]:
        spare, best = tuple[api.NodeId, ...](), TargetChoice(self._view)
        for node in self._order:
            if self._targets.steps >= MAX_THOROUGH_STEPS:
                return spare, best
            if choice := self._try((*spare, node)):
                spare, best = (*spare, node), choice
        larger = combinations(self._order, len(spare) + 1)
        while self._targets.steps < MAX_THOROUGH_STEPS and (nodes := next(larger, None)):
            if choice := self._try(nodes):
                spare, best, larger = nodes, choice, combinations(self._order, len(nodes) + 1)
        self.is_cut_short = next(larger, None) is not None
        return spare, best

    def _try(self, nodes: Sequence[api.NodeId]) -> TargetChoice | None:
        moves, emptied = [move for node in nodes for move in self._wanted[node]], _to_mask(self._view, nodes)
        self._targets.steps += 1
        choice = self._targets.choose(moves, emptied) if self._targets.has_room(moves, emptied) else None
        return None if choice is None or choice.left else choice


def find_guests(snapshot: Snapshot, node: api.Node) -> Iterator[api.Task]:
    """Yield the tasks that keep the node in use: all that occupy it, except node-bound tasks such as global ones.

    Stopping tasks on a DOWN node are left out, since that node never reports their end.
    """
    for task in filter(occupies_node, snapshot.tasks_on(node.id)):
        service = snapshot.service(task.service_id)
        if (is_active(task) or node.status.state != api.NodeState.DOWN) and not (service and is_node_bound(service)):
            yield task


def is_open(node: api.Node) -> bool:
    """Return whether the node takes new tasks, and is not cordoned."""
    return api.node_takes_tasks(node) and shown_availability(node) == api.Availability.ACTIVE


def format_pause(snapshot: Snapshot, node: api.Node) -> str:
    """Return the quoted shell command that pauses or cordons the node, for this kind of cluster."""
    if is_kubernetes(snapshot.cluster()):
        return f"'kubectl cordon {api.node_name(node)}'"
    # Docker's mover stores promises, and swarmlab's own orchestrator does not.
    program = "docker" if snapshot.get(api.Extension, PROMISE_EXTENSION.id) is not None else "swarmlab"
    return f"'{program} node update --availability pause {api.node_name(node)}'"


def write_paused_note(snapshot: Snapshot) -> Iterator[str]:
    """Yield a hint at `--empty` if paused or cordoned nodes still have tasks, which balancing plans never move."""
    paused = (node for node in snapshot.nodes() if shown_availability(node) == api.Availability.PAUSE)
    if names := sorted(api.node_name(node) for node in paused if any(find_guests(snapshot, node))):
        yield f"--empty NODE moves the tasks of a node that takes no new ones: {format_names(names)}"


def _write_spare_notes(results: Sequence[api.RebalanceNode], view: SchedulerView) -> Iterator[str]:
    snapshot, services = view.snapshot, view.services

    def to_names(ids: Iterable[api.ServiceId]) -> str:
        return format_names(sorted(services[each].name for each in set(ids) if each in services))

    if opting := [each for result in results for each in result.needs_opt_in]:
        yield f"these workloads would have to opt in first, with the watchdog and then the gate: {to_names(opting)}"
    if not any(result.can_go for result in results):
        return
    guests = {task.service_id for node in snapshot.nodes() for task in find_guests(snapshot, node)} & services.keys()
    if names := to_names(each for each in sorted(guests) if not view.group_of(each).reservation.memory_bytes):
        yield f"only reservations count, and these reserve no memory: {names}"
    if names := to_names(task.service_id for task in snapshot.tasks() if waits_for_any_node(task)):
        yield f"no capacity is reserved for the pending tasks: {names}"


def _explain_needed_node(node: api.Node) -> str:
    """Return why the cluster needs the node even without tasks; empty if it does not."""
    if node.role == api.NodeRole.MANAGER:
        return "it is a manager"
    return "it belongs to the control plane" if _CONTROL_PLANE in node.spec.annotations.labels else ""


def _to_moves(node: api.Node, tasks: Iterable[api.Task], checks: MoveChecks) -> list[Move]:
    """Return a move without a target for each task. The move's `why` is set if the task cannot leave the node."""
    reason = f"empties {api.node_name(node)}"
    ordered = sorted(tasks, key=lambda task: (task.service_annotations.name, task.slot, task.id))
    moves = (checks.with_task(Move(task.id, api.NodeId(""), reason)) for task in ordered)
    return [replace(move, why=checks.check_departure(move) or "") for move in moves]


def _to_mask(view: SchedulerView, nodes: Iterable[api.NodeId]) -> Flags:
    mask = np.zeros(len(view.nodes), np.bool_)
    mask[[place for place in map(view.nodes.index, nodes) if place is not None]] = True
    return mask


def _to_result(
    node: api.Node, moves: Sequence[Move], duty: str = "", obstacle: Move | None = None
) -> api.RebalanceNode:
    staying = [move for move in moves if move.why] if obstacle is None else [obstacle]
    kept = [api.RebalanceKept(service=move.service, task=move.task, reason=str(move.why)) for move in staying]
    kept = [api.RebalanceKept(service=api.ServiceId(""), reason=duty)] if duty else kept
    return api.RebalanceNode(node=node.id, tasks=len(moves), can_go=not kept, kept=tuple(kept))
