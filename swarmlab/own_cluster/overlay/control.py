"""Messages between a node process and the overlay process of its machine, and the socket between them."""

import re
from collections.abc import Mapping
from pathlib import Path

from msgspec import field

from swarmlab import api
from swarmlab.framework.installed_version import read_version
from swarmlab.own_cluster.overlay.state import OverlaySite

#: Only root may enter it. It is empty after a restart of the machine, like the kernel's state.
_DIRECTORY = Path("/run/swarmlab")
#: Up to 0.13.0, the version of an overlay process is a file time in nanoseconds. Each later version is higher.
_ABOVE_FILE_TIMES = 1 << 62


class OverlayCommand(api.Value, frozen=True, kw_only=True):
    """A message of a node process. The first one has all records."""

    #: Rises with each command. A report with this number follows when the kernel has all records so far.
    number: int
    #: That of the managers' message.
    version: int = 0
    #: `changes` replace all records.
    is_complete: bool = False
    changes: api.OverlayChanges | None = None
    #: The node has left its cluster. Without another node process, everything is removed.
    leaves: bool = False


class OverlayReport(api.Value, frozen=True, kw_only=True):
    """A message of the overlay process."""

    #: As `program_version`. The first message has only this.
    program: int = 0
    #: The last command that is in effect.
    number: int = 0
    #: These are as in `api.NodeNetwork`.
    public_key: str = ""
    failed_probes: tuple[api.FailedProbe, ...] = ()
    errors: Mapping[str, str] = field(default_factory=dict)


def socket_path(site: OverlaySite) -> Path:
    """Return the socket of the overlay process."""
    return _DIRECTORY / f"overlay-{site.tag}-{site.machine}.sock"


def program_version() -> int:
    """Return the version of swarmlab as a number that rises with each release."""
    major, minor, patch = map(int, re.findall(r"\d+", read_version())[:3])
    return _ABOVE_FILE_TIMES + major * 1_000_000 + minor * 1_000 + patch
