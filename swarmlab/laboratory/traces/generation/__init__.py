"""Generates workloads and their usage from a seed."""
