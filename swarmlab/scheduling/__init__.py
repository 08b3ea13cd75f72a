"""Which tasks exist, where they run, and which of them move.

Duty: the `orchestrator/` creates tasks, the `allocator/` gives them addresses, the `scheduler/` chooses their nodes
with a strategy, and the `rebalancer/` plans their moves and requests them through `moves.py`.
Takes: the snapshots and changes of a store, a plugin host, the time.
Gives: changes for the store, requests for moves, and the reasons of its decisions.
Never: waits, opens a file or sends; no package keeps a second copy of the cluster.
"""
