"""The strategy `kube`: the scores of kube-scheduler's default profile."""

from .strategy import Kube

__all__ = ["Kube"]
