"""The reference of dashboards, alerts and Prometheus series."""

import json
from collections import Counter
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
#: The group of series that only carries the results of `ab` to the dashboards.
FOR_DASHBOARDS = "Experiments"
#: A second name of a series. It works only because the manual of the last release lists it.
UNLISTED = "swarmlab_placement_fragmentation_ratio"


def dashboards() -> str:
    """Return the table of the Grafana dashboards."""
    boards = [json.loads(path.read_text(encoding="utf-8")) for path in sorted((GRAFANA / "dashboards").glob("*.json"))]
    return table(("dashboard", "question that it answers"), [(one["title"], one["description"]) for one in boards])


def alerts() -> str:
    """Return the table of the alerting rules."""
    groups = yaml.safe_load((GRAFANA / "prometheus" / "rules.yml").read_text(encoding="utf-8"))["groups"]
    rules = [rule for group in groups for rule in group["rules"] if "alert" in rule]
    rows = [(f"`{rule['alert']}`", rule["labels"]["severity"], rule.get("for", "0s")) for rule in rules]
    return table(("alert", "severity", "fires after"), rows)


def label_table() -> str:
    """Return the table of the labels that several series have."""
    return table(("label", "values"), [(f"`{label.name}`", _values(label)) for label in _common_labels()])


def series_tables() -> str:
    """Return a section for each group of series."""
    common_labels = _common_labels()
    parts = []
    for heading, group in GROUPS.items():
        if heading == FOR_DASHBOARDS:
            continue
        [(exporter, _)] = Counter(series.shown_by for series in group).most_common(1)
        introduction = f"Exported by {EXPORTED_BY[exporter]}."
        group_labels = [label for label in common_labels if all(label in series.labels for series in group)]
        if group_labels:
            introduction += f" Labels of every series: {code_list(label.name for label in group_labels)}."
        rows = [_series(series, exporter, common_labels, group_labels) for series in group if series.name != UNLISTED]
        parts += [f"### {heading}", introduction, table(("metric", "type", "labels", "meaning"), rows)]
    return "\n\n".join(parts)


def experiment_series() -> str:
    """Return the names of the series that carry the results of `ab`."""
    return code_list(series.name for series in GROUPS[FOR_DASHBOARDS])


def _common_labels() -> list[Label]:
    """Return the labels that several series have. Of those with the same name, only the most frequent one counts."""
    listed = [group for heading, group in GROUPS.items() if heading != FOR_DASHBOARDS]
    uses = Counter(label for group in listed for series in group for label in series.labels)
    most_frequent = {label.name: label for label in sorted(uses, key=uses.__getitem__)}
    return [label for label, count in uses.items() if count > 1 and most_frequent[label.name] == label]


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
