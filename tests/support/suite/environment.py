"""Hides the contributor's home, clusters and options from the tests, and from the processes that they start."""

import atexit
import os
import shutil
import tempfile
from pathlib import Path

#: Beginnings of the variables that no test inherits.
HIDDEN = ("SWARMLAB_", "DOCKER_", "COMPOSE_", "KUBE", "RAY_", "XDG_", "GIT_")
HIDDEN += ("DISPLAY", "WAYLAND_DISPLAY", "NO_COLOR", "FORCE_COLOR", "PY_COLORS", "MAKEFLAGS")
#: Those among them that are settings of the tests.
KEPT = ("SWARMLAB_DATA", "SWARMLAB_KUBERNETES_BIN", "SWARMLAB_TEST_", "SWARMLAB_PARTITION_SECONDS")
KEPT += ("DOCKER_SITES", "DOCKER_SUITE")
#: Without any address, a client would try the machine's default socket.
NO_ENGINE = "unix:///nonexistent/docker.sock"
ENGINE_TLS = ("DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH")


def isolate_environment() -> None:
    """Remove the hidden variables, and give this process an empty home."""
    # The workers of a parallel run inherit these.
    os.environ.setdefault("SWARMLAB_TEST_INSTALLER_HOME", str(Path.home()))
    os.environ.setdefault("SWARMLAB_TEST_ENGINE", os.environ.get("DOCKER_HOST") or NO_ENGINE)
    if os.environ.get("DOCKER_TLS_VERIFY"):
        os.environ.setdefault("DOCKER_CERT_PATH", os.environ.get("DOCKER_CONFIG") or str(Path.home() / ".docker"))
    for name in ENGINE_TLS:
        if name in os.environ:
            os.environ.setdefault(f"SWARMLAB_TEST_{name}", os.environ[name])
    for name in list(os.environ):
        if name.startswith(HIDDEN) and not name.startswith(KEPT):
            del os.environ[name]
    os.environ["HOME"] = tempfile.mkdtemp(prefix="home-")
    atexit.register(shutil.rmtree, os.environ["HOME"], ignore_errors=True)
    set_engine(is_visible=False)


def hide_pytest_options() -> None:
    """Keep them from a pytest that a test starts. The workers of this run must have started with them."""
    for name in ("PYTEST_ADDOPTS", "PYTEST_PLUGINS"):
        os.environ.pop(name, None)


def set_engine(*, is_visible: bool) -> None:
    """Show or hide the Docker Engine that DOCKER_HOST named when pytest started."""
    os.environ["DOCKER_HOST"] = os.environ["SWARMLAB_TEST_ENGINE"] if is_visible else NO_ENGINE
    for name in ENGINE_TLS:
        os.environ.pop(name, None)
        if is_visible and f"SWARMLAB_TEST_{name}" in os.environ:
            os.environ[name] = os.environ[f"SWARMLAB_TEST_{name}"]


def installer_environment() -> dict[str, str]:
    """Return the variables for pip, uv and npm, which find the addresses of their registries in the real home."""
    # `make interop` runs without pytest, so its home is still the real one.
    return os.environ | {"HOME": os.environ.get("SWARMLAB_TEST_INSTALLER_HOME", str(Path.home()))}
