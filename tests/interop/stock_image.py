"""Builds the image of `examples/Dockerfile` without registries: on this machine's Python, with downloaded wheels."""

import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from interop.hosts import Host, tool

REPOSITORY = Path(__file__).parents[2]
#: Programs of `python:slim` that the Dockerfile uses.
PROGRAMS = ("sh", "install", "stat", "setpriv")
#: Libraries of `python:slim` that wheels expect.
LIBRARIES = (
    *("libstdc++.so.6", "libgcc_s.so.1", "libz.so.1"),
    *("libdl.so.2", "libpthread.so.0", "librt.so.1", "libutil.so.1"),
)
BASE = "python-of-this-machine"
USERS = "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n"
#: Timeout of the download and of the build. pip computes for minutes, which a busy machine multiplies.
BUILD_SECONDS = 1200.0


def build_image(host: Host, name: str = "swarmlab", *build_arguments: str) -> None:
    """Build the image of the present sources in the Engine of the host."""
    with tempfile.TemporaryDirectory(prefix="swarmlab-image-") as folder:
        archive, context = Path(folder, "base.tar"), Path(folder, "context")
        _write_base(archive)
        host.docker("import", "--change", "ENV PATH=/usr/bin", str(archive), BASE, seconds=BUILD_SECONDS)
        listed = subprocess.run(
            [tool("git"), "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
            cwd=REPOSITORY,
            capture_output=True,
            text=True,
            check=True,
        )
        for file in filter(None, listed.stdout.split("\0")):
            if (REPOSITORY / file).is_file():
                (context / file).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(REPOSITORY / file, context / file)
        download = (sys.executable, "-m", "pip", "download", "-qq", "--dest", str(context / "wheels"))
        subprocess.run([*download, str(REPOSITORY), "setuptools>=77"], check=True, timeout=BUILD_SECONDS)
        arguments = (f"BASE={BASE}", "PIP_NO_INDEX=1", "PIP_FIND_LINKS=/source/wheels", *build_arguments)
        flags = (word for argument in arguments for word in ("--build-arg", argument))
        dockerfile = str(context / "examples" / "Dockerfile")
        host.docker(
            "build", "--network", "none", "--tag", name, "--file", dockerfile, *flags, str(context),
            seconds=BUILD_SECONDS,
        )  # fmt: skip


def _write_base(archive: Path) -> None:
    """Write the root file system: Python without packages, a few programs, and their libraries."""
    python = Path(sys.executable).resolve()
    standard = Path(sysconfig.get_path("stdlib")).resolve()
    programs = [Path(tool(name)) for name in PROGRAMS]
    with tarfile.open(archive, "w", dereference=True) as tar:
        for path in programs:
            tar.add(path, f"/usr/bin/{path.name}")
        tar.add(python)
        tar.add(standard, filter=_without_packages)
        for library in _libraries([*programs, python, *standard.glob("lib-dynload/*.so")]):
            tar.add(library)
        with tempfile.TemporaryDirectory() as folder:
            users = Path(folder, "passwd")
            users.write_text(USERS)
            tar.add(users, "/etc/passwd")
        for name, target in (("/bin", "usr/bin"), ("/usr/bin/python3", str(python))):
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, target
            tar.addfile(link)
        for name, mode in (("/tmp", 0o1777), *((str(folder), 0o755) for folder in python.parents)):
            directory = tarfile.TarInfo(name)
            directory.type, directory.mode = tarfile.DIRTYPE, mode
            tar.addfile(directory)


def _without_packages(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    left_out = {"site-packages", "dist-packages", "__pycache__", "test", "idlelib", "tkinter"}
    return None if left_out & set(Path(entry.name).parts) else entry


def _libraries(files: Iterable[Path]) -> Iterator[str]:
    """Yield the paths of the shared libraries that these files and wheels need."""
    listed = subprocess.run(["ldd", *files], capture_output=True, text=True, check=True).stdout
    words = {word for line in listed.splitlines() if line.startswith("\t") for word in line.split()}
    # A Python from conda-forge reaches one library by several paths with "..".
    found = {os.path.normpath(word) for word in words if word.startswith("/")}
    folders = sorted({Path(path).parent for path in found})
    for name in LIBRARIES:
        found |= {str(folder / name) for folder in folders if (folder / name).exists()}
    yield from sorted(found)
