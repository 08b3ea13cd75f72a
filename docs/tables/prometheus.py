"""The reference of dashboards, alerts and Prometheus series."""

import json
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import yaml

from swarmlab.framework.metrics.catalogue import GROUPS, Label, Series
from tables.markdown import code_list, table

GRAFANA = Path(__file__).resolve().parents[2] / "grafana"
EXPORTED_BY = {
    "node": "each node",
    "manager": "each manager",
    "leader": "the leader",
    "run": "simulated runs and shadows",
    "attach": "`swarmlab attach`",
    "arm": "simulated runs, shadows and the leader of a live cluster",
}
#: {heading of a group of series: the text before its table}, where the exporter alone says too little.
INTRODUCTIONS = {
    "Kubernetes": "`swarmlab attach` exports these series while it "
    "[places pods by hints or bindings](../guides/kubernetes.md#place-pods-with-your-strategy).",
    "Shadow": "A cluster exports these series while it has "
    "[shadow strategies](../guides/record-and-replay.md#shadow-strategies).",
}
#: The group of series that only carries the results of `ab` to the dashboards.
FOR_DASHBOARDS = "Experiments"


def metrics_page() -> str:
    """Return docs/reference/prometheus-metrics.md."""
    common_labels = _common_labels()
    parts = [
        "# Metrics, dashboards and alerts",
        "[Monitoring](../guides/monitoring.md) shows how to set up Prometheus and Grafana.",
        "## Dashboards",
        table(("dashboard", "question that it answers"), _dashboards()),
        "## Alerts",
        f"[The rules](../../grafana/prometheus/rules.yml) have the thresholds and remedies of {code_list(_alerts())}.",
        "## Metrics",
        "The leading manager exports each series, unless its section or its row says otherwise. Some series are also "
        "exported under the name that Docker's SwarmKit gives them, which is shown in brackets.",
        "The following labels occur in several series. They have these values, unless a series lists others:",
        table(("label", "values"), [(f"`{label.name}`", _values(label)) for label in common_labels]),
    ]
    for heading, group in GROUPS.items():
        if heading == FOR_DASHBOARDS:
            about = "These series carry results to the dashboards, and the file of `ab --openmetrics` describes them"
            parts += [f"### {heading}", f"{about}: {code_list(series.name for series in group)}."]
            continue
        [(exporter, _)] = Counter(series.shown_by for series in group).most_common(1)
        exported_by = "" if exporter == "leader" else f"These series are exported by {EXPORTED_BY[exporter]}."
        introduction = INTRODUCTIONS.get(heading, exported_by)
        group_labels = [label for label in common_labels if all(label in series.labels for series in group)]
        if group_labels:
            names = " and ".join(code_list(label.name for label in group_labels).rsplit(", ", 1))
            introduction += f" Besides the labels in its row, each series has {names}."
        rows = [_series(series, exporter, common_labels, group_labels) for series in group]
        parts += [f"### {heading}", introduction, table(("metric", "type", "labels", "meaning"), rows)]
    return "\n\n".join(part.strip() for part in parts if part)


def _common_labels() -> list[Label]:
    """Return the labels that several series have. Of those with the same name, only the most frequent one counts."""
    listed = [group for heading, group in GROUPS.items() if heading != FOR_DASHBOARDS]
    uses = Counter(label for group in listed for series in group for label in series.labels)
    most_frequent = {label.name: label for label in sorted(uses, key=uses.__getitem__)}
    return [label for label, count in uses.items() if count > 1 and most_frequent[label.name] == label]


def _dashboards() -> Iterator[tuple[str, str]]:
    for path in sorted((GRAFANA / "dashboards").glob("*.json")):
        dashboard = json.loads(path.read_text(encoding="utf-8"))
        yield dashboard["title"], dashboard["description"]


def _alerts() -> list[str]:
    rules = yaml.safe_load((GRAFANA / "prometheus" / "rules.yml").read_text(encoding="utf-8"))
    return [rule["alert"] for group in rules["groups"] for rule in group["rules"] if "alert" in rule]


def _series(
    series: Series, usual_exporter: str, common_labels: list[Label], group_labels: list[Label]
) -> tuple[str, ...]:
    names = f"`{series.name}`" + (f" (`{series.swarmkit}`)" if series.swarmkit else "")
    own_labels = [label for label in series.labels if label not in group_labels]
    labels = (f"`{one.name}`" + ("" if one in common_labels else f": {_values(one)}") for one in own_labels)
    exporter = "" if series.shown_by == usual_exporter else f" (exported by {EXPORTED_BY[series.shown_by]})"
    unit = "" if series.unit in series.name + series.help.lower() else f", in {series.unit}"
    return names, series.kind + unit, "; ".join(labels), series.help + exporter


def _values(label: Label) -> str:
    return ", ".join(label.values) or label.of
