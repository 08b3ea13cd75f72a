"""Parser for secrets and configs of a service in docker's notation, and their references."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.formats.notation.errors import UsageError, quote, suggest_names
from swarmlab.formats.notation.key_values import known_fields

_KEYS = ("source", "src", "target", "uid", "gid", "mode")
#: File of a secret or config without further settings.
USUAL_FILE = api.FileTarget(uid="0", gid="0", mode=0o444)


class FileRequest(NamedTuple):
    """A secret or config by name, and its file in the container."""

    source: str
    file: api.FileTarget


class ServiceRequest(api.Value, frozen=True):
    """A spec with secrets and configs that are not yet looked up by name."""

    spec: api.ServiceSpec
    secrets: tuple[FileRequest, ...] = ()
    configs: tuple[FileRequest, ...] = ()


def parse_file_request(flag: str, text: str, root: str = "") -> FileRequest:
    """Parse `NAME` or `source=NAME,target=FILE,uid=0,gid=0,mode=0444`.

    By default a secret is the file NAME in /run/secrets, and a config is /NAME: `root` is "/".
    """
    values = {key: value or "" for key, value in known_fields(flag, text, _KEYS)} if "=" in text else {"source": text}
    source = values.get("source") or values.get("src") or ""
    if not source:
        raise UsageError(f"{flag}: {text!r}: source=NAME is missing")
    mode = values.get("mode", "")
    try:
        bits = int(mode, 8) if mode else USUAL_FILE.mode
    except ValueError:
        raise UsageError(f"{flag}: mode {mode!r}, wanted: octal digits such as 0444") from None
    ids = {name: values[name] for name in ("uid", "gid") if values.get(name)}
    return FileRequest(source, replace(USUAL_FILE, name=values.get("target") or root + source, mode=bits, **ids))


def with_references(
    request: ServiceRequest, secrets: Sequence[api.Secret], configs: Sequence[api.Config]
) -> api.ServiceSpec:
    """Return the spec of a request with references to its secrets and configs. Raises NotFound."""
    container = request.spec.task.container or api.ContainerSpec()
    container = replace(
        container,
        secrets=_references("secret", container.secrets, request.secrets, secrets),
        configs=_references("config", container.configs, request.configs, configs),
    )
    return replace(request.spec, task=replace(request.spec.task, container=container))


def _references(
    kind: str, present: Sequence[Any], wanted: Sequence[FileRequest], objects: Sequence[api.Secret | api.Config]
) -> tuple[Any, ...]:
    """Return the references `present`, and the wanted ones, which replace those with the same name."""
    known = {api.name_of(one): one.id for one in objects}
    make: Any = api.SecretReference if kind == "secret" else api.ConfigReference
    names = {one.source for one in wanted}
    found = [one for one in present if getattr(one, f"{kind}_name") not in names]
    for source, file in wanted:
        if source not in known:
            raise api.NotFound(f"{kind} not found: {quote(source)}{suggest_names(source, sorted(known))}")
        found.append(make(**{f"{kind}_id": known[source], f"{kind}_name": source, "file": file}))
    return tuple(found)
