"""Parser for one service of a stack file."""

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import PULL_LABEL
from swarmlab.api.service_labels import STACK_LABEL
from swarmlab.formats.compose.docker_form import IMAGE_LABEL
from swarmlab.formats.compose.parts import Volumes, read_files, read_lines, read_volumes
from swarmlab.formats.compose.setting_readers import READERS
from swarmlab.formats.compose.yaml_document import Item, Section, truth
from swarmlab.formats.notation.errors import suggest_names
from swarmlab.formats.notation.key_values import key_of, words_of
from swarmlab.formats.notation.numbers import count, integer
from swarmlab.formats.notation.references import ServiceRequest
from swarmlab.formats.notation.service_values import mode_field
from swarmlab.formats.notation.spec_fields import change_field, with_object
from swarmlab.settings import IGNORED_KEYS, REFUSED_KEYS, SERVICE_SETTINGS, ServiceSetting, SettingType

#: Key with the affinity terms of a service; other tools ignore keys that begin with `x-`.
AFFINITY = "x-swarmlab-affinity"
#: {path: reason} of the places beside Docker's placement rules. There it would be skipped like another tool's key.
_MISPLACED_AFFINITY = dict.fromkeys(
    (f"deploy.{AFFINITY}", f"deploy.placement.{AFFINITY}"),
    "it has no effect here; move it to the service, beside image",
)
#: Label with the networks of a service, by full name.
NETWORKS_LABEL = "swarmlab.networks"

#: Labels with the other names of a service in a network: `swarmlab.aliases.NETWORK`.
ALIASES_LABEL = "swarmlab.aliases."

#: Keys of a network of a service that have no effect.
_IGNORED_OF_NETWORKS = (
    *("driver_opts", "gw_priority", "interface_name", "ipv4_address", "ipv6_address", "link_local_ips", "mac_address"),
    "priority",
)
#: {key: field}: the object is there if the file has the key, even without values.
_PRESENT = {
    "deploy.endpoint_mode": "endpoint",
    "deploy.restart_policy": "task.restart",
    "deploy.rollback_config": "rollback",
    "deploy.update_config": "update",
    "healthcheck": "task.container.healthcheck",
    "logging": "task.log_driver",
}
_PULL_POLICIES = {"always": "always", "missing": "missing", "if_not_present": "missing", "never": "never", "build": ""}


class Declared(NamedTuple):
    """Objects that the services of a file may refer to: {key in the file: full name}."""

    stack: str
    networks: dict[str, str]
    volumes: Volumes
    secret_names: dict[str, str]
    config_names: dict[str, str]
    services: dict[str, str]


def read_service(section: Section, key: str, declared: Declared) -> ServiceRequest:
    """Parse the service with this key."""
    if section.get("image") is None:
        raise section.error("image is missing; a swarm cannot build images")
    section.refuse(REFUSED_KEYS)
    section.refuse(_MISPLACED_AFFINITY)
    spec = api.ServiceSpec(task=api.TaskSpec(container=api.ContainerSpec()), **_mode(section))
    for path, field in _PRESENT.items():
        if section.at(path) is not None:
            spec = with_object(spec, field)
    for setting in SERVICE_SETTINGS:
        if setting.field and (setting.type in READERS or setting.type is SettingType.WORD):
            items = [item for path in setting.keys if (item := section.at(path)) is not None]
            if items:
                spec = change_field(spec, setting.field, partial(_value, setting, items))
    spec = replace(
        spec,
        annotations=api.Annotations(f"{declared.stack}_{key}", _labels(section, spec, declared)),
        task=replace(
            spec.task,
            container=_container(section, spec.task.container or api.ContainerSpec(), declared),
            resources=_with_swap(section, spec.task.resources),
            restart=_restart(section, spec.task.restart),
        ),
    )
    if spec.rollback is not None and spec.rollback.failure_action == api.FailureAction.ROLLBACK:
        section.child("deploy").child("rollback_config")["failure_action"].warn(
            "a rollback is not rolled back: it pauses if it fails"
        )
    secrets = read_files(section, "secrets", declared.secret_names, "/run/secrets")
    configs = read_files(section, "configs", declared.config_names, "/")
    section.get("profiles")  # They have selected the service.
    section.finish(ignored=IGNORED_KEYS)
    return ServiceRequest(spec, secrets, configs)


def _value(setting: ServiceSetting, items: Sequence[Item], before: Any) -> Any:
    """Return the first of several values that is not empty. A word is a member of the enum of `before`."""
    read = READERS.get(setting.type) or partial(Item.word, known=words_of(type(before)), default=before)
    values = [read(item) for item in items]
    return next(filter(None, values), values[0])


def _mode(section: Section) -> dict[str, Any]:
    """Return the field of a ServiceSpec for the mode."""
    deploy, scale = section.child("deploy"), section.read_at("scale", count)
    mode = deploy.word_at("mode", {mode.value: mode for mode in api.Mode}) or api.Mode.REPLICATED
    replicas = deploy.read_at("replicas", count)
    at_once = deploy.read_at("max_concurrent", count)
    if mode.is_global and replicas is not None:
        raise deploy.error(f"replicas cannot be combined with mode {mode.value}")
    if at_once is not None and mode is not api.Mode.REPLICATED_JOB:
        raise deploy.error("max_concurrent needs mode replicated-job")
    return mode_field(mode, scale if replicas is None and mode is api.Mode.REPLICATED else replicas, at_once)


def _labels(section: Section, spec: api.ServiceSpec, declared: Declared) -> dict[str, str]:
    """Return the labels of the service: its own, and those with its image, networks, pull policy and affinity terms."""
    labels = {**spec.annotations.labels, STACK_LABEL: declared.stack, IMAGE_LABEL: section.text_at("image")}
    labels |= _network_labels(section, declared)
    if pull := section.word_at("pull_policy", _PULL_POLICIES):
        labels.setdefault(PULL_LABEL, pull)
    return labels | _affinity(section.get(AFFINITY), labels, declared)


def _affinity(item: Item | None, present: dict[str, str], declared: Declared) -> dict[str, str]:
    """Return the labels for the affinity terms: a list, or {name: term}. Services of the file are named by key."""
    if item is None:
        return {}
    from swarmlab.plugin import AFFINITY_LABEL, affinity_labels, format_term
    from swarmlab.plugin.terms import parse_label

    def full_term(one: Item) -> str:
        term = one.read(parse_label)
        chain = [
            replace(part, service=declared.services.get(part.service, part.service), otherwise=())
            for part in (term, *term.otherwise)
        ]
        return format_term(replace(chain[0], otherwise=tuple(chain[1:])))

    if item.is_list:
        return affinity_labels([full_term(one) for one in item.items()], present)
    return {f"{AFFINITY_LABEL}{name}": full_term(one) for name, one in item.entries()}


def _network_labels(section: Section, declared: Declared) -> dict[str, str]:
    """Return the labels with the networks of a service and its aliases there. Without networks it is on `default`."""
    item = section.get("networks")
    default = declared.networks.get("default", f"{declared.stack}_default")
    if item is None:
        return {NETWORKS_LABEL: default} if "default" in declared.networks else {}
    entries = [(one.text(), one) for one in item.items()] if item.is_list else item.entries()
    networks = {}
    aliases = {}
    for name, one in entries:
        if name != "default" and name not in declared.networks:
            raise one.error(
                f"{name!r} is not under networks of this file{suggest_names(name, sorted(declared.networks))}"
            )
        network = networks[name] = declared.networks.get(name, default)
        if one.is_mapping:
            names = one.parse(lambda entry: entry["aliases"].texts(), ignored=_IGNORED_OF_NETWORKS)
            if names:
                aliases[f"{ALIASES_LABEL}{network}"] = ",".join(names)
    return {NETWORKS_LABEL: ",".join(networks.values()), **aliases} if networks else {}


def _with_swap(section: Section, resources: api.ResourceRequirements | None) -> api.ResourceRequirements | None:
    """Return the resources with the swap that `memswap_limit` leaves beside the memory."""
    item = section.get("memswap_limit")
    total = 0 if item is None else -1 if item.text() == "-1" else item.read(api.parse_bytes)
    if item is None or not total:
        return resources
    memory = resources.limits.memory_bytes if resources is not None and resources.limits is not None else 0
    if 0 < total < memory or not memory:
        raise item.error("wanted: a memory limit, and at least that size")
    return replace(resources or api.ResourceRequirements(), swap_bytes=-1 if total < 0 else total - memory)


def _container(section: Section, container: api.ContainerSpec, declared: Declared) -> api.ContainerSpec:
    """Return the container with what depends on several keys, other files or the rest of the stack."""
    pids = section.read_at("pids_limit", integer) or 0
    labels = {key_of(line): line.partition("=")[2] for line in read_lines(section, "label_file")}
    is_unchecked = section.child("healthcheck").read_at("disable", truth)
    return replace(
        container,
        labels={**labels, **container.labels, STACK_LABEL: declared.stack},
        env=_environment(section),
        mounts=read_volumes(section, declared.volumes),
        healthcheck=api.HealthConfig(test=("NONE",)) if is_unchecked else container.healthcheck,
        pidsLimit=container.pidsLimit or max(pids, 0),
    )


def _environment(section: Section) -> tuple[str, ...]:
    """Return the variables of `env_file` and `environment`; a name alone gets its value from this environment.

    If it has none there, a name in `env_file` is omitted. One in `environment` stays alone: the container is without
    this variable, also if `env_file` or the image sets it.
    """
    variables = section.document.variables
    found: dict[str, str] = {}
    for line in read_lines(section, "env_file"):
        name = key_of(line)
        if "=" in line or name in variables:
            found[name] = line if "=" in line else f"{name}={variables[name]}"
    for name, value in section["environment"].pairs().items():
        value = variables.get(name) if value is None else value
        found[name] = name if value is None else f"{name}={value}"
    return tuple(found.values())


def _restart(section: Section, present: api.RestartPolicy | None) -> api.RestartPolicy | None:
    """Return the policy of `deploy`, else that of `restart`: no, always, unless-stopped, on-failure[:N]."""
    if present is not None and section.at("deploy.restart_policy.delay") is None:
        present = replace(present, delay=None)  # docker leaves the default to the managers.
    item = section.get("restart")
    if item is None or not item.text():
        return present
    word, sign, attempts = item.text().partition(":")
    if word == "on-failure" and (not sign or attempts.isdigit()):
        return present or api.RestartPolicy(condition=api.RestartCondition.ON_FAILURE, max_attempts=int(attempts or 0))
    if word in ("always", "unless-stopped") and (not sign or attempts.isdigit()):  # docker drops the number, too
        return present or api.RestartPolicy(condition=api.RestartCondition.ANY)
    if word in ("no", "false", "none") and not sign:
        item.warn(
            "a swarm restarts tasks that end; for a task that runs once write deploy.restart_policy.condition: none"
        )
        return present
    raise item.error(f"{item.text()!r}, wanted: no, always, unless-stopped or on-failure:N")
