"""The fair-share factor: usage with decay, and the algorithms Fair Tree, classic and depth-oblivious."""

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from datetime import datetime

from swarmlab.plugin import SECOND

from .accounting import Association, SlurmAccounting
from .config import SlurmConfig

#: {PriorityUsageResetPeriod: a function of the date whose value changes at each reset}. Weeks begin on Sunday.
_PERIODS: dict[str, Callable[[datetime], int]] = {
    "none": lambda _: 0,
    "now": lambda _: 0,
    "daily": datetime.toordinal,
    "weekly": lambda date: date.toordinal() // 7,
    "monthly": lambda date: date.year * 12 + date.month,
    "quarterly": lambda date: date.year * 4 + (date.month - 1) // 3,
    "yearly": lambda date: date.year,
}


class FairShare:
    """Keeps the decayed usage and the fair-share factor of every association up to date."""

    def __init__(self, config: SlurmConfig, accounting: SlurmAccounting, now: int, date: datetime) -> None:
        self._accounting, self._flags = accounting, config.flags
        self._half_life = config.duration("PriorityDecayHalfLife")
        self._dampening = config.count("FairShareDampeningFactor", 1)
        self._period_of = _PERIODS[config.choice("PriorityUsageResetPeriod", *_PERIODS)]
        self._period, self._updated = self._period_of(date), now
        #: {user: total billing rate of the running jobs}, and {user: correction in billed seconds for the jobs that
        #: started or ended since the last update}.
        self._rates: dict[Association, float] = defaultdict(float)
        self._corrections: dict[Association, float] = defaultdict(float)

    def charge(self, user: Association, billing: float, since: int) -> None:
        """Add `billing` per second to a user's usage from `since` on. Pass the negated amount when the job ends."""
        self._rates[user] += billing
        self._corrections[user] -= billing * (since - self._updated) / SECOND

    def restore_usage(self, now: int) -> None:
        """Reset the usage of all associations to the values of the `sshare` export."""
        self._updated = now
        self._corrections.clear()
        for association in self._accounting.associations.values():
            association.usage = association.first_usage
        self.set_factors()

    def update_usage(self, now: int, date: datetime) -> None:
        """Apply the decay or periodic reset to all usage, and add the usage since the last update."""
        elapsed, period = now - self._updated, self._period_of(date)
        decay = 0.5 ** (elapsed / self._half_life) if self._half_life else 1.0
        for association in self._accounting.associations.values():
            association.usage *= decay if period == self._period else 0
        for user, rate in self._rates.items():
            used = max(0, rate * elapsed / SECOND + self._corrections.pop(user, 0))
            for association in user.path:
                association.usage += used
        self._updated, self._period = now, period

    def set_factors(self) -> None:
        """Compute each association's fair-share factor from its usage, with the configured algorithm."""
        if "no_fair_tree" in self._flags or "depth_oblivious" in self._flags:
            self._set_classic_factors(self._accounting.root, 1, 1)
        else:
            rank_by_fair_tree(self._accounting.root)

    def _set_classic_factors(self, parent: Association, shares: float, ratio: float) -> None:
        """Set the classic or depth-oblivious fair-share factors of a subtree.

        `shares` is the normalized share of `parent`, and `ratio` is its effective usage divided by that share.
        """
        root = self._accounting.root
        parent.fair_share = 2 ** (-ratio / self._dampening) if shares else 0
        total = sum(child.shares for child in parent.children)
        for child in parent.children:
            part = 1 if child.uses_parent else child.shares / (total or 1)
            usage = child.usage / (root.usage or 1)
            if child.uses_parent or not shares * part:
                own = ratio
            elif parent is root:
                own = usage / part
            elif "depth_oblivious" not in self._flags:
                own = (usage + (ratio * shares - usage) * part) / (shares * part)
            elif ratio and (local := child.usage / (parent.usage or 1) / part):
                is_opposite = math.log(ratio) * math.log(local) < 0
                own = ratio * local ** (1 / (1 + (5 * math.log(ratio)) ** 2) if is_opposite else 1)
            else:
                own = 0
            self._set_classic_factors(child, shares * part, own)


def rank_by_fair_tree(root: Association) -> None:
    """Set the users' factors by Fair Tree: rank siblings by shares / usage, depth first. Ties share a rank."""
    #: {user: number of users with a better rank}
    ahead: dict[Association, int] = {}

    def visit(parents: Sequence[Association], tied: int) -> None:
        levels: dict[float, list[Association]] = defaultdict(list)
        for parent in parents:
            total = sum(child.shares for child in parent.children)
            for child in parent.children:
                if child.uses_parent or (child.shares and not child.usage):
                    levels[math.inf].append(child)
                else:
                    levels[child.shares and child.shares / total * parent.usage / child.usage].append(child)
        for level in sorted(levels, reverse=True):
            before = len(ahead)
            ahead.update({child: tied for child in levels[level] if child.user})
            if accounts := [child for child in levels[level] if not child.user]:
                visit(accounts, tied)
            if len(ahead) > before:
                tied = len(ahead)

    visit([root], 0)
    for user, better in ahead.items():
        user.fair_share = (len(ahead) - better) / len(ahead)
