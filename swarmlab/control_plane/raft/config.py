"""Settings of one Raft member."""

from swarmlab.api.errors import InvalidSpec
from swarmlab.api.value import Value
from swarmlab.control_plane.raft.messages import RaftId


class MemberConfig(Value, frozen=True, kw_only=True):
    """Settings of one member. The driver chooses the length of a tick; SwarmKit uses one second.

    Raises:
        InvalidSpec: A number is out of its range.
    """

    raft_id: RaftId
    #: A follower without a message from a leader for this long, and up to twice as long at random, starts an election.
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    #: Limit of the entries in one message, in bytes. A larger entry is sent alone.
    max_entries_bytes: int = 256 * 1024
    #: Limit of unanswered messages with entries to one follower.
    max_inflight: int = 256
    #: Limit of unanswered entries to one follower, in bytes. The last message may exceed it.
    max_inflight_bytes: int = 16 * 1024 * 1024
    #: Limit of uncommitted entries on a leader, in bytes. Above it, proposals are dropped.
    max_uncommitted_bytes: int = 64 * 1024 * 1024
    #: Check whether an election could be won before increasing the term (thesis, section 9.6).
    pre_vote: bool = True
    #: A leader without a quorum steps down (thesis, 6.2). Members with a recent leader ignore requests for votes
    #: (4.2.3).
    check_quorum: bool = True
    #: Entries that stay in memory behind a snapshot, so that a slow follower does not need the snapshot.
    slow_entries: int = 500

    def __post_init__(self) -> None:
        if self.raft_id <= 0:
            raise InvalidSpec(f"raft_id is {self.raft_id}, want 1 or more")
        if not 1 <= self.heartbeat_ticks < self.election_ticks:
            raise InvalidSpec(
                f"heartbeat_ticks is {self.heartbeat_ticks} and election_ticks {self.election_ticks},"
                " want 1 or more and the first below the second"
            )
        for name, least in (
            ("max_entries_bytes", 1),
            ("max_inflight", 1),
            ("max_inflight_bytes", 1),
            ("max_uncommitted_bytes", 1),
            ("slow_entries", 0),
        ):
            if getattr(self, name) < least:
                raise InvalidSpec(f"{name} is {getattr(self, name)}, want {least} or more")
