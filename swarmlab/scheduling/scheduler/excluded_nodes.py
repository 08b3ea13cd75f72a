"""The nodes that a global service should not run on, although they meet its constraints.

Only the scheduler knows filters and affinity terms, and their answers can change. So the task of such a node stays
pending, with the cause `EXCLUDED`. All other code reads that through `is_excluded`.
"""

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Flags, Group, Placement, Reservation
from swarmlab.scheduling.scheduler import affinity, filters
from swarmlab.scheduling.scheduler.view import SchedulerView


def find_excluded(group: Group, view: SchedulerView) -> Flags:
    """Return the nodes that a filter or a hard term refuses; none if they leave the service no node at all."""
    if not view.needs_filters(group):
        group = replace(group, id=f"full:{group.id}", arrived=api.Instant(0))  # Filters are always called for this.
    allowed, refused = filters.allowed_nodes(group, view.table), _find_refused(group, view)
    if (allowed & ~refused).any():
        return refused
    # A rule such as "one in each zone" refuses all nodes once it is fulfilled.
    counts = view.table.tasks_of(group.service).astype(np.int64)
    places = np.flatnonzero(counts)
    own = view.register_group(replace(group, id=f"own:{group.id}", reservation=Reservation(), host_ports=()))
    without = view.after(Placement(own.id, places, -counts[places]))
    return refused if (allowed & ~_find_refused(group, without)).any() else np.zeros_like(refused)


def _find_refused(group: Group, view: SchedulerView) -> Flags:
    refusals = *view.read_filters(group), *affinity.hard_refusals(group, view.binding_terms(group), view.table)
    return ~filters.unmasked([each.mask for each in refusals], len(view.table))
