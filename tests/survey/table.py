"""Formats the results as a Markdown table."""

from collections.abc import Sequence
from typing import NamedTuple

from survey.rows import Row
from survey.runner import RowCost

#: Times below this are mostly noise, so a growth is never computed from less.
NOISE_SECONDS = 0.2
#: A higher growth for ten times the input is printed in bold.
HIGHEST_GROWTH = 15


class ProgramCosts(NamedTuple):
    """The costs of one row with one program, by scale. Later scales may be missing."""

    costs: Sequence[RowCost]
    startup_seconds: float


def compute_growth(usual: float, large: float, startup: float) -> float:
    """Return the factor between two times, without the startup that both include."""
    return max(large - startup, NOISE_SECONDS) / max(usual - startup, NOISE_SECONDS)


def format_header(scales: Sequence[int], programs: int) -> str:
    titles = ["row", "what grows"]
    for prefix in ("", "other: ")[:programs]:
        titles += [f"{prefix}{scale}x size" for scale in scales]
        if len(scales) > 1:
            titles.append(f"{prefix}growth")
    if programs > 1:
        titles += ["speedup", "decisions"]
    return f"{_join_cells(titles)}\n|{'---|' * len(titles)}"


def format_row(row: Row, scales: Sequence[int], results: Sequence[ProgramCosts]) -> str:
    cells = [f"`{row.name}`", row.grows]
    for costs, startup in results:
        cells += map(_format_cost, costs)
        cells += [""] * (len(scales) - len(costs))
        if len(scales) > 1:
            cells.append(_format_growth(costs, 0 if row.is_live else startup))
    if len(results) > 1:
        pairs = [*zip(results[0].costs, results[1].costs, strict=False)]
        cells.append(", ".join(_format_speedup(*pair) for pair in pairs))
        cells.append(_compare_decisions(pairs))
    return _join_cells(cells)


def _join_cells(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _format_cost(cost: RowCost) -> str:
    if cost.is_cut_off:
        return f"over {cost.seconds:.1f} s"
    return f"{cost.seconds:.1f} s, {cost.memory_bytes / 2**20:,.0f} MiB"


def _format_growth(costs: Sequence[RowCost], startup: float) -> str:
    if len(costs) < 2:
        return ""
    usual, large = costs
    growth = compute_growth(usual.seconds, large.seconds, startup)
    text = f"over {growth:.1f}" if large.is_cut_off else f"{growth:.1f}"
    return f"**{text}**" if growth > HIGHEST_GROWTH else text


def _format_speedup(first: RowCost, other: RowCost) -> str:
    """Return how many times as fast the first program is."""
    if (first.is_cut_off and other.is_cut_off) or not first.seconds:
        return "unknown"
    bound = "under " if first.is_cut_off else "over " if other.is_cut_off else ""
    return f"{bound}{other.seconds / first.seconds:.2f}"


def _compare_decisions(pairs: Sequence[tuple[RowCost, RowCost]]) -> str:
    """Return whether the decision logs are equal at all sizes at which both programs have one."""
    are_equal = [first.decisions == other.decisions for first, other in pairs if first.decisions and other.decisions]
    if not are_equal:
        return ""
    return "same" if all(are_equal) else "**different**"
