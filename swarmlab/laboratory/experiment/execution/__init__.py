"""Executes runs in processes, on clusters or with other versions of the code, and stores their results."""
