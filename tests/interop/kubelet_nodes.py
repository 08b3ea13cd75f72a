"""Real kubelets, each with its own containerd. Only for a process in its own network, mount and pid namespaces."""

import contextlib
import hashlib
import io
import json
import platform
import subprocess
import tarfile
from pathlib import Path

from interop.hosts import run, tool
from support.docker_engine import image_tar
from support.kubernetes.plane import KubernetesPlane, is_ready
from support.waiting import wait_until

IMAGE = "swarmlab.test/busybox:1"
#: A kubelet refuses a loopback address as that of its node.
ADDRESS = "192.0.2.1"
#: A kubelet sets these for the whole machine. It gets files with the values that it demands.
_KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
_CONTAINERD = """
version = 2
root = "{home}/root"
state = "{home}/state"
grpc.address = "{home}/containerd.sock"
[plugins."io.containerd.internal.v1.opt"]
path = "{home}/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{image}"
restrict_oom_score_adj = true
disable_apparmor = true
cni.conf_dir = "{home}/cni"
"""
#: Both programs have fixed paths below /run and /var, so each node has its own mounts.
_NODE = """
for folder in /run /var/lib /var/log; do mount -t tmpfs node $folder; done
containerd --config containerd.toml >containerd.log 2>&1 &
until ctr --address containerd.sock version >/dev/null 2>&1; do kill -0 $!; sleep 0.1; done
ctr --address containerd.sock --namespace k8s.io images import ../image.tar
exec "$@"
"""


def prepare_namespaces(folder: Path) -> None:
    """Give this process's network its addresses, protect the machine's settings, and write the image."""
    run(tool("ip"), "link", "set", "lo", "up")
    run(tool("ip"), "address", "add", f"{ADDRESS}/32", "dev", "lo")
    for name, value in _KERNEL_SETTINGS.items():
        file = folder / Path(name).name
        file.write_text(f"{value}\n")
        run(tool("mount"), "--bind", str(file), f"/proc/sys/{name}")
    _write_image(folder / "image.tar")


def _write_image(path: Path) -> None:
    """Write busybox as `docker save` would. Its command waits, so it also serves as the pause image."""
    layer = image_tar(Path(tool("busybox")))
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "1000000"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    files = {
        "layer.tar": layer,
        "config.json": json.dumps(config).encode(),
        "manifest.json": json.dumps(manifest).encode(),
    }
    with tarfile.open(path, "w") as tar:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))


class KubeletNode:
    """Starts a node in `folder`, which `prepare_namespaces` has got. It runs until the pid namespace ends.

    There is no network plugin, so its pods need `hostNetwork`.
    """

    def __init__(self, plane: KubernetesPlane, folder: Path, name: str) -> None:
        self.name = name
        self._plane = plane
        self._home = home = folder / name
        (home / "cni").mkdir(parents=True)
        # A node is only Ready with a network configuration.
        network = {"cniVersion": "0.4.0", "name": "none", "plugins": [{"type": "loopback"}]}
        (home / "cni" / "none.conflist").write_text(json.dumps(network))
        (home / "containerd.toml").write_text(_CONTAINERD.format(home=home, image=IMAGE))
        config = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{home}/containerd.sock",
            "enableServer": False,
            "healthzPort": 0,
            "cgroupsPerQOS": False,
            "enforceNodeAllocatable": [],
            "makeIPTablesUtilChains": False,
            "failSwapOn": False,
            "oomScoreAdj": 0,
            "resolvConf": "",
            "volumePluginDir": f"{home}/plugins",
            # The machine's disk may be nearly full.
            "imageGCHighThresholdPercent": 100,
            "evictionHard": {"memory.available": "0%"},
        }
        (home / "kubelet.json").write_text(json.dumps(config))
        kubelet = [
            plane.programs / "kubelet",
            f"--config={home}/kubelet.json",
            f"--kubeconfig={plane.kubeconfig}",
            f"--root-dir={home}/kubelet",
            f"--hostname-override={name}",
            f"--node-ip={ADDRESS}",
        ]
        path = {"PATH": f"{Path(tool('runc')).parent}:{plane.environment()['PATH']}"}
        with (home / "kubelet.log").open("w") as log:
            command = [tool("unshare"), "--mount", "sh", "-ec", _NODE, "node", *kubelet]
            self._process = subprocess.Popen(command, cwd=home, env=path, stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        def holds() -> bool:
            assert self._process.poll() is None, self.logs()
            return any(each["metadata"]["name"] == self.name and is_ready(each) for each in self._plane.list("nodes"))

        wait_until(holds, self.logs, 0.2)

    def logs(self) -> str:
        return "\n".join(
            f"--- {self.name}: {path.name}\n{path.read_text()[-3000:]}" for path in self._home.glob("*.log")
        )


def remove_control_groups(folder: Path) -> None:
    """Delete the control groups of the containers that were killed with the nodes in `folder`."""
    top = Path("/sys/fs/cgroup")
    for container in folder.glob("*/state/io.containerd.runtime.v2.task/k8s.io/*"):
        for group in {each.resolve() for start in ("", "*/") for each in top.glob(f"{start}k8s.io/{container.name}")}:
            group.rmdir()
            with contextlib.suppress(OSError):  # it has other groups
                group.parent.rmdir()
