"""Kubernetes' nodes and pods, and their rules.

Duty: translate nodes and pods into objects of the store, in one way for files and for live clusters.
Takes: single nodes and pods.
Gives: nodes and service specs. The rules of Kubernetes are labels of these, which the scheduler's filters read.
Never: does I/O, or keeps environment values or commands of a pod.
"""
