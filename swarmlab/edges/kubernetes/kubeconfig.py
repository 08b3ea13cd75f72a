"""Finds the cluster: merges kubeconfig files as kubectl does, and checks the fields of the selected context.

lightkube decodes the entries and reads the service account. It ignores fields that it lacks, so this module applies
them (`proxy-url`, `tls-server-name`, `disable-compression`, impersonation) or refuses them.
"""

import base64
import ipaddress
import os
import ssl
import urllib.request
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import msgspec
import yaml
from lightkube.config.client_adapter import verify_cluster
from lightkube.config.kubeconfig import SERVICE_ACCOUNT, KubeConfig, SingleConfig
from lightkube.config.models import User
from lightkube.core.exceptions import ConfigError

from swarmlab.api import InvalidSpec
from swarmlab.api.text_encoding import decode_text
from swarmlab.api.yaml_limits import YamlLimits
from swarmlab.edges.kubernetes.credentials import KubernetesCredentials
from swarmlab.edges.kubernetes.errors import KubernetesError
from swarmlab.edges.kubernetes.transport import ApiEndpoint
from swarmlab.framework.file_presence import may_exist
from swarmlab.framework.tls_context import use_go_verification

#: Fields that have an effect. `extensions` belong to other programs.
_FIELDS = {
    "context": "cluster user namespace extensions",
    "cluster": "server certificate-authority certificate-authority-data insecure-skip-tls-verify tls-server-name "
    "proxy-url disable-compression extensions",
    "user": "client-certificate client-certificate-data client-key client-key-data token tokenFile username password "
    "exec as as-uid as-groups as-user-extra extensions",
    "exec": "apiVersion command args env installHint provideClusterInfo interactiveMode",
}
#: Fields with a path, which is relative to the file that has the field.
_PATHS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")


class _NamedEntry(msgspec.Struct):
    name: str
    context: dict[str, Any] | None = None
    cluster: dict[str, Any] | None = None
    user: dict[str, Any] | None = None


class _KubeconfigFile(msgspec.Struct, rename="kebab"):
    current_context: str | None = None
    contexts: list[_NamedEntry] | None = None
    clusters: list[_NamedEntry] | None = None
    users: list[_NamedEntry] | None = None


class _ConnectionFields(msgspec.Struct, rename="kebab"):
    """Fields of a cluster that lightkube lacks."""

    proxy_url: str = ""
    tls_server_name: str = ""
    disable_compression: bool = False


class _Impersonation(msgspec.Struct, rename="kebab"):
    """Fields of a user that lightkube lacks."""

    user: str = msgspec.field(name="as", default="")
    as_uid: str = ""
    as_groups: tuple[str, ...] = ()
    as_user_extra: dict[str, tuple[str, ...]] = {}

    def to_headers(self) -> list[tuple[str, str]]:
        headers = [("Impersonate-User", self.user), ("Impersonate-Uid", self.as_uid)]
        headers += [("Impersonate-Group", group) for group in self.as_groups]
        for key, values in self.as_user_extra.items():
            headers += [(f"Impersonate-Extra-{quote(key, safe='')}", value) for value in values]
        return [(name, value) for name, value in headers if value]


@dataclass(frozen=True)
class KubernetesAccess:
    """Result of reading the configuration."""

    context: str
    namespace: str
    endpoint: ApiEndpoint
    credentials: KubernetesCredentials


def _find_files() -> tuple[list[Path], list[Path]]:
    """Return the paths in KUBECONFIG, and the kubeconfig files that exist."""
    named = [Path(name).expanduser() for name in os.environ.get("KUBECONFIG", "").split(os.pathsep) if name]
    if named:
        # To skip a file that cannot be examined would select the cluster of the next one.
        return named, list(filter(may_exist, named))
    # A pod's user may have no access to the home directory of its image.
    default = Path("~/.kube/config").expanduser()
    return [], [default] if default.exists() else []


def find_contexts() -> tuple[str, ...]:
    """Return the names of all contexts, sorted."""
    return tuple(sorted({entry.name for path in _find_files()[1] for entry in _read_file(path).contexts or ()}))


def find_access(context: str, kubeconfig: Path | None = None) -> KubernetesAccess:
    """Read `kubeconfig`, else KUBECONFIG, else ~/.kube/config, else the service account. Raise `KubernetesError`."""
    named, files = _find_files() if kubeconfig is None else ([], [kubeconfig])
    if files:
        return _read_context(files, context)
    if named:
        raise KubernetesError(f"KUBECONFIG names no file that exists ({', '.join(map(str, named))}); correct it")
    if context or not {"KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"} <= os.environ.keys():
        wanted = f"the context {context}" if context else "a cluster"
        raise KubernetesError(f"there is no ~/.kube/config; set KUBECONFIG to a file that describes {wanted}")
    try:
        config = KubeConfig.from_service_account(SERVICE_ACCOUNT).get()
    except ConfigError, OSError:
        raise KubernetesError(
            f"there is no kubeconfig, and no readable service account in {SERVICE_ACCOUNT}; "
            "set `automountServiceAccountToken: true` in the pod, or set KUBECONFIG"
        ) from None
    assert config is not None
    return _to_access(config._replace(context_name="in-cluster"), "the service account", {}, {})


class _KubeconfigLoader(YamlLimits, yaml.CSafeLoader):
    """Reads YAML as kubectl does, whose parser is a port of libyaml: tabs may separate words.

    Some types of YAML 1.1 are text there: a context may be named `2024-05-01`, `12:30` or `=`.
    """


def _construct_number(loader: Any, node: yaml.Node) -> object:
    """Return a number, or the text of one in base 60."""
    return node.value if ":" in node.value else yaml.SafeLoader.yaml_constructors[node.tag](loader, node)


for _tag in ("timestamp", "value"):
    _KubeconfigLoader.add_constructor(f"tag:yaml.org,2002:{_tag}", lambda _, node: node.value)
for _tag in ("int", "float"):
    _KubeconfigLoader.add_constructor(f"tag:yaml.org,2002:{_tag}", _construct_number)


def _parse(text: str) -> object:
    """Parse JSON, or else the first document of YAML. kubectl ignores the others, too."""
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError:
        return next(yaml.load_all(text, _KubeconfigLoader), None)


def _read_file(path: Path) -> _KubeconfigFile:
    """Decode one file. The parser's message is not used, since it quotes the text."""
    try:
        return msgspec.convert(_parse(decode_text(path.read_bytes(), path)) or {}, _KubeconfigFile)
    except OSError as error:
        raise KubernetesError(f"cannot read the kubeconfig {path}: {error.strerror}; check KUBECONFIG") from None
    except InvalidSpec as error:
        raise KubernetesError(f"cannot read the kubeconfig {error}; check KUBECONFIG") from None
    except (yaml.YAMLError, ValueError) as error:
        mark = getattr(error, "problem_mark", None)
        cause = f"line {mark.line + 1} is not YAML" if mark else "it is not YAML"
        if isinstance(error, msgspec.ValidationError):
            cause = str(error)
        raise KubernetesError(f"{path} is not a kubeconfig: {cause}; correct it, or check KUBECONFIG") from None


def _read_context(files: list[Path], context: str) -> KubernetesAccess:
    """Select a context. The first file that has a name, or a current context, wins."""
    entries: dict[str, dict[str, dict[str, Any]]] = {"context": {}, "cluster": {}, "user": {}}
    for path in files:
        content = _read_file(path)
        context = context or content.current_context or ""
        for kind, found in entries.items():
            for entry in getattr(content, f"{kind}s") or ():
                found.setdefault(entry.name, _with_absolute_paths(getattr(entry, kind) or {}, path.absolute().parent))
    source = ", ".join(map(str, files))

    def select(kind: str, name: object) -> dict[str, Any]:
        if not isinstance(name, str) or name not in entries[kind]:
            missing = f"{kind} {name}" if name else "current context" if kind == "context" else f"{kind} for {context}"
            known = ", ".join(sorted(entries[kind]))
            raise KubernetesError(f"{source} has no {missing}; " + (f"name one of: {known}" if known else "add one"))
        _check_fields(kind, entries[kind][name], f"the {kind} {name} of {source}")
        return entries[kind][name]

    selected = select("context", context)
    cluster = select("cluster", selected.get("cluster"))
    user = select("user", selected["user"]) if selected.get("user") else {}
    where = f"the context {context} of {source}"
    if "server" not in cluster:  # lightkube would assume an address
        raise KubernetesError(f"the cluster of {where} has no `server`; add the address of the API server")
    try:
        config = KubeConfig.from_dict(
            {
                "contexts": [{"name": context, "context": selected}],
                "clusters": [{"name": selected["cluster"], "cluster": cluster}],
                "users": [{"name": selected.get("user"), "user": user}],
            }
        ).get(context)
        assert config is not None
        return _to_access(config, where, cluster, user)
    except msgspec.ValidationError as error:
        raise KubernetesError(f"{where} is invalid: {error}; correct it") from None


def _with_absolute_paths(fields: Mapping[str, Any], folder: Path) -> dict[str, Any]:
    """Return the fields that are set, with paths that do not depend on their file."""
    found = {name: value for name, value in fields.items() if value not in (None, "", [], {})}
    for name in _PATHS:
        if isinstance(found.get(name), str):
            found[name] = str(folder / found[name])
    if isinstance(plugin := found.get("exec"), dict) and os.sep in str(plugin.get("command")):
        found["exec"] = {**plugin, "command": str(folder / str(plugin["command"]))}
    return found


def _check_fields(kind: str, fields: Mapping[str, Any], where: str) -> None:
    if "auth-provider" in fields:
        raise KubernetesError(f"{where} has `auth-provider`, which is not supported; use an `exec` plugin in its place")
    if unknown := sorted(map(str, fields.keys() - _FIELDS[kind].split())):
        raise KubernetesError(f"{where} has `{unknown[0]}`, which is not supported; correct or remove the field")
    if isinstance(plugin := fields.get("exec"), dict):
        _check_fields("exec", plugin, f"the exec plugin of {where}")


def _to_access(
    config: SingleConfig, where: str, cluster: Mapping[str, Any], user: Mapping[str, Any]
) -> KubernetesAccess:
    connection = msgspec.convert(cluster, _ConnectionFields)
    headers = msgspec.convert(user, _Impersonation).to_headers()
    if not all(value.isprintable() for _, value in headers):
        raise KubernetesError(f"{where} has a control character in a field for impersonation; remove it")
    if connection.disable_compression:
        headers.append(("Accept-Encoding", "identity"))
    server = config.cluster.server.rstrip("/")
    server = server if "://" in server else f"https://{server}"
    host = _find_host(server)
    if not host or "@" in server:
        raise KubernetesError(f"`server` of {where} is not of the form https://HOST:PORT; correct it")
    is_plain = server.startswith("http:")
    if is_plain and user and not _is_loopback(host):
        raise KubernetesError(f"{where} would send credentials to {server} without TLS; use https://")
    endpoint = ApiEndpoint(
        server=server,
        tls=_create_tls(config, where),
        tls_server_name=None if is_plain else connection.tls_server_name or None,
        proxy=_find_proxy(connection.proxy_url, server, host, where),
        headers=tuple(headers),
    )
    credentials = KubernetesCredentials(config.user or User(), where, cluster, user.get("exec", {}))
    return KubernetesAccess(config.context_name, config.namespace.strip(), endpoint, credentials)


def _create_tls(config: SingleConfig, where: str) -> ssl.SSLContext:
    cluster, user = config.cluster, config.user or User()
    if cluster.insecure and (cluster.certificate_auth or cluster.certificate_auth_data):
        raise KubernetesError(f"{where} has `insecure-skip-tls-verify` and a certificate authority; remove one")
    if bool(user.client_cert or user.client_cert_data) != bool(user.client_key or user.client_key_data):
        raise KubernetesError(f"{where} has only one of `client-certificate` and `client-key`; add the other")
    for path in (cluster.certificate_auth, user.client_cert, user.client_key):
        if path and not os.access(path, os.R_OK):
            raise KubernetesError(f"cannot read {path}, which {where} names; correct the path or its permissions")
    try:
        # lightkube leaves a temporary file open after invalid base64, and OpenSSL would ask for a passphrase.
        embedded = (cluster.certificate_auth_data, user.client_cert_data, user.client_key_data)
        *_, key = (base64.b64decode(data or "") for data in embedded)
        if b"ENCRYPTED" in (Path(user.client_key).read_bytes() if user.client_key and not key else key):
            raise KubernetesError(f"the client key of {where} has a passphrase, which is not supported; remove it")
        context = verify_cluster(cluster, user, config.abs_file)
    except OSError, ValueError:
        raise KubernetesError(
            f"a certificate or key of {where} is not valid PEM, or the key does not belong to the certificate; "
            "get a new kubeconfig"
        ) from None
    use_go_verification(context)
    return context


def _find_host(url: str) -> str:
    """Return the host of an HTTP or HTTPS address; '' for anything else."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and parts.port != 0
    except ValueError:
        return ""
    return (parts.hostname or "") if is_valid else ""


def _is_in_network(host: str, network: str) -> bool:
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(network.strip(), strict=False)
    except ValueError:
        return False


def _is_loopback(host: str) -> bool:
    return host in ("localhost", "::1") or _is_in_network(host, "127.0.0.0/8")


def _find_proxy(named: str, server: str, host: str, where: str) -> str | None:
    """Return `proxy-url`, else the proxy of the environment by the rules of kubectl."""
    source = f"`proxy-url` of {where}"
    if not named:
        proxies = urllib.request.getproxies_environment()
        scheme = urlsplit(server).scheme
        named, source = proxies.get(scheme, ""), f"{scheme.upper()}_PROXY"
        if (
            not named
            or _is_loopback(host)
            or urllib.request.proxy_bypass(urlsplit(server).netloc)
            or any(_is_in_network(host, network) for network in proxies.get("no", "").split(","))
        ):
            return None
        named = named if "://" in named else f"http://{named}"
    if not _find_host(named):
        raise KubernetesError(
            f"{source} is not an http:// or https:// address; SOCKS is not supported, use such a proxy"
        )
    return named
