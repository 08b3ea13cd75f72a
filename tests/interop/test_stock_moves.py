"""Moves in a stock Docker Swarm; one chapter per test."""

from collections.abc import Callable, Iterator

import pytest
from interop.host_logs import with_host_logs
from interop.hosts import missing
from interop.steps import Steps
from interop.stock_moves import SHORT, Stage, stage

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("engines")]


@pytest.fixture(scope="module")
def opened() -> Iterator[Stage]:
    if lacking := missing():
        pytest.skip(f"no hosts of their own without {lacking}: interop tests skipped; as root, make interop brings it")
    with stage(Steps()) as made:
        yield made


@pytest.mark.parametrize("chapter", SHORT, ids=lambda chapter: chapter.__name__)
def test_chapter(opened: Stage, chapter: Callable[[Stage], None]) -> None:
    """Run the chapter."""
    try:
        with with_host_logs(opened):
            chapter(opened)
    except Exception:
        opened.clear()
        raise
