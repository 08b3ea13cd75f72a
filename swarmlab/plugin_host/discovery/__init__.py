"""Finds strategies and plugins by name or file, imports them, and registers them. Begin with `loading`."""
