"""Decides what a user's table contains, and converts its rows to tasks. Begin with `user_tables`."""
