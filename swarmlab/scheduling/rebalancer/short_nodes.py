"""Finds the nodes that stay far below their target load, and the step of the owner that would refill them.

There are four steps, each for all services: to let single replicas move, to declare a folder as shared, to accept
unreadable images, and to accept those without a digest. What a step brings is not estimated. The plan is made again
with it, and without the guards that time alone ends.
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from itertools import combinations
from pathlib import PurePosixPath
from posixpath import normpath
from typing import Any, NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Move, NodeTable, Trigger
from swarmlab.plugin.move_rules import ONE_REPLICA, UNKNOWN_IMAGE, UNPINNED_IMAGE, is_below, split_list
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.discovery.registry import MOVER, MoveProposer
from swarmlab.scheduling.facts.mounts import find_local_volumes, find_shared_writes
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.moves import ORDER, takes_service_down
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.notes import NoteParts, format_names, join_parts, to_set_flags
from swarmlab.scheduling.rebalancer.vetted_plan import EVERYTHING, PlanScope
from swarmlab.scheduling.scheduler.views.object_views import to_service_view
from swarmlab.scheduling.scheduler.views.view import SchedulerView

#: A node is short if it has at most this part of its target load.
SHORT = 0.75
#: Steps are tried in clusters with at most so many tasks, since each takes a plan.
MAX_TASKS = 500
#: A suggested folder has the data of at least this part of the services that the commonest one has.
COMMON = 0.75
#: Folders that are not suggested: they hold the mount points of unlike storage, or they always belong to their node.
_PARENTS = ("/", "/home", "/media", "/mnt", "/var", "/var/lib")
_SYSTEM: tuple[str, ...] = ("/boot", "/dev", "/etc", "/lib", "/proc", "/root", "/run", "/sys", "/tmp", "/usr")  # noqa: S108
_SYSTEM += ("/var/lib/docker", "/var/log", "/var/run")


class TrialResult(NamedTuple):
    """The moves of a plan that is only tried, and the cluster after them."""

    moves: Sequence[Move]
    view: SchedulerView


class ShortNodes(NamedTuple):
    """Nodes that a step would refill, by their places in the table, and the note about them."""

    places: tuple[int, ...] = ()
    note: api.RebalanceNote | None = None
    #: All that the note suggests.
    step: PlanScope = EVERYTHING
    #: The places of the short nodes to which no step brings a task.
    unhelped: tuple[int, ...] = ()


class _Remedy(NamedTuple):
    """Further values of the settings with these names."""

    allow: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()


class Shortfall(NamedTuple):
    """About how many tasks a node lacks, and its load beside its target."""

    tasks: int = 0
    figures: str = "no task"


@cache
def _load_rebalance() -> Any:
    return load_installed(shipped=True).strategies[MOVER][0]


def find_shortfalls(view: SchedulerView, proposers: Sequence[MoveProposer]) -> dict[int, Shortfall]:
    """Return the empty and the underloaded nodes, by place. Other proposers are judged by the load of `rebalance`."""
    source = proposers[0].source
    return view.table.base.facts.get("shortfalls", partial(_find_shortfalls, view, source), view, source)


def _find_shortfalls(view: SchedulerView, source: object) -> dict[int, Shortfall]:
    nodes, rebalance = view.nodes, _load_rebalance()
    underloaded = rebalance.find_underloaded(source if isinstance(source, rebalance) else rebalance(), view, SHORT)
    empty = np.flatnonzero(nodes.ready & (nodes.guests == 0) & (nodes.guests > 1).any()).tolist()
    return {at: Shortfall(*underloaded.get(at, ())) for at in sorted({*empty, *underloaded})}


def format_state(nodes: NodeTable, places: Sequence[int], shortfalls: Mapping[int, Shortfall]) -> str:
    """Return that the nodes at these places stay short, with the figures of the first ones."""
    figures = sorted((nodes.hostnames[at], shortfalls[at].figures) for at in places)
    are_alike = len({text for _, text in figures}) == 1
    texts = [figures[0][1]] if are_alike else [f"{text} on {name}" for name, text in figures]
    state = f"underloaded with {format_names(texts, 3)}" if nodes.guests[places].any() else "empty"
    return f"{format_names([name for name, _ in figures])} stay{'s' if len(places) == 1 else ''} {state}"


def find_short_nodes(
    view: SchedulerView,
    context: VettingContext,
    proposers: Sequence[MoveProposer],
    plan: Callable[[VettingContext], TrialResult],
    form: str,
) -> ShortNodes:
    """Return the nodes that a step would refill.

    Args:
        view: The cluster after the moves of the last plan.
        context: That of the last plan.
        proposers: Those of the last plan.
        plan: Makes a plan.
        form: How the owner takes a step: "flags" of a simulation, "set" or "apply".
    """
    nodes = view.nodes
    steps = _list_steps(context) if nodes.tasks.sum() <= MAX_TASKS else []
    if not steps or not (short := find_shortfalls(view, proposers)):
        return ShortNodes()
    state = context.state
    state = replace(state, made=(), turns_end=0, settings=replace(state.settings, min_age=0))
    trigger = Trigger("manual" if form == "apply" else "drift")
    later = context._replace(state=state, trigger=trigger, arrived=(), since=None, columns=None)

    @cache
    def try_step(step: _Remedy) -> TrialResult:
        return plan(PlanScope(allow=step.allow, shared=step.shared).widen(later))

    best = try_step(steps[-1]).view.nodes.guests
    unhelped = tuple(at for at in short if best[at] <= nodes.guests[at])
    if len(unhelped) == len(short):
        return ShortNodes(unhelped=unhelped)
    unaided = try_step(_Remedy()).view
    has, left = unaided.nodes.guests, find_shortfalls(unaided, proposers)
    places = [at for at in left if at in short and best[at] > has[at]]
    if not places:
        return ShortNodes(unhelped=unhelped)
    gains = {step: int((try_step(step).view.nodes.guests - has)[places].sum()) for step in steps}
    first = max((step for step in steps if len(step.allow + step.shared) == 1), key=gains.__getitem__)
    # The best single step comes first. The smallest of the best combinations follows if it is not enough.
    stays_short = (try_step(first).view.nodes.guests < SHORT * best + 0.5)[places].any()
    chosen = [first] if gains[first] > 0 else []
    if (stays_short and gains[steps[-1]] > gains[first]) or not chosen:
        chosen.append(next(step for step in steps if gains[step] >= gains[steps[-1]]))
    texts = (_describe(step, gains[step], try_step(step).moves, context, form) for step in chosen)
    note = api.RebalanceNote.of("short-node", format_state(unaided.nodes, places, left), *join_parts(texts))
    return ShortNodes(tuple(places), note, PlanScope(allow=chosen[-1].allow, shared=chosen[-1].shared), unhelped)


def _list_steps(context: VettingContext) -> list[_Remedy]:
    """Return the steps that might help, and then their combinations, the largest last."""
    view, rules = context.snapshot, SlotRules(context)
    has_single, has_unknown, has_unpinned, folders = False, False, False, Counter[str]()
    for service in (to_service_view(each) for each in view.services() if each.spec.replicated is not None):
        if task := next(filter(is_live, view.tasks_of(service.id)), None):
            has_single |= service.replicas < 2 and not rules.allows(service, ONE_REPLICA)
            has_unknown |= rules.waits_for_image(task, service)
            has_unpinned |= rules.waits_for_digest(service)
            shared = (*rules.shared, *split_list(service.labels.get(rules.SHARED, "")))
            sources = [source for _, source, _ in find_local_volumes(task) if not is_below(source, shared)]
            # A folder frees a service only if it has all of its data.
            folders.update(set.intersection(*map(_list_folders, sources)) if sources else ())
    steps = [_Remedy(allow=(ONE_REPLICA,))] if has_single else []
    # A higher folder with a few more services may hold local data, too.
    least = max(2, COMMON * max(folders.values(), default=0))
    if common := sorted(folder for folder, services in folders.items() if services >= least):
        steps.append(_Remedy(shared=(max(common, key=lambda folder: (folder.count("/"), folders[folder])),)))
    if has_unknown:
        steps.append(_Remedy(allow=(UNKNOWN_IMAGE,)))
    if has_unpinned:
        steps.append(_Remedy(allow=(UNPINNED_IMAGE,)))
    return [
        _Remedy(*(sum(values, ()) for values in zip(*some, strict=True)))
        for size in range(1, len(steps) + 1)
        for some in combinations(steps, size)
    ]


def _list_folders(source: str) -> set[str]:
    """Return the source of a mount and the folders above it, as far as all nodes might share them."""
    if not source.startswith("/") or "," in source or is_below(source, _SYSTEM):
        return set()
    path = PurePosixPath("/", normpath(source).lstrip("/"))
    return set(map(str, (path, *path.parents))) - set(_PARENTS)


def _describe(step: _Remedy, gain: int, moves: Sequence[Move], context: VettingContext, form: str) -> NoteParts:
    """Return the command for a step, what it brings, and what it risks."""
    wider = PlanScope(allow=step.allow, shared=step.shared).widen(context).state.settings
    values = {"allow": wider.allow, "shared": wider.shared}
    # The last plan may have had flags of its own.
    values = {
        key: text for key, text in values.items() if text and (getattr(step, key) or context.trigger.kind == "manual")
    }
    pairs = [f"{key}={text}" for key, text in values.items()]
    if form == "flags":
        command = to_set_flags(*(f"rebalancer.{pair}" for pair in pairs))
    else:
        words = pairs if form == "set" else [word for key, text in values.items() for word in (f"--{key}", text)]
        command = api.NotePart(f"swarmlab rebalance {form} {_join_words(words)}", is_command=True)
    risks = [f"moved tasks lose their data unless all nodes share {folder}" for folder in step.shared]
    view, rules, safer = context.snapshot, SlotRules(context), []
    moved = [
        (move, task, owner)
        for move in moves
        if (task := view.task(move.task)) and (owner := view.service(move.service))
    ]
    if stopped := [(task, owner) for move, task, owner in moved if takes_service_down(move, view)]:
        risks.insert(0, "each service with one replica has brief downtime when it moves")
        if form != "flags" and any(
            not find_shared_writes(task.spec) and ORDER not in owner.spec.annotations.labels for task, owner in stopped
        ):
            safer.append(f"the label {rules.ALLOW}={ONE_REPLICA} moves a stateless service without downtime")
    unread = (task.spec.container for _, task, owner in moved if rules.waits_for_image(task, to_service_view(owner)))
    if images := sorted({each.image for each in unread if each is not None}):
        risks.append("moved tasks lose the data of any volume that an unreadable image declares")
        safer.append(f"in place of {UNKNOWN_IMAGE}, run docker pull on the manager for {format_names(images, 3)}")
    if UNPINNED_IMAGE in step.allow:
        risks.append("a moved task runs whatever its new node has under the tag, since its image has no digest")
    effect = f" would move {api.count_of(gain, 'task')} there" + (f", but {' and '.join(risks)}" if risks else "")
    return command, f"{effect} ({', and '.join(safer)})" if safer else effect


def _join_words(words: Sequence[str]) -> str:
    """Return the words for a shell, without the quotes that enclose a command in a note."""
    return " ".join(re.sub(r"[^\w@%+=:,./-]", r"\\\g<0>", word) for word in words)
