"""Writes the notes of a plan: warnings about the downtime and risks of its moves."""

from collections.abc import Iterable, Iterator, Sequence

from swarmlab import api
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import NOT_SEARCHED, Move, Moves
from swarmlab.plugin.move_rules import is_below
from swarmlab.plugin_host.discovery.registry import MoveProposer
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.facts.mounts import find_mounted_data, find_shared_writes
from swarmlab.scheduling.moves import STOP_FIRST, load_promise
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules, find_image, has_health_check, runs_containers
from swarmlab.scheduling.scheduler.views.object_views import to_service_view, to_task_view
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: Maximum number of names that one note lists.
MAX_NAMES = 20
#: Pieces of an `api.RebalanceNote`.
NoteParts = tuple[api.NotePart | str, ...]


def write_notes(moves: Sequence[Move], view: Snapshot, rules: SlotRules, now: api.Instant) -> tuple[str, ...]:
    """Return each distinct warning about the moves once, as "warning: names of the affected services"."""
    names: dict[str, dict[str, None]] = {}
    for move in {(move.service, move.releases): move for move in moves}.values():
        service, task = view.service(move.service), view.task(move.task)
        if service is not None and task is not None:
            for note in _find_notes(move, service, task, view, rules, now):
                names.setdefault(note, {})[api.name_of(service)] = None
    return tuple(f"{note}: {format_names(list(services))}" for note, services in names.items())


def write_shared_note(view: Snapshot, rules: SlotRules) -> Iterator[str]:
    """Yield a note if a flag or setting names shared storage that no service mounts."""
    services = view.services() if rules.shared else ()
    sources = {mount.source for service in services for mount in find_mounted_data(service.spec.task)}
    if unused := [name for name in rules.shared if not any(is_below(source, [name]) for source in sources)]:
        names = format_names(unused)
        yield f"no service mounts this shared storage (the volumes of a stack begin with its name): {names}"


def write_usage_note(view: SchedulerView) -> Iterator[str]:
    """Yield a note if a plugin measures usage, but has no samples of some nodes with tasks."""
    nodes, stale = view.nodes, view.stale_nodes()
    names = (
        [nodes.hostnames[at] for at, node in enumerate(nodes.ids) if node in stale and nodes.tasks[at]] if stale else []
    )
    if names:
        yield f"no recent sample of the usage, so the memory is estimated: {format_names(names)}"


def write_limit_notes(proposers: Sequence[MoveProposer], answers: Sequence[Moves]) -> Iterator[str]:
    """Yield a note for each proposer that has skipped its search or stopped it early, and so may have missed moves."""
    for proposer, answer in zip(proposers, answers, strict=True):
        if answer.proof is not None and answer.proof.goal == NOT_SEARCHED:
            yield f"{proposer.name} may have missed moves: {answer.proof.why}"


def explain_failure(
    host: Host, proposers: Sequence[MoveProposer], faults: Iterable[api.PluginError]
) -> api.RebalanceNote | None:
    """Return a "planning has failed" note if a proposer has one of the `faults`, or its circuit breaker is open."""
    errors = {(each.plugin, each.hook): each.error for each in host.caller.breakers if each.state == "open"}
    errors |= {(fault.plugin, fault.hook): str(fault) for fault in faults}
    for proposer in proposers:
        if error := errors.get((proposer.name, proposer.hook)):
            return api.RebalanceNote.of("failure", "planning has failed", error)
    return None


def to_set_flags(*settings: str) -> api.NotePart:
    """Return a note part with the `--set` flags for these "key=value" settings of a simulation."""
    return api.NotePart(api.NotePart("", settings=settings).format("--set"), settings=settings)


def join_parts(clauses: Iterable[NoteParts]) -> NoteParts:
    """Return the clauses with semicolons between them."""
    return tuple(part for clause in clauses for part in ("; ", *clause))[1:]


def format_names(names: Sequence[str], most: int = MAX_NAMES) -> str:
    """Return the first `most` names and a count of the rest, such as "a, b and 3 more"."""
    more = len(names) - most
    return ", ".join(names[:most]) + (f" and {more} more" if more > 0 else "")


def _find_notes(
    move: Move, service: api.Service, task: api.Task, view: Snapshot, rules: SlotRules, now: api.Instant
) -> Iterator[str]:
    promise, found = load_promise(view, service.id), to_service_view(service)
    if move.order == STOP_FIRST and found.replicas < 2:
        yield "away for a moment, since the only replica stops first"
    if move.order == STOP_FIRST and (move.releases or not promise.prepares_first):
        yield "the old task stops before the target has shown that it can create the new one"
    if move.order != STOP_FIRST and find_shared_writes(task.spec):
        yield "old and new task can both write to their mounts for a moment, since the service starts first"
    if rules.find_local_data(to_task_view(task, now), found):
        yield "data on the old node stays behind, as the label allows"
    yield from promise.notes
    if not runs_containers(view.node(task.node_id)):
        return
    if find_image(task) is None:
        yield "the image cannot be read; if it declares a volume, that data is lost"
    if task.spec.container is not None and "@" not in task.spec.container.image:
        yield "the image has no digest, so the target may have another one under the same tag"
    if not has_health_check(task):
        yield "without a health check, a new task counts as soon as it runs"
