"""Reads the credentials of `docker login`. docker-py would wait for a credential helper without a timeout."""

import subprocess

import docker.auth
import docker.errors
import msgspec

from swarmlab import api


class _HelperLogin(msgspec.Struct, rename="pascal"):
    username: str = ""
    secret: str = ""


def read_login(registry: str, timeout_seconds: float) -> dict[str, str]:
    """Return the fields of the header `X-Registry-Auth`; none without a login.

    Raises:
        ExecutorError: The configuration is invalid, or its credential helper fails.
    """
    try:
        config = docker.auth.load_config()
    except (docker.errors.DockerException, ValueError, OSError) as error:
        raise api.ExecutorError(str(error)) from error
    if helper := config.get_credential_store(registry):
        server = docker.auth.INDEX_URL if registry == docker.auth.INDEX_NAME else registry
        login = _run_helper(f"docker-credential-{helper}", server, timeout_seconds)
        if login.username == docker.auth.TOKEN_USERNAME:
            return {"serveraddress": server, "identitytoken": login.secret}
        if login.secret:
            return {"serveraddress": server, "username": login.username, "password": login.secret}
    stored = docker.auth.resolve_authconfig({"auths": config.auths}, registry) or {}
    return {name.lower(): value for name, value in stored.items() if value}


def _run_helper(program: str, server: str, seconds: float) -> _HelperLogin:
    """Return the helper's login. Errors omit its output, which may contain a secret."""
    try:
        done = subprocess.run(  # noqa: S603 - the user's own configuration names the program
            [program, "get"], input=server.encode(), capture_output=True, timeout=seconds, check=False
        )
    except subprocess.TimeoutExpired:
        raise api.ExecutorError(f"{program} has not answered within {seconds:g}s") from None
    except OSError as error:
        raise api.ExecutorError(f"{program} cannot be run: {error.strerror}") from error
    if b"credentials not found" in done.stdout:
        return _HelperLogin()
    try:
        return msgspec.json.decode(done.stdout, type=_HelperLogin)
    except msgspec.DecodeError:
        raise api.ExecutorError(f"'{program} get' prints no login for {server} (exit code {done.returncode})") from None
