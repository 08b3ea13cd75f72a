"""Selects and names the stack files of a directory or glob, and finds those that cannot run together."""

import re
import shlex
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from os.path import commonpath
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.formats.compose.stack_file import Stack, load_document, stack_name
from swarmlab.formats.notation.errors import CommandError
from swarmlab.laboratory.traces.files.directories import advise_skip, expand_glob, format_skip, is_glob
from swarmlab.laboratory.traces.files.documents import (
    find_doubtful_stacks,
    find_stacks,
    has_compose_name,
    has_service_keys,
)
from swarmlab.laboratory.traces.formats.stack_data import require_all_stacks
from swarmlab.laboratory.traces.trace import STACK_WORDS, SkippedRows

_IMAGE_KEYS = frozenset({"image", "build", "extends"})
#: Such an override is seldom deployed, so it counts as a variant, about which the user decides.
_NOT_DEPLOYED = re.compile(r"[._-](dev|development|local|debug|test|ci|staging)$")
_PRODUCTION = re.compile(r"(^|[._/-])(prod|production|prd)[._/-]", re.IGNORECASE)


class StackConflict(NamedTuple):
    """Why a stack cannot run beside another one."""

    reason: str
    #: The other file, if this one is a variant of it.
    base: Path | None = None


def select_stacks(path: Path, skip: str, report: SkippedRows) -> list[Path]:
    """Return the stack files that the setting `skip` has left.

    `report` gets the files that resemble a stack, but are none.

    Raises:
        InvalidSpec: No file is left. Also InputFileError, if a further stack may be unreadable.
    """
    if is_glob(path):
        expand_glob(path)  # It raises NotFound if nothing matches.
    files = find_stacks(path)
    require_all_stacks(path, files, report)
    for file in find_doubtful_stacks(path):
        remedy = f"fix its keys, or merge it with FILE?override={file}"
        if not _is_production(file, [file, *files]):
            remedy += f"; if it is not deployed, add {advise_skip(file, path)}"
        add = report.doubt if has_compose_name(file) and has_service_keys(file) else report.note
        add(f"{file} is left out, wanted: the key `services`, with `image` or `deploy` below it; {remedy}")
    if not files:
        raise api.InvalidSpec(f"{path}: no stack file{' is left' if skip else ''}, wanted: a YAML file with services")
    return files


def name_stacks(files: Sequence[Path]) -> dict[Path, str]:
    """Return {file: name of its stack}. Equal names in different directories get those as a prefix."""
    words = {file: _strip_name(file) for file in files}
    names = {file: words[file] or _name_directory(file.parent) for file in files}
    prefixes = {file: list(file.parents)[0 if words[file] else 1 :] for file in files}
    while True:
        uses = Counter(name for name, _ in {(names[file].lower(), file.parent) for file in files})
        shared = [file for file in names if uses[names[file].lower()] > 1 and prefixes[file]]
        if not shared:
            return names
        names |= {file: f"{_name_directory(prefixes[file].pop(0))}-{names[file]}" for file in shared}


def _strip_name(file: Path) -> str:
    """Return `shop` for `shop-stack.yml`, and nothing for `docker-stack.yml`."""
    return "-".join(word for word in re.findall("[a-zA-Z0-9]+", file.stem) if word.lower() not in STACK_WORDS)


def _name_directory(directory: Path) -> str:
    return stack_name(str(directory / "stack.yml"))


def find_overrides(files: Sequence[Path]) -> dict[Path, Path]:
    """Return {file whose services have no image: the one file beside it that defines them all}."""
    services = {file: _read_definitions(file) for file in files}
    found: dict[Path, Path] = {}
    for file, own in services.items():
        if own and not any(own.values()) and not _NOT_DEPLOYED.search(file.stem):
            beside = (other for other in files if other.parent == file.parent)
            bases = [other for other in beside if all(map(services[other].get, own))]
            found |= {file: bases[0]} if len(bases) == 1 else {}
    return found


def _read_definitions(file: Path) -> dict[str, bool]:
    """Return {service: whether the file gives it an image}; nothing for an invalid file."""
    try:
        entries = load_document(str(file), None, []).root().child("services").entries()
        return {key: item.is_mapping and not _IMAGE_KEYS.isdisjoint(item.section().nodes()) for key, item in entries}
    except CommandError:
        return {}  # Reading it as a stack reports the error.


def _is_production(file: Path, files: Collection[Path]) -> bool:
    """Return whether the path of one of the files names production, below the directory that they share."""
    if _NOT_DEPLOYED.search(file.stem):
        return False
    return _PRODUCTION.search(str(file).removeprefix(commonpath(list(files)))) is not None


def may_be_deployed(variant: Path) -> bool:
    """Return whether a variant's name has a word such as `live` or `eu`, and none such as `dev`."""
    return bool(_strip_name(variant)) and not _NOT_DEPLOYED.search(variant.stem)


def find_conflicts(stacks: Mapping[Path, Stack]) -> dict[Path, StackConflict]:
    """Return the stacks without which the others can run on one swarm."""

    def rank(file: Path) -> tuple[bool, bool, int, bool, bool]:
        is_for_swarm = "stack" in file.stem or "swarm" in file.stem
        is_in_production = _PRODUCTION.search(f"{file.parent.name}/")
        is_for_tests = bool(_NOT_DEPLOYED.search(file.stem))
        return is_for_tests, not is_in_production, len(file.parts), bool(_strip_name(file)), not is_for_swarm

    conflicts, kept = {}, list[Path]()
    for file in sorted(stacks, key=lambda file: (rank(file), file.with_suffix(""))):
        found = (_find_conflict(file, other, stacks) for other in kept)
        if conflict := next(filter(None, found), None):
            conflicts[file] = conflict
        else:
            kept.append(file)
    return conflicts


def suggest_workloads(
    path: Path, skip: str, files: Sequence[Path], unusable: Sequence[Path], choices: Mapping[Path, Sequence[Path]]
) -> list[str]:
    """Return the lines of an error that offer workloads; none if these would lose a production file.

    Args:
        path: The directory or glob.
        skip: Its setting.
        files: All its stack files.
        unusable: Those to leave out.
        choices: {file: its overrides, of which the user has to choose one}
    """
    named = [*choices, *chain.from_iterable(choices.values())]
    if any(_is_production(file, files) for file in unusable if file not in named):
        return []
    skipped = list(dict.fromkeys([*unusable, *named]))
    others = [file for file in files if file not in skipped]
    patterns = ",".join(filter(None, [skip, *format_skip(skipped, others)]))
    rest = [f"stack:{path}?skip={patterns}"] if others else []
    if not choices:
        return [f"Fix them, or leave out those that you do not deploy: {shlex.quote(each)}" for each in rest]
    names, sources = name_stacks([*others, *choices]), dict[Path, list[str]]()
    for base, overrides in choices.items():
        name = "" if names[base] == stack_name(str(base)) else f"&name={names[base]}"
        production_first = sorted(overrides, key=lambda file: not _is_production(file, files))
        sources[base] = [f"{base}?override={file}{name}" for file in production_first]
        if not _is_production(production_first[0], files):
            sources[base].append(f"{base}?name={names[base]}")
    lines = ["Choose the override that you deploy; override=A,B merges several:"]
    first = {base: own[0] for base, own in sources.items()}
    for base, own in sources.items():
        for source in own:
            workload = " + ".join([*rest, *(first | {base: source}).values()])
            lines.append(f"  {shlex.quote(workload)}")
    return list(dict.fromkeys(lines))


def _find_conflict(file: Path, other: Path, stacks: Mapping[Path, Stack]) -> StackConflict | None:
    own, rival = stacks[file], stacks[other]
    is_named_alike = not _strip_name(other) or file.name.partition(".")[0] == other.name.partition(".")[0]
    is_variant = file.parent == other.parent and is_named_alike and _list_services(own) & _list_services(rival)
    if is_variant or own.name.lower() == rival.name.lower():
        return StackConflict(f"it looks like a variant of {other} ('{other}?override={file}' merges them)", other)
    taken = _map_ports(rival)
    for port, mode in _map_ports(own).items():
        if port in taken and api.PublishMode.INGRESS in (mode, taken[port]):
            return StackConflict(f"{other} also publishes port {port[0]}")
    return None


def _list_services(stack: Stack) -> set[str]:
    return {request.spec.annotations.name.removeprefix(stack.name) for request in stack.services}


def _map_ports(stack: Stack) -> dict[tuple[int, int], api.PublishMode]:
    specs = (request.spec for request in stack.services)
    ports = (port for spec in specs if spec.endpoint for port in spec.endpoint.ports)
    return {(port.published_port, port.protocol): port.publish_mode for port in ports if port.published_port}
