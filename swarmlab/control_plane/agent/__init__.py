"""Agent of a worker: runs the tasks that the managers assign to this node.

Duty: bring the assigned tasks to their desired states, and report their statuses.
Takes: session and assignment messages, results of operations, records from before a restart.
Gives: calls to a manager, operations for an executor, records to store.
Never: blocks, runs a task itself, or stops a task because no manager is reachable.
"""

from swarmlab.control_plane.agent.agent import (
    BACKOFF_FIRST,
    BACKOFF_LONGEST,
    CALL_TIMEOUT,
    DESCRIBE_PERIOD,
    Agent,
    AgentSession,
)
from swarmlab.control_plane.agent.task_machine import (
    RETRY_FIRST,
    RETRY_LONGEST,
    TRANSITIONS,
    TaskMachine,
    Transition,
)
from swarmlab.control_plane.agent.worker import Reporter, Worker

__all__ = [
    "BACKOFF_FIRST",
    "BACKOFF_LONGEST",
    "CALL_TIMEOUT",
    "DESCRIBE_PERIOD",
    "RETRY_FIRST",
    "RETRY_LONGEST",
    "TRANSITIONS",
    "Agent",
    "AgentSession",
    "Reporter",
    "TaskMachine",
    "Transition",
    "Worker",
]
