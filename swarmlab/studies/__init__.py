"""Studies that are made with swarmlab.

Duty: benchmarks of its speed (`bench/`), reproductions of published results (`reproduce/`), and the scoring of
strategies that programs write (`strategy_search/`).
Takes: sizes, public data, strategies and seeds.
Gives: figures.
Never: is needed by a cluster or by a comparison.
"""
