"""Managers and workers as components, the same in a live cluster and in a simulation.

Duty: the decisions around scheduling: those of a leader (`manager/`), a worker (`agent/`), certificates (`ca/`) and
consensus (`raft/`). `node/` assembles them. `virtual/` runs a manager in virtual time, also for `forecast/` and for the
replays of `recording/`.
Takes: requests, messages and timers.
Gives: changes of the store, and messages.
Never: opens a socket or starts a task: `swarmlab.edges` and `swarmlab.own_cluster` do.
"""
