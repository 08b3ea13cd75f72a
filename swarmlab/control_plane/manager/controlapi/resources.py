"""Extensions, which are kinds of objects that users declare, and resources, which are objects of these kinds."""

import random

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi.lookup import (
    EVERYTHING,
    filter_objects,
    get_object,
    get_object_at,
    require_free_name,
)
from swarmlab.framework.store import ByKind, Snapshot
from swarmlab.framework.store.refusals import to_name_conflict


def create_resource(
    view: Snapshot, annotations: api.Annotations, kind: str, payload: api.AnyValue | None, ids: random.Random
) -> tuple[api.Changes, api.Resource]:
    """Create a resource of a declared kind. Names are unique within a kind; case is ignored.

    Raises InvalidSpec if the name or kind is missing, or no extension declares the kind.
    """
    if not annotations.name:
        raise api.InvalidSpec("resource name must be provided")
    if not kind:
        raise api.InvalidSpec("resource must belong to an extension: kind must be provided")
    extension = view.by_name(api.Extension, kind)
    if extension is None:
        raise api.InvalidSpec(f"resource kind {kind} is not registered: there is no extension of that name")
    kind = extension.annotations.name
    low = annotations.name.lower()
    for other in view.find(api.Resource, ByKind(kind)):
        if other.annotations.name.lower() == low:
            raise to_name_conflict(kind, annotations.name, other.id)
    resource = api.Resource(id=api.ResourceId(api.new_id(ids)), annotations=annotations, kind=kind, payload=payload)
    return api.Changes.atomic(api.Create(resource)), resource


def list_resources(view: Snapshot, filters: api.Filters = EVERYTHING) -> tuple[api.Resource, ...]:
    """Return the matching resources, sorted by id."""
    return filter_objects(
        view.find(api.Resource, ByKind(filters.kind)) if filters.kind else view.all(api.Resource),
        filters,
        either=True,
    )


def update_resource(
    view: Snapshot,
    resource_id: api.ResourceId,
    version: int,
    annotations: api.Annotations | None,
    payload: api.AnyValue | None,
) -> tuple[api.Changes, api.Resource]:
    """Change the labels or the payload of the resource; None keeps the stored one. The name cannot be changed."""
    resource = get_object_at(view, api.Resource, resource_id, version)
    if annotations is not None and annotations.name != resource.annotations.name:
        raise api.InvalidSpec(f"resource {resource.annotations.name}: renaming is not supported")
    updated = replace(
        resource,
        annotations=resource.annotations if annotations is None else annotations,
        payload=resource.payload if payload is None else payload,
    )
    return api.Changes.atomic(api.Update(updated)), updated


def remove_resource(view: Snapshot, resource_id: api.ResourceId) -> tuple[api.Changes, None]:
    """Delete the resource."""
    get_object(view, api.Resource, resource_id)
    return api.Changes.atomic(api.Delete(api.Resource, resource_id)), None


def create_extension(
    view: Snapshot, annotations: api.Annotations, description: str, ids: random.Random
) -> tuple[api.Changes, api.Extension]:
    """Declare a new kind of resource. Raises InvalidSpec if the name is missing, or is that of a built-in kind."""
    if not annotations.name:
        raise api.InvalidSpec("extension name must be provided")
    if annotations.name.lower() in api.KINDS.values():
        raise api.InvalidSpec(f"extension {annotations.name}: the name of a built-in kind")
    require_free_name(view, api.Extension, annotations.name)
    extension = api.Extension(id=api.ExtensionId(api.new_id(ids)), annotations=annotations, description=description)
    return api.Changes.atomic(api.Create(extension)), extension


def remove_extension(view: Snapshot, extension_id: api.ExtensionId) -> tuple[api.Changes, None]:
    """Delete the extension.

    Raises:
        Precondition: There are resources of this kind. The message lists them.
    """
    extension = get_object(view, api.Extension, extension_id)
    users = view.find(api.Resource, ByKind(extension.annotations.name))
    if users:
        names = ", ".join(sorted(resource.annotations.name for resource in users))
        raise api.Precondition(f"extension {extension.annotations.name} is in use by resources: {names}")
    return api.Changes.atomic(api.Delete(api.Extension, extension_id)), None
