"""The swarm commands and `daemon`.

Duty: creates, joins and leaves swarms, changes their settings, and runs the node process.
Takes: flags, named as docker's.
Gives: tokens, keys, the state of the node process.
Never: handles requests of other nodes: `swarmlab.own_cluster.daemon` does.
"""
