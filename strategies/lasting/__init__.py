"""The strategies that place tasks by how long they will run: `lasting`, `lasting-moves` and `nilas`."""

from .strategy import Lasting, LastingMoves

__all__ = ["Lasting", "LastingMoves"]
