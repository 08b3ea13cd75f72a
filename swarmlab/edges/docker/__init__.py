"""Client of a Docker Engine.

Duty: the only connection to an Engine, for all who need one: requests, streams, and what went wrong. It also
reads images that an Engine lacks from their registries.
Takes: an address; without one, that of the environment.
Gives: the Engine's answers; errors as `ExecutorError`s.
Never: interprets answers; `docker_json` does.
"""

from swarmlab.edges.docker.address import EngineAddress, find_engine
from swarmlab.edges.docker.engine import Engine, check_engine, engine_url
from swarmlab.edges.docker.errors import EngineAbsentError, EngineApiError, EngineUnavailableError
from swarmlab.edges.docker.streams import json_objects

__all__ = [
    "Engine",
    "EngineAbsentError",
    "EngineAddress",
    "EngineApiError",
    "EngineUnavailableError",
    "check_engine",
    "engine_url",
    "find_engine",
    "json_objects",
]
