"""The addresses at which a member of the Raft group reaches the others. Every transport uses them."""

from collections.abc import Callable, Iterable

from swarmlab import api
from swarmlab.control_plane.node.raft_snapshot import MemberList, RaftMember, changed_members
from swarmlab.control_plane.raft import LogEntry, RaftId


class AddressBook:
    """The other members with their addresses: from the log, committed or not, and from their own messages.

    The latest source counts. So a member can answer a leader that its log does not have yet (Raft thesis, section 4.1),
    and a member whose new address cannot be committed without that answer.

    Args:
        own: This member, which is never listed.
        recent_ticks: How long a member's own message outweighs what third members report about it.
        on_removed: Called with each member that is dropped.
    """

    def __init__(self, own: RaftId, recent_ticks: int, on_removed: Callable[[RaftId], None]) -> None:
        self._own = own
        self._recent_ticks = recent_ticks
        self._on_removed = on_removed
        self._members: dict[RaftId, RaftMember] = {}
        #: {member: tick of the last message that named its address}
        self._confirmed: dict[RaftId, int] = {}
        self._ticks = 0

    def get(self, raft_id: RaftId) -> RaftMember | None:
        return self._members.get(raft_id)

    def members(self) -> tuple[RaftMember, ...]:
        return tuple(self._members.values())

    def tick(self) -> None:
        self._ticks += 1

    def set_roster(self, roster: MemberList) -> None:
        """Use the members of a snapshot. One that is only missing stays: it may have joined after the snapshot."""
        self._update(member for member in roster.members if not self._is_recent(member.raft_id))
        for raft_id in [known for known in self._members if known in roster.removed]:
            self.remove(raft_id)

    def on_appended(self, entries: Iterable[LogEntry]) -> None:
        """Use the addresses in new entries of the log."""
        self._update(changed_members(entries))

    def remove(self, raft_id: RaftId) -> None:
        self._confirmed.pop(raft_id, None)
        if self._members.pop(raft_id, None) is not None:
            self._on_removed(raft_id)

    def confirm(self, raft_id: RaftId, node_id: api.NodeId, addr: str) -> None:
        """Use the address that a member has named with its message."""
        known = self._members.get(raft_id)
        if known is None or known.addr != addr:
            self._update((RaftMember(raft_id, node_id, addr),))
        self._confirmed[raft_id] = self._ticks

    def recent_addresses(self) -> tuple[tuple[RaftId, str], ...]:
        """Return the members that have named their address lately."""
        return tuple((raft_id, member.addr) for raft_id, member in self._members.items() if self._is_recent(raft_id))

    def on_reported(self, addresses: Iterable[tuple[RaftId, str]]) -> None:
        """Use the `recent_addresses` of another member. Two that have both moved find each other only like this."""
        for raft_id, addr in addresses:
            known = self._members.get(raft_id)
            if known is not None and not self._is_recent(raft_id):
                self._members[raft_id] = RaftMember(raft_id, known.node_id, addr)

    def _update(self, members: Iterable[RaftMember]) -> None:
        for member in members:
            if member.raft_id != self._own:
                self._members[member.raft_id] = member

    def _is_recent(self, raft_id: RaftId) -> bool:
        return raft_id in self._confirmed and self._ticks - self._confirmed[raft_id] < self._recent_ticks
