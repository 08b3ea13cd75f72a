"""swarmlab's worker in the swarm of a Docker manager; one chapter per test."""

from collections.abc import Callable, Iterator

import pytest
from interop.chapters import parametrize_chapters
from interop.host_logs import with_host_logs
from interop.hosts import missing
from interop.steps import Steps
from interop.swarmlab_joins import CHAPTERS, Stage, stage

pytestmark = [pytest.mark.docker, pytest.mark.xdist_group("joins")]

#: The chapters of `make slow`.
SHORT = ("worker_is_ready", "service_runs", "secrets_configs_and_logs")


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
