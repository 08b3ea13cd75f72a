"""References of images, such as `registry:5000/app:1@sha256:...`, and the names of their pull policy."""

import re
from typing import NamedTuple

#: Label of a service or container with its pull policy. SWARMLAB_PULL sets the policy of the node.
PULL_LABEL = "swarmlab.pull"
PULL_VARIABLE = "SWARMLAB_PULL"
DOCKER_HUB = "docker.io"
_ID = re.compile(r"(sha256:)?[0-9a-f]{64}")
#: An Engine also accepts the start of an id. Shorter ones than docker shows are taken for names, such as `cafe`.
_SHORT_ID = re.compile(r"[0-9a-f]{12,}")
_HUB_PREFIX = re.compile(r"(?:(?:index\.)?docker\.io/)?(?:library/(?=[^/]+$))?")

#: Image of a simulated task whose workload names none.
NO_IMAGE = "workload"


class DigestRequest(NamedTuple):
    """An image with a tag, and the credentials for its registry."""

    image: str
    credentials: str


def is_image_id(image: str) -> bool:
    """Return whether the reference is the id of an image, which no registry has."""
    return _ID.fullmatch(image) is not None


def is_pinned(image: str) -> bool:
    """Return whether the reference names one unchangeable image: an id or a digest."""
    return "@" in image or is_image_id(image)


def has_tag(image: str) -> bool:
    """Return whether the reference has a tag or a digest."""
    return "@" in image or ":" in image.rpartition("/")[2]


def registry_of(image: str) -> str:
    """Return the host of the reference's registry."""
    return image.partition("/")[0] if _starts_with_host(image) else DOCKER_HUB


def _starts_with_host(image: str) -> bool:
    first, slash, _ = image.partition("/")
    return bool(slash) and ("." in first or ":" in first or first == "localhost")


def without_digest(image: str) -> str:
    """Return the name and the tag of the reference."""
    return image.partition("@")[0]


def familiar_image(name: str) -> str:
    """Return an image name as docker shows it: `nginx:latest` for `docker.io/library/nginx`."""
    short = _HUB_PREFIX.sub("", name, count=1)
    if short != name and _starts_with_host(short):
        # Without the prefix, `docker.io/localhost/app` would name another registry.
        short = f"{DOCKER_HUB}/{short}"
    return short if not short or has_tag(short) or is_image_id(short) else f"{short}:latest"


def normalize_image(image: str) -> str:
    """Return one form for all spellings of a reference, for comparisons."""
    name, at, digest = image.partition("@")
    if not at and _SHORT_ID.fullmatch(name):
        return image
    return f"{familiar_image(name)}{at}{digest}"
