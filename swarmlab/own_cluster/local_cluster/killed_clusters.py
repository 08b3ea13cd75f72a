"""Removes what a killed local cluster has left in its Engine, if no state directory can bring that cluster back.

Such a cluster locks a file for as long as it runs. The file has the cluster's id in its name, and holds the address of
its Engine. So a file without a lock names containers that nothing will ever stop.
"""

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from swarmlab import api
from swarmlab.edges.docker import engine_url
from swarmlab.own_cluster.executors.docker import ContainerEngine, remove_containers
from swarmlab.own_cluster.executors.task_files import private_directory
from swarmlab.serving.event_log import EventLog

_PREFIX = "swarmlab-containers-"


@contextmanager
def mark_temporary(cluster: str) -> Iterator[None]:
    """Let a later start remove the containers of the cluster, if this process is killed within the context."""
    with tempfile.NamedTemporaryFile("w", prefix=_PREFIX, suffix=f".{cluster}") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        print(engine_url(), end="", file=file, flush=True)
        yield


async def remove_killed_clusters(event_log: EventLog) -> None:
    """Remove their containers, networks and secrets. An overlay process ends with the last of its networks."""
    url = engine_url()
    for path in _find_unlocked(url):
        cluster, engine = path.suffix[1:], ContainerEngine(url)
        try:
            count = await remove_containers(engine, cluster)
            pattern = private_directory("docker", cluster, "*")
            for folder in pattern.parent.glob(pattern.name):
                shutil.rmtree(folder)
            path.unlink(missing_ok=True)
        except (api.ExecutorError, OSError) as error:  # The next start tries again.
            event_log.record("embedded", "killed-cluster-stays", {"cluster": cluster, "error": str(error)})
        else:
            event_log.record("embedded", "killed-cluster-removed", {"cluster": cluster, "containers": count})
        finally:
            await engine.close()


def _find_unlocked(url: str) -> Iterator[Path]:
    """Yield this user's files for the Engine whose process has ended. Each is locked until the next one is read."""
    for path in sorted(Path(tempfile.gettempdir()).glob(f"{_PREFIX}*.*")):
        with ExitStack() as stack:
            try:
                if path.lstat().st_uid != os.getuid() or path.read_text() != url:
                    continue
                fcntl.flock(stack.enter_context(path.open()), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError, FileNotFoundError:  # Its cluster runs, or has just ended.
                continue
            yield path
