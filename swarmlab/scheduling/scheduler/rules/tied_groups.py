"""Orders the groups of a batch so that affinity and anti-affinity between them can be met, under any strategy.

A *follower* is a group with an affinity term that is hard or takes precedence. Its *partners* are the groups that the
term refers to. Partners are placed first, and enough of their tasks go to nodes where the followers fit, too. The
followers are placed right after them, so that no other group takes that capacity. *Rivals* are groups with
anti-affinity to each other.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import ClusterView, Group, Ints, ResolvedTerm, level
from swarmlab.scheduling.scheduler.columns.node_table import BranchNodeTable
from swarmlab.scheduling.scheduler.rules import affinity, filters


class FollowingGroup(NamedTuple):
    """A group that must be placed near another group of the batch, with the affinity term that says so."""

    group: Group
    term: ResolvedTerm


def find_followers(groups: Sequence[Group], view: ClusterView) -> dict[str, list[FollowingGroup]]:
    """Return {group id: the groups with affinity to it}, including indirect ones through same-node terms.

    A soft term counts only if it takes precedence, and both groups have the same priority.
    """
    members: dict[api.ServiceId, list[Group]] = {}
    for group in groups:
        members.setdefault(group.service, []).append(group)
    found: dict[str, list[FollowingGroup]] = {}
    for group in groups:
        for each in view.binding_terms(group):
            if (
                each.owner == group.service
                and (each.term.hard or each.term.decides)
                and not (each.term.avoid or each.choices)
            ):
                for partner in (one for aim in each.aims if aim != group.service for one in members.get(aim, ())):
                    if each.term.hard or partner.priority == group.priority:
                        found.setdefault(partner.id, []).append(FollowingGroup(group, each))
    return {partner: _with_chains(partner, found) for partner in found}


def _with_chains(partner: str, followers: Mapping[str, Sequence[FollowingGroup]]) -> list[FollowingGroup]:
    chain = list(followers[partner])
    seen = {partner, *(each.group.id for each in chain)}
    for group, resolved in chain:
        for each in followers.get(group.id, ()):
            if each.group.id not in seen and resolved.term.domain == each.term.term.domain == "node.id":
                seen.add(each.group.id)
                chain.append(each)  # The outer loop visits the appended entry, too.
    return chain


def inherit_priorities(groups: Sequence[Group], view: ClusterView) -> dict[str, int]:
    """Return {group id: inherited priority} for the groups that a group of higher priority needs for its affinity.

    The inherited priority affects only the order of placement.
    """
    own = {group.id: group.priority for group in groups}
    if len(set(own.values())) < 2:
        return {}
    partners: dict[str, list[str]] = {}
    for partner, followers in find_followers(groups, view).items():
        for group, _ in followers:
            if view.capacity(group).sum() < group.count:
                partners.setdefault(group.id, []).append(partner)
    inherited, stack = dict[str, int](), list(partners)
    while stack:
        follower = stack.pop()
        priority = inherited.get(follower, own[follower])
        for partner in partners.get(follower, ()):
            if inherited.get(partner, own[partner]) < priority:
                inherited[partner] = priority
                stack.append(partner)
    return inherited


def sort_tied(groups: Sequence[Group], followers: Mapping[str, Sequence[FollowingGroup]]) -> list[Group]:
    """Sort the groups so that each comes right after the last group that it has affinity to. Cycles come last."""
    awaited: dict[str, set[str]] = {group.id: set() for group in groups}
    for partner, own in followers.items():
        for each in own:
            awaited[each.group.id].add(partner)
    ordered: dict[str, Group] = {}
    stack = [group for group in reversed(groups) if not awaited[group.id]]
    while stack:
        group = stack.pop()
        ordered[group.id] = group
        for each in reversed(followers.get(group.id, ())):
            if awaited[each.group.id] == {group.id}:
                stack.append(each.group)
            awaited[each.group.id].discard(group.id)
    return [*ordered.values(), *(group for group in groups if group.id not in ordered)]


def sort_rivals(
    groups: Sequence[Group], followers: Mapping[str, Sequence[FollowingGroup]], view: ClusterView
) -> Sequence[Group]:
    """Reorder groups with anti-affinity (`apart`) so that the one that needs fewer nodes is placed first.

    Otherwise the larger group could occupy every node, and leave none for the smaller group.
    """
    following = {each.group.id for own in followers.values() for each in own}
    free = {group.service: group for group in groups if group.id not in following}
    count_nodes = partial(_count_nodes, view=view)
    ordered: dict[str, Group] = {}
    for group in groups:
        terms = (each for each in view.binding_terms(group) if each.term.owner and each.term.avoid)
        others = (one for each in terms for one in (each.aims if each.owner == group.service else (each.owner,)))
        rivals = (free[one] for one in others if one in free and free[one].priority == group.priority)
        for rival in sorted((one for one in rivals if one.id not in ordered and one is not group), key=count_nodes):
            if count_nodes(rival) < count_nodes(group):
                ordered[rival.id] = rival
        ordered[group.id] = group
    return [*ordered.values()]


def _count_nodes(group: Group, view: ClusterView) -> tuple[int, int]:
    """Return (most nodes that the group's tasks can occupy, number of feasible nodes)."""
    usable = int(np.count_nonzero(view.node_capacity(group)))
    return min(group.count, usable), usable


def _list_smaller_avoided(group: Group, free: Sequence[Group], view: ClusterView) -> list[Group]:
    """Return the `free` groups that the group has hard anti-affinity to, with fewer nodes and no lower priority."""
    avoided = {aim for each in view.binding_terms(group) if each.term.hard and each.term.avoid for aim in each.aims}
    rivals = (each for each in free if each.service in avoided and each.priority >= group.priority)
    return [each for each in rivals if _count_nodes(each, view) < _count_nodes(group, view)]


def find_smaller_rivals(
    fixed: Sequence[Group], free: Sequence[Group], view: ClusterView, *, has_gangs: bool
) -> tuple[set[str], set[str]]:
    """Return the ids of the `free` groups to place early, and of the `fixed` groups that must wait for them.

    `fixed` groups are preassigned, as global services are. If one came first, its anti-affinity could leave no node for
    a smaller `free` group.
    """
    smaller, larger = set[str](), set[str]()
    for group in fixed:
        ordered = sort_rivals([group, *free], {}, view)
        if before := [*ordered[: ordered.index(group)], *_list_smaller_avoided(group, free, view)]:
            # Groups that normally precede the smaller rival, or are placed together with it, move forward, too.
            is_tied = has_gangs or find_followers(free, view)
            before = [*before, *(each for each in free if is_tied or each.priority > group.priority)]
            smaller, larger = smaller.union(each.id for each in before), larger | {group.id}
    return smaller, larger


def leave_room(
    room: Ints, partner: Group, followers: Sequence[FollowingGroup], view: ClusterView, table: BranchNodeTable
) -> Ints:
    """Reduce the partner's capacity `room`, so that the groups with affinity to it still fit beside its tasks.

    Each partner task needs capacity for its share of the followers: with 2 partner tasks and 6 followers, 3 each. Nodes
    without that capacity can still take the partner tasks that the followers do not need.
    """
    shared, joint, needed, places = room, partner.reservation, 1, room.nonzero()[0]
    beside = table.with_tasks(partner, places, np.ones(len(places), np.int64))
    for group, resolved in followers:
        fits, share = view.node_capacity(group), -(-group.count // partner.count)
        for other in view.binding_terms(group):
            is_binding = other.term.hard and not other.choices and (other.term.avoid or other.owner == group.service)
            if is_binding and other != resolved and (mask := affinity.placement_mask(other, group, table)).any():
                fits = fits * mask
        if resolved.term.domain == "node.id":
            fits = np.minimum(fits, filters.resource_capacity(group, beside))
        domains = affinity.tasks_per_domain((), resolved.term, table)[1]
        fits = np.bincount(domains, fits).astype(np.int64)[domains]
        shared = np.where(fits < group.count, np.minimum(shared, fits // share), shared)
        needed = max(needed, -(-group.count // int(fits[shared > 0].min(initial=group.count))))
        if resolved.term.domain == "node.id":
            cpu, memory = share * group.reservation.nano_cpus, share * group.reservation.memory_bytes
            joint = replace(joint, nano_cpus=joint.nano_cpus + cpu, memory_bytes=joint.memory_bytes + memory)
    shared = np.minimum(shared, filters.resource_capacity(replace(partner, reservation=joint), table))
    own = table.tasks_of(partner.service)
    return shared + level(own, room * (shared == 0), partner.count - needed, table.tasks - own)
