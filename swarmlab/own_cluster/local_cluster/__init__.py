"""Local cluster: a whole cluster in this process, with real tasks.

Duty: run managers and workers as complete nodes of one process, connected over the loopback, with one control socket.
Takes: a configuration.
Gives: `EmbeddedCluster`: an async context, with nodes that can be killed and restarted by name.
Never: makes a decision of a component.
"""

from swarmlab.own_cluster.local_cluster.cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.serving.event_log import EventLog

__all__ = ["EmbeddedCluster", "EmbeddedConfig", "EventLog"]
