"""Reads the objects of Kubernetes from the documents of JSON and YAML files."""

import re
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import msgspec

from swarmlab import api
from swarmlab.formats.kubernetes.controllers import CONTROLLERS, LimitRange, PodAutoscaler, PodController, PriorityClass
from swarmlab.formats.kubernetes.decoding import without_nulls
from swarmlab.formats.kubernetes.objects import KubernetesNode, KubernetesValue, Labels, ObjectMeta, Pod
from swarmlab.formats.kubernetes.pod_terms import SPEC_FIELDS
from swarmlab.laboratory.traces.documents import ObjectFilter, find_manifests, has_nodes, list_documents
from swarmlab.laboratory.traces.text_files import find_dumped_pods, plain_name
from swarmlab.laboratory.traces.trace import SkippedRows, join_names

_Object = TypeVar("_Object")

_AUTOSCALER = "HorizontalPodAutoscaler"
#: Kinds that decide which pods a manifest creates.
_DECLARING = (*CONTROLLERS, _AUTOSCALER, "LimitRange", "PriorityClass")
#: Their groups. Operators have kinds with the same names in others.
_GROUPS = ("", "apps", "extensions", "batch", "autoscaling", "scheduling.k8s.io")
_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
_HELM_HOOK = "helm.sh/hook"


class KubernetesObjects(NamedTuple):
    """Contents of a file or folder."""

    nodes: list[KubernetesNode]
    pods: list[Pod]
    #: {namespace: its labels}
    namespaces: dict[str, Labels]
    #: {field of a spec that Kubernetes 1.34 does not have: number of pods with it}
    unknown_fields: Counter[str]
    controllers: list[PodController]
    autoscalers: list[PodAutoscaler]
    limit_ranges: list[LimitRange]
    priority_classes: list[PriorityClass]


class _Namespace(KubernetesValue, frozen=True, kw_only=True):
    metadata: ObjectMeta


class _FileObject(NamedTuple):
    """An object as it is written, with its kind, name and namespace filled in."""

    file: Path
    kind: str
    fields: dict[str, Any]

    @property
    def metadata(self) -> dict[str, Any]:
        metadata: dict[str, Any] = self.fields.get("metadata", {})
        return metadata

    @property
    def key(self) -> tuple[str, ...]:
        """Its kind, namespace and name; nothing if it has no name."""
        name = self.metadata.get("name")
        return (self.kind, str(self.metadata["namespace"]), str(name)) if name else ()

    @property
    def title(self) -> str:
        return f"{self.kind} {self.metadata.get('name') or 'without a name'}"

    def convert(self, kind: type[_Object]) -> _Object:
        """Return the typed object. Raises InvalidSpec."""
        try:
            try:
                return msgspec.convert(self.fields, kind)
            except msgspec.ValidationError:
                # Manifests that people write may have empty fields.
                return msgspec.convert(without_nulls(self.fields), kind)
        except msgspec.ValidationError as error:
            raise api.InvalidSpec(f"{self.file}: {self.title}: {error}") from error


def list_files(path: Path, report: SkippedRows) -> list[Path]:
    """Return the file, or the documents of a folder. Unless these are an inventory, add the manifests below it.

    Raises:
        InvalidSpec: They are a chart or a kustomization. Only their tools can compute the objects.
    """
    files = list_documents(path)
    is_dump = any(plain_name(file).startswith("nodes.") for file in files) and bool(find_dumped_pods(path))
    if is_dump:
        return files
    if path.is_dir():
        below = [file for file in find_manifests(path) if file.parent != path]
        if any(map(has_nodes, files)):
            if folders := join_names(dict.fromkeys(str(file.parent) for file in below)):
                report.note(f"{path} is an inventory, so manifests below it count only if `+` adds them: {folders}")
            return files
        files = list(dict.fromkeys([*files, *below]))
    for file in sorted(files, key=lambda file: len(file.parts)):
        name = plain_name(file)
        if name in ("chart.yaml", "kustomization.yaml", "kustomization.yml"):
            what, tool = (
                ("a chart", "helm template") if name == "chart.yaml" else ("a kustomization", "kubectl kustomize")
            )
            command = f"{tool} {shlex.quote(str(file.parent))} > app.yaml"
            raise api.InvalidSpec(f"{file}: {what}, wanted: the rendered manifests, as from: {command}")
    return files


def read_objects(
    documents: Iterable[tuple[Path, Any]], path: Path, report: SkippedRows, namespace: str = "default"
) -> KubernetesObjects:
    """Read objects, and lists of objects, each with its file. `report` gets what is left out of `path`.

    `namespace` is that of the objects which name none.

    Raises:
        InvalidSpec: An object is invalid, or two files declare it differently.
    """
    if not _NAME.fullmatch(namespace):
        raise api.InvalidSpec(f"{path}: namespace is {namespace!r}, wanted: a name such as shop")
    found, others, seen = KubernetesObjects([], [], {}, Counter(), [], [], [], []), Counter[str](), ObjectFilter()
    declared: dict[tuple[str, ...], _FileObject] = {}
    pods: list[_FileObject] = []
    foreign: list[str] = []
    for item in _list_objects(documents, namespace):
        uid = str(item.metadata.get("uid", ""))
        is_new = seen.is_new(item.file, uid, *item.key)
        if _is_unused_hook(item):
            others["hook of Helm that no installation runs"] += is_new
        elif item.kind in _DECLARING and str(item.fields.get("apiVersion", "")).rpartition("/")[0] in _GROUPS:
            if is_new or not uid:
                _declare(item, declared, report)
        elif not is_new:
            continue
        elif item.kind == "Node":
            found.nodes.append(item.convert(KubernetesNode))
        elif item.kind == "Pod":
            pods.append(item)
        elif item.kind == "Namespace":
            metadata = item.convert(_Namespace).metadata
            found.namespaces[metadata.name] = metadata.labels
        else:
            others[item.kind or "objects without a kind"] += 1
            if not uid and _find(item.fields, "spec", "template", "spec", "containers"):
                foreign.append(item.title)
    for item in pods:
        if declared and _is_declared_pod(item):
            template = {key: item.fields.get(key) for key in ("metadata", "spec")}
            _declare(item._replace(fields={**item.fields, "spec": {"template": template}}), declared, report)
        else:
            found.pods.append(item.convert(Pod))
            found.unknown_fields.update(str(key) for key in item.fields.get("spec") or () if key not in SPEC_FIELDS)
    for item in declared.values():
        _add_declared(item, found)
    if others:
        kinds = ", ".join(f"{number} {kind}" for kind, number in sorted(others.items()))
        report.note(f"{path}: other kinds are passed over: {kinds}")
    if foreign:
        report.doubt(
            f"{path}: the pods of {join_names(sorted(foreign))} are left out, wanted: one of the kinds "
            f"{', '.join(CONTROLLERS[:4])} of Kubernetes itself, or an export of the running pods"
        )
    seen.report(path, report)
    return found


def _list_objects(documents: Iterable[tuple[Path, Any]], namespace: str) -> Iterator[_FileObject]:
    for file, document in documents:
        kind = str(document.get("kind", ""))
        items = document["items"] or [] if "items" in document else [document]
        for item in items if isinstance(items, list | tuple) else [items]:
            if not isinstance(item, Mapping) or not isinstance(item.get("metadata") or {}, Mapping):
                raise api.InvalidSpec(f"{file}: {str(item)[:60]!r}, wanted: an object with metadata")
            # The items of a NodeList may have no kind.
            own_kind = str(item.get("kind", kind.removesuffix("List")))
            if own_kind.endswith("List") and "items" in item and item is not document:
                yield from _list_objects([(file, item)], namespace)
                continue
            fields: dict[str, Any] = {key: value for key, value in item.items() if key != "metadata"}
            fields["kind"] = own_kind
            if metadata := item.get("metadata"):
                fields["metadata"] = {**metadata, "namespace": metadata.get("namespace") or namespace}
                if not metadata.get("name") and metadata.get("generateName"):
                    fields["metadata"]["name"] = str(metadata["generateName"]).rstrip("-")
            yield _FileObject(file, own_kind, fields)


def _find(value: Any, *keys: str) -> Any:
    """Return the value below these keys; None if there is none."""
    for key in keys:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def _is_unused_hook(item: _FileObject) -> bool:
    """Return whether `helm template` prints the object, although `helm install` would not create it."""
    hooks = _find(item.metadata, "annotations", _HELM_HOOK)
    return bool(hooks) and "install" not in str(hooks) and not item.metadata.get("uid")


def _is_declared_pod(item: _FileObject) -> bool:
    """Return whether no API server has seen the pod."""
    return not (
        item.metadata.get("uid") or item.metadata.get("ownerReferences") or _find(item.fields, "status", "phase")
    )


def _declare(item: _FileObject, declared: dict[tuple[str, ...], _FileObject], report: SkippedRows) -> None:
    """Add an object. In one file, the last one of a name counts, as with `kubectl apply`."""
    earlier = declared.get(item.key)
    if earlier is not None and earlier.fields != item.fields:
        if earlier.file != item.file:
            raise api.InvalidSpec(f"{earlier.file} and {item.file} differ in the {item.title}, wanted: one of them")
        report.note(f"{item.file} has the {item.title} several times, and the last one counts")
    declared[item.key] = item


def _add_declared(item: _FileObject, found: KubernetesObjects) -> None:
    if item.kind == _AUTOSCALER:
        found.autoscalers.append(item.convert(PodAutoscaler))
    elif item.kind == "LimitRange":
        found.limit_ranges.append(item.convert(LimitRange))
    elif item.kind == "PriorityClass":
        found.priority_classes.append(item.convert(PriorityClass))
    else:
        controller = item.convert(PodController)
        found.controllers.append(controller)
        if controller.metadata.uid:
            return
        for name in (controller.metadata.name, controller.metadata.namespace):
            if not _NAME.fullmatch(name):
                raise api.InvalidSpec(
                    f"{item.file}: {item.title}: {name!r}, wanted: a name of small letters, digits, '-' and '.'"
                )
        if not controller.spec.template.spec.containers:
            raise api.InvalidSpec(f"{item.file}: {item.title} has no containers, wanted: a whole manifest, not a patch")
        for volume in controller.spec.template.spec.volumes:
            if not isinstance(volume.get("name"), str):
                raise api.InvalidSpec(f"{item.file}: {item.title}: a volume is {volume!r:.60}, wanted: one with a name")
        unknown = [str(key) for key in _find(item.fields, "spec", "template", "spec") if key not in SPEC_FIELDS]
        found.unknown_fields.update(dict.fromkeys(unknown, controller.pod_count))
