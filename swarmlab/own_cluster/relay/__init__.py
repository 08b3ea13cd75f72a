"""Relay: the data path of published ports on swarmlab's own nodes, in a process of its own.

Duty: listens on the published ports of the cluster, and forwards each connection to a task that serves.
Takes: routes and certificates from the node's daemon, connections of clients and of other relays.
Gives: forwarded connections and datagrams, ports on which it cannot listen, counters.
Never: decides which task serves, or accepts a relay without a certificate of the cluster.
"""
