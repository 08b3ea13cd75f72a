"""Idle tasks for demonstrations and benchmarks: they need no registry.

The Docker image contains one program of a few instructions that waits forever. swarmlab creates it in the Engine, so
that no download distorts a measurement.
"""

import io
import struct
import tarfile
from typing import TYPE_CHECKING

from swarmlab import api

if TYPE_CHECKING:
    from swarmlab.edges.docker import Engine

IMAGE = "swarmlab/idle:latest"
_REPOSITORY, _, _TAG = IMAGE.partition(":")
_PROGRAM = "/idle"
_LOAD_ADDRESS = 0x400000

#: {architecture in the Engine's wording: (machine number of ELF, code that waits forever)}
_CODE = {
    # mov eax, 34 (pause); syscall; jmp to the start
    "x86_64": (62, bytes.fromhex("b822000000 0f05 ebf7")),
    # x0..x3 = 0; x8 = 73 (ppoll); svc 0; b to the start
    "aarch64": (183, struct.pack("<7I", *(0xD2800000 + n for n in range(4)), 0xD2800928, 0xD4000001, 0x17FFFFFA)),
}


def idle_container(executor: str, image: str = "") -> api.ContainerSpec:
    """Return a container that runs until it is stopped. `image`: an image with `sleep` instead of the idle image."""
    command = (_PROGRAM,) if executor == "docker" and not image else ("sleep", "86400")
    return api.ContainerSpec(
        image=image or IMAGE, command=command, stop_signal="SIGKILL", stop_grace_period=api.Duration(1_000_000_000)
    )


def program(architecture: str) -> bytes:
    """Return the idle program: a static ELF file for Linux.

    Raises:
        ExecutorError: The architecture is not supported.
    """
    if architecture not in _CODE:
        known = ", ".join(sorted(_CODE))
        raise api.ExecutorError(f"no idle program for {architecture}, only for {known}; name an image with --image")
    machine, code = _CODE[architecture]
    header, segment = 64, 56
    start = header + segment
    size = start + len(code)
    elf = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)  # 64 bits, little endian, version 1
    elf += struct.pack(
        "<HHIQQQIHHHHHH", 2, machine, 1, _LOAD_ADDRESS + start, header, 0, 0, header, segment, 1, 0, 0, 0
    )
    elf += struct.pack("<IIQQQQQQ", 1, 5, 0, _LOAD_ADDRESS, _LOAD_ADDRESS, size, size, 0x1000)  # read and execute
    return elf + code


def image_tar(architecture: str) -> bytes:
    """Return a tar archive of a root file system with only the idle program."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        content = program(architecture)
        entry = tarfile.TarInfo(_PROGRAM.removeprefix("/"))
        entry.size, entry.mode = len(content), 0o755
        tar.addfile(entry, io.BytesIO(content))
    return out.getvalue()


async def make_image(engine: Engine) -> None:
    """Create the idle image in the Engine if it is missing."""
    if not await engine.list_json("/images/json", reference=[IMAGE]):
        content = image_tar((await engine.info())["Architecture"])
        query = {"fromSrc": "-", "repo": _REPOSITORY, "tag": _TAG, "changes": f'CMD ["{_PROGRAM}"]'}
        headers = {"Content-Type": "application/tar"}
        async with engine.open("POST", "/images/create", query, body=content, headers=headers) as answer:
            await answer.read()
