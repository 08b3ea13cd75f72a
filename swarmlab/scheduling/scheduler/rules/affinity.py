"""Evaluates affinity terms: hard terms become refusals and capacity limits, and soft (weighted) terms become scores.

Changed labels, changed terms and lost neighbors may violate a term later: `find_violations` lists such tasks.

A *domain* is the set of nodes with the same value of the term's domain label. Nodes without the label are one domain,
too. The *owner* of a term is the service that has it, and its *aims* are the services that it refers to. A term "A else
B" has the *choices* A and B. `room` is the number of further tasks that each node can take.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

import numpy as np

from swarmlab import api
from swarmlab.plugin import (
    OWN,
    Counts,
    Flags,
    Floats,
    Group,
    Ints,
    Refusals,
    ResolvedTerm,
    Scores,
    Term,
    format_term,
    level,
    read_only,
)
from swarmlab.plugin.decisions import ScoreKind, TermScores
from swarmlab.scheduling.facts.constraint import drop_invalid
from swarmlab.scheduling.scheduler.columns.demand import is_active, occupies_node
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.rules import filters
from swarmlab.scheduling.scheduler.rules.affinity_index import AffinityIndex
from swarmlab.scheduling.scheduler.rules.filters import ALLOWED, WANTED

#: Number of further tasks that a domain without a limit allows.
UNLIMITED = np.iinfo(np.int64).max


def hard_refusals(group: Group, terms: Sequence[ResolvedTerm], table: BranchNodeTable) -> list[Refusals]:
    """Return one refusal for each hard affinity term that excludes at least one node for the group."""
    found = []
    for resolved in terms:
        if not resolved.term.hard:
            continue
        refusal = _ranked_refusal(resolved, group, table) if resolved.choices else _refusal(resolved, group, table)
        if refusal is not None and refusal.mask.any():
            found.append(refusal)
    return found


def weighted_scores(group: Group, terms: Sequence[ResolvedTerm], table: BranchNodeTable) -> list[TermScores]:
    """Return a score part for each term that prefers some nodes, named after the term.

    Hard terms with several choices get a score, too, so that a decision shows which choice a node satisfied. So do the
    terms of other services that must or should be near the group.
    """
    found = []
    values: Floats | Flags
    for resolved in terms:
        term = resolved.term
        if resolved.choices:
            values = 1.0 - _rank(resolved, group, table) / len(resolved.choices)
        elif resolved.owner != group.service:
            if term.hard and term.avoid:
                continue
            values = _share([resolved.owner], term, table)
            if term.avoid:
                values = placement_mask(resolved, group, table) if term.most else 1.0 - values
        elif term.hard:
            continue
        elif not term.is_about_tasks or term.most:
            values = placement_mask(resolved, group, table)
        else:
            values = _share(resolved.aims, term, table)
            values = 1.0 - values if term.avoid else values
        if term.decides and not (term.avoid or resolved.choices):
            values = values > 0  # One partner task is enough, so the strategy chooses among all nodes that have one.
        by = f"{resolved.plugin}: {format_term(term)}"
        if resolved.owner != group.service:
            by += f" (of {resolved.owner})"
        kind: ScoreKind = "tasks" if term.is_about_tasks and not resolved.choices else "nodes"
        kind = "choices" if resolved.choices and term.hard else kind
        scores = Scores(read_only(values.astype(np.float64, copy=False)), term.weight, by, kind, term.decides)
        found.append(TermScores(scores, resolved))
    return found


def limit_capacity(
    room: Ints, group: Group, terms: Sequence[ResolvedTerm], table: BranchNodeTable, *, preassigned: bool = False
) -> Ints:
    """Return the capacity `room`, reduced so that no hard term is violated, however a strategy fills the nodes.

    If a domain allows fewer tasks than the group has, that allowance is split among its nodes, beginning with the nodes
    that have the fewest tasks of the service. The split is needed because the capacity of one node cannot depend on
    what other nodes get.

    `preassigned`: the tasks already have their nodes, so the fallback choices of a term keep their capacity.
    """
    if not any(resolved.term.hard for resolved in terms):
        return room
    limits = [
        _count_domain_allowance(resolved, group, table)
        for resolved in terms
        if resolved.term.hard and resolved.term.avoid and resolved.term.is_about_tasks and not resolved.choices
    ]
    # Apply narrow domains first, so that wider domains distribute only the capacity that remains.
    for spare, codes in sorted(limits, key=lambda limit: -len(limit[0])):
        if (spare < group.count).any():
            room = cap_per_domain(room, spare, codes, group, table)
    for resolved in terms:
        if not resolved.term.hard or resolved.owner != group.service:
            continue
        if resolved.choices and not preassigned:
            room = _by_rank(room, resolved, group, table)
        elif not resolved.choices and not resolved.term.avoid and group.service in resolved.aims and group.count > 1:
            room = _in_one_domain(room, resolved, table)
    return room


def excluded_nodes(terms: Sequence[ResolvedTerm], table: BranchNodeTable) -> list[Flags]:
    """Return for each hard node affinity term a mask of the nodes that violate it, whatever tasks they run."""
    return [
        ~node_term_mask(resolved.term, table)
        for resolved in terms
        if resolved.term.hard and not resolved.choices and not resolved.term.is_about_tasks
    ]


def find_broken_node(counts: Ints, group: Group, terms: Sequence[ResolvedTerm], table: BranchNodeTable) -> int | None:
    """Return a node where `counts` more tasks of the group break a hard term about tasks; None if all terms hold.

    All tasks are checked together. So a placement may pass although it exceeds the per-node split that `limit_capacity`
    makes.
    """
    for resolved in terms:
        if not resolved.term.hard:
            continue
        if resolved.choices:
            left = counts
            for choice in resolved.choices:
                left = _unmet(left, choice, group, table)
        elif resolved.term.is_about_tasks and (resolved.term.avoid or resolved.owner == group.service):
            left = _unmet(counts, resolved, group, table)
        else:
            continue
        if left.any():
            return int(np.argmax(left > 0))
    return None


def _unmet(counts: Ints, resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> Ints:
    """Return how many of the `counts` tasks on each node violate the term, ignoring its fallback choices."""
    term = resolved.term
    if not term.is_about_tasks:
        return np.where(node_term_mask(term, table), 0, counts)
    if term.avoid:
        spare, codes = _count_domain_allowance(resolved, group, table)
        # The nodes of a domain use up the domain's allowance in index order.
        order = np.argsort(codes, kind="stable")
        ordered = counts[order]
        before = np.cumsum(ordered) - ordered
        begin = before[np.searchsorted(codes[order], codes[order])]
        left = np.zeros_like(counts)
        left[order] = ordered - np.clip(spare[codes[order]] - (before - begin), 0, ordered)
        return left
    there, codes = tasks_per_domain(resolved.aims, term, table)
    if not there.any() and group.service in resolved.aims:
        there[np.argmax(np.bincount(codes, counts, len(there)))] = 1
    return np.where(there[codes] > 0, 0, counts)


def placement_mask(resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> Flags:
    """Return for each node whether one more task of the group would satisfy the term, ignoring its fallback choices."""
    term = resolved.term
    if not term.is_about_tasks:
        return node_term_mask(term, table)
    if term.avoid:
        spare, codes = _count_domain_allowance(resolved, group, table)
        return spare[codes] > 0
    there, codes = tasks_per_domain(resolved.aims, term, table)
    if not there.any() and group.service in resolved.aims:
        # The tasks have affinity to each other and none is placed yet, so the first may go anywhere.
        return np.ones(len(table), np.bool_)
    return there[codes] > 0


def node_term_mask(term: Term, table: BranchNodeTable) -> Flags:
    """Return for each node whether the expression of a term about nodes holds."""
    return ~filters.constraint_violations((term.node,) if term.node else (), table)


def keep_mask(resolved: ResolvedTerm, table: BranchNodeTable) -> Flags:
    """Return for each node whether the owner's tasks already there satisfy the term, ignoring its fallback choices."""
    term = resolved.term
    if not term.is_about_tasks:
        return node_term_mask(term, table)
    there, codes = tasks_per_domain(resolved.aims, term, table)
    if term.avoid:
        return there[codes] <= resolved.allowed
    own = tasks_per_domain((resolved.owner,), term, table)[0] if resolved.owner in resolved.aims else 0
    others = there - own
    if resolved.owner in resolved.aims and not others.any():
        # The tasks must share one domain. Only those in the domain with the most tasks count as satisfied.
        kept: Flags = codes == np.argmax(own)
    else:
        kept = others[codes] > 0
    return kept


def keep_mask_any(resolved: ResolvedTerm, table: BranchNodeTable) -> Flags:
    """Return for each node whether the tasks of the term's owner that are already there satisfy any choice of it."""
    found: Flags = np.logical_or.reduce([keep_mask(choice, table) for choice in resolved.choices or (resolved,)])
    return found


def ranks(group: Group, terms: Sequence[ResolvedTerm], table: BranchNodeTable) -> Ints:
    """Return for each node which choice of a hard term "A else B" the group's tasks satisfy there: 0 for A, 1 for B.

    The ranks of several terms are summed. A node without tasks of the service is ranked for one new task.
    """
    total = np.zeros(len(table), np.int64)
    here = table.tasks_of(group.service) > 0
    for resolved in terms:
        if resolved.term.hard and resolved.choices and resolved.owner == group.service:
            total += np.where(here, find_kept_choices(resolved, table), _rank(resolved, group, table))
    return read_only(total)


def find_kept_choices(resolved: ResolvedTerm, table: BranchNodeTable) -> Ints:
    """Return for each node the index of the first choice that the owner's tasks satisfy; `len(choices)` if none."""
    kept = np.full(len(table), len(resolved.choices), np.int64)
    for number, choice in reversed(list(enumerate(resolved.choices))):
        kept[keep_mask(choice, table)] = number
    return kept


def tasks_per_domain(
    services: Sequence[api.ServiceId], term: Term, table: BranchNodeTable
) -> tuple[Ints, Ints | Counts]:
    """Return the number of active tasks of the services in each domain of the term, and the domain of each node."""
    codes: Ints | Counts = np.arange(len(table))
    size = len(table)
    if term.domain != "node.id":
        codes, texts = table.domain(term.domain)
        size = len(texts)
    total = np.zeros(size, np.int64)
    for service in services:
        total += np.bincount(codes, table.tasks_of(service), size).astype(np.int64)
    return total, codes


def _count_domain_allowance(resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> tuple[Ints, Ints | Counts]:
    """Return how many more tasks of the group each domain allows under an `avoid` term, and the domain of each node."""
    there, codes = tasks_per_domain(resolved.aims, resolved.term, table)
    spare = np.full(len(there), UNLIMITED)
    left = np.maximum(resolved.allowed - there, 0)
    if resolved.owner != group.service:
        # A term of another service applies only where that service has tasks.
        beside = tasks_per_domain((resolved.owner,), resolved.term, table)[0] > 0
        spare[beside] = left[beside]
    elif group.service in resolved.aims:
        spare = left
    else:
        spare[there > resolved.allowed] = 0
    return spare, codes


def _refusal(resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> Refusals | None:
    term = resolved.term
    if resolved.owner != group.service and not term.avoid:
        return None
    mask = ~placement_mask(resolved, group, table)
    if not mask.any():
        return None
    if not term.is_about_tasks:
        return Refusals(read_only(mask), f"{term.node} does not hold", plugin=resolved.plugin, kind="node")
    services, most = resolved.aims, resolved.allowed if term.avoid else 1
    if resolved.owner != group.service and not term.most:
        services, most = (resolved.owner,), 0
    there, codes = tasks_per_domain(services, term, table)
    need = np.broadcast_to(np.int64(most), codes.shape)
    unit = ALLOWED if term.avoid else WANTED
    reason = _reason(resolved, group, table)
    return Refusals(
        read_only(mask),
        reason,
        need,
        read_only(there[codes]),
        unit,
        resolved.plugin,
        "apart" if term.avoid else "partner",
    )


def _ranked_refusal(resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> Refusals:
    refused = _rank(resolved, group, table) == len(resolved.choices)
    return Refusals(
        read_only(refused), f"none of the choices holds: {format_term(resolved.term)}", plugin=resolved.plugin
    )


def _reason(resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> str:
    term = resolved.term
    meant = term.service or f"services with {term.label[0]}={term.label[1]}"
    by = "" if term.domain == "node.id" else f" by {term.domain}"
    if not term.avoid:
        return f"must be where {meant} is{by}" if term.service else f"must be where {meant} are{by}"
    if resolved.owner != group.service:
        owner = table.base.view.service(resolved.owner)
        named = owner.spec.annotations.name if owner is not None else resolved.owner
        return f"{named} is there and allows {_at_most(term)}{by}" if term.most else f"must be apart from {named}{by}"
    if term.most:
        return f"at most {_at_most(term)} in one place{by}"
    if group.service in resolved.aims and not term.label[0]:
        return f"a task of the service is there already{by}"
    return f"must be apart from {meant}{by}"


def _at_most(term: Term) -> str:
    whose = "the service" if term.service == OWN else term.service or f"services with {term.label[0]}={term.label[1]}"
    return f"{term.most} task{'' if term.most == 1 else 's'} of {whose}"


def _rank(resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> Ints:
    """Return for each node the index of the first choice that a new task would satisfy; `len(choices)` if none."""
    rank = np.full(len(table), len(resolved.choices), np.int64)
    for number, choice in reversed(list(enumerate(resolved.choices))):
        rank[placement_mask(choice, group, table)] = number
    return rank


def cap_per_domain(
    room: Ints, spare: Ints, codes: Ints | Counts, group: Group, table: BranchNodeTable, *, packs: bool = False
) -> Ints:
    """Return the capacity `room`, reduced so that the nodes of each domain together take at most its allowance.

    The allowance of a domain that could take the whole group is not split among its nodes.

    `spare`: further tasks that each domain allows, >= 0. `codes`: domain of each node. `packs`: give the allowance to
    the nodes with the most tasks, not to those with the fewest.
    """
    room = np.minimum(room, spare[codes])
    if len(spare) == len(room):
        # Fast path if each node is its own domain. Equal lengths do not prove that, since a domain may be empty.
        counted = np.bincount(codes, minlength=len(spare))
        if int(counted.max(initial=0)) <= 1:
            return room
    whole = np.bincount(codes, room, len(spare)).astype(np.int64)
    tight = (spare < group.count) & (whole > spare)
    at = np.flatnonzero(tight[codes] & (room > 0))
    if not len(at):
        return room
    own = table.tasks_of(group.service).astype(np.int64)
    # One entry for each task that a node could take. `step` is the number of earlier entries of the same node.
    node = np.repeat(at, room[at])
    step = np.arange(len(node)) - np.repeat(np.cumsum(room[at]) - room[at], room[at])
    keys = (-room[node], -table.guests[node]) if packs else (table.tasks[node] - own[node], own[node] + step)
    order = np.lexsort((node, *keys, codes[node]))
    domain = codes[node[order]]
    first = np.searchsorted(domain, domain)
    taken = node[order][np.arange(len(order)) - first < spare[domain]]
    capped = room.copy()
    capped[at] = 0
    capped += np.bincount(taken, minlength=len(room)).astype(np.int64)
    return capped


def _by_rank(room: Ints, resolved: ResolvedTerm, group: Group, table: BranchNodeTable) -> Ints:
    """Limit the capacity `room` to the nodes of a term's best choice, and use later choices only for the overflow."""
    rank = _rank(resolved, group, table)
    result = np.zeros_like(room)
    left = group.count
    for number, choice in enumerate(resolved.choices):
        tier = np.where(rank == number, room, 0)
        if choice.term.avoid and choice.term.is_about_tasks:
            spare, codes = _count_domain_allowance(choice, group, table)
            tier = cap_per_domain(tier, spare, codes, group, table)
        elif choice.term.is_about_tasks and group.service in choice.aims and group.count > 1:
            tier = _in_one_domain(tier, choice, table)
        if left < group.count and int(tier.sum()) > left:
            own = table.tasks_of(group.service).astype(np.int64)
            tier = level(own, tier, left, table.tasks - own)
        result += tier
        left -= int(tier.sum())
        if left <= 0:
            break
    return result


def _in_one_domain(room: Ints, resolved: ResolvedTerm, table: BranchNodeTable) -> Ints:
    """Return `room`, zeroed outside the domain with the most free capacity, for tasks that must share one domain.

    Once one of those tasks is placed, `room` is returned unchanged.
    """
    there, codes = tasks_per_domain(resolved.aims, resolved.term, table)
    if there.any() or not room.any():
        return room
    return np.where(codes == np.argmax(np.bincount(codes, room, len(there))), room, 0)


def _share(services: Sequence[api.ServiceId], term: Term, table: BranchNodeTable) -> Floats:
    """Return the tasks of the services in the domain of each node, as a share of the largest number in any domain."""
    there, codes = tasks_per_domain(services, term, table)
    values: Floats = (there / there.max(initial=1))[codes]
    return values


#: Returns the node of a stored task on the branch that is examined.
_NodeOf = Callable[[api.Task], api.NodeId]


def compute_broken_share(index: AffinityIndex, table: BranchNodeTable) -> float | None:
    """Return the weighted fraction of (task, soft term of its service) pairs that are violated; None without pairs."""
    broken = whole = 0.0
    for service in sorted(index.services_with_terms):
        for resolved in index.own_terms(service):
            if not resolved.term.hard:
                tasks = table.tasks_of(service)
                whole += resolved.term.weight * int(tasks.sum())
                broken += resolved.term.weight * int(tasks[~keep_mask_any(resolved, table)].sum())
    return broken / whole if whole else None


def find_violations(
    services: Iterable[api.ServiceId], index: AffinityIndex, table: BranchNodeTable, node_of: _NodeOf
) -> tuple[api.Violation, ...]:
    """Return the violations of these services, ordered by service, then by constraint or term, then by task.

    If a domain has too many tasks of one service, the newest ones are listed.
    """
    return tuple(
        found
        for service_id in sorted(services)
        if (service := table.base.view.service(service_id)) is not None
        for found in _find_service_violations(service, index.own_terms(service.id), table, node_of)
    )


def _find_service_violations(
    service: api.Service, own_terms: Sequence[ResolvedTerm], table: BranchNodeTable, node_of: _NodeOf
) -> Iterator[api.Violation]:
    view = table.base.view
    here = table.tasks_of(service.id) > 0
    placement = service.spec.task.placement
    violated = [
        (text, mask)
        for text in (placement.constraints if placement is not None else ())
        if (here & (mask := filters.constraint_violations(drop_invalid((text,)), table))).any()
    ]
    terms = [
        resolved for resolved in own_terms if resolved.term.hard and (here & ~keep_mask_any(resolved, table)).any()
    ]
    if not violated and not terms:
        return
    tasks = [
        task
        for task in view.tasks_of(service.id)
        if occupies_node(task) and is_active(task) and task.id not in table.base.replaced
    ]
    placed = [(task, at) for task in tasks if (at := table.index(node_of(task))) is not None]
    for text, mask in violated:
        for task, at in placed:
            if mask[at]:
                yield to_violation(service, task, view.node(node_of(task)), text, f"{text} does not hold", "constraint")
    for resolved in terms:
        for task, reason in _find_broken(resolved, placed, table):
            yield to_violation(service, task, view.node(node_of(task)), format_term(resolved.term), reason, "affinity")


def to_violation(
    service: api.Service, task: api.Task, node: api.Node | None, term: str, reason: str, kind: str
) -> api.Violation:
    """Return the violation of a term by a task on this node."""
    assert node is not None, "every place of the table is a node of the view"
    return api.Violation(
        service_id=service.id,
        service_name=service.spec.annotations.name,
        task_id=task.id,
        slot=task.slot,
        node_id=node.id,
        hostname=api.node_name(node),
        term=term,
        reason=reason,
        kind=kind,
    )


def _find_broken(
    resolved: ResolvedTerm, tasks: list[tuple[api.Task, int]], table: BranchNodeTable
) -> list[tuple[api.Task, str]]:
    """Return (task, reason) for the tasks that violate a term of their service. `tasks`: (task, node index) pairs."""
    kept: Flags = keep_mask_any(resolved, table)
    found = [(task, place) for task, place in tasks if not kept[place]]
    if resolved.choices:
        return [(task, "none of the choices holds") for task, _ in found]
    if not resolved.term.is_about_tasks:
        return [(task, f"{resolved.term.node} does not hold") for task, _ in found]
    there, codes = tasks_per_domain(resolved.aims, resolved.term, table)
    if not resolved.term.avoid:
        return [(task, "no such task there") for task, _ in found]
    most = resolved.allowed
    with_itself = int(resolved.owner in resolved.aims and not resolved.term.most)
    text = "{} tasks there, at most {}" if not with_itself else "{} tasks there, its own among them, at most {}"
    reasons = [(task, place, text.format(int(there[codes[place]]), most)) for task, place in found]
    if resolved.aims != (resolved.owner,):
        return [(task, reason) for task, _, reason in reasons]
    newest = sorted(reasons, key=lambda entry: (-(entry[0].meta.created_at or 0), -entry[0].slot, entry[0].id))
    left = np.maximum(there - most, 0)
    surplus = []
    for task, place, reason in newest:
        if left[codes[place]] > 0:
            left[codes[place]] -= 1
            surplus.append((task, reason))
    return sorted(surplus, key=lambda entry: entry[0].id)
