"""Applies the flags of `service create` and `service update` to a spec."""

import argparse
import random
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.validation import random_service_name
from swarmlab.cli.service.item_types import ITEM_TYPES, ItemType, ListFlags, network_type
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.key_values import environment_file, labels, unique, without_keys, words_of
from swarmlab.formats.notation.references import FileRequest, ServiceRequest, parse_file_request
from swarmlab.formats.notation.service_values import capabilities, credential_spec, mode_field, shell_words
from swarmlab.formats.notation.spec_fields import change_field
from swarmlab.settings import SERVICE_SETTINGS, ServiceSetting, SettingType

#: {type: function that returns the value for a flag and its text}. Other values are as the parser returned them.
_TYPED: Mapping[SettingType, Callable[[str, Any], Any]] = {
    SettingType.COMMAND: shell_words,
    SettingType.CREDENTIALS: lambda _, text: credential_spec(text),
    SettingType.PROBE: lambda _, text: ("CMD-SHELL", text) if text else (),
    SettingType.OPTIONS: labels,
}
_HEALTH = "task.container.healthcheck"
_OF_HEALTH = tuple(setting.option for setting in SERVICE_SETTINGS if setting.field.startswith(_HEALTH))


def service_request(options: argparse.Namespace, entropy: random.Random) -> ServiceRequest:
    """Return the request for the flags of `service create`; `entropy` makes a name if --name is missing."""
    mode = api.Mode(options.mode or "replicated")
    if mode.is_global and options.replicas is not None:
        raise UsageError(f"--replicas cannot be combined with --mode {mode.value}")
    if not mode.is_job and options.max_concurrent is not None:
        raise UsageError("--max-concurrent needs --mode replicated-job")
    spec = api.ServiceSpec(
        annotations=api.Annotations(options.name or random_service_name(entropy)),
        task=api.TaskSpec(container=api.ContainerSpec(args=tuple(options.arguments))),
        **mode_field(mode, options.replicas, options.max_concurrent),
    )
    lines = [line for file in options.env_file for line in environment_file(Path(file))]
    given = {**vars(options), "env": lines + options.env, "args": None, "force": False}
    return updated_request(argparse.Namespace(**given), spec)


def updated_request(
    options: argparse.Namespace, spec: api.ServiceSpec, networks: Mapping[str, str] = MappingProxyType({})
) -> ServiceRequest:
    """Return the request for `spec` with the flags of `service update`. `networks`: {id: name} of all networks."""
    if options.log_opt and options.log_driver is None:
        raise UsageError("--log-opt needs --log-driver")
    types = {**ITEM_TYPES, SettingType.NETWORKS: network_type(networks)}
    spec = _prepared(options, spec)
    for setting in SERVICE_SETTINGS:
        change = _change(options, setting, types)
        if change is not None:
            spec = change_field(spec, setting.field, change)
    task = replace(spec.task, force_update=spec.task.force_update + bool(options.force))
    spec = _scaled(options, replace(spec, task=task))
    return ServiceRequest(spec, _files(options, "--secret"), _files(options, "--config", root="/"))


def _prepared(options: argparse.Namespace, spec: api.ServiceSpec) -> api.ServiceSpec:
    """Return `spec` without what the flags replace as a whole."""
    task = spec.task
    if options.log_driver is not None:
        task = replace(task, log_driver=api.Driver())  # The options of the old one belong to it.
    networks = ListFlags.of(options, "--network")
    if networks.added or networks.removed:
        task, spec = replace(task, networks=task.networks or spec.networks), replace(spec, networks=())
    spec = replace(spec, task=task)
    given = any(getattr(options, name) is not None for name in _OF_HEALTH)
    if options.no_healthcheck and given:
        raise UsageError("--no-healthcheck cannot be combined with other --health flags")
    if options.no_healthcheck:
        return change_field(spec, _HEALTH, lambda _: api.HealthConfig(test=("NONE",)))
    return change_field(spec, _HEALTH, _enabled) if given else spec


def _enabled(before: api.HealthConfig | None) -> api.HealthConfig:
    before = before or api.HealthConfig()
    return replace(before, test=()) if before.test[:1] == ("NONE",) else before


def _change(
    options: argparse.Namespace, setting: ServiceSetting, types: Mapping[SettingType, ItemType]
) -> Callable[[Any], Any] | None:
    """Return the function that changes the field of a setting; None if its flag is missing."""
    if setting.removed:
        flags = ListFlags.of(options, setting.name)
        return partial(_affinity if setting.type is SettingType.AFFINITY else types[setting.type].change, flags)
    if setting.type is SettingType.CAPABILITIES:
        return partial(_capabilities, options, setting)
    value = getattr(options, setting.option, None) if setting.field else None
    if value is None or value == []:
        return None
    if setting.type is SettingType.WORD:
        return lambda before: words_of(type(before))[value]
    typed = _TYPED[setting.type](setting.name, value) if setting.type in _TYPED else value
    return lambda _: typed


def _capabilities(options: argparse.Namespace, setting: ServiceSetting, before: tuple[str, ...]) -> tuple[str, ...]:
    """Return other capabilities to add or to drop; RESET clears the old ones. One is in one of the two lists."""
    given, others = capabilities(options.cap_add), capabilities(options.cap_drop)
    if setting.option == "cap_drop":
        given, others = others, given
    kept = () if "CAP_RESET" in given else before
    return tuple(word for word in unique([*kept, *given]) if word not in (*others, "CAP_RESET"))


def _files(options: argparse.Namespace, name: str, root: str = "") -> tuple[FileRequest, ...]:
    """Return the secrets or configs to add."""
    flags = ListFlags.of(options, name)
    return tuple(parse_file_request(flags.add_flag, text, root) for text in flags.added)


def with_replicas(spec: api.ServiceSpec, replicas: int) -> api.ServiceSpec:
    """Return `spec` with another number of replicas, or of completions of a replicated job."""
    mode = api.mode_of(spec)
    if mode is api.Mode.REPLICATED and spec.replicated is not None:
        return replace(spec, replicated=replace(spec.replicated, replicas=replicas))
    if mode is api.Mode.REPLICATED_JOB and spec.replicated_job is not None:
        return replace(spec, replicated_job=replace(spec.replicated_job, total_completions=replicas))
    raise UsageError(f"service {spec.annotations.name} cannot be scaled: its mode is {mode.value}")


def _scaled(options: argparse.Namespace, spec: api.ServiceSpec) -> api.ServiceSpec:
    if options.replicas is not None:
        spec = with_replicas(spec, options.replicas)
    if options.max_concurrent is not None:
        if spec.replicated_job is None:
            raise UsageError(f"--max-concurrent: service {spec.annotations.name} is not a replicated job")
        spec = replace(spec, replicated_job=replace(spec.replicated_job, max_concurrent=options.max_concurrent))
    return spec


def _affinity(flags: ListFlags, present: Mapping[str, str]) -> Mapping[str, str]:
    """Terms are labels. One to remove may be given by name or in another form."""
    if not flags.removed and not flags.added:
        return present
    from swarmlab.plugin import AFFINITY_LABEL, affinity_labels, affinity_terms, parse_term

    flag, gone = flags.remove_flag, set()
    try:
        known = affinity_terms(present) if flags.removed else {}
        for text in flags.removed:
            named = [text] if text in known else [key for key, term in known.items() if term == parse_term(text)]
            if not named:
                raise UsageError(f"{flag}: {text!r}: the service has no such affinity term")
            gone |= {f"{AFFINITY_LABEL}{key}" for key in named}
        flag, left = flags.add_flag, without_keys(present, gone)
        return {**left, **affinity_labels(flags.added, left)}
    except api.InvalidSpec as error:
        raise UsageError(f"{flag}: {error}") from error
