"""Dispatcher: the manager's connection to every worker.

Duty: keeps a session for each node, checks its heartbeats, and sends its assignments; writes the reports of nodes to
the store.
Takes: the calls of agents, commits.
Gives: session messages, assignments, node states, task statuses, event records of nodes and tasks.
Never: decides which node runs a task, or moves tasks of a node that is only disconnected.
"""

from swarmlab.control_plane.manager.dispatcher.dispatcher import (
    ORPHAN_AFTER,
    Dispatcher,
    ManagersChanged,
    ProcessStalled,
)

__all__ = ["ORPHAN_AFTER", "Dispatcher", "ManagersChanged", "ProcessStalled"]
