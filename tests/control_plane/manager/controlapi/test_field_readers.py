"""Every field of every spec has code that acts on it, or the control API refuses it. `field_readers.txt` lists them."""

import ast
import functools
import typing
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest
from api_harness import ApiHarness, cluster, node, spec
from msgspec.structs import replace

import swarmlab
from swarmlab import api
from swarmlab.api.nodes import PROCESS_ENGINE
from swarmlab.control_plane.manager import controlapi
from swarmlab.settings import SERVICE_SETTINGS, ServiceSetting

ROOT = Path(swarmlab.__file__).parent
#: A stock engine gets the object with its tasks and acts on the field. The code is in another project.
ENGINE = "engine"
#: Orchestrators compare whole task specs. Any difference replaces the tasks.
COMPARED = "compared"
#: The control API accepts only the default.
REFUSED = "refused"

SPECS: Mapping[str, type[api.Value]] = {
    "service": api.ServiceSpec,
    "network": api.NetworkSpec,
    "secret": api.SecretSpec,
    "config": api.ConfigSpec,
    "volume": api.VolumeSpec,
    "node": api.NodeSpec,
    "cluster": api.ClusterSpec,
}
#: Fields that the table of settings gives to the Docker Engine.
IN_CONTAINER = {f"service.{setting.field}" for setting in SERVICE_SETTINGS if setting.engine}
#: Objects that the Docker executor sends to the Engine as a whole, with all of their fields.
SENT_WHOLE = tuple(f"service.task.container.{name}." for name in ("healthcheck", "mounts", "ulimits"))
LISTED = dict(line.split() for line in Path(__file__).with_name("field_readers.txt").read_text().splitlines())


def _structs(hint: Any) -> Iterator[type[msgspec.Struct]]:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        yield hint
    for part in typing.get_args(hint):
        yield from _structs(part)


def _paths(cls: type[msgspec.Struct], path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield the path of each field that has no fields itself."""
    hints = typing.get_type_hints(cls)
    for name in cls.__struct_fields__:
        inner = next(_structs(hints[name]), None)
        if inner is not None and inner.__struct_fields__:
            yield from _paths(inner, (*path, name))
        else:
            yield (*path, name)


PATHS = {".".join(path): path for kind, cls in SPECS.items() for path in _paths(cls, (kind,))}


def _other_value(hint: Any, default: Any) -> Any:
    """Return a value of this type that is not the default."""
    kinds = [kind for kind in (hint, *typing.get_args(hint)) if isinstance(kind, type)]
    if typing.get_origin(hint) is tuple:
        return (_other_value(typing.get_args(hint)[0], None),)
    if typing.get_origin(hint) is not None and issubclass(typing.get_origin(hint), Mapping):
        return {"key": "value"}
    kind = next(kind for kind in kinds if kind is not type(None))
    if issubclass(kind, api.OpenEnum):
        return next((member for member in kind if member != default), default)
    samples = {bool: True, int: 7, float: 0.5, str: "other", bytes: b"other"}
    return samples[kind] if kind in samples else kind()


def _with_other(value: Any, path: tuple[str, ...]) -> Any:
    """Return the struct with another value in the field at `path`. Missing parts on the way are created."""
    name, *rest = path
    hint, present = typing.get_type_hints(type(value))[name], getattr(value, name)
    if not rest:
        return msgspec.structs.replace(value, **{name: _other_value(hint, present)})
    several = typing.get_origin(hint) is tuple
    part = (present[0] if present else None) if several else present
    changed = _with_other(next(_structs(hint))() if part is None else part, tuple(rest))
    return msgspec.structs.replace(value, **{name: (changed,) if several else changed})


@functools.cache
def _attributes(module: str) -> frozenset[str]:
    """Return the names of all attributes that the module reads, also by `getattr` with a text."""
    nodes = list(ast.walk(ast.parse((ROOT / module).read_text())))
    texts = {one.value for one in nodes if isinstance(one, ast.Constant) and isinstance(one.value, str)}
    read = {one.attr for one in nodes if isinstance(one, ast.Attribute) and isinstance(one.ctx, ast.Load)}
    return frozenset(read | texts)


def test_the_list_has_every_field() -> None:
    """If this fails: add the field with the module that acts on it, or let the control API refuse it."""
    assert list(LISTED) == list(PATHS)
    assert {reader for reader in LISTED.values() if "/" not in reader} == {ENGINE, COMPARED, REFUSED}


@pytest.mark.parametrize("field", [field for field, reader in LISTED.items() if "/" in reader])
def test_the_module_that_acts_on_a_field_reads_it(field: str) -> None:
    if field in IN_CONTAINER:
        assert LISTED[field] == "own_cluster/executors/docker/container.py"
        return
    module = LISTED[field]
    if field.startswith(SENT_WHOLE):
        assert module == "own_cluster/executors/docker/container.py"
        field = ".".join(field.split(".")[:4])
    assert field.rpartition(".")[2] in _attributes(module), f"{module} does not read {field}"


def _request(harness: ApiHarness, kind: str) -> tuple[api.Value, Callable[[Any], object]]:
    """Return a valid spec, and a function that sends it to the control API."""
    named = api.Annotations("thing")
    view, ids, now = harness.view, harness.ids, harness.now
    match kind:
        case "service":
            return spec(), lambda wanted: controlapi.create_service(view, wanted, ids, now)
        case "network":
            return api.NetworkSpec(annotations=named), lambda wanted: controlapi.create_network(view, wanted, ids)
        case "secret":
            wanted = api.SecretSpec(annotations=named, data=b"1")
            return wanted, lambda wanted: controlapi.create_secret(view, wanted, ids)
        case "config":
            return api.ConfigSpec(named, b"1"), lambda wanted: controlapi.create_config(view, wanted, ids)
        case "volume":
            return api.VolumeSpec(annotations=named), lambda wanted: controlapi.create_volume(view, wanted, ids)
        case "node":
            return view.nodes()[0].spec, lambda wanted: controlapi.update_node(view, api.NodeId("n1"), 1, wanted)
    rotation = api.KeyRotation()
    stored = view.cluster()
    assert stored is not None
    return stored.spec, lambda wanted: controlapi.update_cluster(view, stored.id, 1, wanted, rotation, ids, now)


@pytest.mark.parametrize("field", [field for field, reader in LISTED.items() if reader == REFUSED])
def test_a_field_that_nothing_acts_on_is_refused(harness: ApiHarness, field: str) -> None:
    harness.put(cluster(), node("n1"))
    kind, *path = PATHS[field]
    valid, send = _request(harness, kind)
    if kind != "volume":
        send(valid)
    with pytest.raises((api.Unsupported, api.InvalidSpec), match=r"supported|wanted|cannot be changed"):
        send(_with_other(valid, tuple(path)))


@pytest.mark.parametrize("setting", [one for one in SERVICE_SETTINGS if one.container_only], ids=lambda one: one.field)
def test_a_setting_that_processes_do_not_have_is_warned_of(harness: ApiHarness, setting: ServiceSetting) -> None:
    engine = api.EngineDescription(engine_version=f"{PROCESS_ENGINE} 1")
    harness.put(replace(node("n1"), description=api.NodeDescription(engine=engine)))
    task = api.TaskSpec(container=api.ContainerSpec(image="any", args=("true",)))
    plain = spec(task=task)
    assert controlapi.service_warnings(harness.view, plain) == ()
    _, *path = next(path for name, path in PATHS.items() if name.startswith(f"service.{setting.field}"))
    (warning,) = controlapi.service_warnings(harness.view, _with_other(plain, tuple(path)))
    assert warning == f"{setting.container_only}: no effect, since no node has Docker and tasks are processes"
