"""The programs of a Kubernetes control plane, on the loopback: their certificates, their start and their end."""

import base64
import contextlib
import ipaddress
import json
import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

ETCD, API_SERVER, SCHEDULER, CONTROLLERS = "etcd", "kube-apiserver", "kube-scheduler", "kube-controller-manager"
PROGRAMS = (ETCD, API_SERVER, SCHEDULER, CONTROLLERS)
#: A name in the server's certificate that no resolver knows.
SERVER_NAME = "kubernetes.test"


def start_guard(pid: int) -> subprocess.Popen[bytes]:
    """Start a process that kills `pid` when this one ends, also by SIGKILL: its pipe then closes."""
    guard = ["sh", "-c", f"read _; kill -9 {pid}"]
    return subprocess.Popen(guard, stdin=subprocess.PIPE, start_new_session=True)  # noqa: S603 - fixed words


class ControlPlanePrograms:
    """Runs the programs of the folder `programs`, with data, logs and pid files in `directory`. Linux only.

    `ports` are those of the API server, of etcd and of its peers. The programs end with this process.
    """

    def __init__(self, programs: Path, directory: Path, ports: Sequence[int]) -> None:
        self.directory = directory.absolute()
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.programs = programs
        self.ports = ports
        self.server = f"https://127.0.0.1:{ports[0]}"
        #: Kubeconfig of the administrator.
        self.kubeconfig = self.directory / "admin.kubeconfig"
        self.authority = self.directory / "ca.crt"
        self._children: dict[str, list[subprocess.Popen[bytes]]] = {}

    def write_credentials(self) -> None:
        """Create the authority, the server's certificate and the administrator."""
        for name in ("ca", "server", "accounts"):
            self.write_certificate(name)
        self.write_kubeconfig("admin", self.write_certificate("admin", "system:masters"))

    def write_certificate(self, name: str, *groups: str) -> dict[str, str]:
        """Write NAME.crt and NAME.key. Return them as the user of a kubeconfig."""
        key = ec.generate_private_key(ec.SECP256R1())
        names = [(x509.NameOID.COMMON_NAME, name), *((x509.NameOID.ORGANIZATION_NAME, group) for group in groups)]
        subject = x509.Name([x509.NameAttribute(*each) for each in names])
        signer, issuer = key, subject
        if name != "ca":
            loaded = serialization.load_pem_private_key((self.directory / "ca.key").read_bytes(), None)
            assert isinstance(loaded, ec.EllipticCurvePrivateKey)
            signer = loaded
            issuer = x509.load_pem_x509_certificate(self.authority.read_bytes()).subject
        now = datetime.now(UTC)
        hosts = [x509.IPAddress(ipaddress.ip_address("127.0.0.1")), x509.DNSName(SERVER_NAME)]
        certificate = (
            x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(days=365))
            .add_extension(x509.BasicConstraints(ca=name == "ca", path_length=None), critical=True)
            .add_extension(x509.SubjectAlternativeName(hosts), critical=False)
            .sign(signer, hashes.SHA256())
        )
        pem = serialization.Encoding.PEM
        public = certificate.public_bytes(pem)
        private = key.private_bytes(pem, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
        (self.directory / f"{name}.crt").write_bytes(public)
        (self.directory / f"{name}.key").write_bytes(private)
        return {
            "client-certificate-data": base64.b64encode(public).decode(),
            "client-key-data": base64.b64encode(private).decode(),
        }

    def write_kubeconfig(
        self,
        name: str,
        user: Mapping[str, object],
        namespace: str = "default",
        cluster: Mapping[str, object] | None = None,
    ) -> Path:
        """Write NAME.kubeconfig, whose only context is `test`. `cluster` has further fields of the cluster."""
        cluster = {"server": self.server, "certificate-authority": str(self.authority), **(cluster or {})}
        content = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": name, "namespace": namespace}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": name, "user": user}],
        }
        path = self.directory / f"{name}.kubeconfig"
        path.write_text(json.dumps(content, indent=1))
        return path

    def start_program(self, program: str, *flags: str, config: Mapping[str, object] | None = None) -> None:
        """Start a program that does not run. Later `flags` win; `config` is for the scheduler."""
        assert self.pid(program) is None, f"{program} runs already"
        self.stop_program(program)
        with (self.directory / f"{program}.log").open("ab") as log:
            child = subprocess.Popen(  # noqa: S603 - the caller names the programs
                [self.programs / program, *self._flags(program, config or {}), *flags],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        (self.directory / f"{program}.pid").write_text(str(child.pid))
        self._children[program] = [start_guard(child.pid), child]
        while self.pid(program) is None and child.poll() is None:  # its command line appears shortly after the start
            time.sleep(0.001)

    def stop_program(self, program: str) -> None:
        """Kill a program, if it runs, and wait for its end. After SIGTERM, the API server would wait for watches."""
        for child in self._children.pop(program, ()):
            with child:
                child.kill()
        while (pid := self.pid(program)) is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            time.sleep(0.02)
        (self.directory / f"{program}.pid").unlink(missing_ok=True)

    def pid(self, program: str) -> int | None:
        """Return the pid of a program that runs. An old pid file may name another process."""
        try:
            pid = int((self.directory / f"{program}.pid").read_text())
            return pid if os.fsencode(f"{self.directory}/") in Path(f"/proc/{pid}/cmdline").read_bytes() else None
        except FileNotFoundError, ProcessLookupError:
            return None

    def log(self, program: str) -> str:
        """Return the output of all runs of a program."""
        return (self.directory / f"{program}.log").read_text(errors="replace")

    def _flags(self, program: str, config: Mapping[str, object]) -> list[str]:
        """Return the arguments. By default, each program would listen on all addresses."""
        here = self.directory
        etcd, peers = (f"https://127.0.0.1:{port}" for port in self.ports[1:])
        if program == ETCD:
            # Without certificates, each user of the machine could write to the cluster.
            tls = [f"cert-file={here}/server.crt", f"key-file={here}/server.key", f"trusted-ca-file={self.authority}"]
            return [
                f"--data-dir={here}/etcd",
                *(f"--{flag}={etcd}" for flag in ("listen-client-urls", "advertise-client-urls")),
                *(f"--{flag}={peers}" for flag in ("listen-peer-urls", "initial-advertise-peer-urls")),
                f"--initial-cluster=default={peers}",
                *(f"--{side}{flag}" for side in ("", "peer-") for flag in (*tls, "client-cert-auth")),
            ]
        if program == API_SERVER:
            return [
                f"--etcd-servers={etcd}",
                f"--etcd-cafile={self.authority}",
                f"--etcd-certfile={here}/server.crt",
                f"--etcd-keyfile={here}/server.key",
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                f"--secure-port={self.ports[0]}",
                "--endpoint-reconciler-type=none",
                "--service-cluster-ip-range=10.96.0.0/16",
                f"--tls-cert-file={here}/server.crt",
                f"--tls-private-key-file={here}/server.key",
                f"--client-ca-file={self.authority}",
                "--authorization-mode=RBAC",
                f"--service-account-issuer=https://{SERVER_NAME}",
                f"--service-account-key-file={here}/accounts.key",
                f"--service-account-signing-key-file={here}/accounts.key",
                # They add service accounts, taints and finalizers that need controllers which do not run.
                "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition,StorageObjectInUseProtection",
            ]
        if program == SCHEDULER:
            whole = {
                "apiVersion": "kubescheduler.config.k8s.io/v1",
                "kind": "KubeSchedulerConfiguration",
                "clientConnection": {"kubeconfig": str(self.kubeconfig), "qps": 5000, "burst": 10000},
                "leaderElection": {"leaderElect": False},
            }
            (here / "scheduler.json").write_text(json.dumps({**whole, **config}))
            return [f"--config={here}/scheduler.json", "--secure-port=0"]
        return [
            f"--kubeconfig={self.kubeconfig}",
            "--secure-port=0",
            "--leader-elect=false",
            "--kube-api-qps=1000",
            "--kube-api-burst=2000",
            # The node lifecycle controller would taint nodes without a kubelet, and evict their pods.
            "--controllers=deployment,replicaset,statefulset,daemonset,job,disruption,garbagecollector,resourcequota",
        ]
