"""Reads the JSON and YAML documents of inventories."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from swarmlab import api
from swarmlab.api.yaml_limits import YamlLimits
from swarmlab.laboratory.traces.text_files import find_dumped_pods, plain_name, read_text
from swarmlab.laboratory.traces.trace import SkippedRows

_BLANK = re.compile(r"\s*")
#: Kind of a node, a pod, or a list of them in Kubernetes, in JSON or YAML.
_KIND = re.compile(r"""^[^#\n]*?\bkind["']?\s*:\s*["']?(Node|Pod)(List)?\b""", re.MULTILINE)


class _InventoryLoader(YamlLimits, yaml.CSafeLoader):
    """PyYAML's fast loader."""


# kubectl prints the text `=` without quotes.
_InventoryLoader.add_constructor("tag:yaml.org,2002:value", lambda _, node: node.value)


def is_kubernetes(start: str) -> bool:
    """Return whether a file that begins with this text has nodes or pods of Kubernetes."""
    return _KIND.search(start) is not None


def is_stack(start: str) -> bool:
    """Return whether a file that begins with this text has services, but none of the other main keys of a scenario."""
    if re.search(r"(?m)^services:\s+[\w-]+:\s+\{?replicas:", start):
        return False  # A stack has this key below `deploy`.
    lines = re.findall(r"""^( *)["']?([\w-]+)["']? *:""", start.replace("\r", "\n"), re.MULTILINE)
    keys = {key for indent, key in lines if indent == lines[0][0]}
    return not keys.isdisjoint({"services", "include"}) and keys.isdisjoint({"description", "nodes", "until", "events"})


def read_documents(path: Path) -> Iterator[tuple[Path, dict[str, Any]]]:
    """Yield (file, object) for the objects in a file, or in all JSON and YAML files of a folder.

    A file may have several documents one after the other. The items of lists count as objects.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: A document is invalid, or has something else than objects.
    """
    files = [path]
    if path.is_dir():
        files = [file for file in sorted(path.iterdir()) if plain_name(file).endswith((".json", ".yaml", ".yml"))]
        files += find_dumped_pods(path)
    for file in files:
        text = read_text(file)
        documents = _read_json(file, text) if text.lstrip().startswith(("{", "[")) else _read_yaml(file, text)
        for document in documents:
            for item in document if isinstance(document, list) else [document]:
                if not isinstance(item, dict):
                    raise api.InvalidSpec(f"{file}: {str(item)[:60]!r}, wanted: objects")
                yield file, item


class ObjectFilter:
    """Finds objects that a dump has several times: in several files, or in one that a command has appended to twice."""

    def __init__(self) -> None:
        self._ids: set[str] = set()
        #: {kind and name: file that has it first}
        self._files: dict[tuple[str, ...], Path] = {}
        self._repeated = 0

    def is_new(self, file: Path, unique_id: str, *name: str) -> bool:
        """Return whether no object before has this id, and no other file this name. Both may be missing.

        One file may have several objects of a name without ids: people write them so.
        """
        is_repeated = unique_id in self._ids or (bool(name) and self._files.setdefault(name, file) != file)
        if unique_id:
            self._ids.add(unique_id)
        self._repeated += is_repeated
        return not is_repeated

    def report(self, path: Path, report: SkippedRows) -> None:
        """Add a note with the number of repeated objects."""
        if self._repeated:
            report.note(f"{path}: objects left out that are there more than once: {self._repeated:,}")


def _read_json(file: Path, text: str) -> Iterator[Any]:
    decoder, at = json.JSONDecoder(), 0
    while True:
        blank = _BLANK.match(text, at)
        at = blank.end() if blank else at
        if at == len(text):
            return
        try:
            document, at = decoder.raw_decode(text, at)
        except json.JSONDecodeError as error:
            raise api.InvalidSpec(f"{file}: invalid JSON: {error}") from error
        except RecursionError:
            raise api.InvalidSpec(f"{file}: nested too deeply") from None
        yield document


def _read_yaml(file: Path, text: str) -> Iterator[Any]:
    try:
        for document in yaml.load_all(text, Loader=_InventoryLoader):
            if document is not None:
                yield document
    except yaml.YAMLError as error:
        raise api.InvalidSpec(f"{file}: neither JSON nor YAML: {error}") from error
