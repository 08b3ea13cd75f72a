"""Fixtures for plugins that run in a real plugin process."""

import time
from collections import Counter
from contextlib import closing

import pytest

from swarmlab import api
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.formulas import tracing
from swarmlab.plugin_host.processes.plugin_process import PluginProcess


@pytest.fixture(scope="module")
def catalog():
    with closing(PluginProcess(lambda: api.Instant(time.monotonic_ns()))) as process:
        yield load_installed(process)


@pytest.fixture(autouse=True)
def _no_time_limit(monkeypatch):
    monkeypatch.setattr(tracing, "MAX_TRACE_SECONDS", 600)


@pytest.fixture
def calls(monkeypatch):
    """Count the calls of the process by their names."""
    found, original = Counter(), PluginProcess.call

    def call(process, remote, method, *others):
        found[method] += 1
        return original(process, remote, method, *others)

    monkeypatch.setattr(PluginProcess, "call", call)
    return found


@pytest.fixture
def own_catalog():
    with closing(PluginProcess(lambda: api.Instant(time.monotonic_ns()))) as process:
        yield load_installed(process)
