"""The plugin process of a live cluster, which logs in the format and at the level of its manager.

`python -m swarmlab.edges.live_plugin_server FORMAT LEVEL`. It writes to the standard error that both share.
"""

import logging
import socket
import sys
from typing import Any

from swarmlab.edges.log_output import configure_logging, find_log_format
from swarmlab.framework.process.owned_process import Program, StartedProcess
from swarmlab.plugin_host.processes.plugin_process import PLUGIN_SERVER


def start_plugin_server(connection: socket.socket) -> StartedProcess:
    """Start a plugin process with the log of this process, if that has one."""
    level = logging.getLevelName(logging.getLogger("swarmlab.plugin").getEffectiveLevel())
    if form := find_log_format():
        return Program(("-m", __name__, form, level)).start(connection)
    return PLUGIN_SERVER.start(connection)


def _allow_own_log() -> None:
    """Let a plugin choose another destination with `basicConfig`, which does nothing once there is a handler."""
    configure, ours = logging.basicConfig, logging.getLogger().handlers[:]

    def configure_own(**settings: Any) -> None:
        if settings.keys() & {"filename", "handlers"} and logging.getLogger().handlers == ours:
            settings["force"] = True
        configure(**settings)

    vars(logging)["basicConfig"] = configure_own


def main() -> None:
    """Serve the manager that started this process."""
    from swarmlab.plugin_host.processes.plugin_server import serve_owner  # A manager does not need it.

    form, level = sys.argv[1:]
    configure_logging("json" if form == "json" else "console", {"": level})
    logging.captureWarnings(capture=True)
    _allow_own_log()
    serve_owner()


if __name__ == "__main__":
    main()
