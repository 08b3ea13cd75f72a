"""Components that only a leading manager runs.

Duty: turns requests into tasks on nodes. Control API, orchestrators, allocator, scheduler, rebalancer, dispatcher and
meter have a package each, the others a module. `bootstrap.py` lists the components that every manager has, and
`wiring.py` connects them to a store. Several of them use the placement constraints in `constraint.py`.
Takes: requests, commits, messages of workers, timers.
Gives: changes for the store, messages for workers, events about decisions.
Never: waits, opens a file or sends; no package keeps a second copy of the cluster.
"""
