"""Agent of a worker: runs the tasks that the managers assign to this node.

Duty: bring the assigned tasks to their desired states, and report their statuses.
Takes: session and assignment messages, results of operations, records from before a restart.
Gives: calls to a manager, operations for an executor, records to store.
Never: blocks, runs a task itself, or stops a task because no manager is reachable.
"""

from swarmlab.control_plane.agent.agent import CALL_TIMEOUT, Agent
from swarmlab.control_plane.agent.worker import Reporter, Worker

__all__ = ["CALL_TIMEOUT", "Agent", "Reporter", "Worker"]
