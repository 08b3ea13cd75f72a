"""The fixture `kubernetes`. Its tests run one after the other in one process, which starts one control plane."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from support.kubernetes.plane import KubernetesPlane

_PLANE = pytest.StashKey["KubernetesPlane"]()


def _uses_plane(item: pytest.Item | None) -> bool:
    return "kubernetes" in getattr(item, "fixturenames", ())


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Iterator[None]:
    """Give the tests one group before other plugins read the groups, and put them together afterwards."""
    for item in filter(_uses_plane, items):
        item.add_marker(pytest.mark.xdist_group("kubernetes"))
    yield
    if users := list(filter(_uses_plane, items)):
        first = items.index(users[0])
        items[first:] = [*users, *(item for item in items[first:] if not _uses_plane(item))]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip here, since pytest prints one line for each place that skips. A fixture would count as each test."""
    if _uses_plane(item):
        from support.kubernetes.plane import MISSING, find_programs

        if find_programs() is None:
            pytest.skip(f"Kubernetes tests skipped: {MISSING}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """Stop the control plane after its last test. Other tests check for remaining processes."""
    try:
        yield
    finally:
        if not _uses_plane(nextitem):
            pytest_unconfigure(item.config)


def pytest_unconfigure(config: pytest.Config) -> None:
    if _PLANE in config.stash:
        config.stash[_PLANE].stop()
        del config.stash[_PLANE]


@pytest.fixture
def kubernetes(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> KubernetesPlane:
    """An empty control plane with scheduler, controllers and fake kubelets. KUBECONFIG names its administrator.

    Programs that an earlier test has stopped run again.
    """
    from support.kubernetes.plane import KubernetesPlane

    is_new = _PLANE not in pytestconfig.stash
    if is_new:
        pytestconfig.stash[_PLANE] = KubernetesPlane(tmp_path_factory.mktemp("kubernetes"))
    plane = pytestconfig.stash[_PLANE]
    plane.start()
    if not is_new:
        plane.empty()
    monkeypatch.setenv("KUBECONFIG", str(plane.kubeconfig))
    return plane
