"""`swarmlab.plugin` is the authors' API, and loads the plugin host only for `Host`."""

import subprocess
import sys

import pytest

from swarmlab import plugin

SCRIPT = """
import sys
import swarmlab.plugin, swarmlab_strategies.spread

print("swarmlab.plugin_host" in sys.modules)
from swarmlab.plugin import Host

print(Host.__module__)
"""


def test_the_host_is_loaded_on_first_use():
    printed = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True).stdout
    assert printed.split() == ["False", "swarmlab.plugin_host.host"]


def test_a_name_of_the_host_is_no_export():
    with pytest.raises(AttributeError, match=r"module 'swarmlab\.plugin' has no attribute 'FaultPolicy'"):
        _ = plugin.FaultPolicy
