"""What all components are built on.

Duty: their events and effects (`component/`), the state that they share (`store/`), their `metrics/`, and the way to
give code a `process/` of its own.
Takes: the objects of `swarmlab.api`.
Gives: base classes, runners and snapshots.
Never: decides anything about a task or a node.
"""
