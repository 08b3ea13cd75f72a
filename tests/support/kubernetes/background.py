"""`.ci/kubernetes start`, `status` and `stop`: a `KubernetesPlane` with a few nodes, in a background process."""

import fcntl
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from support.kubernetes.plane import KubernetesPlane, node
from support.waiting import wait_until

_DEFAULT = Path(__file__).resolve().parents[3] / ".venv" / "kubernetes-plane"
DIRECTORY = Path(os.environ.get("SWARMLAB_KUBERNETES_DIR") or _DEFAULT).absolute()
#: Locked while the background process runs. It also marks the directory as one that `stop` may delete.
LOCK = DIRECTORY / "plane.lock"
#: Commands for the user's shell. The file exists when the control plane is ready, and the process ends without it.
VARIABLES = DIRECTORY / "variables.sh"
UNAVAILABLE = 3


def is_running() -> bool:
    try:
        with LOCK.open() as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except FileNotFoundError:
        return False
    except BlockingIOError:
        return True
    return False


def serve(nodes: int) -> None:
    """Run the control plane until its file of variables is deleted."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with KubernetesPlane(DIRECTORY) as plane:
        for number in range(1, nodes + 1):
            plane.create(node(f"node-{number}", labels={"topology.kubernetes.io/zone": "ba"[number % 2]}))
        kubeconfig, programs = shlex.quote(str(plane.kubeconfig)), shlex.quote(str(plane.programs))
        draft = VARIABLES.with_suffix(".new")
        draft.write_text(f'export KUBECONFIG={kubeconfig} PATH="$PATH":{programs}\n')
        draft.rename(VARIABLES)
        while VARIABLES.exists():
            time.sleep(0.2)


def start(nodes: str) -> int:
    if not is_running():
        stop()
        if DIRECTORY.exists() and any(DIRECTORY.iterdir()):
            sys.exit(f"kubernetes: {DIRECTORY} has other files; set SWARMLAB_KUBERNETES_DIR to a new folder")
        DIRECTORY.mkdir(parents=True, exist_ok=True)
        DIRECTORY.chmod(0o700)
        with LOCK.open("w") as lock, (DIRECTORY / "plane.log").open("w") as log:
            fcntl.flock(lock, fcntl.LOCK_EX)
            command = [sys.executable, "-P", "-m", "support.kubernetes.background", "serve", nodes]
            subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[lock.fileno()],
                start_new_session=True,
            )
    wait_for_start()
    if not is_running():
        sys.exit(f"kubernetes: the control plane does not start:\n{(DIRECTORY / 'plane.log').read_text()[-3000:]}")
    return status()


def wait_for_start() -> None:
    wait_until(lambda: VARIABLES.exists() or not is_running(), lambda: f"not ready; the logs are in {DIRECTORY}", 0.1)


def status() -> int:
    if not (is_running() and VARIABLES.exists()):
        print("kubernetes: no control plane runs; `.ci/kubernetes start` starts one", file=sys.stderr)
        return UNAVAILABLE
    print(VARIABLES.read_text(), end="")
    return 0


def stop() -> int:
    if LOCK.exists():
        wait_for_start()
        VARIABLES.unlink(missing_ok=True)
        wait_until(lambda: not is_running(), lambda: f"the control plane does not end; the logs are in {DIRECTORY}")
        shutil.rmtree(DIRECTORY)
    return 0


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve", count]:
            serve(int(count))
        case ["start", count]:
            sys.exit(start(count))
        case [word]:
            sys.exit({"status": status, "stop": stop}[word]())
