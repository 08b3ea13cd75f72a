"""Fixtures for several directories of executors."""

from support.docker_engine import engine, engine_at

__all__ = ["engine", "engine_at"]
