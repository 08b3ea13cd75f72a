"""The strategies with a solver (`optimal`, `optimal-moves`, `make-room`), their models, and the solver's process."""

from .strategy import Optimal

__all__ = ["Optimal"]
