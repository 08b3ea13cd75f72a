"""Reads the objects of Kubernetes from the documents of JSON and YAML files."""

from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import msgspec

from swarmlab import api
from swarmlab.formats.kubernetes.decoding import without_nulls
from swarmlab.formats.kubernetes.objects import KubernetesNode, KubernetesValue, Labels, ObjectMeta, Pod
from swarmlab.formats.kubernetes.pod_terms import SPEC_FIELDS
from swarmlab.laboratory.traces.documents import ObjectFilter
from swarmlab.laboratory.traces.trace import SkippedRows

_Object = TypeVar("_Object")


class KubernetesObjects(NamedTuple):
    """Contents of a file or folder."""

    nodes: list[KubernetesNode]
    pods: list[Pod]
    #: {namespace: its labels}
    namespaces: dict[str, Labels]
    #: {field of a spec that Kubernetes 1.34 does not have: number of pods with it}
    unknown_fields: Counter[str]


class _Namespace(KubernetesValue, frozen=True, kw_only=True):
    metadata: ObjectMeta


def read_objects(documents: Iterable[tuple[Path, Any]], path: Path, report: SkippedRows) -> KubernetesObjects:
    """Read objects, and lists of objects, each with its file. `report` gets what is left out of `path`.

    Raises:
        InvalidSpec: An object is invalid.
    """
    found, others, seen = KubernetesObjects([], [], {}, Counter()), Counter[str](), ObjectFilter()
    for file, document in documents:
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
                    found.unknown_fields.update(str(key) for key in item.get("spec") or () if key not in SPEC_FIELDS)
                elif item_kind == "Namespace":
                    found.namespaces[name] = _convert(item, _Namespace).metadata.labels
                else:
                    others[item_kind or "objects without a kind"] += 1
            except msgspec.ValidationError as error:
                raise api.InvalidSpec(f"{file}: {item_kind} {name or 'without a name'}: {error}") from error
    if others:
        kinds = ", ".join(f"{number} {kind}" for kind, number in sorted(others.items()))
        report.note(f"{path}: only nodes, pods and namespaces are read, not {kinds}")
    seen.report(path, report)
    return found


def _convert(item: Any, kind: type[_Object]) -> _Object:
    try:
        return msgspec.convert(item, kind)
    except msgspec.ValidationError:
        # Manifests that people write may have empty fields.
        return msgspec.convert(without_nulls(item), kind)
