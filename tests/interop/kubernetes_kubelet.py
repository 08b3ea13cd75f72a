"""Real containers on two real kubelets: swarmlab places and moves them, and the watchdog runs as a pod.

Needs root and containerd. Everything runs in its own namespaces, without a network to other machines.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import msgspec
import yaml
from interop.attach_process import AttachProcess
from interop.hosts import missing_tools, run, tool
from interop.kubelet_nodes import IMAGE, KubeletNode, prepare_namespaces, remove_control_groups
from interop.steps import Steps
from support.kubernetes.plane import MANIFEST, KubernetesPlane, deployment, find_programs, is_ready
from support.waiting import PATIENCE_SECONDS, wait_until

from swarmlab.attached.kubernetes.pod_index import PodFacts, to_facts
from swarmlab.formats.kubernetes.objects import Pod

_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
#: Notes its start and its end in a folder of the machine. It is ready after a second, and ends at SIGTERM.
#: Files in that folder delay its start, and make it unready.
_PROGRAM = """
trap 'echo "stopped $POD $NODE" >>/notes/log; exit' TERM
while [ -e /notes/slow ]; do sleep 0.5; done
sleep 1; echo "ready $POD $NODE" >>/notes/log; touch /tmp/ready
while [ ! -e /notes/$POD.unready ]; do sleep 0.5; done
rm /tmp/ready
sleep 1000000 & wait
"""


def missing() -> str:
    if not (find_programs() / "kubelet").exists():
        return "a kubelet beside the other programs; run '.ci/kubernetes install'"
    lacking = missing_tools("unshare", "containerd", "ctr", "runc", "busybox")
    return lacking and f"{lacking}; run '.ci/engine install' as root"


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="kubelets-") as folder:
        try:
            yield Path(folder)
        finally:
            remove_control_groups(Path(folder))


def real_containers(folder: Path) -> None:
    """Run `main` as the first process of new namespaces. All containers and mounts end with it."""
    unshare = [tool("unshare"), "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
    done = subprocess.run([*unshare, sys.executable, "-m", __name__, folder], check=False)
    assert done.returncode == 0, "the chapter with real kubelets failed; its error is above"


CHAPTERS = (real_containers,)


class KubeletStage:
    def __init__(self, plane: KubernetesPlane, folder: Path) -> None:
        self.plane, self.folder = plane, folder
        self.steps = Steps(lambda text: print(text, flush=True))
        self.notes = folder / "notes"
        self.notes.mkdir()

    def deploy(self, name: str, replicas: int, **fields: object) -> None:
        volume = {"name": "notes", "hostPath": {"path": str(self.notes)}}
        annotations = {"swarmlab.rebalance.shared": str(self.notes), "swarmlab.rebalance.order": "start-first"}
        annotations["swarmlab.rebalance.allow"] = "node-address"
        wanted = deployment(name, replicas, hostNetwork=True, volumes=[volume], annotations=annotations, **fields)
        names = {"POD": "metadata.name", "NODE": "spec.nodeName"}
        wanted["spec"]["template"]["spec"]["containers"][0] |= {
            "image": IMAGE,
            "imagePullPolicy": "Never",
            "command": ["sh", "-c", _PROGRAM],
            "env": [{"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in names.items()],
            "volumeMounts": [{"name": "notes", "mountPath": "/notes"}],
            "readinessProbe": {"exec": {"command": ["test", "-e", "/tmp/ready"]}, "periodSeconds": 1},
        }
        self.plane.create(wanted)

    def running(self, name: str) -> list[Counter[str]]:
        """Return {node: ready containers} of a Deployment after each note of its containers."""
        now, history = Counter[str](), []
        for line in (self.notes / "log").read_text().splitlines():
            what, pod, node = line.split()
            if pod.startswith(f"{name}-"):
                now[node] += 1 if what == "ready" else -1
                history.append(+now)
        return history

    def remove(self, name: str) -> None:
        self.plane.delete("deployments", name)
        self.plane.wait_for_pods(0, labelSelector=f"app={name}")

    def account_files(self, account: str) -> dict[str, str]:
        """Return the files that a pod gets for its service account."""
        token = self.plane.token(account, "swarmlab")
        return {"token": token, "ca.crt": self.plane.authority.read_text(), "namespace": "swarmlab"}

    @property
    def service_variables(self) -> dict[str, str]:
        return {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(self.plane.ports[0])}


def place(stage: KubeletStage) -> None:
    plane = stage.plane
    stage.steps.step("binpack places containers, by hints and by binding; kube-scheduler would spread them")
    with AttachProcess(plane, "--strategy=binpack", kubeconfig=plane.service_account("swarmlab", "swarmlab")):
        for name, fields in (("hinted", {"gated": True}), ("bound", {"schedulerName": "swarmlab"})):
            stage.deploy(name, 4, **fields)
            plane.wait_for_pods(4, labelSelector=f"app={name}")
            found = dict(stage.running(name)[-1])
            stage.steps.checked([*found.values()] == [4], f"the containers of {name} report {found}")
            stage.remove(name)


def move(stage: KubeletStage) -> None:
    plane = stage.plane
    stage.steps.step("the command of attach.yml, with the files of its service account, moves containers to a new node")
    [container] = yaml.safe_load(MANIFEST.with_name("attach.yml").read_text())["spec"]["template"]["spec"]["containers"]
    run(tool("mount"), "-t", "tmpfs", "run", "/run")
    _ACCOUNT.mkdir(parents=True)
    for name, text in stage.account_files("swarmlab").items():
        (_ACCOUNT / name).write_text(text)

    def here(text: str) -> str:
        return text.replace("/state/", f"{stage.folder}/state/")

    (stage.folder / "state").mkdir()
    environment = {each["name"]: here(each["value"]) for each in container["env"]}
    environment |= stage.service_variables | {"HOME": str(stage.folder)}
    words = [sys.executable, "-m", *map(here, container["command"] + container["args"])]

    def show(*command: str) -> str:
        done = subprocess.run([*words[:3], *command], env=environment, capture_output=True, text=True, check=True)
        return stage.steps.shown(f"swarmlab {' '.join(command)}", done.stdout)

    plane.patch("nodes", "two", {"spec": {"unschedulable": True}})
    with subprocess.Popen(words, env=environment) as attach:
        try:
            stage.deploy("web", 4, gated=True)
            plane.wait_for_pods(4, labelSelector="app=web")
            show("status")
            plane.patch("nodes", "two", {"spec": {"unschedulable": False}})
            wait_until(lambda: stage.running("web")[-1] == {"one": 2, "two": 2}, lambda: show("rebalance", "plan"), 0.2)
            plane.wait_for_pods(4, labelSelector="app=web")
        finally:
            attach.terminate()
        stage.steps.checked(attach.wait(PATIENCE_SECONDS) == 0, "swarmlab ends at SIGTERM")
    totals = [each.total() for each in stage.running("web")[3:]]
    stage.steps.checked(min(totals) == 4 and len(totals) == 5, f"two moves, with these ready containers: {totals}")
    stage.steps.checked(plane.get("deployments", "web")["metadata"]["generation"] == 1, "the Deployment is unchanged")
    stage.remove("web")


def turn_unready(stage: KubeletStage) -> None:
    stage.steps.step("a pod alone shows whether it starts slowly or has turned unready")

    def wait_for_facts(*, ready: bool) -> PodFacts:
        [pod] = stage.plane.wait_for_pods(1, lambda pod: (pod["status"]["phase"], is_ready(pod)) == ("Running", ready))
        return to_facts(msgspec.convert(pod, Pod))

    (stage.notes / "slow").touch()
    stage.deploy("probed", 1)
    stage.steps.checked(not wait_for_facts(ready=False).has_turned_unready, "its container runs, and is not ready yet")
    (stage.notes / "slow").unlink()
    (stage.notes / f"{wait_for_facts(ready=True).name}.unready").touch()
    stage.steps.checked(wait_for_facts(ready=False).has_turned_unready, "its probe has passed, and fails now")
    stage.remove("probed")


def open_gates(stage: KubeletStage) -> None:
    plane = stage.plane
    stage.steps.step("without swarmlab, the watchdog's pod opens the gates")
    *_, watchdog = yaml.safe_load_all(MANIFEST.read_text())
    spec = watchdog["spec"]["template"]["spec"]
    [container] = spec["containers"]
    files = stage.account_files(spec["serviceAccountName"])
    plane.create({"kind": "Secret", "metadata": {"name": "account", "namespace": "swarmlab"}, "stringData": files})
    # busybox is the image. It gets the machine's kubectl, and the libraries of that.
    mounted = {"/bin/kubectl": plane.programs / "kubectl"}
    mounted |= {path: Path(path) for path in ("/lib", "/lib64", "/usr/lib") if Path(path).exists()}
    spec["hostNetwork"] = True
    spec["volumes"] = [{"name": f"v{n}", "hostPath": {"path": str(path)}} for n, path in enumerate(mounted.values())]
    spec["volumes"].append({"name": f"v{len(mounted)}", "secret": {"secretName": "account"}})
    variables = stage.service_variables | {"LIMIT_SECONDS": "4"}
    container |= {
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "volumeMounts": [
            {"name": f"v{n}", "mountPath": path, "readOnly": True} for n, path in enumerate([*mounted, str(_ACCOUNT)])
        ],
    }
    stage.deploy("late", 2, gated=True)
    pods = plane.wait_for_pods(2, bool, labelSelector="app=late")
    stage.steps.checked(not any(map(is_ready, pods)), "two pods wait at the gate")
    plane.create(watchdog)
    plane.wait_for_pods(2, labelSelector="app=late")
    stage.steps.checked(stage.running("late")[-1].total() == 2, "their containers run")


def main(folder: Path) -> None:
    assert os.getpid() == 1, "this changes mounts and addresses, so it runs only in its own namespaces"
    prepare_namespaces(folder)
    with KubernetesPlane(folder / "plane", kubelets=False) as plane:
        stage = KubeletStage(plane, folder)
        stage.steps.title("real containers on real kubelets")
        nodes = [KubeletNode(plane, folder, name) for name in ("one", "two")]
        plane.apply_manifest()
        for node in nodes:
            node.wait_until_ready()
        stage.steps.shown("kubectl get nodes -o wide", plane.kubectl("get", "nodes", "-o", "wide"))
        try:
            for part in (place, move, turn_unready, open_gates):
                part(stage)
        except AssertionError as error:
            error.add_note(plane.kubectl("get", "events", "--all-namespaces", "--field-selector=type=Warning"))
            raise


if __name__ == "__main__":
    main(Path(sys.argv[1]))
