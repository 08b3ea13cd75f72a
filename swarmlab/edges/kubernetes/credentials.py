"""The header `Authorization`, from lightkube: tokens, token files, exec plugins and passwords."""

import asyncio
import base64
import json
import shutil
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import httpx2
from lightkube.config.client_adapter import user_auth
from lightkube.config.models import NameValue, User, UserExec
from lightkube.core.exceptions import ConfigError
from msgspec.structs import replace

from swarmlab.edges.kubernetes.errors import KubernetesError

EXEC_SECONDS = 30.0
#: Credentials that the server keeps refusing are fetched again at most this often.
RENEWAL_SECONDS = 1.0

_EXEC_VERSIONS = ("client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1")
#: Runs an exec plugin. lightkube would wait for it for ever, and quote its error output, which may have secrets.
_EXEC_RUNNER = """
import os, signal, sys
from subprocess import DEVNULL, PIPE, Popen, TimeoutExpired
try:
    plugin = Popen(sys.argv[2:], stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL, start_new_session=True)
except OSError as error:
    sys.exit(f"does not start ({error.strerror})")
try:
    sys.stdout.buffer.write(plugin.communicate(timeout=float(sys.argv[1]))[0])
except (TimeoutExpired, KeyboardInterrupt):
    os.killpg(plugin.pid, signal.SIGKILL)
    sys.exit(f"has not ended after {sys.argv[1]}s")
sys.exit(f"ended with exit code {plugin.returncode}" if plugin.returncode else 0)
"""


class KubernetesCredentials:
    """Caches the header, and fetches it again after the server has refused it."""

    def __init__(self, user: User, where: str, cluster: Mapping[str, Any], plugin: Mapping[str, Any]) -> None:
        """`cluster` and `plugin` are the kubeconfig's fields; `where` names the context in messages."""
        self._where = where
        self._command = ""
        #: Advice for an answer 401.
        self.remedy = f"the token or certificate of {where} is wrong or has expired: get a new kubeconfig"
        if bool(user.username) != bool(user.password):
            raise KubernetesError(f"{where} has only one of `username` and `password`; add the other")
        if user.username and (user.token or user.token_file or user.exec):
            raise KubernetesError(f"{where} has a password and a token or an exec plugin; remove one")
        if user.token_file:
            self.remedy = f"the token in {user.token_file} is wrong or has expired: write a new one to the file"
        elif user.exec and not user.token:  # as in kubectl, a token has precedence
            self._command = Path(user.exec.command).name
            self.remedy = f"the token of the exec plugin {self._command} is wrong or has expired: log in again"
            user = replace(user, exec=self._to_runner(user.exec, cluster, plugin))
        self._user = user
        self._lock = asyncio.Lock()
        self._next_renewal = 0.0
        self._failure: KubernetesError | None = None
        #: Empty if a client certificate is the only credential.
        self.header = self._fetch()

    async def renew(self, refused: str) -> bool:
        """Replace the header `refused`, once for all who wait. Return whether there is another one now."""
        async with self._lock:
            if self.header == refused and time.monotonic() >= self._next_renewal:
                await asyncio.to_thread(self._replace_header)
            if self._failure is not None:
                raise KubernetesError(f"the token has expired, and {self._failure}", status=401, temporary=True)
            return self.header != refused

    def _replace_header(self) -> None:
        """Store the result in the thread, so that it is kept if the request that waits is cancelled."""
        try:
            self.header, self._failure = self._fetch(), None
        except KubernetesError as error:
            self._failure = error
        self._next_renewal = time.monotonic() + RENEWAL_SECONDS

    def _to_runner(self, plugin: UserExec, cluster: Mapping[str, Any], fields: Mapping[str, Any]) -> UserExec:
        """Return the plugin as lightkube can run it. lightkube accepts only v1beta1, whose answer equals that of v1."""
        name = f"the exec plugin {self._command} of {self._where}"
        if plugin.apiVersion not in _EXEC_VERSIONS:
            raise KubernetesError(f"{name} has the apiVersion {plugin.apiVersion}; use {_EXEC_VERSIONS[0]}")
        if fields.get("interactiveMode") == "Always":
            raise KubernetesError(f"{name} needs a terminal, which it does not get; set `interactiveMode: IfAvailable`")
        if shutil.which(plugin.command) is None:
            raise KubernetesError(f"{name} is not found; {' '.join((plugin.installHint or 'install it').split())}")
        spec: dict[str, Any] = {"interactive": False}
        if fields.get("provideClusterInfo"):
            spec["cluster"] = _to_cluster_info(cluster)
        info = json.dumps({"apiVersion": plugin.apiVersion, "kind": "ExecCredential", "spec": spec}, default=str)
        return UserExec(
            apiVersion=_EXEC_VERSIONS[1],
            command=sys.executable,
            args=["-I", "-c", _EXEC_RUNNER, f"{EXEC_SECONDS:g}", plugin.command, *(plugin.args or ())],
            env=[*(plugin.env or ()), NameValue("KUBERNETES_EXEC_INFO", info)],
        )

    def _fetch(self) -> str:
        """Return a new header. This may read a file or run a program."""
        auth = user_auth(self._user)
        if auth is None:
            return ""
        source = f"the exec plugin {self._command}" if self._command else f"the token of {self._where}"
        remedy = "run kubectl with the same context to see its messages" if self._command else "correct it"
        try:
            # The request only collects the header, and is never sent.
            header = next(auth.sync_auth_flow(httpx2.Request("GET", "/"))).headers["Authorization"]
        except (ConfigError, OSError) as error:
            if self._command:
                raise KubernetesError(f"{source} {str(error).rpartition(': ')[2].strip()}; {remedy}") from None
            raise KubernetesError(f"cannot read the token file {self._user.token_file}; check {self._where}") from None
        except ValueError, KeyError, TypeError:
            header = ""
        # lightkube formats a token that is null as `None`.
        if not (header.isascii() and header.isprintable()) or header.partition(" ")[2] in ("", "None"):
            cause = "prints no token (client certificates of plugins are not supported)"
            raise KubernetesError(f"{source} {cause if self._command else 'is empty or not one line'}; {remedy}")
        return header


def _to_cluster_info(cluster: Mapping[str, Any]) -> dict[str, Any]:
    """Return `spec.cluster` of an ExecCredential."""
    info = {name: value for name, value in cluster.items() if name not in ("certificate-authority", "extensions")}
    if path := cluster.get("certificate-authority"):
        info["certificate-authority-data"] = base64.b64encode(Path(path).read_bytes()).decode()
    for extension in cluster.get("extensions", ()):
        if isinstance(extension, dict) and extension.get("name") == "client.authentication.k8s.io/exec":
            info["config"] = extension.get("extension")
    return info
