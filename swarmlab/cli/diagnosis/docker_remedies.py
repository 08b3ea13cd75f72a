"""Remedies for a stock Docker Swarm, whose objects only the `docker` command changes."""

import re
from collections.abc import Sequence

from swarmlab import api
from swarmlab.scheduling.rebalancer.guards.mount_order import write_mount_order_note

#: The commands in a remedy that change the swarm. `docker` has them with the same words.
_CHANGE = re.compile(r"'swarmlab (?=node (rm|promote|demote)|service (update|rollback)|network create|swarm ca)")
#: The command and the labels that change a service, other than by the restart of all of its tasks.
_SERVICE_CHANGE = re.compile(r"service update(?! --force)|swarmlab\.rebalance\.\w+=")
#: Docker's managers without a quorum answer with one of these.
_NO_QUORUM = ("does not have a leader", "DeadlineExceeded")


def with_docker_commands(text: str, status: api.LabStatus) -> str:
    """Return the text with the commands that work on this cluster."""
    if not status.attached or status.kubernetes is not None:
        return text
    for each in status.unsafe_rollbacks:  # The plain rollback would stall.
        text = text.replace(f"'swarmlab service rollback {each.name}'", "the command of the check 'rollback'")
    # Docker's default is a bridge on one machine, which no service can use.
    return _CHANGE.sub("'docker ", text).replace("'docker network create", "'docker network create --driver overlay")


def find_update_notes(
    advice: str, status: api.LabStatus, services: Sequence[api.Service], *, changes_spec: bool = False
) -> list[str]:
    """Return how to follow the advice without a restart, if `docker service update` would cause one."""
    is_needed = status.attached and status.kubernetes is None and (changes_spec or _SERVICE_CHANGE.search(advice))
    return list(write_mount_order_note(services, advice)) if is_needed else []


def find_quorum_remedy(error: str) -> str:
    """Return the remedy if this error of Docker shows a lost quorum; otherwise an empty text."""
    remedy = (
        "start Docker on the managers until more than half of them run; if the others are lost for good, run "
        "'docker swarm init --force-new-cluster' on this one"
    )
    return remedy if any(text in error for text in _NO_QUORUM) else ""
