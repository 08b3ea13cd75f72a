"""Decodes single objects of the API server, so that an invalid one can be skipped."""

from collections.abc import Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.formats.kubernetes.objects import (
    KubernetesNode,
    KubernetesValue,
    Pod,
    Quantity,
    Requirements,
    parse_quantity,
)


class ObjectIdentity(KubernetesValue, frozen=True, kw_only=True):
    """The fields that the API server itself writes or checks for each object."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""

    def describe(self, kind: str) -> str:
        """Return `KIND NAMESPACE/NAME`."""
        return f"{kind} {self.namespace}/{self.name}" if self.namespace else f"{kind} {self.name}"


class _IdentifiedObject(KubernetesValue, frozen=True, kw_only=True):
    metadata: ObjectIdentity = ObjectIdentity()


def read_identity(raw: bytes | msgspec.Raw) -> ObjectIdentity:
    """Return the identity of an object; an empty one if not even that can be read."""
    try:
        return msgspec.json.decode(raw, type=_IdentifiedObject).metadata
    except msgspec.DecodeError, UnicodeDecodeError:
        return ObjectIdentity()


class ObjectDecoder[Object]:
    """Decodes one kind of object. `null` counts as a missing field, as in Go, which writes it for an empty list."""

    def __init__(self, kind: type[Object]) -> None:
        self._kind, self._decoder = kind, msgspec.json.Decoder(kind)

    def decode(self, raw: bytes | msgspec.Raw) -> Object:
        """Return the object. Raises InvalidSpec."""
        try:
            try:
                return self._decoder.decode(raw)
            except msgspec.ValidationError:
                return msgspec.convert(without_nulls(msgspec.json.decode(raw)), self._kind)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise api.InvalidSpec(str(error)) from error


def without_nulls(value: Any) -> Any:
    """Return decoded JSON without the fields that are null."""
    if isinstance(value, dict):
        return {key: without_nulls(each) for key, each in value.items() if each is not None}
    return [without_nulls(each) for each in value] if isinstance(value, list) else value


@lru_cache(1024)
def to_instant(text: str | None) -> api.Instant | None:
    """Return a time of Kubernetes, which has whole seconds; None also for the year 0, which Python does not have."""
    try:
        return api.Instant(round(datetime.fromisoformat(text).timestamp()) * api.SECOND) if text else None
    except ValueError:
        return None


def validate_node(node: KubernetesNode) -> None:
    """Raise InvalidSpec if a quantity of the node is invalid."""
    _validate_amounts(node.status.allocatable)


def validate_pod(pod: Pod) -> None:
    """Raise InvalidSpec if a quantity of the pod is invalid. The API server does not check those of the status."""
    spec, statuses = pod.spec, (*pod.status.init_container_statuses, *pod.status.container_statuses)
    parts: list[Requirements | None] = [spec.resources, *(each.resources for each in spec.all_containers)]
    for part in filter(None, (*parts, *(each.resources for each in statuses))):
        _validate_amounts(part.requests)
        _validate_amounts(part.limits)
    for amounts in filter(None, (spec.overhead, *(each.allocated_resources for each in statuses))):
        _validate_amounts(amounts)


def _validate_amounts(amounts: Mapping[str, Quantity]) -> None:
    for name, amount in amounts.items():
        parse_quantity(amount, name)
