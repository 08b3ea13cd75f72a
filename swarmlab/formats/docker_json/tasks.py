"""Tasks in Docker's JSON. A swarm may have thousands, so equal parts are converted once."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.docker_json.codec import from_json, to_json
from swarmlab.formats.docker_json.specs import task_spec_from_json, task_spec_to_json


class TaskWriter:
    """Writes tasks as Docker's JSON. Tasks of one version of a service share the JSON of their spec."""

    def __init__(self, version: tuple[int, int]) -> None:
        self._version = version
        self._specs: dict[tuple[str, int], dict[str, Any]] = {}
        self._networks: dict[str, dict[str, Any]] = {}

    def __call__(self, task: api.Task) -> dict[str, Any]:
        """Return the JSON of a task. Its ports are those that its node publishes, without the internal ones."""
        ports = task.status.port_status.ports if task.status.port_status is not None else ()
        public = api.PortStatus(tuple(port for port in ports if port.publish_mode == api.PublishMode.HOST))
        result = to_json(replace(task, spec=api.TaskSpec(), status=replace(task.status, port_status=public)))
        result["Spec"] = self._spec(task)
        if self._version >= (1, 42):
            result.setdefault("Volumes", None)
        if task.networks:
            result["NetworksAttachments"] = [self._attachment(task, attachment) for attachment in task.networks]
        return result

    def _spec(self, task: api.Task) -> dict[str, Any]:
        if task.spec_version is None:
            return task_spec_to_json(task.spec)
        key = (task.service_id, task.spec_version.index)
        if key not in self._specs:
            self._specs[key] = task_spec_to_json(task.spec)
        return self._specs[key]

    def _attachment(self, task: api.Task, attachment: api.NetworkAttachment) -> dict[str, Any]:
        network = attachment.network or api.Network()
        if network.id not in self._networks:
            written = to_json(network)
            written["Spec"]["Scope"] = "swarm"
            self._networks[network.id] = written
        return {"Network": self._networks[network.id], "Addresses": list(api.addresses_on(task, attachment))}


def image_facts_from_json(data: Mapping[str, Any]) -> api.ImageFacts:
    """Return the facts of an inspected image, or of a container, whose settings include those of its image."""
    config = data.get("Config") or {}
    test = (config.get("Healthcheck") or {}).get("Test") or ["NONE"]
    return api.ImageFacts(tuple(sorted(config.get("Volumes") or ())), has_health_check=test != ["NONE"])


class TaskReader:
    """Reads lists of tasks. Tasks of one version of a service share its spec. `unknown`: as for `from_json`."""

    def __init__(self, unknown: dict[str, Any] | None = None) -> None:
        self._unknown = unknown
        self._read_spec = _SharedParts(lambda spec: task_spec_from_json(spec, "Spec", unknown))
        self._read_network = _SharedParts(
            lambda network: from_json(api.Network, network, "NetworksAttachments.Network", unknown)
        )

    def __call__(self, items: Iterable[Any], services: Mapping[api.ServiceId, api.Service]) -> Iterator[api.Task]:
        """Yield the tasks, with the names and ports of their services. `services` is {id: service}."""
        for item in items:
            task = self._read_task(item)
            service = services.get(task.service_id)
            if service is not None:
                task = replace(task, service_annotations=service.spec.annotations, endpoint=service.endpoint)
            yield task

    def _read_task(self, data: Mapping[str, Any]) -> api.Task:
        rest = {key: item for key, item in data.items() if key not in ("Spec", "NetworksAttachments")}
        networks = [
            api.NetworkAttachment(
                network=self._read_network(attachment["Network"].get("ID", ""), attachment["Network"]),
                addresses=tuple(attachment.get("Addresses") or ()),
            )
            for attachment in data.get("NetworksAttachments") or ()
        ]
        return replace(
            from_json(api.Task, rest, unknown=self._unknown),
            spec=self._read_spec(data.get("ServiceID", ""), data.get("Spec") or {}),
            networks=tuple(networks),
        )


class _SharedParts[V]:
    """Converts each of the equal parts of tasks once."""

    def __init__(self, read: Callable[[Any], V]) -> None:
        self._read = read
        #: {id of the owner: its versions, as JSON and converted}
        self._known: dict[str, list[tuple[Any, V]]] = {}

    def __call__(self, owner: str, data: Any) -> V:
        versions = self._known.setdefault(owner, [])
        for known, value in versions:
            if known == data:
                return value
        versions.append((data, self._read(data)))
        return versions[-1][1]
