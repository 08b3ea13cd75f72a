"""Scenarios: scripted events on a simulated cluster.

Duty: reads scenario files, plays their events and clients, checks their expectations, records their scenes.
Takes: a scenario file, a seed and a `Host`.
Gives: the result of a run, and its decision log.
Never: reads a real clock.
"""
