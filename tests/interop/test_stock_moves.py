"""Moves in a stock Docker Swarm; one chapter per test."""

from collections.abc import Callable, Iterator

import pytest
from interop.chapters import parametrize_chapters
from interop.host_logs import with_host_logs
from interop.hosts import missing
from interop.steps import Steps
from interop.stock_moves import CHAPTERS, Stage, stage

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("engines")]

#: The chapters of `make slow`.
SHORT = (
    "killed_move_is_finished",
    "command_moves_the_surplus",
    "moves_lose_no_request",
)


@pytest.fixture(scope="module")
def opened() -> Iterator[Stage]:
    if lacking := missing():
        pytest.skip(f"no hosts of their own without {lacking}: interop tests skipped; as root, make interop brings it")
    with stage(Steps()) as made:
        yield made


@pytest.mark.timeout(2400)  # One chapter builds an image of swarmlab.
@parametrize_chapters(CHAPTERS, SHORT)
def test_chapter(opened: Stage, chapter: Callable[[Stage], None]) -> None:
    """Run the chapter."""
    try:
        with with_host_logs(opened):
            chapter(opened)
    except Exception:
        opened.clear()
        raise
