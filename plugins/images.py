"""Plugin `images`: a simulated task starts when its node has pulled the layers of its image that it lacks."""

import csv
import io
import math
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from swarmlab.plugin import Option, TaskStart, decode_text, hookimpl

#: The image names of a task whose workload specifies no image: "" in `TaskStart`, "workload" in other hooks.
NO_IMAGES = ("", "workload")
#: The registry prefix of Docker Hub, which Docker omits from image names.
_DOCKER_HUB = re.compile(r"^((index\.)?docker\.io/)?(library/(?=[^/]+$))?")


class CachedLayer(NamedTuple):
    """An image layer that a node has cached, or is pulling."""

    megabytes: float
    #: When the pull of the layer ends, in seconds since the start of the run.
    ready_at: float


class ImageCaches:
    """The image layers cached on each node. A node pulls one layer at a time, and evicts the least recently used.

    Args:
        options: The options of the plugin `images`, as hooks receive them.
    """

    def __init__(self, options: Mapping[str, Any]) -> None:
        self._usual_size, self._bandwidth, self._cache_size = (
            _check_amount(options[f"images.{name}"], f"images.{name}")
            for name in ("megabytes", "megabytes_per_second", "cache_megabytes")
        )
        if not self._bandwidth:
            raise ValueError("images.megabytes_per_second is 0, wanted: more")
        self._path = options["images.table"]
        self._table = _read_table(self._path) if self._path else None
        #: {node: {layer name: the cached layer}}, least recently used first.
        self._cached: dict[str, dict[str, CachedLayer]] = {}
        #: {node: when its last pull ends, in seconds since the start of the run}
        self._busy_until: dict[str, float] = {}

    def count_missing(self, node: str, image: str) -> float:
        """Return the megabytes that the node would have to pull for the image."""
        cached = self._cached.get(node, {})
        return sum(megabytes for layer, megabytes in self._find_layers(image).items() if layer not in cached)

    def pull(self, node: str, image: str, seconds: float = 0.0) -> float:
        """Start pulling the image on the node at the time `seconds`. Return the seconds until all layers are there."""
        cached, layers = self._cached.setdefault(node, {}), self._find_layers(image)
        if not layers:
            return 0.0
        for layer, megabytes in layers.items():
            known = cached.pop(layer, None)
            if known is None:
                begin = max(seconds, self._busy_until.get(node, 0.0))
                known = CachedLayer(megabytes, begin + megabytes / self._bandwidth)
                self._busy_until[node] = known.ready_at
            cached[layer] = known

        excess = sum(each.megabytes for each in cached.values()) - self._cache_size
        while excess > 0 and len(cached) > len(layers):  # This image's layers are last, and are never evicted.
            excess -= cached.pop(next(iter(cached))).megabytes
        return max(seconds, *(cached[layer].ready_at for layer in layers)) - seconds

    def _find_layers(self, image: str) -> Mapping[str, float]:
        if image in NO_IMAGES:
            return {}
        image = _to_short_name(image)
        if self._table is None:
            return {image: self._usual_size}
        if image not in self._table:
            raise ValueError(f"{self._path} has no image {image!r}, wanted: a row for each image of the workload")
        return self._table[image]


def _read_table(path: str) -> dict[str, dict[str, float]]:
    """Read the CSV file as {image: {layer: megabytes}}. Without a column `layer`, each image is a single layer."""
    try:
        data = Path(path).expanduser().read_bytes()
    except OSError as error:
        raise ValueError(f"images.table is {path!r} ({error.strerror}), wanted: a file that can be read") from None
    images: dict[str, dict[str, float]] = {}
    sizes: dict[str, float] = {}
    digests: dict[str, str] = {}
    with io.StringIO(decode_text(data, path), newline="") as file:
        rows = csv.DictReader(file, restval="", skipinitialspace=True)
        columns = rows.fieldnames = [name.strip().lower() for name in rows.fieldnames or ()]
        if not {"image", "megabytes"} <= set(columns):
            seen = ", ".join(columns) or "none"
            raise ValueError(f"{path} has the columns {seen}, wanted: image, megabytes, and maybe layer")
        for row in rows:
            where, image = f"{path}, line {rows.line_num}", _to_short_name(row["image"].strip())
            digest = row["image"].strip().partition("@")[2]
            if digests.setdefault(image, digest) != digest:
                raise ValueError(f"{where}: {image} has a second digest, wanted: a tag of its own for each version")
            layer = row.get("layer", "").strip() or image
            megabytes = _check_amount(row["megabytes"], f"{where}: megabytes")
            if sizes.setdefault(layer, megabytes) != megabytes:
                raise ValueError(f"{where}: {layer} has {megabytes:g} megabytes, wanted: {sizes[layer]:g} as before")
            images.setdefault(image, {})[layer] = megabytes
    return images


def _to_short_name(image: str) -> str:
    """Normalize an image name: drop the Docker Hub prefix and the digest, and add `:latest` if there is no tag."""
    name = _DOCKER_HUB.sub("", image.partition("@")[0])
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def _check_amount(given: str | float, name: str) -> float:
    try:
        amount = float(given)
    except ValueError:
        amount = math.nan
    if not 0 <= amount < math.inf:
        raise ValueError(f"{name} is {given!r}, wanted: a number of 0 or more")
    return amount


class Images:
    """Delays the start of a simulated task until its node has pulled the image."""

    def __init__(self) -> None:
        self._caches: ImageCaches | None = None

    @hookimpl
    def swarmlab_add_options(self) -> Sequence[Option]:
        """Return the options: the image sizes, and the bandwidth and cache size of each node."""
        return (
            Option("table", "", "CSV file with the columns image and megabytes, and layer if images share layers"),
            Option("megabytes", 500.0, "size of each image if there is no table"),
            Option("megabytes_per_second", 50.0, "bandwidth of each node"),
            Option("cache_megabytes", 20_000.0, "room for layers on each node"),
        )

    @hookimpl
    def swarmlab_start_delay(self, start: TaskStart, options: Mapping[str, Any]) -> float:
        """Return the seconds until the node has pulled the task's image; 0 for a task without an image."""
        self._caches = self._caches or ImageCaches(options)
        return self._caches.pull(start.node.name, start.image, start.seconds)
