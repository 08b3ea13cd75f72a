"""The addresses at which a member of the Raft group reaches the others. Every transport uses them."""

from collections.abc import Callable

from swarmlab.node.raft_snapshot import MemberList, RaftMember
from swarmlab.raft import RaftId


class AddressBook:
    """The other members with their addresses.

    Args:
        own: This member, which is never listed.
        on_removed: Called with each member that is dropped.
    """

    def __init__(self, own: RaftId, on_removed: Callable[[RaftId], None]) -> None:
        self._own = own
        self._on_removed = on_removed
        self._members: dict[RaftId, RaftMember] = {}

    def get(self, raft_id: RaftId) -> RaftMember | None:
        return self._members.get(raft_id)

    def set_roster(self, roster: MemberList) -> None:
        """Use the members of the applied log.

        One that is only missing stays: the list may be that of a snapshot from before the leader joined.
        """
        self._members.update((member.raft_id, member) for member in roster.members if member.raft_id != self._own)
        for raft_id in [known for known in self._members if known in roster.removed]:
            del self._members[raft_id]
            self._on_removed(raft_id)
