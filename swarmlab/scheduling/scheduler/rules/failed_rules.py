"""The reason of a task that is pending because a plugin's hard rule cannot be computed."""

import shlex
from collections.abc import Mapping

import numpy as np

from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.framework.store import Snapshot
from swarmlab.plugin import Refusals, read_only


def describe_failure(plugin: str, error: str, snapshot: Snapshot) -> str:
    """Return the pending reason for a failed plugin rule: `error`, which begins with the plugin's name, and a fix."""
    flag = " --kube" if is_kubernetes(snapshot.cluster()) else ""
    command = f"swarmlab plugin disable {shlex.quote(plugin)}{flag}"
    return f"plugin {error}; fix that, or run '{command}' to place tasks without its rules"


def to_refusals(errors: Mapping[str, str], nodes: int, snapshot: Snapshot) -> list[Refusals]:
    """Return for each {plugin: error} a refusal that excludes all nodes. `nodes` is the number of nodes."""
    everywhere = read_only(np.ones(nodes, np.bool_))
    return [
        Refusals(everywhere, describe_failure(plugin, error, snapshot), plugin=plugin, kind="failed")
        for plugin, error in sorted(errors.items())
    ]
