"""Finds the objects that a request names, and checks that names are free and that objects in use stay."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import cast

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import By, Snapshot
from swarmlab.framework.store.find import annotations_of, matcher
from swarmlab.framework.store.refusals import to_name_conflict, to_not_found, to_out_of_sequence
from swarmlab.scheduling.facts.task_states import is_overlay_attachment


def get_object[T: api.StoreObject](view: Snapshot, kind: type[T], object_id: str) -> T:
    """Return the object of this kind and id.

    Raises:
        InvalidSpec: The id is empty.
        NotFound: It does not exist.
    """
    if not object_id:
        raise api.InvalidSpec(f"{kind_name(kind)} id must be provided")
    found = view.get(kind, object_id)
    if found is None:
        raise to_not_found(kind_name(kind), object_id)
    return found


def get_object_at[T: api.StoreObject](view: Snapshot, kind: type[T], object_id: str, version: int) -> T:
    """Return the object of this kind and id if it still has this version.

    The store checks the version too. It is checked here so that an outdated request fails with OutOfSequence, whatever
    else is wrong with it.

    Raises:
        InvalidSpec: The id is empty.
        NotFound: It does not exist.
        OutOfSequence: It has a newer version.
    """
    found = get_object(view, kind, object_id)
    if found.meta.version.index != version:
        raise to_out_of_sequence(kind_name(kind), object_id, found.meta.version.index, version)
    return found


def require_free_name(view: Snapshot, kind: type[api.StoreObject], name: str) -> None:
    """Check that no object of this kind has this name. Case is ignored.

    Raises:
        NameConflict: One has. The message contains its id.
    """
    taken = view.by_name(kind, name)
    if taken is not None:
        raise to_name_conflict(kind_name(kind), name, taken.id)


def kind_name[T: api.StoreObject](kind: type[T]) -> str:
    """Return the name of the kind for messages, such as `service`."""
    return api.KINDS[cast(type[api.StoreObject], kind)]


EVERYTHING = api.Filters()


def matches_labels(labels: Mapping[str, str], wanted: Mapping[str, str]) -> bool:
    """Return whether `labels` have all requested keys, each with the requested value unless that is empty."""
    return all(key in labels and value in ("", labels[key]) for key, value in wanted.items())


def matches_value(value: object, wanted: Sequence[object]) -> bool:
    """Return whether `value` is among the requested values, or none are requested."""
    return not wanted or value in wanted


def filter_objects[T: api.StoreObject](
    objects: Iterable[T],
    filters: api.Filters,
    *,
    name: Callable[[T], str] = lambda found: annotations_of(found).name,
    labels: Callable[[T], Mapping[str, str]] = lambda found: annotations_of(found).labels,
    also: Callable[[T], bool] = lambda _: True,
    either: bool = False,
) -> tuple[T, ...]:
    """Return the matching objects, sorted by id.

    Args:
        objects: Candidates, in any order, without duplicates.
        filters: The filters.
        name: Returns the name of an object, if it is not that of its annotations.
        labels: Returns the labels of an object, if they are not those of its annotations.
        also: Further condition, for kinds with filters of their own.
        either: One match among names, name prefixes and id prefixes is enough. `swarmctl secret inspect NAME` relies on
            it, because it sends a name and an id prefix. Source: SwarmKit `controlapi/secret.go`, `config.go`,
            `resource.go`.
    """
    kept = (
        candidate
        for candidate in objects
        if _matches(candidate, name, filters, any if either else all)
        and (not filters.labels or matches_labels(labels(candidate), filters.labels))
        and also(candidate)
    )
    return tuple(sorted(kept, key=lambda found: found.id))


def _matches[T: api.StoreObject](
    candidate: T, name: Callable[[T], str], filters: api.Filters, combine: Callable[[Iterable[bool]], bool]
) -> bool:
    """Return whether the requested ones of these match: name, ignoring case, its prefix, and the prefix of the id."""
    found = [candidate.id.startswith(filters.id_prefixes)] if filters.id_prefixes else []
    if filters.names or filters.name_prefixes:
        low = name(candidate).lower()
        found += [low in {wanted.lower() for wanted in filters.names}] if filters.names else []
        found += [low.startswith(tuple(map(str.lower, filters.name_prefixes)))] if filters.name_prefixes else []
    return not found or combine(found)


#: States after which no rollback starts by itself.
_COMPLETED = (api.UpdateState.COMPLETED, api.UpdateState.ROLLBACK_COMPLETED)


def require_unused(view: Snapshot, what: str, error: type[api.SwarmlabError], *references: By) -> None:
    """Check that nothing needs an object that is to be removed, so that no task and no rollback fails without it.

    A service needs it if its spec has one of the references. Its previous spec counts until its update has completed,
    because the update may fail and roll back by itself. Afterwards, users of Docker remove what they replaced, and only
    a rollback that they request themselves is refused. A task needs it until it ended, is to stop, or lost its service.

    Raises:
        error: Something needs it. The message contains its name.
    """
    services = view.find(api.Service, *references)
    if services:
        raise error(f"{what} is in use by the following {_services(services)}")
    matches = [matcher(reference) for reference in references]
    previous = [
        service
        for service in view.services()
        if service.previous_spec is not None
        and (service.update_status is None or service.update_status.state not in _COMPLETED)
        and any(refers(replace(service, spec=service.previous_spec)) for refers in matches)
    ]
    if previous:
        raise error(
            f"{what} is needed for a rollback of the following {_services(previous)}; "
            "repeat this after the update has completed"
        )
    task = next((task for task in view.find(api.Task, *references) if _needs_references(view, task)), None)
    if task is not None:
        if is_overlay_attachment(task):
            node = view.node(task.node_id)
            raise error(f"{what} {api.HAS_CONTAINER} on node {api.name_of(node) if node else task.node_id}")
        service = view.service(task.service_id)
        owner = f" of service {service.spec.annotations.name}" if service is not None else ""
        raise error(f"{what} is in use by task {task.id}{owner}")


def _services(services: Iterable[api.Service]) -> str:
    names = sorted(service.spec.annotations.name for service in services)
    return f"service{'s' if len(names) > 1 else ''}: {', '.join(names)}"


def _needs_references(view: Snapshot, task: api.Task) -> bool:
    return (
        task.status.state <= api.TaskState.RUNNING
        and task.desired_state <= api.TaskState.COMPLETE
        and (not task.service_id or view.service(task.service_id) is not None)
    )
