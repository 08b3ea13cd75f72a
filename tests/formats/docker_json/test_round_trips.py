"""What swarmlab writes as Docker's JSON, it reads back."""

from typing import Any

import hypothesis
import msgspec
import pytest
from api.test_wire import values_of
from hypothesis import HealthCheck, assume, given, settings
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.wire import codec
from swarmlab.formats import docker_json

VERSION = (1, 50)
#: Always "swarm".
SCOPE = "NetworksAttachments.Network.Spec.Scope"


def with_mode(spec: api.ServiceSpec) -> api.ServiceSpec:
    """Return the spec with a mode, without which no service is stored."""
    modes = (spec.replicated, spec.global_, spec.replicated_job, spec.global_job)
    return replace(spec, replicated=api.ReplicatedService(3)) if modes.count(None) == len(modes) else spec


def write_service(service: api.Service) -> dict[str, Any]:
    previous = service.previous_spec
    return docker_json.service_to_json(
        replace(service, spec=with_mode(service.spec), previous_spec=with_mode(previous) if previous else None)
    )


def read_task(data: dict[str, Any], unknown: dict[str, Any]) -> api.Task:
    [task] = docker_json.TaskReader(unknown)([data], {})
    return task


#: {class: (function that writes an object, function that reads it)}
CONVERTERS: dict[type[api.Value], tuple[Any, Any]] = {
    api.Node: (docker_json.to_json, docker_json.node_from_json),
    api.Service: (write_service, docker_json.service_from_json),
    api.Task: (lambda task: docker_json.TaskWriter(VERSION)(task), read_task),
    api.Secret: (docker_json.to_json, lambda data, unknown: docker_json.from_json(api.Secret, data, unknown=unknown)),
    api.Config: (docker_json.to_json, lambda data, unknown: docker_json.from_json(api.Config, data, unknown=unknown)),
}


@pytest.mark.search(1)
@pytest.mark.parametrize("cls", CONVERTERS, ids=lambda cls: cls.__name__)
def test_objects_stay_equal(cls: type[api.Value], seed: int) -> None:
    """The JSON of an object that was read is the one that it was read from."""
    write, read = CONVERTERS[cls]

    @hypothesis.seed(seed)
    @settings(max_examples=5, suppress_health_check=list(HealthCheck))
    @given(values_of(cls, codec(cls).message.DESCRIPTOR))
    def stays(given_object: Any) -> None:
        sent = msgspec.json.encode(write(given_object))
        # Numbers that no enum has, infinite numbers, and a runtime without a name have no JSON.
        assume(not any(text in sent for text in (b"unknown", b'"MaxFailureRatio":null', b'"Runtime":""')))
        unknown: dict[str, Any] = {}
        returned = read(msgspec.json.decode(sent), unknown)
        assert msgspec.json.decode(msgspec.json.encode(write(returned))) == msgspec.json.decode(sent)
        assert unknown.keys() <= {SCOPE}

    stays()
