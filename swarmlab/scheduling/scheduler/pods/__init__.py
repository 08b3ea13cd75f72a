"""The rules of Kubernetes, as filters over the columns of all nodes.

Duty: find the nodes that kube-scheduler would refuse for a pod, and the counts that its scores read.
Takes: groups and nodes with the labels that `swarmlab.formats.kubernetes` writes, and the table of a branch.
Gives: refusals, capacities, batches whose plans keep the rules, preferences and violations.
Never: reads anything for a service without such a label.
"""
