"""The reference of scenario files."""

import inspect
import json
import re
from collections.abc import Iterator

import msgspec

from swarmlab.sim.scenarios import scenario
from swarmlab.sim.scenarios.scenario_loader import MANAGER_FAULTS
from tables.markdown import table

SCENARIO_HEADINGS: dict[type[scenario.ScenarioObject], str] = {
    scenario.Scenario: "Top-level keys",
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


def keys() -> str:
    """Return a section with a table for each object of a scenario."""
    parts = []
    for entry, heading in SCENARIO_HEADINGS.items():
        parts += [f"## {heading}", table(("key, with its default", "meaning"), _scenario_keys(entry))]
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
