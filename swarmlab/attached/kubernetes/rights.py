"""Finds the rights that this process lacks, before a request fails."""

import asyncio
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from swarmlab.edges.kubernetes import KubernetesClient


class AccessRight(NamedTuple):
    """A rule of RBAC."""

    verb: str
    #: Such as `pods` or `pods/status`.
    resource: str
    group: str = ""


#: What hints, bindings and moves write.
WRITING = (
    AccessRight("patch", "pods"),
    AccessRight("patch", "pods/status"),
    AccessRight("create", "pods/binding"),
    AccessRight("create", "pods/eviction"),
    AccessRight("create", "events"),
)


def to_reading_rights(paths: Iterable[str]) -> list[AccessRight]:
    """Return the rights to follow the objects at these paths."""
    kinds = [(parts[-1], parts[2] if parts[1] == "apis" else "") for parts in (path.split("/") for path in paths)]
    return [AccessRight(verb, resource, group) for resource, group in kinds for verb in ("list", "watch")]


async def find_missing_rights(client: KubernetesClient, rights: Iterable[AccessRight]) -> tuple[str, ...]:
    """Return "VERB RESOURCE" for each right that is not granted in all namespaces. Raises `KubernetesError`."""

    async def check(right: AccessRight) -> str:
        resource, _, subresource = right.resource.partition("/")
        attributes = {"verb": right.verb, "resource": resource, "subresource": subresource, "group": right.group}
        body = msgspec.json.encode({"spec": {"resourceAttributes": attributes}})
        answer = await client.request("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", body)
        return "" if msgspec.json.decode(answer)["status"]["allowed"] else f"{right.verb} {right.resource}"

    return tuple(filter(None, await asyncio.gather(*map(check, rights))))
