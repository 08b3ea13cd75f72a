"""Reads the JSON and YAML documents of inventories and manifests."""

import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import yaml

from swarmlab import api
from swarmlab.api.yaml_limits import YamlLimits
from swarmlab.framework.file_presence import may_be_file
from swarmlab.laboratory.traces.files.directories import expand_glob, is_glob, list_directory, list_files
from swarmlab.laboratory.traces.files.text_files import (
    MisnamedFile,
    find_dumped_pods,
    is_unrelated,
    plain_name,
    read_text,
)
from swarmlab.laboratory.traces.trace import SkippedRows

_BLANK = re.compile(r"\s*")
#: Kind of a node, a pod, or a list of them in Kubernetes, in JSON or YAML.
_KIND = re.compile(r"""^[^#\n]*?\bkind["']?\s*:\s*["']?(Node|Pod)(List)?\b""", re.MULTILINE)
_NODE = re.compile(r"""(^(- |  )?kind|"kind")\s*:\s*["']?Node(List)?\b""", re.MULTILINE)
#: The first key of nearly each object of Kubernetes. Its kind may follow only after a long text.
_API_VERSION = re.compile(r"""^(- +|(--- +)?\{\s*)?["']?apiVersion["']? *:|\A[\s\[{]*"apiVersion"\s*:""", re.MULTILINE)
_CONTROLLER = re.compile(
    r"""^kind *: *["']?(Deployment|(Stateful|Daemon|Replica)Set|Job|Kustomization)\b""", re.MULTILINE
)
#: Bytes of a file that show whether it is a manifest.
_START = 1 << 16
YAML_ENDINGS = (".yaml", ".yml")
DOCUMENT_ENDINGS = (".json", *YAML_ENDINGS)
#: The settings of dashboards and proxies have `services`, too, but none of these keys.
_SERVICE_KEY = re.compile(r"""(?<![\w.-])(image|build|deploy|extends|include)["']? *:""")
_COMPOSE_NAME = re.compile(r"(docker-compose|compose|docker-stack)([._-].*)?\.ya?ml", re.IGNORECASE)


class _InventoryLoader(YamlLimits, yaml.CSafeLoader):
    """PyYAML's fast loader."""


# kubectl prints the text `=` without quotes.
_InventoryLoader.add_constructor("tag:yaml.org,2002:value", lambda _, node: node.value)
# For Kubernetes, a label such as 2026-01-31 is a text.
_InventoryLoader.add_constructor("tag:yaml.org,2002:timestamp", lambda _, node: node.value)


def is_kubernetes(start: str) -> bool:
    """Return whether a file that begins with this text has objects of Kubernetes."""
    if has_nodes_or_pods(start) or _API_VERSION.search(start) or _CONTROLLER.search(start):
        return True
    return all(re.search(rf'[{{,]\s*"{key}"\s*:', start) for key in ("apiVersion", "kind", "metadata"))


def has_nodes_or_pods(start: str) -> bool:
    """Return whether a file that begins with this text has nodes or pods of Kubernetes."""
    return _KIND.search(start) is not None


def find_manifests(folder: Path) -> Iterator[Path]:
    """Yield the files with objects of Kubernetes in a folder and below it, except in hidden folders."""
    for file in _walk_documents(folder):
        if is_kubernetes(_read_start(file)) or plain_name(file).startswith("kustomization."):
            yield file


def find_stacks(path: Path) -> list[Path]:
    """Return the stack files that a glob matches, or those in a directory and below it that are not hidden."""
    return [file for file in _list_visible(path) if _is_stack_file(file)]


def find_doubtful_stacks(path: Path) -> list[Path]:
    """Return the files that `find_stacks` leaves out, although their names or some keys are those of a stack."""
    found = []
    for file in _list_visible(path):
        start = _read_possible_stack(file)
        is_named_so = has_stack_name(file)
        has_keys = is_stack(start) or (_SERVICE_KEY.search(start) and not is_kubernetes(start))
        if plain_name(file).endswith((".yml", ".yaml")) and (is_named_so or has_keys) and not _is_stack_file(file):
            found.append(file)
    return found


def has_compose_name(file: Path) -> bool:
    """Return whether a file has a standard name, such as `compose.yaml` or `docker-compose.prod.yml`."""
    return _COMPOSE_NAME.fullmatch(file.name) is not None


def has_stack_name(file: Path) -> bool:
    """Return whether a file has a standard name, or one such as `shop-stack.yml`."""
    return has_compose_name(file) or file.stem.endswith("stack")


def has_service_keys(file: Path) -> bool:
    """Return whether a file has a key such as `image` or `deploy` outside of comments."""
    return _SERVICE_KEY.search(re.sub("#.*", "", _read_possible_stack(file))) is not None


def _list_visible(path: Path) -> Iterable[Path]:
    return list_files(path).files if is_glob(path) else (file for file in _walk_documents(path) if file.name[0] != ".")


def _is_stack_file(file: Path) -> bool:
    start = _read_possible_stack(file)
    if not is_stack(start):
        return False
    if plain_name(file).endswith(".json") and '"services"' not in start:
        return False  # A `tsconfig.json` has `include` and `extends`, too.
    if _SERVICE_KEY.search(start) or ".override." in file.name or has_compose_name(file):
        return True
    base = file.with_name(file.name.partition(".")[0] + file.suffix)  # shop.yml for shop.prod.yml
    return base != file and base.is_file() and _is_stack_file(base)


def _walk_documents(folder: Path) -> Iterator[Path]:
    return (file for file in list_files(folder).files if _is_document(file) or has_compose_name(file))


def has_pods(file: Path) -> bool:
    """Return whether a file has pods or their controllers. The settings of Grafana also have an `apiVersion`."""
    return has_nodes_or_pods(start := _read_start(file)) or _CONTROLLER.search(start) is not None


def has_nodes(file: Path) -> bool:
    """Return whether a file begins with nodes of Kubernetes."""
    return _NODE.search(_read_start(file)) is not None


def _read_possible_stack(file: Path) -> str:
    """Return all of a YAML file that may be a stack, since `services` can come last. Of others, return the start."""
    start = _read_start(file)
    if start and file.suffix in (".yml", ".yaml") and (size := file.stat().st_size) > _START:
        return start if is_kubernetes(start) else _read_start(file, size)
    return start


def _read_start(file: Path, size: int = _START) -> str:
    try:
        return read_text(file, size)
    except MisnamedFile:
        raise  # It may be a part of the workload.
    except api.InvalidSpec, api.NotFound:
        return ""  # `require_readable` decides, once the format is known.


def _is_document(file: Path) -> bool:
    if not plain_name(file).endswith(DOCUMENT_ENDINGS) or not may_be_file(file):
        return False
    if is_unrelated(file):
        return bool(_read_start(file))
    return not file.is_file() or file.stat().st_size > 1


def list_documents(path: Path) -> list[Path]:
    """Return the file itself, or the JSON and YAML files of a folder or glob."""
    if is_glob(path):
        return list(filter(_is_document, expand_glob(path)))
    return [*filter(_is_document, list_directory(path)), *find_dumped_pods(path)] if path.is_dir() else [path]


def has_scenario_keys(start: str) -> bool:
    """Return whether a file that begins with this text has a main key of a scenario."""
    return re.search(r"(?m)^(nodes|services|events|until) *:", start) is not None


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
    for file in list_documents(path):
        text = read_text(file)
        is_json = text.lstrip().startswith(("{", "[")) and not re.match(r"\s*\{\s*(\{|\w+:)", text)
        documents = _read_json(file, text) if is_json else _read_yaml(file, text)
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
        mark = getattr(error, "problem_mark", None)
        # Only the place of the error counts: the rules of Prometheus in a ConfigMap have such braces, too.
        if mark and any("{{" in line for line in text.split("\n")[max(mark.line - 1, 0) : mark.line + 1]):
            raise api.InvalidSpec(
                f"{file}:{mark.line + 1}: a template, wanted: the rendered manifests, as from "
                "'helm template CHART > app.yaml'"
            ) from error
        raise api.InvalidSpec(f"{file}: neither JSON nor YAML: {error}") from error
