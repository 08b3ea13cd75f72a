"""Keeps a share of each service's replicas on spot nodes while the service shrinks."""

from collections.abc import Mapping
from typing import Any

from swarmlab.plugin import Option, TaskView, hookimpl


def is_on_spot(task: TaskView) -> bool:
    """Return whether the task's node has the label kind=spot."""
    return task.node.labels.get("kind") == "spot"


@hookimpl
def swarmlab_add_options() -> list[Option]:
    """Let users set the share with `--set spot_share.share=0.7`."""
    return [Option("share", 0.5, "share of the replicas on nodes with the label kind=spot")]


@hookimpl
def swarmlab_scale_down(task: TaskView, options: Mapping[str, Any]) -> bool:
    """Remove a replica of the kind that exceeds its share."""
    replicas = task.service.tasks
    has_too_many = sum(map(is_on_spot, replicas)) > float(options["share"]) * len(replicas)
    return is_on_spot(task) == has_too_many
