"""Narrows each task's nodes by its service's rules, and lets the strategy choose. Begin with `stepwise`."""
