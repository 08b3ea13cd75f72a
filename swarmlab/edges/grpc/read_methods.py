"""The gRPC methods that change nothing, and so can be repeated."""

import re

#: `ListenSubscriptions` is none: a node registers with it.
_READ = re.compile(
    r"(Get|List)[A-Z]\w*|Explain\w*|Forecast|Status|ShowStrategy|CheckService|PlanRebalance|Events|SubscribeLogs"
)


def is_read(method: str) -> bool:
    """Return whether the method with that name or path changes nothing."""
    return _READ.fullmatch(method.rpartition("/")[2]) is not None
