"""Plugins of pytest that select, seed, isolate and time the tests."""
