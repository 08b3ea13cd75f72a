"""Texts that explain why tasks cannot move: which nodes lack which resource, with counts and names."""

from collections.abc import Iterable

import numpy as np

from swarmlab.plugin import Flags, NodeTable, Refusals

#: {unit of refusals: (divisor, unit in messages)}
UNITS = {"nano-CPUs": (10**9, "CPUs"), "bytes": (2**20, "MiB")}
#: Maximum number of names in a reason, so that it stays one line in a large cluster.
MAX_NAMES = 3


def shortage(refusal: Refusals, among: Flags, nodes: NodeTable) -> str:
    """Return a text on how many nodes in `among` the refusal excludes, with one example; empty if it excludes none."""
    refused = np.flatnonzero(refusal.mask & among)
    if not len(refused):
        return ""
    text = f"{refusal.reason} on {format_count(len(refused), 'node')}"
    if refusal.need is None or refusal.have is None:
        return text
    at = int(refused[0])
    have, need = (max(0, int(amounts[at])) for amounts in (refusal.have, refusal.need))
    divisor, unit = UNITS.get(refusal.unit, (1, refusal.unit))
    return f"{text} ({nodes.hostnames[at]} has {have / divisor:g} of {need / divisor:g} {unit})"


def format_count(count: int, noun: str) -> str:
    """Return the number with the noun in singular or plural."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def format_names(names: Iterable[str]) -> str:
    """Join up to `MAX_NAMES` names and count the rest, as in "a, b, c and 2 more"."""
    every = list(names)
    more = len(every) - MAX_NAMES
    return ", ".join(every[:MAX_NAMES]) + (f" and {more} more" if more > 0 else "")
