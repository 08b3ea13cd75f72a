"""The stage of the chapters in kubernetes_*.py: one real control plane for each file, emptied for each chapter."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from support.kubernetes.plane import KubernetesPlane


@contextlib.contextmanager
def control_plane() -> Iterator[KubernetesPlane]:
    """Run a control plane, with KUBECONFIG set to its administrator."""
    with (
        tempfile.TemporaryDirectory(prefix="swarmlab-kubernetes-") as folder,
        KubernetesPlane(Path(folder)) as plane,
        mock.patch.dict(os.environ, KUBECONFIG=str(plane.kubeconfig)),
    ):
        yield plane
