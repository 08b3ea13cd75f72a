"""The cluster as arrays (columns), with one entry for each node.

Duty: keeps the resources, labels and tasks of all nodes as columns, and makes cheap branches of them.
Takes: the store's snapshots and changes.
Gives: node tables, and what each task needs from a node.
Never: refuses or chooses a node.

A *branch* is a what-if copy of the cluster with some tasks added, moved or removed. The index of a node (`place` or
`at` in the code) is its position among the sorted node ids. Its *row* is its position in the storage of `NodeColumns`,
which stays the same when other nodes come and go. A task is *active* unless it is shutting down.
"""
