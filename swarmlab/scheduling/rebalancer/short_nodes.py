"""Finds *short* nodes, which stay far below their target load, and the *step* (change of settings) that refills them.

There are four steps, each for all services: let single replicas move, declare a directory as shared, accept unreadable
images, and accept images without a digest. The effect of a step is not estimated. The plan is made again with the step,
and without the guards that expire by themselves, such as cool-downs.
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

#: A node counts as underloaded ("short") if its load is at most this fraction of its target load.
MAX_LOAD_FRACTION = 0.75
#: Changes of settings are tried only in clusters with at most this many tasks, since each needs a whole plan.
MAX_TASKS = 500
#: A directory is suggested as shared only if it holds the data of at least this fraction of as many services as the
#: most used directory.
MIN_SERVICE_FRACTION = 0.75
#: Directories that are never suggested as shared. `_PARENTS` hold mount points of different storage, and `_SYSTEM`
#: directories are always local to their node.
_PARENTS = ("/", "/home", "/media", "/mnt", "/var", "/var/lib")
_SYSTEM: tuple[str, ...] = ("/boot", "/dev", "/etc", "/lib", "/proc", "/root", "/run", "/sys", "/tmp", "/usr")  # noqa: S108
_SYSTEM += ("/var/lib/docker", "/var/log", "/var/run")


class TrialResult(NamedTuple):
    """The moves of a what-if plan, and the cluster after these moves."""

    moves: Sequence[Move]
    view: SchedulerView


class ShortNodes(NamedTuple):
    """Underloaded nodes that a change of settings would refill, as indices in the node table, and a note about them."""

    places: tuple[int, ...] = ()
    note: api.RebalanceNote | None = None
    #: The `allow` and `shared` values that the note suggests.
    step: PlanScope = EVERYTHING
    #: Indices of the underloaded nodes to which no change of settings would bring a task.
    unhelped: tuple[int, ...] = ()


class _Remedy(NamedTuple):
    """A change of settings to try: extra values for `allow` and `shared`."""

    allow: tuple[str, ...] = ()
    shared: tuple[str, ...] = ()


class Shortfall(NamedTuple):
    """Roughly how many tasks an underloaded node lacks, and a text that compares its load with its target."""

    tasks: int = 0
    figures: str = "no task"


@cache
def _load_rebalance() -> Any:
    return load_installed(shipped=True).strategies[MOVER][0]


def find_shortfalls(view: SchedulerView, proposers: Sequence[MoveProposer]) -> dict[int, Shortfall]:
    """Return {node index: shortfall} for the empty and the underloaded nodes.

    Load is always measured as the built-in strategy `rebalance` measures it, whatever the proposer is.
    """
    source = proposers[0].source
    return view.table.base.facts.get("shortfalls", partial(_find_shortfalls, view, source), view, source)


def _find_shortfalls(view: SchedulerView, source: object) -> dict[int, Shortfall]:
    nodes, rebalance = view.nodes, _load_rebalance()
    underloaded = rebalance.find_underloaded(
        source if isinstance(source, rebalance) else rebalance(), view, MAX_LOAD_FRACTION
    )
    empty = np.flatnonzero(nodes.ready & (nodes.guests == 0) & (nodes.guests > 1).any()).tolist()
    return {at: Shortfall(*underloaded.get(at, ())) for at in sorted({*empty, *underloaded})}


def format_state(nodes: NodeTable, places: Sequence[int], shortfalls: Mapping[int, Shortfall]) -> str:
    """Return a text such as "n1, n2 stay empty" or "n1 stays underloaded with ..." for the nodes at these indices."""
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
    """Return the underloaded nodes that a wider `allow` or `shared` setting would refill, with a note that says how.

    Args:
        view: The cluster after the moves of the last plan.
        context: The context of the last plan.
        proposers: The proposers of the last plan.
        plan: Makes a what-if plan for a context.
        form: Which command the note suggests: "flags" of a simulation, `rebalance set` ("set") or "apply".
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
    # Suggest the best single change. If that is not enough, add the smallest combination with the full gain.
    stays_short = (try_step(first).view.nodes.guests < MAX_LOAD_FRACTION * best + 0.5)[places].any()
    chosen = [first] if gains[first] > 0 else []
    if (stays_short and gains[steps[-1]] > gains[first]) or not chosen:
        chosen.append(next(step for step in steps if gains[step] >= gains[steps[-1]]))
    texts = (_describe(step, gains[step], try_step(step).moves, context, form) for step in chosen)
    note = api.RebalanceNote.of("short-node", format_state(unaided.nodes, places, left), *join_parts(texts))
    return ShortNodes(tuple(places), note, PlanScope(allow=chosen[-1].allow, shared=chosen[-1].shared), unhelped)


def _list_steps(context: VettingContext) -> list[_Remedy]:
    """Return the changes of settings that might free a task: single ones first, then combinations by size."""
    view, rules = context.snapshot, SlotRules(context)
    has_single, has_unknown, has_unpinned, folders = False, False, False, Counter[str]()
    for service in (to_service_view(each) for each in view.services() if each.spec.replicated is not None):
        if task := next(filter(is_live, view.tasks_of(service.id)), None):
            has_single |= service.replicas < 2 and not rules.allows(service, ONE_REPLICA)
            has_unknown |= rules.waits_for_image(task, service)
            has_unpinned |= rules.waits_for_digest(service)
            shared = (*rules.shared, *split_list(service.labels.get(rules.SHARED, "")))
            sources = [source for _, source, _ in find_local_volumes(task) if not is_below(source, shared)]
            # Sharing a directory makes a service movable only if all of the service's data is below it.
            folders.update(set.intersection(*map(_list_folders, sources)) if sources else ())
    steps = [_Remedy(allow=(ONE_REPLICA,))] if has_single else []
    # Prefer a deep directory: a parent that covers a few more services may hold node-local data, too.
    least = max(2, MIN_SERVICE_FRACTION * max(folders.values(), default=0))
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
    """Return a mount's source path and its parent directories, except those that cannot be shared storage."""
    if not source.startswith("/") or "," in source or is_below(source, _SYSTEM):
        return set()
    path = PurePosixPath("/", normpath(source).lstrip("/"))
    return set(map(str, (path, *path.parents))) - set(_PARENTS)


def _describe(step: _Remedy, gain: int, moves: Sequence[Move], context: VettingContext, form: str) -> NoteParts:
    """Return note parts for a change of settings: its command, the number of tasks that would move, and its risks."""
    wider = PlanScope(allow=step.allow, shared=step.shared).widen(context).state.settings
    values = {"allow": wider.allow, "shared": wider.shared}
    # A manual plan may have had its own `--allow` or `--shared` flags, which the command must repeat.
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
    """Return the words as a shell command, escaped with backslashes since a note puts quotes around the command."""
    return " ".join(re.sub(r"[^\w@%+=:,./-]", r"\\\g<0>", word) for word in words)
