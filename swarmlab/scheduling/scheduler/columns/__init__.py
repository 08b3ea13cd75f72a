"""The cluster as arrays, with one entry for each node.

Duty: keeps the resources, labels and tasks of all nodes as columns, and makes cheap branches of them.
Takes: the store's snapshots and changes.
Gives: node tables, and what each task needs from a node.
Never: refuses or chooses a node.
"""
