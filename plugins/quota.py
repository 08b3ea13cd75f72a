"""Plugin `quota`: limits tasks, reserved CPUs and reserved memory for each team, that is each value of a service label.

The option `quota.limits` holds the limits: "research tasks=40 cpus=16 memory=64g, web cpus=8". `*` stands for every
team without limits of its own. A team's usage is that of its active tasks on nodes, computed from the current
reservations of their services. Services without the label have no limit.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from swarmlab.plugin import ClusterView, Group, InvalidSpec, Limit, NodeTable, Option, Reservation, hookimpl

#: {resource: (name of its internal unit, shown in refusals; internal units per unit of the option)}
KINDS = {"tasks": ("tasks", 1), "cpus": ("nano-CPUs", 10**9), "memory": ("bytes", 1)}
BINARY = {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30, "t": 1 << 40}

is_stateless = True


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the options: the label and the limits."""
    return (
        Option("label", "team", "service label whose values have quotas"),
        Option("limits", "", "VALUE tasks=N cpus=N memory=N[k|m|g|t], separated by commas; * is every other value"),
    )


@hookimpl
def swarmlab_limit(
    group: Group, nodes: NodeTable, view: ClusterView, options: Mapping[str, Any]
) -> Sequence[Limit] | None:
    """Return how many tasks of this group the team's remaining quota allows."""
    label, text = options["quota.label"], options["quota.limits"]
    team = group.labels.get(label, "")
    # An exception leaves the service pending. So a live cluster parses only this team's entries, and a typo blocks no
    # other team.
    limits = _parse_for_team(text, team) if view.real_time else parse_limits(text)
    quota = limits.get(team, limits.get("*")) if team else None
    if not quota:
        return None
    used = dict.fromkeys(KINDS, 0)
    for service in view.services.values():
        if service.labels.get(label) == team:
            tasks = int(nodes.tasks_of(service.id).sum())
            if tasks:
                for kind, amount in _amounts_per_task(view.group_of(service.id).reservation).items():
                    used[kind] += tasks * amount
    everywhere = np.zeros(len(nodes), np.int64)
    found = []
    for kind, need in _amounts_per_task(group.reservation).items():
        if kind in quota and need:
            left = max(0, quota[kind] - used[kind])
            have, room = np.array([left], np.int64), np.array([left // need], np.int64)
            found.append(Limit(everywhere, room, f"quota of {label} {team} in {kind}", need, have, KINDS[kind][0]))
    return found


def _parse_for_team(text: str, team: str) -> dict[str, dict[str, int]]:
    """Parse only the entries of `quota.limits` that mention the team, or else those that mention `*`."""
    # Split only at commas that a team name follows: "web cpus=8, tasks=4" stays one (invalid) entry.
    entries = re.split(r",(?!\s*[^\s,]*=)", text)
    for name in (team, "*") if team else ():
        # Search the whole entry: if a comma is missing, the team's name is in the middle of another entry.
        mention = re.compile(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])")
        limits = parse_limits(",".join(filter(mention.search, entries)))
        if name in limits:
            return limits
    return {}


def parse_limits(text: str) -> dict[str, dict[str, int]]:
    """Parse `quota.limits` into {team: {resource: limit in tasks, nano-CPUs or bytes}}. Raises InvalidSpec."""
    found: dict[str, dict[str, int]] = {}
    for entry in filter(None, map(str.split, text.split(","))):
        if "=" in entry[0]:
            raise InvalidSpec(f"quota.limits: {entry[0]!r}, wanted a value of the label, a space, and then its limits")
        limits = found.setdefault(entry[0], {})
        for word in entry[1:]:
            kind, _, amount = word.partition("=")
            scale = BINARY.get(amount[-1:].lower(), 0) if kind == "memory" else 0
            try:
                limits[kind] = int(float(amount[:-1] if scale else amount) * (scale or KINDS[kind][1]))
            except KeyError, ValueError, OverflowError:
                wanted = "tasks=N, cpus=N or memory=N[k|m|g|t]"
                raise InvalidSpec(f"quota.limits: {word!r} for {entry[0]}, wanted {wanted}") from None
    return found


def _amounts_per_task(wanted: Reservation) -> dict[str, int]:
    return {"tasks": 1, "cpus": wanted.nano_cpus, "memory": wanted.memory_bytes}
