"""One scheduling round, from pending tasks to their nodes or their reasons. Begin with `round`."""
