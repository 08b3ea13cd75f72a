"""`python without_netlink.py PROGRAM ...` runs a program that cannot notice changes of network interfaces.

Chromium fails its waiting requests with ERR_NETWORK_CHANGED whenever another test creates a bridge or a container.
"""

import errno
import os
import socket
import sys

from swarmlab.plugin_host.processes.linux_sandbox import (
    ALL,
    ALLOW,
    FAIL,
    PROCESSORS,
    CallRule,
    filter_calls,
    has_seccomp,
)

if __name__ == "__main__":
    # A snap starts with a setuid program, which a filter would stop.
    if sys.platform == "linux" and has_seccomp() and not sys.argv[1].startswith("/snap/"):
        PROCESSORS["x86_64"][1]["socket"], PROCESSORS["aarch64"][1]["socket"] = 41, 198
        filter_calls([CallRule("socket", FAIL | errno.EAFNOSUPPORT, 0, ALL, socket.AF_NETLINK)], ALLOW)
    os.execv(sys.argv[1], sys.argv[1:])
