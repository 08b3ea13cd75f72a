"""The present troubles of networks, in the words of `swarmlab doctor`."""

from collections.abc import Sequence

from swarmlab import api
from swarmlab.scheduling.facts.network_troubles import NetworkTrouble

#: Troubles that the page gets. One node that is cut off has a trouble with each other node.
MAX_NOTICES = 100


class NetworkNotice(api.Value, frozen=True, kw_only=True):
    """A trouble of networks, as the page shows it."""

    say: str
    remedy: str
    #: Names of the pair of nodes, or of the one node; none for a full subnet.
    nodes: tuple[str, ...] = ()
    #: Whether traffic is lost, or tasks cannot start.
    severe: bool = False


class NetworkNotices(api.Value, frozen=True, kw_only=True):
    """All troubles of networks at one instant."""

    count: int = 0
    #: The first ones.
    notices: tuple[NetworkNotice, ...] = ()


def to_notices(troubles: Sequence[NetworkTrouble]) -> NetworkNotices:
    """Return the troubles for the page, in the same order."""
    notices = (
        NetworkNotice(say=str(trouble), remedy=trouble.remedy, nodes=trouble.nodes, severe=trouble.is_severe)
        for trouble in troubles[:MAX_NOTICES]
    )
    return NetworkNotices(count=len(troubles), notices=tuple(notices))
