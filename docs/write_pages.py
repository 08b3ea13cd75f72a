"""Writes the pages made from the code: `python docs/write_pages.py`. With --check it only reports differences."""

import inspect
import json
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
import yaml

from swarmlab.cli.commands import COMMANDS, SECTIONS, Command
from swarmlab.cli.parser import Parser
from swarmlab.metrics.catalogue import GROUPS, Label, Series
from swarmlab.settings import SERVICE_SETTINGS
from swarmlab.sim.scenarios import scenario
from swarmlab.sim.scenarios.scenario_loader import MANAGER_FAULTS

DOCS = Path(__file__).resolve().parent
GRAFANA = DOCS.parent / "grafana"
EXPORTED_BY = {
    "node": "each node",
    "manager": "each manager",
    "leader": "the leader",
    "run": "runs and shadows",
    "attach": "`swarmlab attach`",
    "arm": "the leader, shadows and runs",
}


SCENARIO_HEADINGS: dict[type[scenario.ScenarioObject], str] = {
    scenario.Scenario: "The file",
    scenario.NodeEntry: "Nodes",
    scenario.ServiceEntry: "Services",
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
        "`swarmlab help COMMAND` lists the flags of a command.\n"
        "[The command line](command-line.md) describes what all commands share.",
    ]
    for section in SECTIONS:
        words = section.first_words.split()
        commands = [command for word in words for command in COMMANDS if command.words.partition(" ")[0] == word]
        parts += [f"## {section.title}", section.about, _command_table(commands)]
    parts += [
        "## Settings of a service",
        "`service create` and `service update` have these flags, and a service in a stack file has these keys. If "
        "a setting has several values, `service update` has `--NAME-add` and `--NAME-rm` instead of `--NAME`. "
        "`service create` has arguments instead of `--image` and `--args`.",
        _table(("flag", "key in a stack file", "meaning"), _settings()),
    ]
    return "\n\n".join(parts)


def _command_table(commands: Iterable[Command]) -> str:
    rows = []
    for command in commands:
        parser = Parser(command.words, "")
        command.declare(parser)
        usage = parser.format_usage().removeprefix("usage: ").replace(" [flags]", "").strip()
        rows.append((f"`{usage}`", command.summary))
    return _table(("command", "what it does"), rows)


def _settings() -> Iterator[tuple[str, str, str]]:
    for setting in SERVICE_SETTINGS:
        flags, keys = ((f"`{name}`" for name in names if name) for names in ((setting.name,), setting.keys))
        default = f" (default {setting.default})" if setting.default else ""
        yield "".join(flags), ", ".join(keys), setting.help + default


def metrics_page() -> str:
    """Return docs/reference/prometheus-metrics.md."""
    parts = [
        "# Metrics, dashboards and alerts",
        "[Monitoring](../own-cluster/monitoring.md) shows how to set up Prometheus and Grafana.",
        "## Dashboards",
        _table(("dashboard", "question that it answers"), _dashboards()),
        "## Alerts",
        _table(("alert", "meaning", "what to do"), _alerts()),
        "## Metrics",
        "A name in brackets is the name of the same series in SwarmKit. Both are exported.",
    ]
    for heading, group in GROUPS.items():
        rows = [_series(series) for series in group]
        parts += [f"### {heading}", _table(("metric", "type, unit", "labels", "meaning", "exported by"), rows)]
    return "\n\n".join(parts)


def _dashboards() -> Iterator[tuple[str, str]]:
    for path in sorted((GRAFANA / "dashboards").glob("*.json")):
        dashboard = json.loads(path.read_text(encoding="utf-8"))
        yield dashboard["title"], dashboard["description"]


def _alerts() -> Iterator[tuple[str, str, str]]:
    rules = yaml.safe_load((GRAFANA / "prometheus" / "rules.yml").read_text(encoding="utf-8"))
    for rule in (rule for group in rules["groups"] for rule in group["rules"] if "alert" in rule):
        # A placeholder of Prometheus is shown as the name of its label.
        meaning, remedy = (
            re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", r"*\1*", " ".join(rule["annotations"][key].split()))
            for key in ("summary", "description")
        )
        yield f"`{rule['alert']}`", meaning, remedy


def _series(series: Series) -> tuple[str, ...]:
    names = f"`{series.name}`" + (f" (`{series.swarmkit}`)" if series.swarmkit else "")
    kind = ", ".join(word for word in (series.kind, series.unit) if word)
    if series.buckets:
        kind += " up to " + ", ".join(f"{bound:g}" for bound in series.buckets)
    return names, kind, "; ".join(map(_label, series.labels)), series.help, EXPORTED_BY[series.shown_by]


def _label(label: Label) -> str:
    return f"`{label.name}`: {', '.join(label.values) or label.of}"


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
