"""Commands for experiments: simulations, comparisons, benchmarks, workloads, plugins.

Duty: runs the experiments of `swarmlab.laboratory`, `swarmlab.studies` and `swarmlab.sim`, and shows their results.
Takes: strategies, workloads, recordings.
Gives: tables, reports, pages and files.
Never: changes a running cluster, except for `plugin reload`.
"""
