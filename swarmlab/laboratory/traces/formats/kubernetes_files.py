"""Reads the objects of Kubernetes from the documents of JSON and YAML files."""

import re
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from swarmlab import api
from swarmlab.formats.kubernetes.controllers import (
    CONTROLLERS,
    LimitRange,
    PodAutoscaler,
    PodController,
    PriorityClass,
    VolumeClaim,
)
from swarmlab.formats.kubernetes.decoding import without_nulls
from swarmlab.formats.kubernetes.objects import KubernetesNode, KubernetesValue, Labels, ObjectMeta, Pod
from swarmlab.formats.kubernetes.pod_terms import SPEC_FIELDS
from swarmlab.formats.kubernetes.workload_objects import DisruptionBudget, KubernetesService
from swarmlab.laboratory.traces.files.directories import is_among_parts, is_glob, list_files, list_unsearched
from swarmlab.laboratory.traces.files.documents import (
    DOCUMENT_ENDINGS,
    ObjectFilter,
    find_manifests,
    has_nodes,
    list_documents,
    read_documents,
)
from swarmlab.laboratory.traces.files.text_files import find_dumped_pods, plain_name, require_readable
from swarmlab.laboratory.traces.trace import SkippedRows, join_names

_AUTOSCALER = "HorizontalPodAutoscaler"
#: Kinds that decide which pods a manifest creates.
_DECLARING = (*CONTROLLERS, _AUTOSCALER, "LimitRange", "PriorityClass")
#: Their groups. Operators have kinds with the same names in others.
_GROUPS = ("", "apps", "extensions", "batch", "autoscaling", "scheduling.k8s.io")
_NAME = re.compile(r"[a-z0-9]([-.a-z0-9]*[a-z0-9])?")
_HELM_HOOK = "helm.sh/hook"
_CHART = "chart.yaml"
#: {kind that changes the pods of others: the only group in which Kubernetes accepts it}
_ONLY_GROUPS = {_AUTOSCALER: "autoscaling", "LimitRange": "", "PriorityClass": "scheduling.k8s.io"}
#: Kinds for which common operators create pods, whatever their specs have.
_OPERATED = (
    *("Prometheus", "PrometheusAgent", "Alertmanager", "ThanosRuler", "Elasticsearch", "Kibana", "Kafka"),
    *("RabbitmqCluster", "postgresql", "PostgresCluster", "HelmRelease", "HelmChart"),
)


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
    services: list[KubernetesService]
    budgets: list[DisruptionBudget]
    claims: list[VolumeClaim]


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

    def convert[Object](self, kind: type[Object]) -> Object:
        """Return the typed object. Raises InvalidSpec."""
        try:
            try:
                return msgspec.convert(self.fields, kind)
            except msgspec.ValidationError:
                # Manifests that people write may have empty fields.
                return msgspec.convert(without_nulls(self.fields), kind)
        except msgspec.ValidationError as error:
            raise api.InvalidSpec(f"{self.file}: {self.title}: {error}") from error


def select_manifests(path: Path, report: SkippedRows) -> list[Path]:
    """Return the file, or the documents of a folder or glob.

    The manifests below a folder count, too, unless it is an inventory, or they have another form of its workloads.

    Raises:
        InvalidSpec: They are a chart or a kustomization. Only their tools can compute the objects.
    """
    files = list_documents(path)
    require_readable(files, DOCUMENT_ENDINGS)
    if path.is_dir() and any(plain_name(file).startswith("nodes.") for file in files) and find_dumped_pods(path):
        if closed := list_files(path).closed:  # Each subdirectory of a dump has the pods of a namespace.
            raise closed[0]
        return files
    if path.is_dir():
        below = [file for file in find_manifests(path) if file.parent != path]
        if any(map(has_nodes, files)):
            if folders := join_names(dict.fromkeys(str(file.parent) for file in below)):
                report.note(f"{path} is an inventory, so manifests below it count only if `+` adds them: {folders}")
            return files
        below = [file for file in below if file not in files]
        if below and not any(map(_needs_rendering, files)) and (own := _list_workloads(files)):
            folders = join_names(str(file.parent) for file in below)
            if any(map(_needs_rendering, below)) or own & _list_workloads(below):
                report.note(f"{path}: subdirectories are left out, as by kubectl apply -f; `+` adds one: {folders}")
                return files
            report.note(f"{path}: subdirectories are included, unless the workload is '{path}/*': {folders}")
        require_readable(list_files(path).files, DOCUMENT_ENDINGS)
        files += below
    if unrendered := list(filter(_needs_rendering, files)):
        raise api.InvalidSpec(_describe_rendering(path, unrendered))
    for error in list_unsearched(path) if path.is_dir() or is_glob(path) else []:
        if is_among_parts(error.path, files):
            raise error
    return files


def _list_workloads(files: Sequence[Path]) -> set[tuple[str, ...]]:
    """Return the namespaces and names of the controllers in these files."""
    objects = _list_objects((pair for file in files for pair in read_documents(file)), "default")
    return {item.key[1:] for item in objects if item.kind in CONTROLLERS}


def _needs_rendering(file: Path) -> bool:
    return plain_name(file) in (_CHART, "kustomization.yaml", "kustomization.yml")


def _describe_rendering(path: Path, files: Sequence[Path]) -> str:
    """Return the error with a command for each chart and kustomization that is no part of another one."""
    charts = {file.parent for file in files if plain_name(file) == _CHART}
    files = [file for file in files if charts.isdisjoint(file.parent.parents)]
    parts = {
        (file.parent / str(entry)).resolve()
        for file in files
        for _, document in read_documents(file)
        for key in ("resources", "bases", "components")
        if isinstance(document.get(key), list)
        for entry in document[key]
    }
    files = [file for file in files if file.parent.resolve() not in parts] or files
    commands = [
        f"{'helm template' if plain_name(file) == _CHART else 'kubectl kustomize'} {shlex.quote(str(file.parent))}"
        for file in files
    ]
    if len(files) == 1:
        what = "a chart" if plain_name(files[0]) == _CHART else "a kustomization"
        return f"{files[0]}: {what}, wanted: the rendered manifests, as from: {commands[0]} > app.yaml"
    return (
        f"{path}: {len(files)} charts or kustomizations, wanted: the rendered manifests. Render those that run on "
        "one cluster, and use the workload 'app-*.yaml':"
    ) + "".join(f"\n  {command} > app-{number}.yaml" for number, command in enumerate(commands, 1))


def read_objects(
    documents: Iterable[tuple[Path, Any]], path: Path, report: SkippedRows, options: Mapping[str, str] | None = None
) -> KubernetesObjects:
    """Read objects, and lists of objects, each with its file. `report` gets what is left out of `path`.

    `options` has the settings `namespace`, `jobs` and `skip`.

    Raises:
        InvalidSpec: An object is invalid, or two files declare it differently.
    """
    options = options or {}
    namespace, skipped = options.get("namespace", "default"), options.get("skip", "").replace(",", " ").split()
    if not _NAME.fullmatch(namespace):
        raise api.InvalidSpec(f"{path}: namespace is {namespace!r}, wanted: a name such as shop")
    found = KubernetesObjects([], [], {}, Counter(), [], [], [], [], [], [], [])
    others, seen = Counter[str](), ObjectFilter()
    declared: dict[tuple[str, ...], _FileObject] = {}
    pods: list[_FileObject] = []
    foreign: list[_FileObject] = []
    for item in _list_objects(documents, namespace):
        uid = str(item.metadata.get("uid", ""))
        is_new = seen.is_new(item.file, uid, *item.key)
        if unused := item.kind if item.kind in skipped else _describe_unused(item):
            others[unused] += is_new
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
        elif not _add_related(item, found):
            others[item.kind or "objects without a kind"] += 1
            if not uid and _has_operator_pods(item):
                foreign.append(item)
    for item in pods:
        if declared and _is_declared_pod(item):
            template = {key: item.fields.get(key) for key in ("metadata", "spec")}
            _declare(item._replace(fields={**item.fields, "spec": {"template": template}}), declared, report)
        else:
            found.pods.append(item.convert(Pod))
            found.unknown_fields.update(str(key) for key in item.fields.get("spec") or () if key not in SPEC_FIELDS)
    for item in _without_setup_jobs(list(declared.values()), options.get("jobs"), path, report):
        _add_declared(item, found)
    if not (found.pods or found.controllers):  # They apply only to the pods of their own source.
        related: dict[str, Sequence[object]] = {
            "Service": found.services,
            "PodDisruptionBudget": found.budgets,
            "PersistentVolumeClaim": found.claims,
        }
        others.update({kind: len(objects) for kind, objects in related.items() if objects})
    if others:
        kinds = ", ".join(f"{number} {kind}" for kind, number in sorted(others.items()))
        report.note(f"{path}: other kinds are passed over: {kinds}")
    if foreign:
        titles = sorted(item.title for item in foreign)
        kinds = ",".join(sorted({*skipped, *(item.kind for item in foreign)}))
        report.doubt(
            f"{path}: the pods of {join_names(titles)} are left out, wanted: one of the kinds "
            f"{', '.join(CONTROLLERS[:4])} of Kubernetes itself, or an export of the running pods; "
            f"'{path}?skip={kinds}' does without them"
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


def _describe_unused(item: _FileObject) -> str:
    """Return what the object is if an installation would not create it; else nothing."""
    hooks, version = _find(item.metadata, "annotations", _HELM_HOOK), str(item.fields.get("apiVersion", ""))
    if hooks and "install" not in str(hooks) and not item.metadata.get("uid"):
        return "hook of Helm that no installation runs"
    group = version.rpartition("/")[0]
    if version and group in _GROUPS and _ONLY_GROUPS.get(item.kind, group) != group:
        return f"{item.kind} whose apiVersion {version} Kubernetes refuses"
    return ""


def _has_operator_pods(item: _FileObject) -> bool:
    """Return whether an operator creates pods for the object. A topic or a stream has replicas, too, but no size."""
    has_count = any(_find(item.fields, "spec", key) for key in ("replicas", "instances", "members"))
    has_size = any(_find(item.fields, "spec", *keys) for keys in (["resources"], ["image"], ["storage", "size"]))
    has_template = bool(_find(item.fields, "spec", "template", "spec", "containers"))
    return item.kind in _OPERATED or has_template or (has_count and has_size)


def _without_setup_jobs(
    items: list[_FileObject], setting: str | None, path: Path, report: SkippedRows
) -> list[_FileObject]:
    """Leave out the Jobs beside an application. They set it up and end, and then reserve nothing."""
    if setting not in (None, "keep"):
        raise api.InvalidSpec(f"{path}: jobs is {setting!r}, wanted: keep")
    jobs = {item.key: item.title for item in items if item.kind == "Job" and not item.metadata.get("uid")}
    if setting or not jobs or not any(item.kind in ("Deployment", "StatefulSet") for item in items):
        return items
    report.note(f"{path}: Jobs count as completed, unless you add ?jobs=keep: {join_names(jobs.values())}")
    return [item for item in items if item.key not in jobs]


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


def _add_related(item: _FileObject, found: KubernetesObjects) -> bool:
    """Add an object that limits moves or failover. Return False if it is of another kind."""
    if not item.key or str(item.fields.get("apiVersion", "")).rpartition("/")[0] not in ("", "policy"):
        return False
    if item.kind == "Service":
        try:
            found.services.append(item.convert(KubernetesService))
        except api.InvalidSpec:  # Kubernetes would refuse it, too. The note on other kinds counts it.
            return False
    elif item.kind == "PodDisruptionBudget":
        found.budgets.append(item.convert(DisruptionBudget))
    elif item.kind == "PersistentVolumeClaim":
        found.claims.append(item.convert(VolumeClaim))
    else:
        return False
    return True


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
