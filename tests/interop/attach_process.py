"""The command `swarmlab attach --kube` as a process beside a test control plane."""

import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Self

import msgspec
from support.kubernetes.plane import KubernetesPlane
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab import api
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.state import RebalancerState


class AttachProcess:
    """A context. After entry, the process has read the cluster. On exit it must end cleanly, unless it was killed."""

    def __init__(
        self, plane: KubernetesPlane, *flags: str, kubeconfig: Path | None = None, python: str = sys.executable
    ) -> None:
        self._python, self._forbidden = python, "Traceback"
        self._folder = Path(tempfile.mkdtemp(dir=plane.directory))
        #: With it, other commands use this process.
        self.environment = plane.environment(kubeconfig) | {"SWARMLAB_SOCKET": str(self._folder / "control.sock")}
        self._words = ["attach", "--kube", f"--state-dir={self._folder / 'state'}", *flags]
        self._words += [] if any(flag.startswith("--metrics") for flag in flags) else ["--metrics=off"]

    def without_min_age(self) -> Self:
        """Let it start as after `rebalance set min-age=0s`, so that the first plan moves the new pods of a test."""
        state = RebalancerState(settings=RebalancerSettings(min_age=api.Duration(0)))
        (self._folder / "state").mkdir(0o700)
        (self._folder / "state" / "rebalancer.json").write_bytes(msgspec.json.encode(state))
        return self

    def with_faulty_plugin(self) -> Self:
        """Accept a plugin's traceback in the log, but still none of Python itself."""
        self._forbidden = "Traceback (most"
        return self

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
                assert self._forbidden not in self.log, self.log
        finally:
            self.kill()

    @property
    def log(self) -> str:
        return (self._folder / "log").read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
