"""Secrets and configs of tasks as files in a private directory, in memory if the machine has `/dev/shm`."""

import contextlib
import fcntl
import os
import shutil
import stat
import tempfile
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path, PurePosixPath

from swarmlab import api
from swarmlab.api.go_template import TemplateError
from swarmlab.control_plane.agent.exec import Dependencies
from swarmlab.edges.directories import PASSABLE, create_directory
from swarmlab.own_cluster.executors.template import Tree, expand

#: A file system in memory that every Linux has.
MEMORY = Path("/dev/shm")  # noqa: S108 - a private directory is made in it
#: Environment variable with a folder to use instead, for an Engine that sees only a part of the worker's files.
FILES_VARIABLE = "SWARMLAB_TASK_FILES"
SECRETS = PurePosixPath("/run/secrets")
#: Mode of a file whose reference has none; Docker's default.
DEFAULT_MODE = 0o444
#: Number of names to try for the directory above those of the nodes.
_NAMES = 100
#: {bit of Go's os.FileMode: bit of a Unix mode}
_HIGH_BITS = {1 << 23: 0o4000, 1 << 22: 0o2000, 1 << 20: 0o1000}


class TaskFile(api.Value, frozen=True, kw_only=True):
    """One secret or config with the owner and mode of its file."""

    #: `secret db_password`, for error messages.
    title: str
    secret: bool
    #: Absolute path in the task's file system.
    target: PurePosixPath
    data: bytes
    uid: int = 0
    gid: int = 0
    mode: int = DEFAULT_MODE


def unix_mode(go_mode: int) -> int:
    """Return the Unix mode of Go's os.FileMode."""
    return (go_mode & 0o777) | sum(unix for go, unix in _HIGH_BITS.items() if go_mode & go)


def private_directory(kind: str, cluster: str, node: str) -> Path:
    """Return the directory for the files of a node's tasks: by default in memory, else in the temporary directory.

    Another user may have taken the usual name of the directory above it: then the name gets a number.
    """
    root = MEMORY if os.access(MEMORY, os.W_OK | os.X_OK) else Path(tempfile.gettempdir())
    if chosen := os.environ.get(FILES_VARIABLE):
        root = Path(chosen).expanduser().absolute()
    usual = root / f"swarmlab-{os.getuid()}"
    names = [usual, *(usual.with_name(f"{usual.name}-{number}") for number in range(2, _NAMES + 1))]
    present = next(filter(_is_own, names), None)
    above = present or next((path for path in names if not os.path.lexists(path)), usual)
    return above / f"{kind}-{cluster}-{node}"


def _is_own(path: Path) -> bool:
    """Return whether it is a directory of this user that nobody else can write to."""
    try:
        found = path.lstat()
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o022


def task_files(task: api.Task, dependencies: Dependencies, data: Tree) -> tuple[TaskFile, ...]:
    """Return the files that `task` refers to.

    Raises:
        ExecutorError: Final: a secret or config is not on this node, or its file name is not valid.
    """
    container = task.spec.container
    if container is None:
        return ()
    secrets = {secret.id: secret for secret in dependencies.secrets}
    configs = {config.id: config for config in dependencies.configs}
    payloads = _TemplatePayloads(task, data)
    for secret_reference in container.secrets:
        payloads.add(
            f"secret {secret_reference.secret_name}",
            secret_reference.file or api.FileTarget(name=secret_reference.secret_name),
            secrets.get(secret_reference.secret_id),
        )
    for config_reference in container.configs:
        if config_reference.runtime is None:
            payloads.add(
                f"config {config_reference.config_name}",
                config_reference.file or api.FileTarget(name=config_reference.config_name),
                configs.get(config_reference.config_id),
            )
    return payloads.files()


class _TemplatePayloads:
    """Secrets and configs of one task by file name, as templates in payloads refer to them."""

    def __init__(self, task: api.Task, data: Tree) -> None:
        self._data = data
        self._found: list[tuple[str, api.FileTarget, api.Secret | api.Config]] = []
        container = task.spec.container
        self._env = dict(entry.partition("=")[::2] for entry in (container.env if container else ()))

    def add(self, title: str, target: api.FileTarget, found: api.Secret | api.Config | None) -> None:
        if found is None:
            raise api.ExecutorError(f"{title}: not on this node; it was removed or is not sent with this task")
        if not target.name or ".." in PurePosixPath(target.name).parts:
            raise api.ExecutorError(f"{title}: file name {target.name!r}, wanted: a name or a path without '..'")
        self._found.append((title, target, found))

    def files(self) -> tuple[TaskFile, ...]:
        return tuple(
            TaskFile(
                title=title,
                secret=isinstance(found, api.Secret),
                target=(SECRETS if isinstance(found, api.Secret) else PurePosixPath("/")) / target.name,
                data=self._payload(title, found),
                uid=_parse_number(title, "uid", target.uid),
                gid=_parse_number(title, "gid", target.gid),
                mode=unix_mode(target.mode) or DEFAULT_MODE,
            )
            for title, target, found in self._found
        )

    def _payload(self, title: str, found: api.Secret | api.Config) -> bytes:
        templating = found.spec.templating
        if templating is None or not templating.name:
            return found.spec.data
        if templating.name != "golang":
            raise api.ExecutorError(f"{title}: templating {templating.name!r}, wanted: golang")
        functions = {
            "env": lambda name: self._env.get(name, ""),
            "secret": lambda name: self._raw(title, name, api.Secret),
            "config": lambda name: self._raw(title, name, api.Config),
        }
        try:
            return expand(found.spec.data.decode(), self._data, title, functions).encode()
        except UnicodeDecodeError:
            raise api.ExecutorError(f"{title}: a template that is not UTF-8") from None
        except api.ExecutorError as error:
            if isinstance(found, api.Config):
                raise
            # The message quotes the template. It would be in the log and in the task's status.
            raise api.ExecutorError(
                f"{title}: its template cannot be expanded{_place(found.spec.data, error)}"
            ) from None

    def _raw(self, title: str, name: str, kind: type[api.Secret] | type[api.Config]) -> str:
        """Return the stored payload of the file `name`. Templates in it are not expanded."""
        for _, target, found in self._found:
            if target.name == name and isinstance(found, kind):
                return found.spec.data.decode(errors="replace")
        raise api.ExecutorError(
            f"{title}: its template uses the {kind.__name__.lower()} {name!r}, which this task does not have"
        )


class TaskFiles:
    """Private directories of one node's tasks, below `root`.

    Only its owner can enter a task's directory. Contents are never logged.
    """

    def __init__(self, root: Path) -> None:
        self.root = root
        #: File descriptor while `root` is locked, else -1. The kernel releases the lock with the process.
        self._lock = -1

    def directory(self, task_id: api.TaskId) -> Path:
        """Return the directory of the task's files. It exists only if the task has files."""
        return self.root / task_id

    def write(self, task_id: api.TaskId, files: Sequence[TaskFile], owner: tuple[int, int] | None = None) -> list[Path]:
        """Replace the task's files. Return their paths in the order of `files`.

        With `owner`, the files lie below `secrets` and `configs` under their target names, readable for that user
        alone. Without, each has the owner and mode of its reference, for a mount of its own.
        """
        self.remove(task_id)
        if not files:
            return []
        directory = self.directory(task_id)
        paths = []
        try:
            self._make_root()
            create_directory(directory)
            for number, file in enumerate(files):
                path = directory / str(number) if owner is None else directory / _relative_path(file)
                for folder in reversed(path.relative_to(directory).parents[:-1]):
                    create_directory(directory / folder)
                if owner is None:
                    self._write(path, file, file.uid, file.gid, file.mode)
                else:
                    self._write(path, file, *owner, 0o400)
                paths.append(path)
            if owner is not None and owner != (os.getuid(), os.getgid()):
                for folder in [directory, *(path for path in directory.rglob("*") if path.is_dir())]:
                    os.chown(folder, *owner)
        except OSError as error:
            self.remove(task_id)
            raise api.ExecutorError(f"cannot write the secrets and configs of the task: {error}") from error
        except api.ExecutorError:
            self.remove(task_id)
            raise
        return paths

    def _make_root(self) -> None:
        """Create the directories above the tasks' ones, and check that no other user created or can write them."""
        for path in (self.root.parent, self.root):
            create_directory(path, PASSABLE, widen=True)
            if not _is_own(path):
                raise api.ExecutorError(
                    f"{path}: wanted: a directory of user {os.getuid()} that nobody else can write to"
                )

    def _write(self, path: Path, file: TaskFile, uid: int, gid: int, mode: int) -> None:
        try:
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW, 0o600)
        except FileExistsError:
            raise api.ExecutorError(f"{file.title}: another file of this task is {file.target} too") from None
        with os.fdopen(descriptor, "wb") as out:
            out.write(file.data)
            if (uid, gid) != (os.getuid(), os.getgid()):
                if os.getuid() == 0:
                    os.fchown(descriptor, uid, gid)
                elif not mode & 0o004:
                    raise api.ExecutorError(
                        f"{file.title}: owner {uid}:{gid} with mode {mode:04o} wanted, and this worker is not root"
                    )
            os.fchmod(descriptor, mode)

    def remove(self, task_id: api.TaskId) -> None:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            shutil.rmtree(self.directory(task_id))

    def lock(self) -> None:
        """Lock `root` until `unlock`, and delete the unlocked directories of the same kind beside it.

        For executors whose tasks end with the worker: a killed worker leaves files that nobody needs.
        """
        try:
            with self._parent_locked():
                self._make_root()
                if self._lock < 0:
                    self._lock = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY)
                    fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                for path in sorted(self.root.parent.glob(self.root.name.partition("-")[0] + "-*")):
                    with contextlib.suppress(BlockingIOError, FileNotFoundError), _locked(path, fcntl.LOCK_NB):
                        shutil.rmtree(path)
        except BlockingIOError as error:
            self.unlock()
            raise api.ExecutorError(f"{self.root} is held by another worker: this node runs already") from error
        except OSError as error:
            raise api.ExecutorError(f"cannot use {self.root}: {error}") from error

    @contextlib.contextmanager
    def _parent_locked(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            while True:
                self._make_root()
                with contextlib.suppress(FileNotFoundError):  # another node has just removed it
                    stack.enter_context(_locked(self.root.parent))
                    break
            yield

    def unlock(self) -> None:
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def remove_others(self, tasks: Collection[api.TaskId]) -> None:
        """Delete the files of all other tasks, and `root` itself if it is empty and not locked."""
        if not self.root.is_dir():
            return
        for path in sorted(self.root.iterdir()):
            if path.name not in tasks:
                self.remove(api.TaskId(path.name))
        for path in () if self._lock >= 0 else (self.root, self.root.parent):
            with contextlib.suppress(OSError):  # another task or node has files there
                path.rmdir()


def _place(template: bytes, error: api.ExecutorError) -> str:
    """Return the line of the error: `; see line 3`. Empty if it is unknown."""
    action = error.__cause__.action.encode() if isinstance(error.__cause__, TemplateError) else b""
    start = template.find(action) if action else -1
    line = template[: max(start, 0)].count(b"\n") + 1
    return f"; see line {line}" if start >= 0 else ""


@contextlib.contextmanager
def _locked(directory: Path, flags: int = 0) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | flags)
        yield
    finally:
        os.close(descriptor)


def _relative_path(file: TaskFile) -> PurePosixPath:
    """Return the path below the task's directory, for a task without a file system of its own."""
    if file.secret:
        inner = file.target.relative_to(SECRETS) if file.target.is_relative_to(SECRETS) else file.target
        return PurePosixPath("secrets") / str(inner).lstrip("/")
    return PurePosixPath("configs") / str(file.target).lstrip("/")


def _parse_number(title: str, what: str, text: str) -> int:
    if text and not text.isdecimal():
        raise api.ExecutorError(f"{title}: {what} {text!r}, wanted: a number")
    return int(text or 0)
