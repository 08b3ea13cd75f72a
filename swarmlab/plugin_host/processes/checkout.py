"""Lets a plugin process see the checkout of another commit in place of the working copy."""

import os
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType

from swarmlab import api

#: Packages that the process has already partly imported, so it cannot switch to another version of them.
_OWN_PACKAGES = ("swarmlab", "swarmlab_strategies", "swarmlab_plugins")


class Checkout(api.Value, frozen=True, kw_only=True):
    """A checkout, in the directory `tree`, of one commit of the repository whose working copy is `root`.

    It is also an import finder for `sys.meta_path`.
    """

    root: str
    tree: str
    #: Directory into which the commit's package is installed; empty if it is not.
    packages: str = ""

    def to_tree(self, path: str | Path) -> Path:
        """Map a path in the working copy to the same path in the checkout. Other paths and libraries are not mapped."""
        real = Path(path).resolve()
        if not real.is_relative_to(self.root) or real.is_relative_to(self.tree):
            return real
        relative = real.relative_to(self.root)
        is_library = "site-packages" in relative.parts or real.is_relative_to(Path(os.__file__).resolve().parent)
        return real if is_library else Path(self.tree, relative)

    def enter(self) -> None:
        """Read modules and relative paths from the commit, for the rest of this process."""
        sys.path[:] = [
            *filter(None, [self.packages]),
            *(str(self.to_tree(each)) if Path(each).is_dir() else each for each in sys.path),
        ]
        if self not in sys.meta_path:  # A forked process has inherited the finder.
            sys.meta_path.insert(0, self)
        if (directory := self.to_tree(Path.cwd())).is_dir():
            os.chdir(directory)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Redirect to the checkout an import that would be found in the working copy, as with an editable install."""
        if name.partition(".")[0] in _OWN_PACKAGES:
            return None
        specs = (finder.find_spec(name, path, target) for finder in sys.meta_path if finder is not self)
        spec = next(filter(None, specs), None)
        if spec is None or spec.origin is None or not spec.has_location:
            return spec
        folder = Path(spec.origin).parents[spec.submodule_search_locations is not None]
        if folder.is_relative_to(self.tree) or (moved := self.to_tree(folder)) == folder.resolve():
            return spec
        if (found := PathFinder.find_spec(name, [str(moved)])) is None:
            raise ModuleNotFoundError(f"No module named {name!r} in that commit", name=name)
        return found
