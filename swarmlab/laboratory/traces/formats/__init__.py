"""Readers of trace formats, one module for each publisher or tool.

Duty: finds the format of a file (`detection.py`, which also lists all readers), and converts the file.
Takes: a file or folder, and the settings of its format.
Gives: a `Trace`, and each skipped row with its reason.
Never: imports a reader before a file needs it.
"""
