"""Pure queries about tasks, services and nodes that several components share.

Duty: one implementation of each query, such as whether a node meets a constraint, or where the data of a task is.
Takes: the objects of the store.
Gives: values and strings.
Never: changes the store.
"""
