"""Pending tasks: their index, their order, and the tasks that wait for each other. Begin with `pending_tasks`."""
