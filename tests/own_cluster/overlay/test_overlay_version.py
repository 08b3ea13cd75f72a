"""The version by which a daemon replaces an older overlay process."""

import time

from swarmlab.own_cluster.overlay import control


def test_each_release_is_above_the_earlier_ones(monkeypatch):
    """An overlay process of 0.13.0 reports the time of its installation."""
    numbers = [time.time_ns()]
    for version in ("0.14.0", "0.14.1", "0.14.10", "0.15.0rc1", "0.100.0", "1.0.0"):
        monkeypatch.setattr(control, "read_version", lambda version=version: version)
        numbers.append(control.program_version())
    assert numbers == sorted(set(numbers))
