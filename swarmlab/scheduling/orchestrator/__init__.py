"""Orchestrators: create and maintain the tasks of all services.

Duty: gives each service the tasks of its spec: creates, restarts, updates, moves, stops and deletes them.
Takes: the store's view and changes, requests for moves, the time.
Gives: changes to tasks (`desired_state`, new and deleted tasks) and to `Service.update_status`; event records of them;
the resources that say where the data of replicas lies.
Never: chooses a node, connects to one, or keeps state that is not in the store.

Records: `created`, `restarted`, `update` (each new status), `move-begun`, `moved`, `move-failed`, `move-cancelled`,
`scaled-down`, `rejected`, `orphaned`, `removed`; and `proposal-failed`, `proposal-refused`. They are written once the
change is committed. The service label `swarmlab.update.timeout` limits how long a new task may take to run before an
update counts it as failed.
"""

from swarmlab.scheduling.orchestrator.cleanup import ConstraintEnforcer, TaskReaper
from swarmlab.scheduling.orchestrator.data_keeper import DataKeeper
from swarmlab.scheduling.orchestrator.jobs import JobsOrchestrator
from swarmlab.scheduling.orchestrator.services import GlobalOrchestrator, ReplicatedOrchestrator

__all__ = [
    "ConstraintEnforcer",
    "DataKeeper",
    "GlobalOrchestrator",
    "JobsOrchestrator",
    "ReplicatedOrchestrator",
    "TaskReaper",
]
