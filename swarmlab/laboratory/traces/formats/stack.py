"""Stack files as a workload."""

import re
from collections.abc import Iterable, Mapping
from copy import copy
from functools import partial
from pathlib import Path

import numpy as np
import yaml
from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.images import NO_IMAGE, familiar_image
from swarmlab.api.validation import check_image
from swarmlab.formats.compose.docker_form import IMAGE_LABEL
from swarmlab.formats.compose.interpolation import interpolate
from swarmlab.formats.compose.service import NETWORKS_LABEL
from swarmlab.formats.compose.stack_file import Stack, load_document, parse_stack, stack_name
from swarmlab.formats.compose.yaml_document import Section
from swarmlab.formats.notation.errors import CommandError
from swarmlab.laboratory.traces.files.directories import is_glob
from swarmlab.laboratory.traces.files.documents import is_stack
from swarmlab.laboratory.traces.formats.detection import TraceReader
from swarmlab.laboratory.traces.formats.stack_directory import (
    find_conflicts,
    find_overrides,
    may_be_deployed,
    name_stacks,
    select_stacks,
    suggest_workloads,
)
from swarmlab.laboratory.traces.generation.generators import MAX_TASKS
from swarmlab.laboratory.traces.nodes.cluster_objects import service_rules, task_kind
from swarmlab.laboratory.traces.notes import NoteCode
from swarmlab.laboratory.traces.trace import ENDLESS, STACK_SERVICES, SkippedRows, TaskKind, Trace, build_trace
from swarmlab.plugin.move_rules import NODE_ADDRESS, MoveRules, split_list
from swarmlab.scheduling.facts.mounts import SLOT_TEMPLATE
from swarmlab.scheduling.rebalancer.guards.rules import NODE_NETWORKS
from swarmlab.settings import REFUSED_KEYS

#: Keys of a service that are not parsed. They may need files and variables that only a deployment has.
_UNUSED_KEYS = {
    *("image", "build", "command", "entrypoint", "environment", "env_file", "label_file", "secrets", "configs"),
    *("credential_spec", "logging", "user", "hostname", "extra_hosts"),
    *(REFUSED_KEYS.keys() - {"extends", "gpus", "volumes_from", "volume_driver", "provider"}),
}
_DECIDING = re.compile(r"\.(deploy\.(placement|resources|mode|replicas)|x-swarmlab-affinity)")
_REQUIRED = re.compile(r"(?<!\$)\$\{(\w+):?\?[^{}]*\}")
#: A stack, and {service: its container_name}.
_ReadStack = tuple[Stack, dict[str, str]]


def read_workload(path: Path, options: Mapping[str, str]) -> Trace:
    """Return the services of a stack file, or of those in a directory or glob.

    All arrive at 0, and a global one has one task until it gets machines.

    Raises:
        InvalidSpec: A file is invalid, which the message names as FILE:LINE: KEY, or two cannot run together.
    """
    report, kinds, counts = SkippedRows(), list[TaskKind](), list[int]()
    containers: dict[str, str] = {}
    stacks = _read_stacks(path, options, report)
    for file, (stack, names) in stacks.items():
        containers |= names
        for spec in (request.spec for request in stack.services):
            if api.mode_of(spec).is_job:
                report.note(f"{file}: the job {spec.annotations.name} is left out, since its running time is unknown")
            else:
                kinds.append(_to_kind(spec, stack))
                counts.append(spec.replicated.replicas if spec.replicated is not None else 1)
    name = "+".join(stack.name for stack, _ in stacks.values())
    if not kinds and any(stack.skipped for stack, _ in stacks.values()):
        raise api.InvalidSpec(f"{path}: no service has an active profile; name one in COMPOSE_PROFILES, or * for all")
    if not 0 < sum(counts) <= MAX_TASKS:
        raise api.InvalidSpec(f"{path}: its services have {sum(counts):,} replicas, wanted: 1 to {MAX_TASKS:,}")
    kind = np.repeat(np.arange(len(kinds), dtype=np.int32), counts)
    at = np.zeros(len(kind), np.int64)
    about = {"format": "stack", "file": str(path), STACK_SERVICES: containers, **report.about()}
    return build_trace(name, kinds, at, kind, at + ENDLESS, kind, about=about)


def _read_stacks(path: Path, options: Mapping[str, str], report: SkippedRows) -> dict[Path, _ReadStack]:
    """Return the stack of each file. One error names all files that are in the way, and offers other workloads."""
    has_many, skip = path.is_dir() or is_glob(path), options.get("skip", "")
    if skip and not has_many:
        raise api.InvalidSpec(f"{path}: skip={skip} on a single file, wanted: a directory or a glob")
    if ":" in skip:  # It would select the rows of a table.
        raise api.InvalidSpec(f"{path}: skip={skip}, wanted: names of files, with * for each colon")
    files = select_stacks(path, skip, report) if has_many else [path]
    if len(files) == 1:
        overrides = options["override"].split(",") if "override" in options else []
        name = name_stacks(files)[files[0]] if skip else stack_name(str(files[0]))
        return {files[0]: _read_services(files[0], options.get("name") or name, overrides, report)}
    if setting := next((key for key in ("name", "override") if key in options), ""):
        raise api.InvalidSpec(
            f"{path}: {len(files)} stacks, wanted: one for the setting {setting}, as in "
            f"'{path}?skip=FILE + FILE?{setting}={options[setting]}'"
        )
    merged = find_overrides(files)
    names, stacks, errors = name_stacks([file for file in files if file not in merged]), {}, dict[Path, str]()
    report.note(f"{path} has {len(names)} stack{'s' * (len(names) > 1)}: {', '.join(names.values())}")
    for file, name in names.items():
        overrides = [str(other) for other, base in merged.items() if base == file]
        if len(overrides) > 1:
            errors |= {Path(other): f"{other}: it is one of several overrides of {file}" for other in overrides}
            overrides = []
        elif overrides:
            report.note(f"{overrides[0]} names no image, so it is merged into {file}")
        try:
            stacks[file] = _read_services(file, name, overrides, report)
        except api.InvalidSpec as error:
            errors[file] = str(error)
    conflicts = find_conflicts({file: stack for file, (stack, _) in stacks.items()})
    errors |= {file: f"{file}: {conflict.reason}" for file, conflict in conflicts.items()}
    if not errors:
        return stacks
    bases = merged | {file: conflict.base for file, conflict in conflicts.items() if conflict.base}
    choices = {}
    for file, base in bases.items():
        if file in errors and base not in errors and (file in merged or may_be_deployed(file)):
            choices[base] = [other for other in bases if bases[other] == base]
    unusable = [*errors, *(file for file, base in merged.items() if base in errors)]
    lines = [f"{path}: {len(errors)} of {len(files)} stack files cannot be used:", *map("  {}".format, errors.values())]
    raise api.InvalidSpec("\n".join([*lines, *suggest_workloads(path, skip, files, unusable, choices)]))


def _read_services(path: Path, name: str, overrides: list[str], report: SkippedRows) -> _ReadStack:
    """Return the stack without the unused keys."""
    document = None
    try:
        document = load_document(str(path), None, overrides)
        document.rewrite(_without_unused_keys)
        stack = parse_stack(document, name)
        services = document.root()["services"].entries()
        names = {f"{name}_{key}": item.section().text_at("container_name") for key, item in services}
        names = {service: container for service, container in names.items() if service not in stack.skipped}
    except CommandError as error:
        last = [*document.warnings[-1:], *document.dotenv_warnings()] if document else []
        unset = [each.text for each in last if each.code in ("unset", "dotenv")]
        raise api.InvalidSpec("; ".join([str(error), *unset])) from error
    for code, key, text in (*document.warnings, *document.dotenv_warnings()):
        if _DECIDING.search(key):
            (report.doubt if code == "unset" else report.note)(text)
        elif code in ("dotenv", "documents"):
            report.note(text)
        elif key.endswith(".profiles"):
            report.note(text, NoteCode.SKIPPED_SERVICE)
    return stack, names


def _without_unused_keys(root: Section) -> yaml.Node:
    def to_mapping(like: Section, pairs: Iterable[tuple[yaml.Node, yaml.Node]]) -> yaml.Node:
        return yaml.MappingNode(like.node.tag, list(pairs), like.node.start_mark, None)

    services, pairs = root.child("services"), []
    keys = services.nodes()
    for key, item in services.entries():
        if not key.startswith("x-") or (item.is_mapping and "image" in item.section().nodes()):
            texts = {"image": _read_image(item.section())}
            if _reads_slot(item.section()):  # That limits its moves in a Docker Swarm.
                texts["hostname"] = "{{.Task.Slot}}"
            to_node = partial(yaml.ScalarNode, "tag:yaml.org,2002:str", start_mark=item.node.start_mark)
            added = [(to_node(name), to_node(text)) for name, text in texts.items()]
            kept = {own: pair for own, pair in _with_optional_labels(item.section()).items() if own not in _UNUSED_KEYS}
            if "deploy" in kept and (deploy := item.section()["deploy"]).is_mapping:
                kept["deploy"] = (
                    kept["deploy"][0],
                    to_mapping(deploy.section(), _with_optional_labels(deploy.section()).values()),
                )
            pairs.append((keys[key][0], to_mapping(item.section(), [*kept.values(), *added])))
    top = {key: pair for key, pair in root.nodes().items() if key not in ("secrets", "configs")}
    if "services" in top:
        top["services"] = top["services"][0], to_mapping(services, pairs)
    return to_mapping(root, top.values())


def _with_optional_labels(section: Section) -> dict[str, tuple[yaml.Node, yaml.Node]]:
    """Return the entries, with labels in which `${NAME?}` may be unset. Proxy labels often contain secrets."""

    def relax(value: yaml.Node, key: yaml.Node) -> yaml.Node:
        if not isinstance(value.value, str) or str(key.value).startswith("swarmlab."):
            return value
        return yaml.ScalarNode(value.tag, _REQUIRED.sub(r"${\1}", value.value), value.start_mark)

    entries = dict(section.nodes())
    if "labels" in entries:
        key, labels = entries["labels"][0], copy(entries["labels"][1])
        if isinstance(labels, yaml.SequenceNode):
            labels.value = [relax(each, each) for each in labels.value]
        elif isinstance(labels, yaml.MappingNode):
            labels.value = [(name, relax(value, name)) for name, value in labels.value]
        entries["labels"] = key, labels
    return entries


def _reads_slot(service: Section) -> bool:
    nodes = (pair[1] for key, pair in service.nodes().items() if key in ("hostname", "environment"))
    return any(SLOT_TEMPLATE.search(yaml.serialize(node)) for node in nodes)


def _read_image(service: Section) -> str:
    """Return the image of a service; `NO_IMAGE` if it is built, or needs variables that only a deployment has."""
    text = service["image"].node.value if service.get("image") else None
    try:
        image = interpolate(text, service.document.variables, lambda _: None) if isinstance(text, str) else ""
        check_image("image", image)
    except ValueError, api.InvalidSpec:
        return NO_IMAGE  # A plugin that reads it causes a note.
    return image


def _to_kind(spec: api.ServiceSpec, stack: Stack) -> TaskKind:
    kind = task_kind(api.Service(spec=spec), spec.task, {}, ())
    labels = {key: value for key, value in spec.annotations.labels.items() if key != IMAGE_LABEL}
    drivers = {one.annotations.name: one.driver_config.name for one in stack.network_specs if one.driver_config}
    has_address = any(drivers.get(name, name) in NODE_NETWORKS for name in labels.get(NETWORKS_LABEL, "").split(","))
    if has_address and NODE_ADDRESS not in split_list(labels.get(MoveRules.ALLOW, "")):
        labels[MoveRules.POLICY] = "never"  # Simulated tasks have no networks from which the rules could see it.
    limit = spec.task.placement.max_replicas if spec.task.placement is not None else 0
    image = "" if kind.image == NO_IMAGE else familiar_image(kind.image)
    return replace(kind, image=image, labels=labels, max_replicas=limit, rules=service_rules(spec))


READERS = {
    "stack": TraceReader(
        "Services of a stack file or Compose file",
        lambda path, settings, _: read_workload(path, settings.options),
        file=is_stack,
        options=("name", "override", "skip"),
    )
}
