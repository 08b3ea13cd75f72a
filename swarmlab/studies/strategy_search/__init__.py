"""Scores strategies that programs write, and makes folders for the tools that search for them.

Duty: one score for a strategy file against a baseline, with its parts and words for the next attempt (`evaluate`);
folders for the tools that search for such programs (`evolve new`).
Takes: a strategy file, a workload, a baseline, limits of time and memory.
Gives: an `Evaluation`: a score if the placements are valid, or the reason of a refusal.
Never: runs the file in this process, or lets it see measures, the baseline's results or later seeds.
"""
