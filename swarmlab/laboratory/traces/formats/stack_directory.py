"""Selects and names the stack files of a directory or glob, and finds those that cannot run together."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

from swarmlab import api
from swarmlab.formats.compose.stack_file import Stack, load_document, stack_name
from swarmlab.formats.notation.errors import CommandError
from swarmlab.laboratory.traces.documents import find_stacks
from swarmlab.laboratory.traces.trace import STACK_WORDS, join_names

_IMAGE_KEYS = frozenset({"image", "build", "extends"})
#: Such an override is seldom deployed, so it counts as a variant, about which the user decides.
_NOT_DEPLOYED = re.compile(r"[._-](dev|development|local|debug|test|ci|staging)$")


def select_stacks(path: Path, skip: str) -> list[Path]:
    """Return the stack files, without those that a pattern of the setting `skip` matches.

    Raises:
        InvalidSpec: A pattern matches no file, or no file is left.
    """
    files, skipped = find_stacks(path), set[Path]()
    for pattern in filter(None, map(str.strip, skip.split(","))):
        if not (matches := [file for file in files if _is_match(file, pattern)]):
            raise api.InvalidSpec(
                f"{path}: skip={pattern} matches no stack file, wanted: {join_names(map(str, files))}"
            )
        skipped.update(matches)
    if len(skipped) == len(files):
        raise api.InvalidSpec(f"{path}: no stack file{' is left' if files else ''}, wanted: a YAML file with services")
    return [file for file in files if file not in skipped]


def _is_match(file: Path, pattern: str) -> bool:
    """Return whether the pattern matches the end of the file's path, or of one of its directories."""
    if pattern.startswith("./"):
        return file.is_relative_to(pattern)
    return bool(Path(pattern).parts) and any(each.match(pattern) for each in (file, *file.parents))


def format_skip(files: Sequence[Path], others: Sequence[Path]) -> list[str]:
    """Return for each file the shortest pattern of `skip` that matches none of the others."""
    patterns = []
    for file in files:
        endings = (str(Path(*file.parts[-length:])) for length in range(1, len(file.parts) + 1))
        unique = (ending for ending in endings if not any(_is_match(other, ending) for other in others))
        patterns.append(next(unique, f"./{file}"))
    return patterns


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


def find_conflicts(stacks: Mapping[Path, Stack]) -> dict[Path, str]:
    """Return {file: reason} for stacks without which the others can run on one swarm."""

    def rank(file: Path) -> tuple[int, bool, bool]:
        is_for_swarm = "stack" in file.stem or "swarm" in file.stem
        return len(file.parts), bool(_strip_name(file)), not is_for_swarm

    conflicts, kept = {}, list[Path]()
    for file in sorted(stacks, key=lambda file: (rank(file), file.with_suffix(""))):
        reasons = (_explain_conflict(file, other, stacks) for other in kept)
        if reason := next(filter(None, reasons), ""):
            conflicts[file] = f"{file}: {reason}"
        else:
            kept.append(file)
    return conflicts


def _explain_conflict(file: Path, other: Path, stacks: Mapping[Path, Stack]) -> str:
    own, rival = stacks[file], stacks[other]
    is_named_alike = not _strip_name(other) or file.name.partition(".")[0] == other.name.partition(".")[0]
    is_variant = file.parent == other.parent and is_named_alike and _list_services(own) & _list_services(rival)
    if is_variant or own.name.lower() == rival.name.lower():
        return f"it looks like a variant of {other} ('{other}?override={file}' merges them)"
    taken = _map_ports(rival)
    for port, mode in _map_ports(own).items():
        if port in taken and api.PublishMode.INGRESS in (mode, taken[port]):
            return f"{other} also publishes port {port[0]}"
    return ""


def _list_services(stack: Stack) -> set[str]:
    return {request.spec.annotations.name.removeprefix(stack.name) for request in stack.services}


def _map_ports(stack: Stack) -> dict[tuple[int, int], api.PublishMode]:
    specs = (request.spec for request in stack.services)
    ports = (port for spec in specs if spec.endpoint for port in spec.endpoint.ports)
    return {(port.published_port, port.protocol): port.publish_mode for port in ports if port.published_port}
