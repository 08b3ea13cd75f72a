"""Parsers for what a compose service has of its file and of others: volumes, secrets, configs, environment files."""

import json
import posixpath
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.compose.yaml_document import Item, Section, latest_values, truth
from swarmlab.formats.notation.errors import InvalidInput, suggest_names
from swarmlab.formats.notation.key_values import environment_file, words_of
from swarmlab.formats.notation.mounts import RECURSIVE
from swarmlab.formats.notation.paths import absolute_path, is_windows_path
from swarmlab.formats.notation.references import USUAL_FILE, FileRequest
from swarmlab.framework.file_presence import may_exist

_PROPAGATIONS, _CONSISTENCIES = words_of(api.Propagation), words_of(api.MountConsistency)


#: {key at the top of the file: (full name, options with which the stack creates it)}
Volumes = Mapping[str, tuple[str, api.VolumeOptions | None]]


def read_volumes(section: Section, volumes: Volumes) -> tuple[api.Mount, ...]:
    """Parse `volumes` (`data:/data:ro` or mappings) and `tmpfs` to mounts."""
    tmpfs = section["tmpfs"].each() if section.get("tmpfs") is not None else []

    def parse(item: Item) -> list[api.Mount]:
        return [_short_tmpfs(item) if item in tmpfs else _mount(item, volumes)]

    found = latest_values(
        [*section["volumes"].items(), *tmpfs], parse, lambda mount: [posixpath.normpath(mount.target)]
    )
    size = section.read_at("shm_size", api.parse_bytes)
    if size and all(mount.target != "/dev/shm" for mount in found):  # noqa: S108 - a path in the container
        found.append(api.Mount(type=api.MountType.TMPFS, target="/dev/shm", tmpfs_options=api.TmpfsOptions(size)))  # noqa: S108
    return tuple(found)


def _mount(item: Item, volumes: Volumes) -> api.Mount:
    """Parse one of `volumes`."""
    mount = item.parse(_long_mount) if item.is_mapping else _short_mount(item)
    if not mount.target.startswith(("/", "{{")) and not is_windows_path(mount.target):
        raise item.error(f"target {mount.target!r}, wanted: an absolute path in the container")
    return _with_volume(item, mount, volumes)


def _with_volume(item: Item, mount: api.Mount, known: Volumes) -> api.Mount:
    """Return `mount` with the full name and options of its volume. Raises InvalidInput if it is not declared."""
    if mount.type is not api.MountType.VOLUME or not mount.source:
        return mount
    if mount.source not in known:
        hint = suggest_names(mount.source, sorted(known))
        raise item.error(f"volume {mount.source!r} is not under volumes of this file{hint}")
    name, options = known[mount.source]
    if options is not None:
        own = mount.volume_options or api.VolumeOptions()
        labels = {**own.labels, **options.labels}
        options = replace(options, nocopy=own.nocopy, subpath=own.subpath, labels=labels)
    return replace(mount, source=name, volume_options=options or mount.volume_options)


def _short_tmpfs(item: Item) -> api.Mount:
    """Parse `/target` or `/target:size=64m,mode=1777`."""
    target, _, options = item.text().partition(":")
    found = api.Mount(type=api.MountType.TMPFS, target=target)
    size = mode = 0
    more: list[list[str]] = []
    for option in filter(None, options.split(",")):
        name, _, value = option.partition("=")
        if name == "size":
            with item.errors():
                size = api.parse_bytes(value)
        elif name == "mode" and re.fullmatch("[0-7]+", value):
            mode = int(value, 8)
        elif option in ("ro", "rw"):
            found = replace(found, readonly=option == "ro")
        elif option in ("exec", "noexec"):
            more.append([option])
        elif option not in ("nosuid", "nodev"):  # these two always hold
            raise item.error(f"{option!r}, wanted: size=64m, mode=1777, ro, exec or noexec")
    if size or mode or more:
        found = replace(found, tmpfs_options=api.TmpfsOptions(size, mode, json.dumps(more) if more else ""))
    return found


#: SOURCE:TARGET:OPTIONS, each path with the drive of Windows. `d:/data` is a volume `d`, unless a target follows.
_SHORT_MOUNT = re.compile(
    r"(?:(?P<source>[A-Za-z]:\\[^:]*|[A-Za-z]:/[^:]*(?=:(?:/|[A-Za-z]:))|(?![A-Za-z]:\\)[^:]+):)?"
    r"(?P<target>[A-Za-z]:[\\/][^:]*|[^:]+)(?::(?P<options>[^:]*))?"
)


def split_mount(item: Item) -> tuple[str, str, str]:
    """Return source, target and options of a mount in the short notation."""
    text = item.text()
    match = _SHORT_MOUNT.fullmatch(text)
    if match is None:
        raise item.error(f"{text!r}, wanted: SOURCE:TARGET:OPTIONS")
    return match["source"] or "", match["target"], match["options"] or ""


def _short_mount(item: Item) -> api.Mount:
    """Parse `/target`, `name:/target` or `./path:/target`, with options such as `:ro,nocopy` at the end."""
    source, target, options = split_mount(item)
    is_path = source[:1] in tuple("./~") or is_windows_path(source)
    if is_path:
        with item.errors():
            source = absolute_path(source, item.document.base)
    mount = api.Mount(type=api.MountType.BIND if is_path else api.MountType.VOLUME, source=source, target=target)
    for option in filter(None, options.split(",")):
        mount = _with_option(item, mount, option)
    return mount


def _with_option(item: Item, mount: api.Mount, option: str) -> api.Mount:
    if option in ("ro", "rw"):
        return replace(mount, readonly=option == "ro")
    if option == "nocopy" and mount.type is api.MountType.VOLUME:
        return replace(mount, volume_options=api.VolumeOptions(nocopy=True))
    if option in _PROPAGATIONS and mount.type is api.MountType.BIND:
        return replace(mount, bind_options=api.BindOptions(propagation=_PROPAGATIONS[option]))
    if option in _CONSISTENCIES:
        return replace(mount, consistency=_CONSISTENCIES[option])
    if option in ("z", "Z"):
        item.warn(f"option {option} (SELinux label) has no effect in a swarm")
        return mount
    if option in ("nocopy", *_PROPAGATIONS):
        raise item.error(f"option {option!r} cannot be combined with a {mount.type.name.lower()} mount")
    item.warn(f"unknown option {option!r} has no effect, as with docker")
    return mount


def _long_mount(section: Section) -> api.Mount:
    if section.text_at("type") == "image":
        raise section.error("type image is not supported; put the files into a config or a volume")
    kind = section.word_at("type", words_of(api.MountType))
    if kind is None or not section.text_at("target"):
        raise section.error("type or target is missing")
    found = section.fill(api.Mount(type=kind), "source", "target", "consistency", readonly="read_only")
    if kind is api.MountType.BIND:
        if not found.source:
            raise section.error("source is missing; a bind mount needs one")
        with section.errors():
            found = replace(found, source=absolute_path(found.source, section.document.base))
    found = replace(
        found,
        bind_options=section.parse_at("bind", _bind, ignored=("selinux",)),
        volume_options=section.fill_at("volume", api.VolumeOptions(), "nocopy", "labels", "subpath"),
        tmpfs_options=section.parse_at("tmpfs", _tmpfs),
    )
    for name, owner in (("bind", api.MountType.BIND), ("volume", api.MountType.VOLUME), ("tmpfs", api.MountType.TMPFS)):
        if kind is not owner and section.get(name) is not None:
            raise section.error(f"{name} cannot be combined with type {kind.name.lower()}")
    return found


def _bind(section: Section) -> api.BindOptions:
    found = section.word_at("recursive", RECURSIVE) or api.BindOptions()
    return section.fill(found, "propagation", createmountpoint="create_host_path")


def _tmpfs(section: Section) -> api.TmpfsOptions:
    mode = section.get("mode")
    return api.TmpfsOptions(section.read_at("size", api.parse_bytes) or 0, 0 if mode is None else mode.file_mode())


def read_volume(section: Section, key: str, stack: str) -> tuple[str, api.VolumeOptions | None]:
    """Return the full name of one entry of the top-level `volumes`, and the options with which the stack creates it."""
    name, is_external = declared_name(section, key, stack, ("driver", "driver_opts", "labels"))
    driver = section.fill(api.Driver(), name="driver", options="driver_opts")
    labels = {**section["labels"].labels(), STACK_LABEL: stack}
    if is_external:
        return name, None
    return name, api.VolumeOptions(labels=labels, driver_config=driver if driver != api.Driver() else None)


def declared_name(section: Section, key: str, stack: str, own: Sequence[str]) -> tuple[str, bool]:
    """Return the full name of an object at the top of the file, and whether it is external.

    The stack does not create an external object, so it must not have the keys `own`, which describe a new one.
    """
    name, is_external = section.text_at("name"), False
    item = section.get("external")
    if item is not None and item.is_mapping:  # an old form
        name, is_external = item.parse(lambda old: old.text_at("name")) or name, True
    elif item is not None:
        is_external = item.read(truth)
    if is_external:
        reason = "cannot be combined with external: the stack does not create the object"
        section.refuse(dict.fromkeys(own, reason))
    return name or (key if is_external else f"{stack}_{key}"), is_external


def read_files(section: Section, key: str, declared: dict[str, str], folder: str) -> tuple[FileRequest, ...]:
    """Parse `secrets` or `configs` of a service: names, or mappings with source, target, uid, gid and mode.

    `folder`: start of relative targets.
    """

    def parse(item: Item) -> list[FileRequest]:
        source, file = item.parse(_file) if item.is_mapping else (item.text(), USUAL_FILE)
        if source not in declared:
            raise item.error(f"{source!r} is not under {key} of this file{suggest_names(source, sorted(declared))}")
        return [FileRequest(declared[source], replace(file, name=file.name or source))]

    return tuple(
        latest_values(
            section[key].items(),
            parse,
            lambda one: [(one.source,), posixpath.normpath(posixpath.join(folder, one.file.name))],
        )
    )


def _file(section: Section) -> tuple[str, api.FileTarget]:
    mode = section.get("mode")
    file = USUAL_FILE if mode is None else replace(USUAL_FILE, mode=mode.file_mode())
    return section.text_at("source"), section.fill(file, "uid", "gid", name="target")


def read_lines(section: Section, key: str) -> list[str]:
    """Return the `NAME=VALUE` lines of the files that `env_file` or `label_file` names.

    An item may be a mapping with path, required and format.
    """
    item = section.get(key)
    found: list[str] = []
    for one in item.each() if item is not None else ():
        file, required = one, True
        if one.is_mapping:
            entry = one.section()
            path = entry.get("path")
            if path is None:
                raise entry.error("path is missing")
            file, required = path, entry.read_at("required", truth) is not False
            entry.word_at("format", {"raw": True})
            entry.finish()
        try:
            if required or may_exist(Path(file.path())):
                found += environment_file(Path(file.path()))
        except InvalidInput as error:
            raise file.error(str(error)) from error
    return found
