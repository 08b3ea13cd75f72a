"""Validation of specs without access to other objects. Source: SwarmKit `controlapi`.

Each `check_...` returns nothing for a valid spec. Otherwise it raises `InvalidSpec` for the first error, with the
field's path, the value seen and the value wanted. The control API checks unique names, referenced objects and placement
constraints, since that requires the store.
"""

import posixpath
import random
import re
from collections.abc import Mapping, Sequence
from functools import reduce
from typing import Any, NoReturn

from swarmlab.api.containers import (
    ConfigReference,
    ContainerSpec,
    FileTarget,
    Mount,
    SecretReference,
    Ulimit,
)
from swarmlab.api.defaults import CLUSTER
from swarmlab.api.enums import (
    MountType,
    OpenEnum,
    PortProtocol,
    PublishMode,
    ResolutionMode,
    ResourceType,
)
from swarmlab.api.errors import InvalidSpec, Unsupported
from swarmlab.api.networks import NetworkAttachmentConfig, PortConfig
from swarmlab.api.quantities import MAX_INT64, format_cpus, format_duration
from swarmlab.api.resources import MAX_PREFERENCES, GenericResource, Placement, ResourceRequirements
from swarmlab.api.specs import (
    ClusterSpec,
    ConfigSpec,
    EndpointSpec,
    GenericRuntimeSpec,
    SecretSpec,
    ServiceSpec,
    TaskSpec,
    mode_of,
)
from swarmlab.api.value import Driver
from swarmlab.settings import SERVICE_SETTINGS, ServiceSetting, SettingType

#: Letters, digits, dashes and underscores, with a letter or digit at both ends, since it is part of a DNS name.
SERVICE_NAME = re.compile(r"[a-zA-Z0-9](?:[-_a-zA-Z0-9]*[a-zA-Z0-9])?")
SERVICE_NAME_LENGTH = 63
#: The same with dots.
PAYLOAD_NAME = re.compile(r"[a-zA-Z0-9](?:[-_.a-zA-Z0-9]*[a-zA-Z0-9])?")
PAYLOAD_NAME_LENGTH = 64
#: Limits in bytes. The data must be smaller.
SECRET_SIZE = 500 * 1024
CONFIG_SIZE = 1000 * 1024
#: Names that a generic runtime cannot have.
RESERVED_RUNTIMES = ("container", "attachment")
#: The only generic runtime. Stock engines run it.
PLUGIN_RUNTIME = "plugin"
#: Types of settings with a range or fixed words.
_LIMITED = (
    SettingType.WORD,
    SettingType.RATIO,
    SettingType.DURATION,
    SettingType.CPUS,
    SettingType.MEMORY,
    SettingType.COUNT,
    SettingType.INTEGER,
    SettingType.SWAP,
)

_QUALITIES = ("brisk", "calm", "deft", "eager", "gentle", "hardy", "jolly", "keen", "merry", "nimble", "spry", "warm")
_CREATURES = ("ant", "bee", "cricket", "dove", "finch", "gull", "heron", "ibis", "jay", "lark", "newt", "owl", "wren")


def raise_invalid(field: str, seen: str, wanted: str) -> NoReturn:
    """Raise `InvalidSpec`."""
    raise InvalidSpec(f"{field}: {seen}, wanted: {wanted}")


def raise_unsupported(field: str, seen: str, wanted: str) -> NoReturn:
    """Raise `Unsupported`, for a valid value that nothing acts on."""
    raise Unsupported(f"{field}: {seen} is not supported, wanted: {wanted}")


def check_range(field: str, value: int, least: int, most: int) -> None:
    """Check that `value` is from `least` to `most`."""
    if not least <= value <= most:
        raise_invalid(field, str(value), f"a number from {least} to {most}")


def check_minimum(field: str, value: int, least: int) -> None:
    """Check that `value` is at least `least` and fits 64 bits."""
    if not least <= value <= MAX_INT64:
        raise_invalid(field, str(value), f"{least} or more" if value < least else f"at most {MAX_INT64}")


def check_enum(field: str, word: OpenEnum, kind: type[OpenEnum]) -> None:
    """Check that an enum value is defined. The codec accepts unknown numbers, so they are rejected here."""
    if word not in kind.__members__.values():
        raise_invalid(field, str(int(word)), " or ".join(name.lower().replace("_", "-") for name in kind.__members__))


def random_service_name(entropy: random.Random) -> str:
    """Return a random name for a service, such as `calm_wren_42`."""
    return f"{entropy.choice(_QUALITIES)}_{entropy.choice(_CREATURES)}_{entropy.randrange(100)}"


def check_service_name(name: str) -> None:
    """Check a service name: 1 to 63 letters, digits, dashes and underscores."""
    _check_name("name", name, SERVICE_NAME, SERVICE_NAME_LENGTH, "letters, digits, - and _")


def check_network_name(name: str) -> None:
    """Check a network name. The rule is that of service names."""
    check_service_name(name)


def check_payload_name(name: str) -> None:
    """Check the name of a secret or config: 1 to 64 letters, digits, dashes, underscores and dots."""
    _check_name("name", name, PAYLOAD_NAME, PAYLOAD_NAME_LENGTH, "letters, digits, -, _ and .")


def check_secret_spec(spec: SecretSpec) -> None:
    """Check a secret: its name and the size of its data.

    Raises:
        InvalidSpec: A field is invalid.
        Unsupported: A driver is to provide the data.
    """
    check_payload_name(spec.annotations.name)
    _check_templating(spec.templating)
    if spec.driver is not None and spec.driver != Driver():
        raise_unsupported("driver", repr(spec.driver.name), "none: no plugin provides the data of secrets")
    _check_size("data", spec.data, SECRET_SIZE)


def check_config_spec(spec: ConfigSpec) -> None:
    """Check a config: its name and the size of its data."""
    check_payload_name(spec.annotations.name)
    _check_templating(spec.templating)
    _check_size("data", spec.data, CONFIG_SIZE)


def check_cluster_spec(spec: ClusterSpec, present: ClusterSpec = CLUSTER) -> None:
    """Check that no setting is changed that nothing acts on. Clients send back all settings as they read them.

    Raises:
        Unsupported: Such a setting is neither that of `present`, nor the default, nor 0.
    """
    for name in ("keep_old_snapshots", "heartbeat_tick", "election_tick"):
        value, default = getattr(spec.raft, name), getattr(CLUSTER.raft, name)
        if value not in (0, default, getattr(present.raft, name)):
            raise_unsupported(f"raft.{name}", str(value), f"{default}, which cannot be changed")
    if spec.acceptance_policy.policies and spec.acceptance_policy != present.acceptance_policy:
        raise_unsupported("acceptance_policy.policies", "set", "none: the join token decides who joins, and as what")


def check_service_spec(spec: ServiceSpec, stored: ServiceSpec | None = None) -> None:
    """Check a service spec. `stored`: the one that it replaces.

    Raises:
        InvalidSpec: A field is invalid.
        Unsupported: A field is valid, but nothing acts on its value.
    """
    check_service_name(spec.annotations.name)
    _check_settings(_LIMITED_SETTINGS, spec)
    check_task_spec(spec.task)
    _check_preference_count(spec, stored)
    check_endpoint(spec.endpoint)
    check_networks("networks", spec.networks)
    check_mode(spec)


def _check_preference_count(spec: ServiceSpec, stored: ServiceSpec | None) -> None:
    """Check the limit of preferences. A service that was stored with more may keep them, but gets no further ones."""
    count = len((spec.task.placement or Placement()).preferences)
    before = 0 if stored is None else len((stored.task.placement or Placement()).preferences)
    if count > max(MAX_PREFERENCES, before):
        way_out = "" if stored is None else "; remove others with --placement-pref-rm"
        raise_invalid("task.placement.preferences", f"{count} preferences", f"at most {MAX_PREFERENCES}{way_out}")


def check_task_spec(spec: TaskSpec) -> None:
    """Check the task spec of a service.

    Raises:
        InvalidSpec: A field is invalid.
        Unsupported: A field is valid, but nothing acts on its value.
    """
    check_resources(spec.resources)
    check_placement(spec.placement)
    check_networks("task.networks", spec.networks)
    check_minimum("task.force_update", spec.force_update, 0)
    for index, reference in enumerate(spec.resource_references):
        if reference.resource_type not in (ResourceType.SECRET, ResourceType.CONFIG):
            kind = reference.resource_type.name.lower()
            raise_unsupported(f"task.resource_references[{index}].resource_type", kind, "secret or config")
    _check_runtime(spec)


def check_endpoint(spec: EndpointSpec | None) -> None:
    """Check the published ports of a service."""
    if spec is None:
        return
    seen: dict[tuple[int, PortProtocol], int] = {}
    for index, port in enumerate(spec.ports):
        field = f"endpoint.ports[{index}]"
        _check_port(field, port)
        if spec.mode == ResolutionMode.DNSRR and port.publish_mode == PublishMode.INGRESS:
            raise_invalid(
                f"{field}.publish_mode",
                "ingress",
                "host: the routing mesh needs a virtual IP, and the endpoint mode is dnsrr",
            )
        if port.published_port == 0:
            continue
        first = seen.setdefault((port.published_port, port.protocol), index)
        if first != index:
            raise_invalid(
                f"{field}.published_port",
                f"{port.published_port}/{port.protocol.name.lower()}",
                f"each published port once; endpoint.ports[{first}] has it",
            )


def check_mode(spec: ServiceSpec) -> None:
    """Check that the service has exactly one mode, with valid numbers."""
    mode = mode_of(spec)
    if spec.replicated is not None:
        check_minimum("replicated.replicas", spec.replicated.replicas, 0)
    if spec.replicated_job is not None:
        check_minimum("replicated_job.max_concurrent", spec.replicated_job.max_concurrent, 0)
        check_minimum("replicated_job.total_completions", spec.replicated_job.total_completions, 0)
    for field, config in (("update", spec.update), ("rollback", spec.rollback)):
        if mode.is_job and config is not None:
            raise_invalid(field, "set", f"nothing: a {mode.value} is not updated step by step")


def _limited_settings() -> dict[str, Any]:
    """Return the settings with a range or fixed words by field. The value for an object is the same of its fields."""
    found: dict[str, Any] = {}
    for setting in SERVICE_SETTINGS:
        if setting.field and setting.type in _LIMITED:
            *path, name = setting.field.split(".")
            reduce(lambda fields, part: fields.setdefault(part, {}), path, found)[name] = setting
    return found


_LIMITED_SETTINGS = _limited_settings()


def _check_settings(settings: Mapping[str, Any], part: Any) -> None:
    """Check the fields of an object in a service spec. None is the default."""
    for name, setting in settings.items():
        value = getattr(part, name)
        if value is None:
            continue
        if isinstance(setting, ServiceSetting):
            _check_setting(setting, value)
        else:
            _check_settings(setting, value)


def _check_setting(setting: ServiceSetting, value: Any) -> None:
    """Check the range of a number, or the word of an enum."""
    field, least = setting.field, setting.least
    match setting.type:
        case SettingType.WORD:
            check_enum(field, value, type(value))
        case SettingType.RATIO if not 0 <= value <= 1:
            raise_invalid(field, f"{value:g}", "a number from 0 to 1")
        case SettingType.DURATION if value < 0 or 0 < value < least:
            wanted = f"0, or at least {format_duration(least)}" if least else "0s or more"
            raise_invalid(field, format_duration(value), wanted)
        case SettingType.CPUS if value and not least <= value <= MAX_INT64:
            raise_invalid(field, f"{format_cpus(value)} CPUs", f"0, or at least {format_cpus(least)} CPUs")
        case SettingType.MEMORY if value and not least <= value <= MAX_INT64:
            raise_invalid(field, f"{value} bytes", f"0, or at least {least >> 20} MiB")
        case SettingType.COUNT | SettingType.INTEGER | SettingType.SWAP if least or setting.most is not None:
            check_range(field, value, least, MAX_INT64 if setting.most is None else setting.most)
        case SettingType.COUNT:
            check_minimum(field, value, 0)


def _check_name(field: str, name: str, form: re.Pattern[str], length: int, alphabet: str) -> None:
    wanted = f"1 to {length} of {alphabet}, with a letter or digit at both ends"
    if len(name) > length:
        raise_invalid(field, f"{name[:length]!r}... ({len(name)} characters)", wanted)
    if form.fullmatch(name) is None:
        raise_invalid(field, repr(name), wanted)


def _check_size(field: str, data: bytes, limit: int) -> None:
    if not 0 < len(data) < limit:
        raise_invalid(field, f"{len(data)} bytes", f"1 to {limit - 1} bytes")


def _check_templating(driver: Driver | None) -> None:
    if driver is None:
        return
    if driver.name not in ("", "golang"):
        raise_invalid("templating.name", repr(driver.name), "golang")
    if driver.options:
        raise_unsupported("templating.options", ", ".join(sorted(driver.options)), "none: templates have no options")


def _check_port(field: str, port: PortConfig) -> None:
    check_enum(f"{field}.protocol", port.protocol, PortProtocol)
    check_enum(f"{field}.publish_mode", port.publish_mode, PublishMode)
    check_range(f"{field}.target_port", port.target_port, 1, 65535)
    check_range(f"{field}.published_port", port.published_port, 0, 65535)


def _check_runtime(spec: TaskSpec) -> None:
    parts = {"container": spec.container, "attachment": spec.attachment, "generic": spec.generic}
    runtimes = [name for name, part in parts.items() if part is not None]
    if len(runtimes) != 1:
        raise_invalid("task.runtime", " and ".join(runtimes) or "none", "exactly one of container and generic")
    if spec.container is not None:
        check_container(spec.container)
    elif spec.generic is not None:
        _check_generic(spec.generic)
    else:
        raise_unsupported("task.runtime", "attachment", "container or generic; attachments are not services")


def _check_generic(runtime: GenericRuntimeSpec) -> None:
    if len(runtime.kind) < 3:
        raise_invalid("task.generic.kind", repr(runtime.kind), "at least three characters")
    if runtime.kind in RESERVED_RUNTIMES:
        raise_invalid("task.generic.kind", repr(runtime.kind), f"a name other than {' and '.join(RESERVED_RUNTIMES)}")
    if runtime.kind != PLUGIN_RUNTIME:
        raise_unsupported("task.generic.kind", repr(runtime.kind), f"{PLUGIN_RUNTIME}: no node runs another runtime")
    if runtime.payload is None or not runtime.payload.type_url:
        raise_invalid("task.generic.payload", "no type", "a payload with its type")
    elif not runtime.payload.value:
        raise_invalid("task.generic.payload", "no value", "a payload with its value")


def check_resources(requirements: ResourceRequirements | None) -> None:
    """Check the generic resources of limits and reservations."""
    if requirements is None:
        return
    for field, resources in (("limits", requirements.limits), ("reservations", requirements.reservations)):
        if resources is not None:
            _check_generic_resources(f"task.resources.{field}.generic", resources.generic)
    if requirements.limits is not None and requirements.limits.generic:
        raise_unsupported("task.resources.limits.generic", "set", "none: generic resources can only be reserved")


def check_placement(placement: Placement | None) -> None:
    """Check preferences and platforms. The control API checks constraints."""
    if placement is None:
        return
    for index, preference in enumerate(placement.preferences):
        if preference.spread is None or not preference.spread.spread_descriptor:
            raise_invalid(
                f"task.placement.preferences[{index}]", "nothing", "spread over a property such as node.labels.zone"
            )
    for index, platform in enumerate(placement.platforms):
        for part, text in (("architecture", platform.architecture), ("os", platform.os)):
            if text != text.strip():
                raise_invalid(f"task.placement.platforms[{index}].{part}", repr(text), "a word such as amd64 or linux")


def check_networks(field: str, networks: Sequence[NetworkAttachmentConfig]) -> None:
    """Check that every attachment names a network."""
    for index, network in enumerate(networks):
        if not network.target:
            raise_invalid(f"{field}[{index}].target", "''", "the id or name of a network")


def check_container(spec: ContainerSpec) -> None:
    """Check a container spec, as far as that is possible without the image."""
    check_image("task.container.image", spec.image)
    _check_texts(spec)
    _check_mounts(spec.mounts)
    _check_secrets(spec.secrets)
    _check_configs(spec)
    for index, ulimit in enumerate(spec.ulimits):
        _check_ulimit(f"task.container.ulimits[{index}]", ulimit)


def _check_generic_resources(field: str, resources: Sequence[GenericResource]) -> None:
    kinds: set[str] = set()
    for index, resource in enumerate(resources):
        place = f"{field}[{index}]"
        amount = resource.discrete_resource_spec
        if resource.named_resource_spec is not None or amount is None:
            unit = resource.named_resource_spec
            raise_invalid(
                place, f"{unit.kind}={unit.value}" if unit else "nothing", "an amount such as gpu=2: units are chosen"
            )
        if not amount.kind:
            raise_invalid(f"{place}.kind", "''", "the kind of the resource")
        if amount.kind in kinds:
            raise_invalid(f"{place}.kind", repr(amount.kind), "each kind once")
        kinds.add(amount.kind)
        check_range(f"{place}.value", amount.value, 0, MAX_INT64)


def _check_texts(spec: ContainerSpec) -> None:
    """Check that no text for a process contains NUL, and that templates are valid."""
    for field, texts in (
        ("command", spec.command),
        ("args", spec.args),
        ("env", spec.env),
        ("hostname", (spec.hostname,)),
        ("dir", (spec.dir,)),
        ("user", (spec.user,)),
    ):
        for text in texts:
            if "\0" in text:
                raise_invalid(f"task.container.{field}", repr(text), "a string without NUL")
    check_template("task.container.hostname", spec.hostname)
    for index, variable in enumerate(spec.env):
        name, _, value = variable.partition("=")
        if not name:
            raise_invalid(f"task.container.env[{index}]", repr(variable), "NAME=VALUE, or NAME to unset it")
        check_template(f"task.container.env[{index}]", value)


def _check_mounts(mounts: Sequence[Mount]) -> None:
    places: dict[str, int] = {}
    for index, mount in enumerate(mounts):
        field = f"task.container.mounts[{index}]"
        check_enum(f"{field}.type", mount.type, MountType)
        if mount.type is MountType.CLUSTER:
            raise_unsupported(f"{field}.type", "cluster", "bind, volume or tmpfs: no CSI plugin provides volumes")
        if not mount.target:
            raise_invalid(f"{field}.target", "''", "a path in the container")
        check_template(f"{field}.source", mount.source)
        check_template(f"{field}.target", mount.target)
        first = places.setdefault(posixpath.normpath(mount.target), index)
        if first != index:
            raise_invalid(
                f"{field}.target", repr(mount.target), f"a path of its own; task.container.mounts[{first}] has it"
            )
        if mount.tmpfs_options is not None:
            check_minimum(f"{field}.tmpfs_options.size_bytes", mount.tmpfs_options.size_bytes, 0)
        if mount.volume_options is not None:
            for text in mount.volume_options.labels.values():
                check_template(f"{field}.volume_options.labels", text)
            driver = mount.volume_options.driver_config
            for text in driver.options.values() if driver is not None else ():
                check_template(f"{field}.volume_options.driver_config.options", text)


def _check_secrets(references: Sequence[SecretReference]) -> None:
    places: dict[str, str] = {}
    for index, reference in enumerate(references):
        field = f"task.container.secrets[{index}]"
        _check_reference(field, reference.secret_id, reference.secret_name)
        if reference.file is None:
            raise_invalid(field, "no target", "a file")
        _check_file(field, reference.file, reference.secret_name, places)


def _check_configs(spec: ContainerSpec) -> None:
    places: dict[str, str] = {}
    for index, reference in enumerate(spec.configs):
        field = f"task.container.configs[{index}]"
        _check_reference(field, reference.config_id, reference.config_name)
        if (reference.file is None) == (reference.runtime is None):
            raise_invalid(
                field, "no target" if reference.file is None else "two targets", "either a file or the runtime"
            )
        if reference.file is not None:
            _check_file(field, reference.file, reference.config_name, places)
    credentials = spec.privileges.credential_spec if spec.privileges is not None else None
    if credentials is None:
        return
    sources = [name for name in ("file", "registry", "config") if getattr(credentials, name) is not None]
    if len(sources) > 1:
        raise_invalid("task.container.privileges.credential_spec", " and ".join(sources), "one source")
    if credentials.config and not any(_is_runtime_config(reference, credentials.config) for reference in spec.configs):
        raise_invalid(
            "task.container.privileges.credential_spec.config",
            repr(credentials.config),
            "the id of one of task.container.configs that has the runtime as its target",
        )


def _is_runtime_config(reference: ConfigReference, config_id: str) -> bool:
    return reference.config_id == config_id and reference.runtime is not None


def _check_reference(field: str, object_id: str, name: str) -> None:
    if not object_id or not name:
        raise_invalid(field, f"id {object_id!r} and name {name!r}", "both id and name")


def _check_file(field: str, file: FileTarget, name: str, places: dict[str, str]) -> None:
    """Check the file of a secret or config. `places` maps the paths so far to names of objects."""
    if not file.name or posixpath.basename(file.name) in ("", ".", ".."):
        raise_invalid(f"{field}.file.name", repr(file.name), "the name of a file")
    other = places.setdefault(posixpath.normpath(file.name), name)
    if other != name:
        raise_invalid(f"{field}.file.name", repr(file.name), f"a file of its own; {other} has it")
    for part, number in (("uid", file.uid), ("gid", file.gid)):
        if number and not (number.isascii() and number.isdecimal()):
            raise_invalid(f"{field}.file.{part}", repr(number), "a decimal number")
    check_range(f"{field}.file.mode", file.mode, 0, 2**32 - 1)


def _check_ulimit(field: str, ulimit: Ulimit) -> None:
    if not ulimit.name:
        raise_invalid(f"{field}.name", "''", "the name of a limit such as nofile")
    if ulimit.hard != -1 and not -1 <= ulimit.soft <= ulimit.hard:
        raise_invalid(field, f"soft {ulimit.soft}, hard {ulimit.hard}", "a soft limit that is not above the hard one")


_LABEL = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_HOST = rf"(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?"
_PART = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_TAG = r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}"
_DIGEST = r"[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}"
_PATH = re.compile(rf"{_PART}(?:/{_PART})*")
_REFERENCE = re.compile(rf"(?P<name>[^@]+?)(?::(?P<tag>{_TAG}))?(?:@(?P<digest>{_DIGEST}))?")
_HEXADECIMAL_ID = re.compile(r"[a-f0-9]{64}")
#: Limit of a name with its host, in characters.
NAME_LENGTH = 255


def check_image(field: str, image: str) -> None:
    """Check that an engine can resolve the image reference."""
    wanted = "an image such as redis, redis:7 or registry.example.com:5000/team/redis@sha256:..."
    if not image:
        raise_invalid(field, "''", wanted)
    if _HEXADECIMAL_ID.fullmatch(image):
        raise_invalid(field, repr(image), "a name: a bare id is not found on other nodes")
    match = _REFERENCE.fullmatch(image) if len(image) <= 1024 else None
    if match is None or len(match["name"]) > NAME_LENGTH or not _is_name(match["name"]):
        seen = repr(image) if len(image) <= NAME_LENGTH else f"{image[:NAME_LENGTH]!r}... ({len(image)} characters)"
        raise_invalid(field, seen, wanted)


def _is_name(name: str) -> bool:
    first, slash, rest = name.partition("/")
    if slash and (first == "localhost" or any(mark in first for mark in ".:") or first != first.lower()):
        return re.fullmatch(_HOST, first) is not None and _PATH.fullmatch(rest) is not None
    return _PATH.fullmatch(name) is not None


def check_template(field: str, text: str) -> None:
    """Check that the nodes can expand the templates in `text`."""
    if "{{" in text:
        from swarmlab.api.go_template import GoTemplate, TemplateError  # slow to import

        try:
            GoTemplate(text).check()
        except TemplateError as error:
            raise InvalidSpec(f"{field}: {error}") from error
