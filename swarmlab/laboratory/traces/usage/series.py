"""Converts time series to a table with a row for each sample: those of Prometheus, Grafana and Bitbrains."""

import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import msgspec

from swarmlab import api
from swarmlab.laboratory.traces.files.text_files import plain_name
from swarmlab.laboratory.traces.tables.cells import EMPTY, MIN_BYTES
from swarmlab.laboratory.traces.tables.column_names import TableSettings, squeeze
from swarmlab.laboratory.traces.tables.tables import TextTable
from swarmlab.laboratory.traces.trace import SkippedRows

#: Stands for the numbers of all series in a setting: `cpus=value:%`.
VALUE = "value"
_NODE_ID = "container_label_com_docker_swarm_node_id"
#: Labels that name the node of a series, the most readable one first.
_NODE_LABELS = (
    *("node", "node_name", "nodename", "kubernetes_io_hostname", "kubernetes_node", "hostname", "host", "instance"),
    _NODE_ID,
)
#: Labels that name a task or its service, the most exact one first.
_NAME_LABELS = (
    *("pod", "pod_name", "container_label_com_docker_swarm_task_name", "name", "task", "container_name", "container"),
    *("container_label_com_docker_swarm_service_name", "container_label_com_docker_compose_service"),
    *("service_name", "service"),
)
#: Beside series with a more exact label, one that has only these is about many containers, or about its exporter.
_GROUP_LABELS = _NAME_LABELS[7:]
_LABEL = re.compile(r'(\w+)="([^"]*)"')
_WORDS = {"cpus": re.compile("cpu|cores"), "memory": re.compile(r"mem|(?<![a-z])(ram|rss)(?![a-z])")}
#: A resource in a legend such as `web - CPU`.
_IN_LEGEND = re.compile(r"^(cpu|mem|memory)(?: usage)?:? [ -]*|[ :-]* (cpu|mem|memory)(?: usage)?$", re.IGNORECASE)
_NO_USAGE = re.compile("limit|request|reserv|_spec_|throttled|periods|fail")
_SIZE = re.compile(r"[0-9] ?([kKMGT]i?B|[KMGT]i|B)$")
_DECIMAL_SIZE = re.compile(r"([0-9]+(?:\.[0-9]+)?) ?([kKMGT])B")
_COLUMNS = ("at", "service", "namespace", "part", "node", "cpus", "memory")
#: The name of a swarm's task is unique among all machines, like that of a pod.
TASK_NAME = re.compile(r".+\.\w+\.\w+")
#: A legend may be the path of a control group.
_CGROUP = re.compile(r"/|/(docker|kubepods|\w+\.slice|init\.scope)(/.*)?")
#: A series does not exist at such a time. NaN is a sample that has failed.
_ABSENT = EMPTY - {"nan"} | {"undefined"}
#: Linux counts memory in pages. That shows the unit of containers that use less than `MIN_BYTES`.
_PAGE_BYTES = 4096


class UsageSeries(NamedTuple):
    """The samples of one resource of a container, as texts."""

    labels: Mapping[str, str]
    times: Sequence[str]
    values: Sequence[str]
    lines: Sequence[int]


class _QuerySeries(msgspec.Struct):
    metric: dict[str, str] = {}
    values: list[tuple[float, str | float]] = []


class _QueryData(msgspec.Struct, rename="camel"):
    result_type: str = ""
    result: list[_QuerySeries] = []


class _QueryAnswer(msgspec.Struct):
    data: _QueryData = msgspec.field(default_factory=_QueryData)
    error: str = ""
    warnings: list[str] = []


def is_prometheus(start: str) -> bool:
    """Return whether a file that begins with this text is an answer of Prometheus to a query."""
    return re.search(r'"(resultType|errorType)"\s*:|"result"\s*:\s*\[\s*\{\s*"metric"', start) is not None


def read_prometheus(path: Path, text: str, settings: TableSettings) -> TextTable:
    """Return the table of an answer to `query_range`. Its lines are the numbers of the series."""
    try:
        answer = msgspec.json.decode(text, type=_QueryAnswer)
    except msgspec.DecodeError as error:
        raise api.InvalidSpec(f"{path}: {error}, wanted: one answer of Prometheus to query_range") from error
    if answer.data.result_type != "matrix" or not answer.data.result:
        seen = answer.error or f"a {answer.data.result_type} of {len(answer.data.result)} series"
        raise api.InvalidSpec(f"{path}: Prometheus answered: {seen}, wanted: series from /api/v1/query_range")
    series = []
    for number, one in enumerate(answer.data.result, 1):
        try:
            samples = [(at, float(value)) for at, value in one.values]
        except ValueError as error:
            raise api.InvalidSpec(f"{path}: series {number}: {error}") from error
        labels = one.metric
        if labels.get("__name__", "").endswith("_seconds_total"):
            samples, labels = _to_rates(samples), {**labels, "__name__": labels["__name__"].removesuffix("_total")}
        times, values = [f"{at:.3f}" for at, _ in samples], [f"{value:.9f}" for _, value in samples]
        series.append(UsageSeries(labels, times, values, [number] * len(times)))
    # A function such as `rate` drops the name of the metric. Prometheus has base units, so only bytes are this large.
    amounts = [float(value) for one in series for value in one.values if float(value) > 0]
    has_pages = bool(amounts) and all(amount % _PAGE_BYTES == 0 for amount in amounts)
    has_bytes = has_pages or any(amount >= MIN_BYTES for amount in amounts)
    empty = TextTable(path, {}, (), SkippedRows(), settings)
    if answer.warnings and "warnings" not in settings.ignored:
        empty.left_out.doubt(
            f"{path}: Prometheus warns {answer.warnings[0][:200]!r}, so series may be missing; repeat the query, or "
            f"accept it with '{path}?ignore=warnings'"
        )
    table = _to_table(empty, series, "memory" if has_bytes else "cpus")
    if has_pages and not table.units.get("memory", ("", ""))[0]:
        table.units["memory"] = "b", ""
    return table


def _to_rates(counter: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
    """Return the growth per second from each sample on. A counter that falls has begun again at 0."""
    steps = pairwise(counter)
    return [(at, (new - old * (new >= old)) / (then - at)) for (at, old), (then, new) in steps if then > at]


def stack_columns(table: TextTable) -> TextTable:
    """Return the samples of a table that has a column for each series, as Grafana exports it."""
    series = [
        UsageSeries(_parse_legend(table.titles[column]), table.texts("at"), table.texts(column), table.lines)
        for column in table.unused_columns
        if column != "at" and not column.endswith("(ignored)")
    ]
    return _to_table(table, series, "")


def to_bytes(size: str) -> str:
    """Return a size in kB, MB, GB or TB as bytes, and any other as it is. Grafana and Podman count these by 1000."""
    found = _DECIMAL_SIZE.fullmatch(size)
    return f"{round(Decimal(found[1]) * 1000 ** ('KMGT'.index(found[2].upper()) + 1))}B" if found else size


def _parse_legend(legend: str) -> dict[str, str]:
    if labels := dict(_LABEL.findall(legend)):
        return {"__name__": legend.partition("{")[0], **labels}
    word = _IN_LEGEND.search(legend)
    return {"name": _IN_LEGEND.sub("", legend), "__name__": word[1] or word[2] if word else ""}


def _to_table(source: TextTable, series: Sequence[UsageSeries], usual: str) -> TextTable:
    """Return the samples of the series. `usual` is the resource of those that show none."""
    rows: list[tuple[str, ...]] = []
    lines: list[int] = []
    series = _without_parents(series)
    # A label with one value is that of a proxy or of the cluster, if another one has several.
    node_label = max(_NODE_LABELS, key=lambda key: min(len({one.labels.get(key) for one in series} - {None, ""}), 2))
    has_containers = any(one.labels.get(key) for one in series for key in _NAME_LABELS if key not in _GROUP_LABELS)
    for one in series:
        labels = one.labels
        name = _find_name(labels, has_containers=has_containers)
        if not name:
            source.left_out.note(f"{source.path}: series that name no container or pod, such as sums, are left out")
        elif samples := [row for row in zip(one.times, one.values, one.lines, strict=True) if row[1] not in _ABSENT]:
            is_cpu = _find_resource(source, one, usual) == "cpus"
            key = name, labels.get("namespace", ""), _find_part(labels)[1] + labels.get("cpu", "")
            node = labels.get(node_label, "")
            rows += [(at, *key, node, value if is_cpu else "", "" if is_cpu else value) for at, value, _ in samples]
            lines += [line for *_, line in samples]
    if not rows:
        raise api.InvalidSpec(f"{source.path}: no series has samples and a name, wanted: a label name, pod or service")
    columns = {name: cells for name, cells in zip(_COLUMNS, zip(*rows, strict=True), strict=True) if any(cells)}
    table = source.with_rows(columns, lines)
    table.headers |= {name: VALUE for name in _WORDS if name in table}
    table.about["has_pods"] = any(_find_part(one.labels)[0] for one in series)
    table.about["node_ids"] = {(one.labels.get(node_label, ""), one.labels.get(_NODE_ID, "")) for one in series}
    table.about["has_only_places"] = all(map(_is_of_place, series))
    table.units = {"at": source.units.get("at", ("", ""))}
    if all("_bytes" in one.labels.get("__name__", "") for one in series):
        table.units["memory"] = "b", ""
    table.units |= {name: (own.unit, "") for name, own in source.settings.columns.items() if name in _WORDS}
    return table


def _is_of_place(series: UsageSeries) -> bool:
    """Return whether its labels name at most a node or a namespace, as after `sum by (instance)`."""
    return series.labels.keys() <= {"__name__", "namespace", *_NODE_LABELS}


def _find_part(labels: Mapping[str, str]) -> tuple[str, str]:
    """Return the pod of a series, and its container. Early versions of Kubernetes have the longer labels."""
    if "pod_name" in labels and "pod" not in labels:
        return labels["pod_name"], labels.get("container_name", "")
    return labels.get("pod", ""), labels.get("container", "")


def _without_parents(series: Sequence[UsageSeries]) -> list[UsageSeries]:
    """Leave out a pod as a whole if its containers have series, and all cores together if each has one."""

    def find_pod(labels: Mapping[str, str]) -> tuple[str, str, bool]:
        return labels.get("namespace", ""), _find_part(labels)[0], "cpu" in labels.get("__name__", "")

    divided = {find_pod(one.labels) for one in series if _find_part(one.labels)[1] not in ("", "POD")}
    has_cores = any(one.labels.get("cpu", "total") != "total" for one in series)
    found = []
    for one in series:
        pod, container = _find_part(one.labels)
        is_whole_pod = pod and not container and find_pod(one.labels) in divided
        if not is_whole_pod and not (has_cores and one.labels.get("cpu") == "total"):
            found.append(one)
    return found


def _find_name(labels: Mapping[str, str], *, has_containers: bool) -> str:
    """Return the name of a series; nothing for a sum, or for a control group above the containers."""
    name = next((labels[key] for key in _NAME_LABELS if labels.get(key) and key not in _GROUP_LABELS), "")
    if _CGROUP.fullmatch(name):
        return ""
    if name or has_containers or labels.get("id", "").startswith("/"):
        return name
    own = [value for key, value in labels.items() if key != "__name__"]
    return next(filter(None, map(labels.get, _GROUP_LABELS)), own[0] if len(own) == 1 else "")


def _find_resource(source: TextTable, series: UsageSeries, usual: str) -> str:
    if len(chosen := [name for name in _WORDS if name in source.settings.columns]) == 1:
        return chosen[0]
    metric = series.labels.get("__name__", "").lower()
    if metric.endswith("_total") and "(" not in metric:
        raise api.InvalidSpec(f"{source.path}: {metric} is a counter, wanted: the rate of CPU seconds, or memory")
    if not metric and any(map(_SIZE.search, series.values)):
        return "memory"
    named = [name for name, words in _WORDS.items() if words.search(metric or plain_name(source.path))]
    if len(named) == 1 and not _NO_USAGE.search(metric):
        return named[0]
    if usual and not metric:
        return usual
    raise api.InvalidSpec(
        f"{source.path}: nothing shows that {metric or 'a series'} is used CPU or memory; "
        "add ?cpus=value:cores, ?cpus=value:% or ?memory=value:bytes"
    )


def is_bitbrains(start: str) -> bool:
    """Return whether a file that begins with this text is one of a virtual machine of Bitbrains or Materna."""
    return "cpucapacityprovisioned" in squeeze(start[:1000])


def convert_bitbrains(table: TextTable) -> None:
    """Add the usual columns. The percentages are of all cores, and the times are seconds, whatever the header says."""
    columns = {squeeze(header): column for column, header in table.headers.items()}
    for wanted in ("cpucores", "cpuusage%"):
        if wanted not in columns:
            raise api.InvalidSpec(f"{table.path}: no column {wanted}, wanted: CPU cores and CPU usage [%]")
    used = table.numbers(columns["cpucores"]) * table.numbers(columns["cpuusage%"])
    table.add_column("cpus", [f"{round(percent * 10**7)}n" for percent in used.tolist()])
    table.add_column("service", [Path(plain_name(table.path)).stem] * len(table))
    table.units.pop("at", None)
