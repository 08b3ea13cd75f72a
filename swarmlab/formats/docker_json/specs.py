"""Converts specs of services and tasks, whose parts are arranged differently in Docker's JSON."""

from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.docker_json.codec import InvalidDockerJson, from_json, join_path, to_json


def task_spec_to_json(spec: api.TaskSpec) -> dict[str, Any]:
    """Return Docker's JSON of a task spec."""
    return _with_pids(to_json(spec), spec)


def service_spec_to_json(spec: api.ServiceSpec) -> dict[str, Any]:
    """Return Docker's JSON of a service spec."""
    result = to_json(spec)
    runtime = spec.task.generic.kind if spec.task.generic is not None else "container"
    result["TaskTemplate"] = _with_pids(result["TaskTemplate"], spec.task) | {"Runtime": runtime}
    return result


def _with_pids(template: dict[str, Any], spec: api.TaskSpec) -> dict[str, Any]:
    """Add the limit of processes, which is one of the resources in Docker's JSON."""
    if spec.container is not None and spec.container.pidsLimit:
        template.setdefault("Resources", {}).setdefault("Limits", {})["Pids"] = spec.container.pidsLimit
    return template


def task_spec_from_json(data: Any, path: str = "", unknown: dict[str, Any] | None = None) -> api.TaskSpec:
    """Return the task spec in Docker's JSON. The arguments are those of `from_json`."""
    unknown = {} if unknown is None else unknown
    return _with_runtime(from_json(api.TaskSpec, data, path, unknown), path, unknown)


def service_spec_from_json(data: Any, path: str = "", unknown: dict[str, Any] | None = None) -> api.ServiceSpec:
    """Return the service spec in Docker's JSON. The arguments are those of `from_json`."""
    unknown = {} if unknown is None else unknown
    spec = from_json(api.ServiceSpec, data, path, unknown)
    return _with_mode(replace(spec, task=_with_runtime(spec.task, join_path(path, "TaskTemplate"), unknown)))


def _with_runtime(spec: api.TaskSpec, path: str, unknown: dict[str, Any]) -> api.TaskSpec:
    """Add the limit of processes and the name of another runtime, which are in other places in Docker's JSON."""
    runtime = _pop(unknown, join_path(path, "Runtime")) or "container"
    limit = join_path(path, "Resources.Limits.Pids")
    pids = _pop(unknown, limit) or 0
    if type(pids) is not int:
        raise InvalidDockerJson(f"{limit}: {pids!r}, wanted: a number")
    if pids and spec.container is not None:
        spec = replace(spec, container=replace(spec.container, pidsLimit=pids))
    if runtime != "container" and spec.attachment is None:
        spec = replace(spec, generic=api.GenericRuntimeSpec(runtime))
    return spec


def parse_service_spec(data: Any) -> tuple[api.ServiceSpec, tuple[str, ...]]:
    """Return the spec that a user sends, and its fields that have a value but are unknown.

    Raises:
        InvalidDockerJson: A field has another type, a word is unknown, or the spec has no container or several modes.
    """
    unknown: dict[str, Any] = {}
    spec = service_spec_from_json(data, unknown=unknown)
    if spec.task.generic is not None:
        raise InvalidDockerJson(f"unsupported runtime: {spec.task.generic.kind}, wanted: container")
    if spec.task.container is None:
        raise InvalidDockerJson("mismatched Runtime and *Spec fields: no ContainerSpec, wanted: one")
    return spec, tuple(unknown)


def _with_mode(spec: api.ServiceSpec) -> api.ServiceSpec:
    modes = [spec.replicated, spec.global_, spec.replicated_job, spec.global_job]
    if sum(mode is not None for mode in modes) > 1:
        raise InvalidDockerJson("must specify only one service mode")
    job = spec.replicated_job
    if job is not None and job.total_completions < 0:
        return replace(spec, replicated_job=replace(job, total_completions=job.max_concurrent))
    return replace(spec, replicated=api.ReplicatedService(1)) if not any(mode is not None for mode in modes) else spec


def _pop(unknown: dict[str, Any], path: str) -> Any:
    """Remove a key, written in any case, and return its value; None if it is missing."""
    return next((unknown.pop(key) for key in tuple(unknown) if key.lower() == path.lower()), None)
