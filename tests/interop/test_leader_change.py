"""Three swarmlab managers lose their leader while Docker Engines run tasks; one chapter per test."""

from collections.abc import Callable, Iterator

import pytest
from interop.chapters import parametrize_chapters
from interop.host_logs import with_host_logs
from interop.hosts import missing
from interop.leader_change import CHAPTERS, Stage, stage
from interop.steps import Steps

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("leaders")]

#: The chapters of `make slow`.
SHORT = ("leader_is_killed",)


@pytest.fixture(scope="module")
def opened() -> Iterator[Stage]:
    if lacking := missing():
        pytest.skip(f"no hosts of their own without {lacking}: interop tests skipped; as root, make interop brings it")
    with stage(Steps()) as made:
        yield made


@parametrize_chapters(CHAPTERS, SHORT)
def test_chapter(opened: Stage, chapter: Callable[[Stage], None]) -> None:
    """Run the chapter."""
    with with_host_logs(opened):
        chapter(opened)
