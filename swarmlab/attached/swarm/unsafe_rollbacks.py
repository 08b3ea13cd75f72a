"""Rollbacks that can stall while no instance runs, and the commands that repair them.

A deployment during a move makes the temporary spec the rollback target; see `repair`. Only swarmlab removes the
temporary parts after a rollback.
"""

from swarmlab import api

_DEPLOYED = "it was deployed during a move, so a rollback can stall while no 'swarmlab attach' runs"
_UNFINISHED = "it still has the temporary settings of a move, so updates and rollbacks can stall"
#: Any write would resume or restart an update in another state.
_FINISHED = (api.UpdateState.COMPLETED, api.UpdateState.ROLLBACK_COMPLETED)
_PAUSED = (api.UpdateState.PAUSED, api.UpdateState.ROLLBACK_PAUSED)


def describe_held_rollback(service: api.Service) -> api.UnsafeRollback:
    """Return the risk and the remedies for a service that `holds_rollback`."""
    name = api.name_of(service)
    # Without --detach, Docker's client would wait for the stalled rollback.
    remedy = f"to roll back, run 'docker service rollback --detach {name} && swarmlab doctor'"
    is_finished = service.update_status is None or service.update_status.state in _FINISHED
    if is_finished and (mode := service.spec.replicated) is not None:
        # This write replaces the rollback target. `docker service update` would sort the mounts, and restart tasks.
        remedy += f"; to give up the rollback, run 'docker service scale --detach {name}={mode.replicas}'"
    return api.UnsafeRollback(
        service=service.id, name=name, why=_DEPLOYED, remedy=f"{remedy}; or start 'swarmlab attach'"
    )


def describe_unfinished_move(service: api.Service) -> api.UnsafeRollback:
    """Return the risk and the remedy for a service with any other temporary parts."""
    remedy = "run 'swarmlab doctor'"
    if service.update_status is not None and service.update_status.state in _PAUSED:
        remedy = f"its update is paused: deploy a version that works, then {remedy}"
    return api.UnsafeRollback(service=service.id, name=api.name_of(service), why=_UNFINISHED, remedy=remedy)


def may_roll_back_by_itself(service: api.Service) -> bool:
    """Return whether Docker would roll the service back if a task of its present update failed."""
    is_updating = service.update_status is not None and service.update_status.state is api.UpdateState.UPDATING
    return is_updating and api.update_config(service.spec).failure_action is api.FailureAction.ROLLBACK
