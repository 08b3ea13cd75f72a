"""Finds the services of a Docker Swarm that `docker service update` restarts, whatever it changes.

That command sorts the mounts by source and target; `service create` and `stack deploy` keep their order. For SwarmKit,
another order is another spec.
"""

import re
from collections.abc import Iterable, Iterator

from swarmlab import api


def write_mount_order_note(services: Iterable[api.Service], advice: str) -> Iterator[str]:
    """Yield a warning if `docker service update` would restart a service named in `advice` by sorting its mounts."""
    words = set(re.findall(r"[\w-]+", advice))
    if names := sorted(api.name_of(each) for each in services if api.name_of(each) in words and _is_unsorted(each)):
        yield (
            "change these services in their stack file (labels under deploy.labels) or through Docker's API, since "
            f"'docker service update' would sort their mounts and so restart all tasks: {', '.join(names)}"
        )


def _is_unsorted(service: api.Service) -> bool:
    container = service.spec.task.container
    mounts = [(mount.source, mount.target) for mount in container.mounts] if container is not None else []
    return mounts != sorted(mounts)
