"""swarmlab beside the cluster that you have: a Docker Swarm (`swarm/`) or Kubernetes (`kubernetes/`).

Duty: mirrors the cluster into a store, and carries out the decisions of `swarmlab.scheduling` there.
Takes: the objects and events of the cluster's own API.
Gives: writes to that API, which move tasks or place pods.
Never: runs a task, or replaces the cluster's managers.
"""
