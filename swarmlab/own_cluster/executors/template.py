"""Expands the templates in a task's spec on its node: `{{.Service.Name}}-{{.Task.Slot}}`.

The payload of a secret or config with templating `golang` may also use `env`, `secret` and `config`.
"""

from collections.abc import Callable, Mapping
from typing import Any

from swarmlab import api
from swarmlab.api.go_template import GoTemplate, TemplateError, TemplateLabels
from swarmlab.api.objects import task_name

Tree = Mapping[str, Any]
Functions = Mapping[str, Callable[[str], str]]


def context(task: api.Task, hostname: str, platform: api.Platform) -> Tree:
    """Return the data for the templates of a task."""
    return {
        "Service": {
            "ID": task.service_id,
            "Name": task.service_annotations.name,
            "Labels": TemplateLabels(task.service_annotations.labels),
        },
        "Node": {
            "ID": task.node_id,
            "Hostname": hostname,
            "Platform": {"OS": platform.os, "Architecture": platform.architecture},
        },
        "Task": {"ID": task.id, "Name": task_name(task), "Slot": str(task.slot or task.node_id)},
    }


def expand(text: str, data: Tree, where: str, functions: Functions | None = None) -> str:
    """Return `text` with its templates expanded. Errors are final `ExecutorError`s that begin with `where`."""
    if "{{" not in text:
        return text
    try:
        return GoTemplate(text, functions).expand(data)
    except TemplateError as error:
        raise api.ExecutorError(f"{where}: {error}") from error
