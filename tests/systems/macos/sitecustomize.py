"""With this folder in PYTHONPATH, swarmlab finds only what macOS has. It gets nothing that only macOS has.

`mypy --platform darwin` lists the names that swarmlab uses and macOS lacks.
"""

import _socket
import os
import re
import resource
import select
import signal
import sys

LINUX_ONLY = re.compile(
    r"epoll|EPOLL|POLLRDHUP|sched_[gs]et(affinity|scheduler)|posix_fa|memfd_|pidfd_|waitid|O_PATH|prlimit|SIGRT"
    r"|TCP_KEEPIDLE|TCP_USER_TIMEOUT|SO_PEERCRED|SOCK_NONBLOCK|SOCK_SEQPACKET|AF_NETLINK|AF_PACKET"
)
for module in (_socket, os, resource, select, signal):
    for name in filter(LINUX_ONLY.match, dir(module)):
        delattr(module, name)
os.process_cpu_count = os.cpu_count


class DarwinSys(type(sys)):
    @property
    def platform(self):
        """The libraries are still those for Linux."""
        package = sys._getframe(1).f_globals.get("__package__") or ""
        return "darwin" if package.startswith("swarmlab") else "linux"


def refuse(event, arguments):
    match event, arguments:
        case (("open" | "os.listdir" | "os.scandir"), (path, *_)) if re.match(r"/(proc|sys)\b", str(path)):
            raise FileNotFoundError(2, "macOS has no such file", str(path))
        case "ctypes.dlsym", (_, "memfd_create" | "prctl" | "syscall"):
            raise AttributeError("macOS has no such function, or one with another meaning")
        case "resource.setrlimit", (resource.RLIMIT_DATA, _):
            raise ValueError("macOS refuses this limit")


sys.__class__ = DarwinSys
# From its second run on, a line would read the module's dictionary instead of the property.
del vars(sys)["platform"]
sys.addaudithook(refuse)
# The default of its shells.
resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
