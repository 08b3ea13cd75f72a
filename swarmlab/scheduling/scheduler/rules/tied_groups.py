"""Places the groups of a batch as one if a hard or deciding term keeps them together, under any strategy.

The *follower* has the term, and its *partners* are the groups that the term is about. Partners come first, and enough
of them go where their followers fit. These come right after them, so that no other group takes that room.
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
    """A group of the batch, and its term about a partner."""

    group: Group
    term: ResolvedTerm


def find_followers(groups: Sequence[Group], view: ClusterView) -> dict[str, list[FollowingGroup]]:
    """Return {id of a partner: its followers, and theirs on the same node}. Soft terms tie only equal priorities."""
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
                chain.append(each)  # The loop goes on with it.
    return chain


def inherit_priorities(groups: Sequence[Group], view: ClusterView) -> dict[str, int]:
    """Return {id of a partner: the higher priority of a follower that needs it}. It only affects the order."""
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
    """Return the groups with each follower right after its last partner. Those that follow in a circle come last."""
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
    """Of two groups that `apart` keeps apart, put the one first that takes fewer nodes. It would else find none."""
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
    """Return how many nodes the group takes at most, and how many it can use."""
    usable = int(np.count_nonzero(view.node_capacity(group)))
    return min(group.count, usable), usable


def _list_smaller_avoided(group: Group, free: Sequence[Group], view: ClusterView) -> list[Group]:
    """Return the groups that a hard term of the group avoids, and that take fewer nodes."""
    avoided = {aim for each in view.binding_terms(group) if each.term.hard and each.term.avoid for aim in each.aims}
    rivals = (each for each in free if each.service in avoided and each.priority >= group.priority)
    return [each for each in rivals if _count_nodes(each, view) < _count_nodes(group, view)]


def find_smaller_rivals(
    fixed: Sequence[Group], free: Sequence[Group], view: ClusterView, *, has_gangs: bool
) -> tuple[set[str], set[str]]:
    """Return the ids of the `free` groups that go before a rival with `fixed` nodes, and those of these rivals."""
    smaller, larger = set[str](), set[str]()
    for group in fixed:
        ordered = sort_rivals([group, *free], {}, view)
        if before := [*ordered[: ordered.index(group)], *_list_smaller_avoided(group, free, view)]:
            # Those that go before a smaller rival, or with it, keep their turn.
            is_tied = has_gangs or find_followers(free, view)
            before = [*before, *(each for each in free if is_tied or each.priority > group.priority)]
            smaller, larger = smaller.union(each.id for each in before), larger | {group.id}
    return smaller, larger


def leave_room(
    room: Ints, partner: Group, followers: Sequence[FollowingGroup], view: ClusterView, table: BranchNodeTable
) -> Ints:
    """Return the partner's `room` if each task brings its share of the followers.

    Nodes without such room keep some, for those of its tasks that the followers can do without.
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
