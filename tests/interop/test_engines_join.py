"""Docker Engines as workers of a swarmlab manager; one chapter per test."""

from collections.abc import Callable, Iterator

import pytest
from interop.chapters import parametrize_chapters
from interop.engines_join import CHAPTERS, Stage, stage
from interop.host_logs import with_host_logs
from interop.hosts import missing
from interop.steps import Steps

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("engines")]

#: The chapters of `make slow`.
SHORT = (
    "both_kinds_of_workers_are_ready",
    "replicas_spread_over_both_kinds",
    "secrets_configs_and_logs",
    "published_ports",
    "overlay_between_engines",
)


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
