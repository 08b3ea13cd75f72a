"""Narrows the nodes of each task by the keys of its service, and lets the strategy choose. Begin with `stepwise`."""
