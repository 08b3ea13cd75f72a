"""Writes the pages made from the code: `python docs/write_pages.py`. With --check it only reports differences."""

import inspect
import json
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
import yaml

from swarmlab.cli import commands
from swarmlab.framework.metrics.catalogue import GROUPS, Label, Series
from swarmlab.settings import SERVICE_SETTINGS
from swarmlab.sim.scenarios import scenario
from swarmlab.sim.scenarios.scenario_loader import MANAGER_FAULTS

DOCS = Path(__file__).resolve().parent
GRAFANA = DOCS.parent / "grafana"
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
    "[places pods by hints or bindings](../your-cluster/kubernetes.md#place-pods-with-your-strategy).",
    "Shadow": "A cluster exports these series while it has "
    "[shadow strategies](../laboratory/record-and-replay.md#shadow-strategies).",
}
#: The group of series that only carries the results of `ab` to the dashboards.
FOR_DASHBOARDS = "Experiments"
SCENARIO_HEADINGS: dict[type[scenario.ScenarioObject], str] = {
    scenario.Scenario: "The file",
    scenario.NodeEntry: "Nodes",
    scenario.ServiceEntry: "Services",
    scenario.UsageEntry: "Usage",
    scenario.UpdateEntry: "Updates and rollbacks",
    scenario.RestartEntry: "Restarts",
    scenario.TaskEntry: "Tasks",
    scenario.EventEntry: "Events",
    scenario.Expectation: "Expectations",
    scenario.GroupEntry: "Several managers",
    scenario.LoadEntry: "Clients",
}


def commands_page() -> str:
    """Return docs/reference/commands.md."""
    parts = [
        "# All commands",
        "`swarmlab help COMMAND` explains a command, and [The command line](command-line.md) what all of them share.",
    ]
    for section in commands.SECTIONS:
        rows = [(f"`{word}`", _describe_command(word)) for word in section.first_words.split()]
        parts += [f"## {section.title}", _table(("command", "purpose"), rows)]
    parts += [
        "## Settings of a service",
        "A service in a stack file can have these keys. `swarmlab help service create` explains the matching flags.",
        _table(("below", "keys"), _stack_keys()),
        "These keys have no flag:",
        _table(("key", "meaning"), [(_code(one.keys), one.help) for one in SERVICE_SETTINGS if not one.name]),
    ]
    return "\n\n".join(parts)


def _describe_command(first_word: str) -> str:
    if first_word not in commands.GROUPS:
        return commands.BY_WORDS[first_word].summary
    names = [words.partition(" ")[2] for words in commands.BY_WORDS if words.startswith(f"{first_word} ")]
    return f"{commands.GROUPS[first_word]}: {_code(names)}"


def _stack_keys() -> list[tuple[str, str]]:
    below: dict[str, list[str]] = {}
    for key in sorted(key for one in SERVICE_SETTINGS if one.name for key in one.keys):
        parent, _, name = key.rpartition(".")
        below.setdefault(parent, []).append(name)
    return [(f"`{parent}`" if parent else "the service", _code(names)) for parent, names in sorted(below.items())]


def metrics_page() -> str:
    """Return docs/reference/prometheus-metrics.md."""
    common_labels = _common_labels()
    parts = [
        "# Metrics, dashboards and alerts",
        "[Monitoring](../own-cluster/monitoring.md) shows how to set up Prometheus and Grafana.",
        "## Dashboards",
        _table(("dashboard", "question that it answers"), _dashboards()),
        "## Alerts",
        f"[The rules](../../grafana/prometheus/rules.yml) have the thresholds and remedies of {_code(_alerts())}.",
        "## Metrics",
        "The leading manager exports each series, unless its section or its row says otherwise. Some series are also "
        "exported under the name that Docker's SwarmKit gives them, which is shown in brackets.",
        "The following labels occur in several series. They have these values, unless a series lists others:",
        _table(("label", "values"), [(f"`{label.name}`", _values(label)) for label in common_labels]),
    ]
    for heading, group in GROUPS.items():
        if heading == FOR_DASHBOARDS:
            about = "These series carry results to the dashboards, and the file of `ab --openmetrics` describes them"
            parts += [f"### {heading}", f"{about}: {_code(series.name for series in group)}."]
            continue
        [(exporter, _)] = Counter(series.shown_by for series in group).most_common(1)
        exported_by = "" if exporter == "leader" else f"These series are exported by {EXPORTED_BY[exporter]}."
        introduction = INTRODUCTIONS.get(heading, exported_by)
        group_labels = [label for label in common_labels if all(label in series.labels for series in group)]
        if group_labels:
            names = " and ".join(_code(label.name for label in group_labels).rsplit(", ", 1))
            introduction += f" Besides the labels in its row, each series has {names}."
        rows = [_series(series, exporter, common_labels, group_labels) for series in group]
        parts += [f"### {heading}", introduction, _table(("metric", "type", "labels", "meaning"), rows)]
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


def scenarios_page() -> str:
    """Return docs/reference/scenario-files.md. The text before its first table is written in the page itself."""
    page = (DOCS / "reference/scenario-files.md").read_text(encoding="utf-8")
    parts = [page.partition("\n## ")[0].rstrip()]
    for entry, heading in SCENARIO_HEADINGS.items():
        parts += [f"## {heading}", _table(("key, with its default", "meaning"), _scenario_keys(entry))]
    return "\n\n".join(parts)


def _scenario_keys(entry: type[scenario.ScenarioObject]) -> Iterator[tuple[str, str]]:
    comments = {name: text for text, name in re.findall(r"((?:    #: .*\n)+)    (\w+):", inspect.getsource(entry))}
    for field in msgspec.structs.fields(entry):
        if field.name not in comments:
            raise ValueError(f"{entry.__name__}.{field.name} has no comment; wanted `#: its meaning` above it")
        meaning = " ".join(comments[field.name].replace("#:", "").split())
        if entry is scenario.EventEntry and field.name in MANAGER_FAULTS:
            meaning = meaning.removesuffix(".") + ". Needs several managers."
        key = f"`{field.encode_name}`"
        if field.default not in ("", ()) and isinstance(field.default, str | int | float | tuple):
            default = json.dumps(field.default)
            key = f"`{field.encode_name}: {default}`"
        for inner, heading in SCENARIO_HEADINGS.items():
            if inner.__name__ in str(field.type):
                key = f"[{key}](#{heading.lower().replace(' ', '-')})"
        yield key + (" (required)" if field.required else ""), meaning


def _code(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _table(head: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [head, ("---",) * len(head), *rows]
    return "\n".join(f"| {' | '.join(map(_escaped, line))} |" for line in lines)


def _escaped(cell: str) -> str:
    return cell.replace("|", "\\|")


PAGES = {
    "reference/commands.md": commands_page,
    "reference/prometheus-metrics.md": metrics_page,
    "reference/scenario-files.md": scenarios_page,
}


def main(arguments: list[str]) -> int:
    """Exit code 1 if --check finds a difference."""
    different = []
    for name, make in PAGES.items():
        page, path = make() + "\n", DOCS / name
        if path.is_file() and path.read_text(encoding="utf-8") == page:
            continue
        different.append(name)
        if "--check" not in arguments:
            path.write_text(page, encoding="utf-8")
    if different:
        print(("not as generated: " if "--check" in arguments else "written: ") + ", ".join(different))
    return int(bool(different) and "--check" in arguments)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
