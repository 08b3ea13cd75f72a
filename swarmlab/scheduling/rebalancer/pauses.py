"""The pauses of the rebalancer: one without a holder, and one for each holder, such as a deployment.

All are stored as one text, the reason of the pause: `maintenance [holder ci-7] release 3 [holder ci-8]`.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from swarmlab import api

#: Maximum number of holders. It bounds the state, which is written for each move, and to a Kubernetes Lease every few
#: seconds.
MAX_HOLDERS = 100
_NAME = r"[^\s\[\]]{1,128}"
_MARK = re.compile(rf" ?\[holder ({_NAME})\]")


class Pauses(NamedTuple):
    """The pauses that are in force."""

    #: Reason of the pause without a holder; empty if there is none.
    reason: str
    #: {holder: its reason, which may be empty}, oldest first.
    held: Mapping[str, str]

    @classmethod
    def parse(cls, text: str) -> Pauses:
        """Return the pauses of a stored text."""
        reason, *parts = _MARK.split(text)
        return cls(reason, dict(zip(parts[::2], map(str.strip, parts[1::2]), strict=True)))

    @property
    def text(self) -> str:
        """The text to store; empty without a pause."""
        held = (f"[holder {name}] {_escape(reason)}".rstrip() for name, reason in self.held.items())
        return " ".join(filter(None, (_escape(self.reason), *held)))

    def with_holder(self, holder: str, reason: str) -> Pauses:
        """Return the pauses plus one owned by `holder`.

        Raises `InvalidSpec` for an invalid name, and `Precondition` above `MAX_HOLDERS`.
        """
        if not (re.fullmatch(_NAME, holder) and holder.isprintable()):
            raise api.InvalidSpec(f"holder: {holder!r}, wanted: 1 to 128 characters without spaces or square brackets")
        held = {**self.held, holder: reason}
        if len(held) > MAX_HOLDERS:
            raise api.Precondition(
                f"holders: {len(held)}, wanted: at most {MAX_HOLDERS}; 'swarmlab rebalance resume' ends all pauses"
            )
        return Pauses(self.reason, held)

    def without_holder(self, holder: str) -> Pauses:
        """Return the pauses without the one that `holder` owns. Raises `Precondition` if it owns none."""
        if holder not in self.held:
            raise api.Precondition(f"{holder!r} holds no pause; holders: {', '.join(self.held) or 'none'}")
        return Pauses(self.reason, {name: reason for name, reason in self.held.items() if name != holder})


def _escape(reason: str) -> str:
    """Return the reason with "[holder " escaped, so that `Pauses.parse` does not read a holder from it."""
    return reason.replace("[holder ", "[holder: ")
