"""Measured usage, as people export it.

Duty: reads tables, logs of commands and time series, finds the tasks of their names, and checks the amounts.
Takes: files, and the trace that they were measured on, if there is one.
Gives: the trace with usage curves, and doubts about what was not read or cannot be true.
Never: guesses a unit without a note.
"""
