"""Metrics of the leading manager.

Duty: keeps the series of cluster, scheduler, rebalancer, dispatcher and certificate authority that
`metrics/catalogue.py` names.
Takes: commits, the events of the other components, the durations of plugin calls and proposals, heartbeats; for a
scrape also the scheduler's columns and the rebalancer's state.
Gives: a snapshot of all series. A commit costs its changes, a scrape costs nodes and services, never tasks.
Never: decides, proposes, or changes what another component decides.
"""

from swarmlab.control_plane.manager.meter.meter import ManagerMeter
from swarmlab.control_plane.manager.meter.network_trouble_cache import NetworkTroubleCache
from swarmlab.control_plane.manager.meter.node_loads import NodeLoads

__all__ = ["ManagerMeter", "NetworkTroubleCache", "NodeLoads"]
