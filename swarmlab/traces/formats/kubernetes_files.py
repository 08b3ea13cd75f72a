"""Reads the objects of Kubernetes from JSON and YAML files."""

from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import msgspec

from swarmlab import api
from swarmlab.kubernetes.objects import KubernetesNode, Pod
from swarmlab.traces.documents import ObjectFilter, read_documents
from swarmlab.traces.trace import SkippedRows

_Object = TypeVar("_Object")


class KubernetesObjects(NamedTuple):
    """Contents of a file or folder."""

    nodes: list[KubernetesNode]
    pods: list[Pod]


def read_objects(path: Path, report: SkippedRows) -> KubernetesObjects:
    """Read the objects in a file, or in all JSON and YAML files of a folder. `report` gets what is left out.

    Raises:
        NotFound: The file does not exist.
        InvalidSpec: A document or an object is invalid.
    """
    found, others, seen = KubernetesObjects([], []), Counter[str](), ObjectFilter()
    for file, document in read_documents(path):
        kind = str(document.get("kind", ""))
        items = document["items"] or () if "items" in document else (document,)
        for item in items:
            # The items of a NodeList may have no kind.
            item_kind = str(item.get("kind", kind.removesuffix("List")))
            metadata = item.get("metadata") or {}
            name = str(metadata.get("name", ""))
            full_name = (item_kind, str(metadata.get("namespace", "default")), name) if name else ()
            if not seen.is_new(file, str(metadata.get("uid", "")), *full_name):
                continue
            try:
                if item_kind == "Node":
                    found.nodes.append(_convert(item, KubernetesNode))
                elif item_kind == "Pod":
                    found.pods.append(_convert(item, Pod))
                else:
                    others[item_kind or "objects without a kind"] += 1
            except msgspec.ValidationError as error:
                raise api.InvalidSpec(f"{file}: {item_kind} {name or 'without a name'}: {error}") from error
    if others:
        kinds = ", ".join(f"{number} {kind}" for kind, number in sorted(others.items()))
        report.note(f"{path}: only nodes and pods are read, not {kinds}")
    seen.report(path, report)
    return found


def _convert(item: Any, kind: type[_Object]) -> _Object:
    try:
        return msgspec.convert(item, kind)
    except msgspec.ValidationError:
        # Manifests that people write may have empty fields.
        return msgspec.convert(_without_nulls(item), kind)


def _without_nulls(value: Any) -> Any:
    """Return the value without empty fields: null means that a field is missing."""
    if isinstance(value, dict):
        return {key: _without_nulls(item) for key, item in value.items() if item is not None}
    return [_without_nulls(item) for item in value] if isinstance(value, list) else value
