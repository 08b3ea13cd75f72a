"""Calls one function of a plugin within its deadline, and handles its faults. Begin with `caller`."""
