"""Reproductions of published results, for `swarmlab reproduce`.

Duty: repeats the experiments of papers and challenges: GPU packing on openb, online bin packing, the benchmark prism,
queues of jobs, machine reassignment (`roadef`). It also proves the bounds beside which their results stand.
Takes: public data, names of strategies, and seeds.
Gives: our figures beside the published ones.
Never: downloads data, or is imported by a cluster or a comparison.
"""
