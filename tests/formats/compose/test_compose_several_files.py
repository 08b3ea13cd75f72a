"""Stack files laid over each other: what makes two items the same, and what excludes each other."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from swarmlab.api import ServiceSpec
from swarmlab.formats.compose.stack_file import Stack, read_stack


def laid_over(folder: Path, base: str, over: str) -> Stack:
    (folder / "data").write_text("first")
    (folder / "base.yml").write_text(base)
    (folder / "over.yml").write_text(over)
    return read_stack(str(folder / "base.yml"), "s", {}, [str(folder / "over.yml")])


def ports(spec: ServiceSpec) -> Any:
    assert spec.endpoint is not None
    return sorted(
        (port.protocol.name, port.published_port, port.target_port, port.publish_mode.name)
        for port in spec.endpoint.ports
    )


def ulimits(spec: ServiceSpec) -> Any:
    return {limit.name: (limit.soft, limit.hard) for limit in spec.task.container.ulimits}


def health(spec: ServiceSpec) -> Any:
    return spec.task.container.healthcheck.test


def credentials(spec: ServiceSpec) -> Any:
    found = spec.task.container.privileges.credential_spec
    return found.file, found.registry


@pytest.mark.parametrize(
    ("base", "over", "read", "wanted"),
    [
        ("ports: ['53:53/udp', '53:53']", "ports: ['53:5353/udp']", ports, [("TCP", 53, 53), ("UDP", 53, 5353)]),
        ("ports: ['80-82:80-82']", "ports: [{target: 8, published: 81}]", ports, [("TCP", 81, 8)]),
        ("ports: ['80:80']", "ports: [{target: 80, published: 80, mode: host}]", ports, [("TCP", 80, 80, "HOST")]),
        ("ulimits: {core: 1, nproc: 2}", "ulimits: {nproc: {soft: 3, hard: 4}}", ulimits, {"core": (1, 1)}),
        ("ulimits: {nproc: {soft: 3, hard: 4}}", "ulimits: {nproc: 2}", ulimits, {"nproc": (2, 2)}),
        ("healthcheck: {disable: true}", "healthcheck: {test: [CMD, a]}", health, ("CMD", "a")),
        ("healthcheck: {test: [CMD, a]}", "healthcheck: {disable: true}", health, ("NONE",)),
        ("credential_spec: {file: a}", "credential_spec: {registry: b}", credentials, (None, "b")),
    ],
)
def test_the_later_item_counts(
    base: str, over: str, read: Callable[[ServiceSpec], Any], wanted: Any, tmp_path: Path
) -> None:
    """`wanted` has the items that the second file changes or must keep."""
    merged = laid_over(tmp_path, f"services: {{web: {{image: i, {base}}}}}", f"services: {{web: {{{over}}}}}")
    found = read(merged.services[0].spec)
    if read is ports:
        published = [one[:2] for one in found]
        assert len(set(published)) == len(published)
        assert all(any(one[: len(item)] == item for one in found) for item in wanted)
    elif read is ulimits:
        assert found.items() >= wanted.items()
    else:
        assert found == wanted


@pytest.mark.parametrize("kind", ["secrets", "configs"])
@pytest.mark.parametrize(
    ("base", "over", "data"),
    [
        ("{file: ./data}", "{external: true}", None),
        ("{external: true}", "{file: ./data}", b"first"),
        ("{file: ./data}", "{content: second}", b"second"),
        ("{content: second}", "{file: ./data}", b"first"),
        ("{file: ./data}", "{labels: {a: b}}", b"first"),
    ],
)
def test_data_comes_from_the_later_file(kind: str, base: str, over: str, data: bytes | None, tmp_path: Path) -> None:
    """Files for production replace a file with test data by an external secret."""
    merged = laid_over(tmp_path, f"services: {{web: {{image: i}}}}\n{kind}: {{x: {base}}}", f"{kind}: {{x: {over}}}")
    found = merged.secrets if kind == "secrets" else merged.configs
    assert [one.data for one in found] == ([] if data is None else [data])


def test_an_external_network_or_volume_replaces_a_described_one(tmp_path: Path) -> None:
    base = """
services: {web: {image: i, volumes: ["v:/v"], networks: [n]}}
networks: {n: {driver: overlay, ipam: {config: [{subnet: 10.0.0.0/20}]}}}
volumes: {v: {driver: x}}
"""
    merged = laid_over(
        tmp_path, base, "networks: {n: {external: true, name: site}}\nvolumes: {v: {external: {name: data}}}"
    )
    assert (merged.networks, merged.network_specs) == (("site",), ())
    (mount,) = merged.services[0].spec.task.container.mounts
    assert (mount.source, mount.volume_options) == ("data", None)
    named = laid_over(tmp_path, base.replace("{driver: x}", "{external: true}"), "volumes: {v: {name: data}}")
    assert named.services[0].spec.task.container.mounts[0].volume_options is None
