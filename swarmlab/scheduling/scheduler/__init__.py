"""Scheduler: assigns tasks to nodes.

Duty: finds a node for each pending task, with filters, columns and plans, and explains the result.
Takes: the store's snapshots and changes, a plugin host, the time.
Gives: tasks that change from PENDING to ASSIGNED, or the reason in `status.err`; views for other components that
evaluate placements.
Never: changes a task that has a node unless a queue stops it, contacts a node, or keeps state that the store does not
hold, except recent failures.

Begin with `scheduler`, the component. It runs one of the `rounds/` for the `pending/` tasks. A round reads the cluster
through `views/`, which apply the `rules/` to the `columns/` of all nodes. `removal/` chooses what a scale-down removes.
"""

from swarmlab.scheduling.scheduler.scheduler import Scheduler
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns

__all__ = ["Scheduler", "SchedulerColumns"]
