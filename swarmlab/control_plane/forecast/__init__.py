"""Forecast: predicts the effect of a change.

Duty: applies a change to a branch of the cluster, in virtual time, and compares where tasks are before and after.
Takes: a `DecisionState` (a snapshot, and the rest of a leading manager's state), a change, a plugin host of its own.
Gives: a `Forecast` for each case: tasks that start, stop and move, tasks without a node and the reasons, the version
used.
Never: changes the store, contacts a node, calls an observer, or decides in another way than the manager does.
"""

from swarmlab.control_plane.forecast.forecast import compute_forecasts
from swarmlab.control_plane.virtual.virtual_cluster import DecisionState

__all__ = ["DecisionState", "compute_forecasts"]
