"""Gives the marker `live` to the tests that start real programs. `make test` leaves them to `make live`."""

from pathlib import Path

import pytest

#: Fixtures that are a Docker Engine, Kubernetes or a browser.
FIXTURES = frozenset({"browser", "engine_at", "kubernetes"})
#: Beginnings of the ids of further such tests, below this folder.
PREFIXES = (
    # Docker Engines and their clients, Kubernetes, and the network of the kernel.
    "docker_clients/",
    "interop/",
    "overlay/test_kernel_search.py",
    "overlay/test_overlay_networks.py",
    "overlay/test_overlay_upgrade.py",
    "test_kubernetes_script.py",
    # A browser or Prometheus.
    "experiment/reports/test_job_reports.py",
    "experiment/reports/test_reports.py",
    "grafana/test_live_boards.py",
    "grafana/test_prometheus.py",
    "grafana/test_stored_runs.py",
    "page/",
    "strategies/test_usage_prometheus.py",
    # Nodes, tasks and relays in real time.
    "bench/",
    "cli/laboratory/test_cli_demo.py",
    "cli/run/",
    "daemon/",
    "examples/test_dockercoins_live.py",
    "executors/",
    "fleet/",
    "integration/",
    "local_cluster/",
    "relay/",
    "strategies/optimal/test_optimal_live.py",
    # Earlier releases and other tools, which are installed first, and the commands of the manual.
    "compat/test_stored_data.py",
    "docs/test_manual.py::test_commands_of_a_page",
    "experiment/test_github_action.py",
    "strategy_search/test_evolve_tools.py",
)
#: The story in which a node returns stays in `make test`.
KEPT = "integration/test_founding_story.py::test_rejoin_on_processes"


def pytest_itemcollected(item: pytest.Item) -> None:
    name = item.nodeid.removeprefix(f"{Path(__file__).parent.name}/")
    has_program = item.get_closest_marker("docker") or not FIXTURES.isdisjoint(getattr(item, "fixturenames", ()))
    if (has_program or name.startswith(PREFIXES)) and name != KEPT:
        item.add_marker(pytest.mark.live)
