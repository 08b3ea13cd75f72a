"""The reference of the rebalancer settings and the GitHub action."""

import inspect
import re
from pathlib import Path

import msgspec

from swarmlab.cli.rebalance.arguments import set_arguments
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings, format_settings
from tables.markdown import table

_ACTION = Path(__file__).resolve().parents[2] / ".github/actions/swarmlab-ab/action.yml"


def rebalancer_settings() -> str:
    """Return each setting with its default, and its description in the help of `rebalance set`."""
    described = dict(re.findall(r"(?m)^  ([a-z-]+) {2,}(.+(?:\n {3,}.+)*)", inspect.getdoc(set_arguments) or ""))
    defaults = format_settings(RebalancerSettings())
    if described.keys() != defaults.keys():
        raise ValueError(f"the help of `rebalance set` describes {sorted(described)}; wanted {sorted(defaults)}")
    rows = []
    for name, default in defaults.items():
        text = " ".join(described[name].split())
        in_help = re.search(rf" \(({re.escape(default) or 'empty|none|always'})\)", text)
        if in_help is None:
            raise ValueError(f"the help of the setting {name} is {text!r}; wanted ({default or 'none'}) in it")
        rows.append((f"`{name}`", f"`{default}`" if default else in_help[1], text.replace(in_help[0], "")))
    return table(("setting", "default", "meaning"), rows)


def action() -> str:
    """Return the tables of the action's inputs and outputs."""
    declared = msgspec.yaml.decode(_ACTION.read_bytes())
    inputs = (
        (f"`{name}`", entry["default"] and f"`{entry['default']}`", entry["description"])
        for name, entry in declared["inputs"].items()
    )
    outputs = ((f"`{name}`", entry["description"]) for name, entry in declared["outputs"].items())
    return f"{table(('input', 'default', 'meaning'), inputs)}\n\n{table(('output', 'meaning'), outputs)}"
