"""Remedies for a stock Docker Swarm, whose objects only the `docker` command changes."""

import re

from swarmlab import api

#: The commands in a remedy that change the swarm. `docker` has them with the same words.
_CHANGE = re.compile(r"'swarmlab (?=node (rm|promote|demote)|service (update|rollback)|network create|swarm ca)")


def with_docker_commands(text: str, status: api.LabStatus) -> str:
    """Return the text with the commands that work on this cluster."""
    return _CHANGE.sub("'docker ", text) if status.attached and status.kubernetes is None else text
