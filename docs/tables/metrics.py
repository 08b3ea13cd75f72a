"""How `ab` names and judges the metrics that reference/metrics.md defines."""

import re
from pathlib import Path

from swarmlab.laboratory.experiment.meters.measures import metric_info
from tables.markdown import table

PAGE = Path(__file__).resolve().parents[1] / "reference/metrics.md"


def directions() -> str:
    """Return a row for each metric in the page's tables of definitions."""
    definitions = PAGE.read_text(encoding="utf-8").partition("<!-- generated")[0]
    rows = []
    for name in re.findall(r"(?m)^\| `(\w+)`", definitions):
        info = metric_info(name)
        if not info.better and not info.text:
            raise ValueError(f"{PAGE.name} defines {name!r}, wanted: a metric of simulations")
        floor = f"{info.floor or 0:g}" if info.better else ""
        rows.append((f"`{name}`", info.text, info.period, info.better, floor))
    return table(("metric", "name in reports", "period", "better", "smallest relevant difference"), rows)
