"""Questions about tasks, services and nodes that several components ask.

Duty: one answer to each, such as whether a node meets a constraint, or where the data of a task is.
Takes: the objects of the store.
Gives: values and texts.
Never: changes the store.
"""
