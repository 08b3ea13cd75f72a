"""The container spec of a task, as the executors of this machine read it."""

from collections.abc import Sequence

from swarmlab import api

#: A longer line of output is cut in an error.
_LINE_LENGTH = 300


def container_of(task: api.Task) -> api.ContainerSpec:
    """Return the container part of the spec. A task of another runtime is a final `ExecutorError`."""
    if task.spec.container is None:
        raise api.ExecutorError(f"task {task.id} has no container spec; the executors of this node run nothing else")
    return task.spec.container


def resource_environment(assigned: Sequence[api.GenericResource]) -> dict[str, str]:
    """Return `DOCKER_RESOURCE_<KIND>` variables: the sorted names of the units, separated by commas, or the amount."""
    named: dict[str, list[str]] = {}
    counted: dict[str, int] = {}
    for one in assigned:
        if one.named_resource_spec is not None:
            named.setdefault(one.named_resource_spec.kind, []).append(one.named_resource_spec.value)
        elif one.discrete_resource_spec is not None:
            kind = one.discrete_resource_spec.kind
            counted[kind] = counted.get(kind, 0) + one.discrete_resource_spec.value
    values = {kind: str(count) for kind, count in counted.items()} | {
        kind: ",".join(sorted(units)) for kind, units in named.items()
    }
    return {f"DOCKER_RESOURCE_{kind.upper()}": values[kind] for kind in sorted(values)}


def format_probe_failure(exit_code: object, output: str) -> str:
    """Return the error of a failed health check, with the last line of its output.

    Earlier lines are often the progress of a download: `curl` prints it if its output is not a terminal.
    """
    lines = output.strip().splitlines()
    return f"health check exited with {exit_code}" + (f": {lines[-1].strip()[:_LINE_LENGTH]}" if lines else "")
