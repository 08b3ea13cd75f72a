"""Majorities of the voters."""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum

from swarmlab.control_plane.raft.messages import RaftId


def majority_size(voters: Sequence[RaftId]) -> int:
    """Return how many voters form a majority; 1 for no voters, so that an empty group has none."""
    return len(voters) // 2 + 1


def majority_value(voters: Sequence[RaftId], value: Callable[[RaftId], int]) -> int:
    """Return the highest value that a majority of the voters has reached; 0 without voters."""
    if not voters:
        return 0
    return sorted(map(value, voters), reverse=True)[len(voters) // 2]


class VoteResult(Enum):
    """State of an election."""

    OPEN = "open"
    WON = "won"
    LOST = "lost"


def count_votes(voters: Sequence[RaftId], votes: Mapping[RaftId, bool]) -> VoteResult:
    """Return the state of an election. Votes of non-voters do not count. Without voters it cannot be won."""
    granted = sum(votes.get(voter, False) for voter in voters)
    if granted >= majority_size(voters):
        return VoteResult.WON
    refused = sum(not votes.get(voter, True) for voter in voters)
    return VoteResult.LOST if len(voters) - refused < majority_size(voters) else VoteResult.OPEN
