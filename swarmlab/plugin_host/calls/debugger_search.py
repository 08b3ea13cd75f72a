"""Finds a debugger in this process."""

import sys
import traceback


def is_debugged() -> bool:
    """Return whether this process runs under pdb, or under pydevd, which is the debugger of VS Code and PyCharm."""
    find_debugger = getattr(sys.modules.get("pydevd"), "get_global_debugger", lambda: None)
    if find_debugger() is not None:  # Jupyter imports the module without using it.
        return True
    if "bdb" not in sys.modules:
        return False
    return any(frame.f_globals.get("__name__") == "bdb" for frame, _ in traceback.walk_stack(None))
