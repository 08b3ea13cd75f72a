"""Compose profiles: selects the services of a file that `COMPOSE_PROFILES` enables."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from swarmlab.formats.compose.yaml_document import Item, Section, truth

VARIABLE = "COMPOSE_PROFILES"
#: Keys whose value `service:NAME` shares a namespace with that service.
_NAMESPACES = ("cgroup", "ipc", "network_mode", "pid", "uts")


def find_skipped_services(services: Mapping[str, Item]) -> dict[str, Item]:
    """Return the services that have profiles, but no active one. Each gets a warning.

    Raises:
        InvalidInput: Another service depends on one of them.
    """
    skipped = {key: item for key, item in services.items() if not _is_enabled(item.section())}
    if not skipped:
        return {}
    for key, item in services.items():
        if key in skipped:
            item.section()["profiles"].warn(f"the service is skipped; {_format_remedy(item)}")
            continue
        for name, place in _list_dependencies(item.section()):
            if name in skipped:
                raise place.error(f"the service {name} is skipped; {_format_remedy(skipped[name])}")
    return skipped


def find_skipped_objects(kind: str, enabled: Iterable[Item], skipped: Collection[Item]) -> set[str]:
    """Return the keys of the networks, secrets or configs (`kind`) that only skipped services use."""
    if not skipped:
        return set()
    return _find_references(kind, skipped) - _find_references(kind, enabled)


def _is_enabled(service: Section) -> bool:
    profiles = {item.text() for item in service["profiles"].items()}
    if not profiles:
        return True
    service.document.check_dotenv(f"${VARIABLE}")
    active = {name.strip() for name in service.document.variables.get(VARIABLE, "").split(",")}
    return "*" in active or not active.isdisjoint(profiles)


def _format_remedy(service: Item) -> str:
    return f"to enable it, add {' or '.join(service.section()['profiles'].texts())} to {VARIABLE}"


def _list_dependencies(service: Section) -> Iterator[tuple[str, Item]]:
    """Yield the services that Compose requires for this one, each with the value that names it."""
    depends_on = service["depends_on"]
    if depends_on.is_mapping:
        for name, item in depends_on.entries():
            if not item.is_mapping or item.section().read_at("required", truth) is not False:
                yield name, item
    else:
        for item in depends_on.items():
            yield item.text(), item
    for item in service["links"].items():
        yield item.text().partition(":")[0], item
    for key in _NAMESPACES:
        kind, _, name = service.text_at(key).partition(":")
        if kind == "service":
            yield name, service[key]


def _find_references(kind: str, services: Iterable[Item]) -> set[str]:
    found = set()
    for service in services:
        references = service.section()[kind]
        if references.is_mapping:
            keys = set(references.section().nodes())
        else:
            keys = {item.section().text_at("source") if item.is_mapping else item.text() for item in references.items()}
        if kind == "networks" and not keys:
            keys = {"default"}
        found |= keys
    return found
