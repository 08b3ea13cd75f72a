"""The steps after `|` in the text of a workload, each of which changes a trace. Begin with `transforms`."""
