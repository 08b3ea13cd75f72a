"""Components that only a leading manager runs.

Duty: checks requests (`controlapi/`), keeps the sessions of workers (`dispatcher/`), and sets the metrics (`meter/`).
`bootstrap.py` lists the components that every manager has, also those of `swarmlab.scheduling`, and `wiring.py`
connects them to a store.
Takes: requests, commits, messages of workers, timers.
Gives: changes for the store, messages for workers, events about decisions.
Never: waits, opens a file or sends; no package keeps a second copy of the cluster.
"""
