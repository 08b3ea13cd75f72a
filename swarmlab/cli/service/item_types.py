"""Settings with several items: what --NAME-add and --NAME-rm of `service update` do with them.

For environment, labels, hosts, constraints, groups, DNS and mounts, --NAME-add comes first: an item in both flags is
removed. For ports, secrets, configs, networks and preferences, --NAME-rm comes first: an item in both flags is
replaced. Other items keep their order.
"""

import argparse
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from swarmlab import api
from swarmlab.cli.output.formats import print_line
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import environment, key_of, labels
from swarmlab.formats.notation.mounts import parse_mount
from swarmlab.formats.notation.ports import parse_ports
from swarmlab.formats.notation.service_values import (
    generics,
    host_line,
    parse_network,
    parse_ulimit,
    preferences,
    split_host,
)
from swarmlab.settings import SettingType

#: Returns the items that one value of --NAME-rm selects. Arguments: the flag, the value, all items.
Select = Callable[[str, str, Sequence[Any]], Sequence[Any]]


class ListFlags(NamedTuple):
    """Flags that change a list, with their values: --NAME-add, or --NAME of `create`, and --NAME-rm."""

    add_flag: str
    added: Sequence[str]
    remove_flag: str
    removed: Sequence[str]
    #: What has the list, for warnings.
    owner: str = "service"

    @classmethod
    def of(cls, options: argparse.Namespace, name: str, owner: str = "service") -> ListFlags:
        """Return the flags with this name, such as `--env`."""
        option = name.lstrip("-").replace("-", "_")
        if not hasattr(options, f"{option}_add"):
            return cls(name, getattr(options, option), "", ())
        added, removed = getattr(options, f"{option}_add"), getattr(options, f"{option}_rm")
        return cls(f"{name}-add", added, f"{name}-rm", removed, owner)


class ItemType(NamedTuple):
    """How flags name the items of a setting."""

    #: Returns the items for a flag and its values, in order.
    parse: Callable[[str, Sequence[str]], Iterable[Any]]
    #: Name of an item for --NAME-rm.
    name: Callable[[Any], str]
    #: None: the items with that name.
    select: Select | None = None
    #: A new item replaces that with the same key. None: that with the same name.
    key: Callable[[Any], Hashable] | None = None
    removes_first: bool = False
    #: Two items of a new list may have one key: the manager refuses them.
    keeps_duplicates: bool = False

    def change(self, flags: ListFlags, present: Any) -> Any:
        """Return `present`, a tuple or mapping, with the changes of the flags."""
        if not (flags.added or flags.removed):
            return present
        is_mapping = isinstance(present, Mapping)
        items = tuple(present.items() if is_mapping else present)
        if self.removes_first:
            items = self._with_added(flags, self._without_removed(flags, items))
        else:
            items = self._without_removed(flags, self._with_added(flags, items))
        return dict(items) if is_mapping else items

    def _with_added(self, flags: ListFlags, items: Sequence[Any]) -> tuple[Any, ...]:
        added = tuple(self.parse(flags.add_flag, flags.added))
        if self.keeps_duplicates and not items:
            return added
        key = self.key or self.name
        return tuple({key(item): item for item in (*items, *added)}.values())

    def _without_removed(self, flags: ListFlags, items: Sequence[Any]) -> tuple[Any, ...]:
        """Return the items that --NAME-rm leaves. Warn about values that select none."""
        gone: list[Any] = []
        for word in flags.removed:
            if self.select is not None:
                selected = self.select(flags.remove_flag, word, items)
            else:
                selected = [item for item in items if self.name(item) == key_of(word)]
            if not selected:
                has = ", ".join(sorted(set(map(self.name, items)))) or "none"
                text = f"{flags.remove_flag} {word}: nothing to remove; the {flags.owner} has {has}"
                print_line(f"Warning: {text}", error=True)
            gone += selected
        return tuple(item for item in items if item not in gone)


def _each(parse: Callable[[str, str], Any]) -> Callable[[str, Sequence[str]], Iterable[Any]]:
    """Return a parser of several values for that of one."""
    return lambda flag, texts: [parse(flag, text) for text in texts]


def _select_equal(_: str, word: str, texts: Sequence[str]) -> list[str]:
    return [text for text in texts if text == word]


def _select_mounts(_: str, word: str, mounts: Sequence[api.Mount]) -> list[api.Mount]:
    return [mount for mount in mounts if mount.target == word]


def _select_hosts(_: str, word: str, lines: Sequence[str]) -> list[str]:
    """Select by `NAME`, or `NAME:IP` for one of several addresses. Lines are `IP NAME...`."""
    host, address = split_host(word)
    return [line for line in lines if line.split()[1:2] == [host] and address in ("", line.split()[0])]


def _select_preferences(
    flag: str, word: str, items: Sequence[api.PlacementPreference]
) -> list[api.PlacementPreference]:
    gone = preferences(flag, [word])
    return [item for item in items if item in gone]


def _select_ports(flag: str, word: str, ports: Sequence[api.PortConfig]) -> list[api.PortConfig]:
    """Select by `80`, `80/udp` or `8080:80`."""
    wanted = {(port.target_port, port.protocol, port.published_port) for port in parse_ports(flag, word)}
    return [
        port
        for port in ports
        if wanted & {(port.target_port, port.protocol, published) for published in (0, port.published_port)}
    ]


def _select_objects(
    id_of: Callable[[Any], str], name_of: Callable[[Any], str], flag: str, word: str, items: Sequence[Any]
) -> list[Any]:
    """Select by id, name or start of an id. Raises UsageError if several ids start so."""
    exact = [item for item in items if word in (id_of(item), name_of(item))]
    found = exact or [item for item in items if word and id_of(item).startswith(word)]
    if len(found) > 1 and not exact:
        raise UsageError(f"{flag}: {word!r} is the start of several ids: {', '.join(sorted(map(id_of, found)))}")
    return found


def _object_type(
    id_of: Callable[[Any], str], name_of: Callable[[Any], str], parse: Callable[[str, str], Any] | None = None
) -> ItemType:
    """Return the type of references to objects. Without `parse`, new ones are added elsewhere."""
    parse_all = _each(parse) if parse is not None else lambda *_: ()
    return ItemType(parse_all, name_of, partial(_select_objects, id_of, name_of), id_of, removes_first=True)


def network_type(names: Mapping[str, str]) -> ItemType:
    """Return the type of the networks of a service. `names`: {id: name} of all networks; a service has either."""
    ids = {name: key for key, name in names.items()}

    def id_of(network: api.NetworkAttachmentConfig) -> str:
        return ids.get(network.target, network.target)

    return _object_type(id_of, lambda network: names.get(id_of(network), network.target), parse_network)


ITEM_TYPES: Mapping[SettingType, ItemType] = {
    SettingType.LABELS: ItemType(lambda flag, texts: labels(flag, texts).items(), lambda label: str(label[0])),
    SettingType.VARIABLES: ItemType(environment, key_of),
    SettingType.TEXTS: ItemType(lambda _, texts: texts, str, _select_equal),
    SettingType.MOUNTS: ItemType(
        _each(parse_mount), lambda mount: str(mount.target), _select_mounts, keeps_duplicates=True
    ),
    SettingType.HOSTS: ItemType(_each(host_line), lambda line: "".join(line.split()[1:2]), _select_hosts, key=str),
    SettingType.ULIMITS: ItemType(_each(parse_ulimit), lambda limit: str(limit.name)),
    SettingType.GENERIC_RESOURCES: ItemType(generics, lambda one: str(one.discrete_resource_spec.kind)),
    SettingType.PREFERENCES: ItemType(
        preferences,
        lambda one: f"spread={one.spread.spread_descriptor}",
        _select_preferences,
        removes_first=True,
    ),
    SettingType.PORTS: ItemType(
        lambda flag, texts: chain.from_iterable(parse_ports(flag, text) for text in texts),
        lambda port: f"{port.target_port}/{port.protocol.name.lower()}",
        _select_ports,
        key=lambda port: port,
        removes_first=True,
    ),
    SettingType.SECRETS: _object_type(lambda one: str(one.secret_id), lambda one: str(one.secret_name)),
    SettingType.CONFIGS: _object_type(lambda one: str(one.config_id), lambda one: str(one.config_name)),
}
