"""Kubernetes for tests: a real control plane, and builders of nodes and pods."""
