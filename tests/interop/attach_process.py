"""The command `swarmlab attach --kube` as a process beside a test control plane."""

import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Self

from kubernetes_plane import KubernetesPlane
from waiting import PATIENCE_SECONDS, wait_until


class AttachProcess:
    """A context. After entry, the process has read the cluster. On exit it must end cleanly, unless it was killed."""

    def __init__(
        self, plane: KubernetesPlane, *flags: str, kubeconfig: Path | None = None, python: str = sys.executable
    ) -> None:
        self._python = python
        self._folder = Path(tempfile.mkdtemp(dir=plane.directory))
        #: With it, other commands use this process.
        self.environment = plane.environment(kubeconfig) | {"SWARMLAB_SOCKET": str(self._folder / "control.sock")}
        self._words = ["attach", "--kube", f"--state-dir={self._folder / 'state'}", *flags]
        self._words += [] if any(flag.startswith("--metrics") for flag in flags) else ["--metrics=off"]

    def __enter__(self) -> Self:
        with (self._folder / "log").open("wb") as log:
            command = [self._python, "-P", "-m", "swarmlab", *self._words]
            self.process = subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)
        try:
            wait_until(lambda: "attached to" in self.log or self.process.poll() is not None, lambda: self.log)
            assert self.process.poll() is None, self.log
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, failure: type | None, *_: object) -> None:
        try:
            if failure is None:
                self.process.terminate()
                assert self.process.wait(PATIENCE_SECONDS) in (0, -signal.SIGKILL), self.log
                assert "Traceback" not in self.log, self.log
        finally:
            self.kill()

    @property
    def log(self) -> str:
        return (self._folder / "log").read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
