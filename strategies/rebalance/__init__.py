"""The strategy `rebalance`: it moves the fewest tasks that make a cluster even again."""

from .strategy import BalanceRules, Rebalance, constrained_services

__all__ = ["BalanceRules", "Rebalance", "constrained_services"]
