"""Parser for stack files: the part of the compose format that concerns a swarm.

`read_stack` needs no cluster; the package `stack` deploys its result.
"""

import os
import re
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import yaml

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.compose.networks import read_networks
from swarmlab.formats.compose.parts import declared_name, read_volume
from swarmlab.formats.compose.profiles import find_skipped_objects, find_skipped_services
from swarmlab.formats.compose.service import AFFINITY, Declared, read_service
from swarmlab.formats.compose.yaml_document import Item, Section, YamlDocument
from swarmlab.formats.notation.errors import InvalidInput
from swarmlab.formats.notation.key_values import read_standard_input, read_text
from swarmlab.formats.notation.paths import absolute_path, working_directory
from swarmlab.formats.notation.references import ServiceRequest
from swarmlab.settings import SERVICE_SETTINGS, SettingType


def _keys(*types: SettingType) -> set[str]:
    """Return the last keys of the settings of these types."""
    return {key.rpartition(".")[2] for one in SERVICE_SETTINGS if one.type in types for key in one.keys}


#: Values that a later file replaces as a whole.
_REPLACED = {"aliases", *_keys(SettingType.COMMAND, SettingType.PROBE)}
#: Mappings that may be lists of KEY=VALUE.
_PAIRS = {
    "annotations",
    "driver_opts",
    *_keys(SettingType.LABELS, SettingType.OPTIONS, SettingType.VARIABLES, SettingType.HOSTS),
}
#: Lists that may be a single text.
_LISTS = {"env_file", "label_file", "tmpfs", *_keys(SettingType.TEXTS)}
#: Lists of names that may be mappings.
_NAMES = ("networks", "depends_on")
#: Keys at the top of the file whose entries the stack creates, or finds if they are external.
_OBJECTS = ("networks", "volumes", "secrets", "configs")
#: Keys of which one mapping has only one: where the content comes from, and whether there is a health check.
_ALTERNATIVES = {"file", "content", "environment", "registry", "config"}, {"test", "disable"}
_TEXT = "tag:yaml.org,2002:str"
_NULL = "tag:yaml.org,2002:null"


def merge_files(base: Section, over: Section) -> yaml.Node:
    """Return the content of `base` with that of `over`.

    Mappings are merged by key. Lists are joined; of two items that stand for the same, such as a published port, the
    later one counts. Everything else is replaced, also an object by an external one. `!reset` removes a value,
    `!override` replaces it.

    Raises:
        InvalidInput: The files have different versions.
    """
    versions = base.text_at("version"), over.text_at("version")
    if all(versions) and versions[0] != versions[1]:
        raise over.error(f"version {versions[1]!r}, wanted: {versions[0]!r} as in {base.node.start_mark.name}")
    return _merge_mappings(base, over)


def _merge_mappings(base: Section, over: Section) -> yaml.MappingNode:
    merged = {key: value for key, value in base.nodes().items() if key not in _excluded_keys(base, over)}
    for key, (key_node, value) in over.nodes().items():
        path = f"{over.key}.{key}" if over.key else key
        new = Item(over.document, value, path)
        if path.count(".") > 20:
            raise new.error("nested too deeply")
        if value.tag == "!reset":
            merged.pop(key, None)
        elif key not in merged or value.tag == "!override" or over.name in _PAIRS:
            merged[key] = key_node, value
        elif not new.is_null:
            merged[key] = key_node, _merge(Item(base.document, merged[key][1], path), new)
    return yaml.MappingNode("tag:yaml.org,2002:map", list(merged.values()), over.node.start_mark, None)


def _excluded_keys(base: Section, over: Section) -> set[str]:
    """Return the keys of `base` that have no place beside those of `over`."""
    old, new = set(base.nodes()), set(over.nodes())
    section, _, name = over.key.partition(".")
    is_object = section in _OBJECTS and bool(name)
    if is_object and ("external" in new or ("external" in old and new != {"name"})):
        return old  # an external object has no description, and a described one is not external
    if is_object or over.name in ("healthcheck", "credential_spec"):
        return {key for group in _ALTERNATIVES if group & new for key in group - new}
    return set()


def _merge(base: Item, over: Item) -> yaml.Node:
    name = over.name
    if base.is_null or name in _REPLACED:
        return over.node
    if name in (*_NAMES, AFFINITY) and base.is_list is not over.is_list:
        base, over = _as_mapping(base), _as_mapping(over)
    if base.is_mapping and over.is_mapping:
        old, new = base.section(), over.section()
        drivers = old.text_at("driver"), new.text_at("driver")
        if name == "logging" and all(drivers) and drivers[0] != drivers[1]:
            return over.node  # the options belong to the driver
        return _merge_mappings(old, new)
    if name in _PAIRS or name in _LISTS or (base.is_list and over.is_list):
        return _joined(base, over)
    return over.node


def _joined(base: Item, over: Item) -> yaml.Node:
    """Return the items of both. The parser of the key decides which values a later one replaces."""
    added = _as_list(over)
    contents = [_content(item.node) for item in added]
    kept = [item for item in _as_list(base) if _content(item.node) not in contents]
    nodes = [item.node for item in (*kept, *added)]
    return yaml.SequenceNode("tag:yaml.org,2002:seq", nodes, over.node.start_mark, None)


def _content(node: yaml.Node) -> object:
    if isinstance(node, yaml.ScalarNode):
        return node.value
    if isinstance(node, yaml.SequenceNode):
        return tuple(_content(one) for one in node.value)
    return tuple((_content(key), _content(value)) for key, value in node.value)


def _as_list(item: Item) -> list[Item]:
    """Return the items of a list, a mapping as KEY=VALUE items, or a single text."""
    if item.is_list:
        return item.items()
    if not item.is_mapping:
        return [item]
    found = []
    for key, value in item.section().entries():
        name = key.replace("$", "$$")
        for one in value.each():  # extra_hosts may have several addresses.
            text = name if one.is_null else f"{name}={one.node.value}"
            found.append(Item(item.document, _scalar(_TEXT, text, one.node), value.key))
    return found


def _as_mapping(item: Item) -> Item:
    """Return a list of names as a mapping of these names to nothing, and affinity terms with their numbers as names."""
    if not item.is_list:
        return item
    pairs: list[tuple[yaml.Node, yaml.Node]]
    if item.name == AFFINITY:
        pairs = [(_scalar(_TEXT, str(number), one.node), one.node) for number, one in enumerate(item.items(), 1)]
    else:
        pairs = [(one.node, _scalar(_NULL, "", one.node)) for one in item.items()]
    node = yaml.MappingNode("tag:yaml.org,2002:map", pairs, item.node.start_mark, None)
    return Item(item.document, node, item.key)


def _scalar(tag: str, value: str, place: yaml.Node) -> yaml.ScalarNode:
    return yaml.ScalarNode(tag, value, place.start_mark, place.end_mark)


class FileSource(api.Value, frozen=True):
    """A secret or config that a stack creates."""

    name: str
    data: bytes
    labels: Mapping[str, str]
    #: Driver that fills in the templates in `data`.
    templating: api.Driver | None = None


class Stack(NamedTuple):
    """Content of a stack file."""

    name: str
    #: Sorted by name; they refer to secrets and configs by name.
    services: tuple[ServiceRequest, ...]
    secrets: tuple[FileSource, ...]
    configs: tuple[FileSource, ...]
    #: Full names of the networks, sorted.
    networks: tuple[str, ...]
    #: Texts `FILE:LINE: KEY: MESSAGE` about keys without an effect.
    warnings: tuple[str, ...]
    #: The networks that the stack creates. Others must exist.
    network_specs: tuple[api.NetworkSpec, ...] = ()
    #: Full names of the services without an active profile, sorted.
    skipped: tuple[str, ...] = ()

    @property
    def external_networks(self) -> tuple[str, ...]:
        """Full names of the networks that must exist, sorted."""
        created = {spec.annotations.name for spec in self.network_specs}
        return tuple(name for name in self.networks if name not in created)


def read_stack(
    file: str, stack: str, variables: Mapping[str, str] | None = None, overrides: Sequence[str] = ()
) -> Stack:
    """Read a stack file (`-`: standard input); all names get the prefix `STACK_`.

    The keys of the files in `overrides` are laid over it. Relative paths in all files start at the folder of the first.

    Raises:
        InvalidInput: A value is invalid; the message begins with FILE:LINE: KEY. Or profiles skip all services,
            or a file is not Unicode.
    """
    found = parse_stack(load_document(file, variables, overrides, may_guess=False), stack)
    if found.skipped and not found.services:
        raise InvalidInput("\n".join([f"{file}: no service has an active profile", *found.warnings]))
    return found


def load_document(
    file: str, variables: Mapping[str, str] | None, overrides: Sequence[str], *, may_guess: bool = True
) -> YamlDocument:
    """Return the merged content of the files. The arguments and errors are those of `read_stack`.

    `may_guess`: stack files that are not Unicode are read as Windows-1252, as in simulations.
    """
    base = working_directory() if file == "-" else Path(absolute_path(file, working_directory())).parent
    read = partial(_name_and_text, may_guess=may_guess)
    document = YamlDocument(*read(file), base, os.environ if variables is None else variables)
    for override in overrides:
        document.merge(*read(override), merge_files)
    return document


def stack_name(file: str) -> str:
    """Return the default name of a stack: that of its file, or for a `compose.yml` or the like that of its folder."""
    path = Path(absolute_path(file, working_directory()))
    usual = ("stack", "compose", "docker-compose")
    stem = path.parent.name if path.stem.removesuffix(".docker") in usual or file == "-" else path.stem
    return re.sub(r"[^a-zA-Z0-9]+", "-", stem).strip("-") or "stack"


def _name_and_text(file: str, *, may_guess: bool) -> tuple[str, str]:
    if file == "-":
        return "standard input", read_standard_input(may_guess=may_guess)
    return file, read_text(file, may_guess=may_guess)


def parse_stack(document: YamlDocument, stack: str) -> Stack:
    """Return the stack that a document describes."""
    root = document.root()
    for key in ("version", "name"):
        root.get(key)
    if (item := root.get("include")) is not None:
        raise item.error("not supported; write everything into one file")
    services = root.get("services")
    entries = {}
    for key, item in root["services"].entries():
        if key.startswith("x-") and not (item.is_mapping and "image" in item.section().nodes()):
            item.warn("not deployed: it has no image")  # keys that other services merge in
        else:
            entries[key] = item
    skipped = find_skipped_services(entries)
    enabled = {key: item for key, item in entries.items() if key not in skipped}
    find_unused = partial(find_skipped_objects, enabled=enabled.values(), skipped=skipped.values())
    networks, network_specs = read_networks(root, stack, find_unused("networks"))
    volumes = {key: item.parse(partial(read_volume, key=key, stack=stack)) for key, item in root["volumes"].entries()}
    secret_names, secrets = _files(root["secrets"], stack, find_unused("secrets"))
    config_names, configs = _files(root["configs"], stack, find_unused("configs"))
    if not entries and not (networks or secret_names or config_names or root.get("volumes")):
        raise (
            root.error("services is missing")
            if services is None
            else services.error("empty, wanted: at least one service")
        )
    names = {key: f"{stack}_{key}" for key in entries}
    declared = Declared(stack, networks, volumes, secret_names, config_names, names)
    requests = [read_service(item.section(), key, declared) for key, item in enabled.items()]
    root.finish(ignored=("models",))
    return Stack(
        name=stack,
        services=tuple(sorted(requests, key=lambda request: request.spec.annotations.name)),
        secrets=secrets,
        configs=configs,
        networks=tuple(sorted(networks.values())),
        warnings=tuple(each.text for each in (*document.warnings, *document.dotenv_warnings())),
        network_specs=network_specs,
        skipped=tuple(sorted(names[key] for key in skipped)),
    )


def _files(section: Item, stack: str, skipped: Collection[str]) -> tuple[dict[str, str], tuple[FileSource, ...]]:
    """Return {key: full name} of the secrets or configs but the `skipped`, and those that the stack creates."""
    entries = {key: item for key, item in section.entries() if key not in skipped}
    found = {key: item.parse(partial(_file, key=key, stack=stack)) for key, item in entries.items()}
    made = (source for _, source in found.values() if source is not None)
    return {key: name for key, (name, _) in found.items()}, tuple(sorted(made, key=lambda source: source.name))


def _file(entry: Section, key: str, stack: str) -> tuple[str, FileSource | None]:
    """Return the full name of a secret or config, and its source unless it is external."""
    own = ("file", "content", "environment", "labels", "template_driver")
    name, is_external = declared_name(entry, key, stack, own)
    entry.refuse({"driver": "no plugin provides data here, wanted: file, content or environment"})
    if is_external:
        return name, None
    labels = {**entry["labels"].labels(), STACK_LABEL: stack}
    template = entry.word_at("template_driver", {"golang": api.Driver("golang")})
    return name, FileSource(name, _data(entry), labels, template)


def _data(entry: Section) -> bytes:
    file, content, variable = entry.get("file"), entry.get("content"), entry.get("environment")
    if file is not None:
        path = Path(file.path())
        try:
            return path.read_bytes()
        except OSError as error:
            raise file.error(f"{path}: {error.strerror}") from error
    if content is not None:
        return content.text().encode()
    if variable is not None:
        name = variable.text()
        if name not in entry.document.variables:
            raise variable.error(f"variable {name} is not set")
        return entry.document.variables[name].encode()
    raise entry.error("no data, wanted: file, content, environment or external")
