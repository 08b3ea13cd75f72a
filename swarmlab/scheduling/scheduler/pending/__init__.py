"""The tasks that wait for a node: which there are, in which order, and for what. Begin with `pending_tasks`."""
