"""Write a root file system with this Python and dockercoins to standard output, as a tar for `docker import`.

Everything comes from this machine: the interpreter, its standard library without tests and graphics, redis-server
if it is installed, the shared libraries that they need, and the files in this directory. So it needs no registry.
The image has 70 to 110 MB.
"""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
PYTHON = f"python{sys.version_info.major}.{sys.version_info.minor}"
#: Parts of the standard library that no service needs.
EXCLUDED = re.compile(
    r"(^|/)(__pycache__|test|tests|idlelib|tkinter|turtledemo|ensurepip|lib2to3|site-packages|dist-packages|pydoc_data"
    r"|config-[^/]*|[^/]*\.a|_tkinter[^/]*\.so)(/|$)"
)
#: Libraries that the C library loads by name: for name resolution, and to end a thread.
BY_NAME = ("libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2", "libgcc_s.so.1")


def libraries(programs: list[Path]) -> list[Path]:
    """Return the shared libraries that `programs` need, and the loader."""
    found: set[Path] = set()
    ldd = shutil.which("ldd")
    if ldd is None:
        sys.exit("image.py: ldd is not on this machine; it comes with the C library")
    for program in programs:
        listed = subprocess.run([ldd, str(program)], capture_output=True, text=True, check=False).stdout  # noqa: S603
        found.update(Path(os.path.normpath(path)) for path in re.findall(r"(/\S+) \(0x", listed))
    for directory in {path.parent for path in found}:
        found.update(directory / name for name in BY_NAME if (directory / name).exists())
    return sorted(found)


def as_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Set the owner to root, independent of the user who builds the image."""
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry


def add_link(tar: tarfile.TarFile, name: str, target: str) -> None:
    """Add a symbolic link."""
    link = tarfile.TarInfo(name)
    link.type, link.linkname = tarfile.SYMTYPE, target
    tar.addfile(link)


def write(tar: tarfile.TarFile) -> None:
    """Write all files of the image."""
    program = Path(os.path.realpath(getattr(sys, "_base_executable", sys.executable)))
    prefix = os.path.realpath(sys.base_prefix)
    standard = Path(sysconfig.get_path("stdlib", vars={"installed_base": prefix, "base": prefix}))
    extensions = sorted((standard / "lib-dynload").glob("*.so"))
    for directory, mode in (("tmp", 0o1777), ("root", 0o700), ("etc", 0o755)):
        entry = tarfile.TarInfo(directory)
        entry.type, entry.mode = tarfile.DIRTYPE, mode
        tar.addfile(entry)
    tar.add(program, f"usr/local/bin/{PYTHON}", filter=as_root)
    add_link(tar, "usr/local/bin/python3", PYTHON)
    tar.add(
        standard,
        f"usr/local/lib/{PYTHON}",
        filter=lambda entry: None if EXCLUDED.search(entry.name.removeprefix("usr/local/lib/")) else as_root(entry),
    )
    programs = [program, *extensions]
    if redis := shutil.which("redis-server"):
        programs.append(Path(redis).resolve())
        tar.add(programs[-1], "usr/local/bin/redis-server", filter=as_root)
    for path in libraries(programs):
        # A Python from conda-forge or uv looks for its own libraries beside itself, and others by their full paths.
        place = Path("/usr/local/lib", path.name) if path.parent == standard.parent else path
        tar.add(os.path.realpath(path), str(place).lstrip("/"), filter=as_root)
        if place != path:
            add_link(tar, str(path).lstrip("/"), str(place))
    for path in sorted(HERE.glob("*.py")):
        tar.add(path, f"examples/dockercoins/{path.name}", filter=as_root)


if __name__ == "__main__":
    with tarfile.open(fileobj=sys.stdout.buffer, mode="w|") as out:
        write(out)
