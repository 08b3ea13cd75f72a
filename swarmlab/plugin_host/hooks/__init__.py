"""Collects the hooks that plugins implement, and validates their signatures and results."""
