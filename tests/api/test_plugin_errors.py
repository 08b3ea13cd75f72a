"""Errors that pass from one process to another."""

import pickle

import pytest

from swarmlab.api import PluginError, UnknownPlugin
from swarmlab.plugin_host.calls.circuit_breaker import LimitExceeded


@pytest.mark.parametrize(
    "error",
    [PluginError("a", "place", "b"), UnknownPlugin("a", "b", ["c"]), LimitExceeded("a", "", "b", "too-slow")],
)
def test_errors_of_plugins_pass_between_processes(error: PluginError) -> None:
    found = pickle.loads(pickle.dumps(error))
    assert (type(found), str(found), vars(found)) == (type(error), str(error), vars(error))
