"""The reference of workload generators and transforms."""

from collections.abc import Iterable

from swarmlab.laboratory.traces.generation.distributions import Setting
from swarmlab.laboratory.traces.generation.generators import ARRIVALS, GENERATORS
from swarmlab.laboratory.traces.steps.transforms import STEPS
from tables.markdown import code_list, table

_HEAD = ("setting", "default", "meaning")


def generators() -> str:
    """Return a section for each generator, and one for the settings that they share."""
    sections = [
        _section(f"`{name}` generator", generator.what, (each for each in generator.settings if each not in ARRIVALS))
        for name, generator in GENERATORS.items()
    ]
    shared = []
    for setting in ARRIVALS:
        owners = [name for name, generator in GENERATORS.items() if setting in generator.settings]
        shared.append((*_row(setting), "all" if len(owners) == len(GENERATORS) else code_list(owners)))
    return "\n\n".join([*sections, "### Common generator settings", table((*_HEAD, "generators"), shared)])


def transforms() -> str:
    """Return a section for each transform."""
    return "\n\n".join(_section(f"`{name}`", transform.what, transform.settings) for name, transform in STEPS.items())


def _section(heading: str, description: str, settings: Iterable[Setting]) -> str:
    rows = list(map(_row, settings))
    return f"### {heading}\n\n{description}." + (f"\n\n{table(_HEAD, rows)}" if rows else "")


def _row(setting: Setting) -> tuple[str, str, str]:
    default = "required" if setting.default is None else setting.default and f"`{setting.default}`"
    return f"`{setting.name}`", default, setting.what
