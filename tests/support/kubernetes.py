"""Real Helm, kubectl and a Kubernetes control plane, with the sample applications.

The control plane has a network namespace with only a loopback interface. It has no kubelet, so
pods stay pending. No program reads the user's kubeconfig.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support import namespaces
from tests.support.labs import ROOT, wait

SAMPLES = ROOT / "tests/integration/kubernetes"
GUIDE = ROOT / "docs/guides/kubernetes.md"
TOKEN = "test-administrator"
TIMEOUT = 300.0  # seconds; the API server starts slowly on a busy machine
ETCD_URL = "http://127.0.0.1:2379"
API_SERVER_OPTIONS = (
    f"--etcd-servers={ETCD_URL}",
    "--bind-address=127.0.0.1",
    "--advertise-address=127.0.0.1",
    "--endpoint-reconciler-type=none",  # any other refuses a loopback address
    "--service-cluster-ip-range=10.43.0.0/16",  # as in K3s
    "--cert-dir=.",
    "--token-auth-file=tokens.csv",
    "--authorization-mode=RBAC",
    "--service-account-issuer=https://kubernetes.default.svc",
    "--service-account-key-file=accounts.key",
    "--service-account-signing-key-file=accounts.key",
)


def program(name: str) -> Path:
    """Return a program as ./dev has installed it."""
    path = Path(sys.prefix, "bin", name)
    assert path.exists(), f"{path} is missing: run this test with `./dev night kubernetes`"
    return path


def _environment(home: Path) -> dict[str, str]:
    return {"PATH": os.defpath, "HOME": str(home), "KUBECONFIG": str(home / "kubeconfig")}


def run(home: Path, name: str, *arguments: str | Path, given: str = "") -> str:
    """Run Helm or kubectl with the kubeconfig and the caches in ``home``; return its output."""
    done = subprocess.run(
        (program(name), *arguments),
        env=_environment(home),
        input=given,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{name} {arguments}: {done.stderr}"
    return done.stdout


def render_broker(home: Path) -> str:
    return run(home, "helm", "template", "mosquitto", SAMPLES / "broker", "-n", "broker")


def render_pages(home: Path) -> str:
    return run(home, "kubectl", "kustomize", SAMPLES / "pages/site")


def read_shop() -> str:
    return "---\n".join(path.read_text() for path in sorted(SAMPLES.glob("shop/*.yaml")))


@dataclass(frozen=True)
class Cluster:
    """A running API server, with the controllers that create ReplicaSets, pods and claims."""

    folder: Path
    network: Path

    def kubectl(self, *arguments: str, given: str = "") -> str:
        with namespaces.entered(self.network):
            return run(self.folder, "kubectl", *arguments, given=given)

    def apply(self, namespace: str, text: str) -> None:
        """Create a namespace with these objects, and wait until it has pods."""
        self.kubectl("create", "namespace", namespace)
        self.wait_for(namespace, "serviceaccounts")
        self.kubectl("apply", "-n", namespace, "-f", "-", given=text)
        self.wait_for(namespace, "pods")

    def wait_for(self, namespace: str, kind: str) -> list[dict]:
        """Wait until a namespace has objects of a kind, and return them."""

        def list_objects() -> list[dict]:
            return json.loads(self.kubectl("get", "-n", namespace, kind, "-o", "json"))["items"]

        return wait(list_objects, f"{kind} in {namespace}", within=TIMEOUT, every=1)

    def provision_claims(self, namespace: str) -> None:
        """Bind each claim to a folder of a node, as the local-path provisioner of K3s does."""
        for claim in self.wait_for(namespace, "persistentvolumeclaims"):
            self.kubectl("apply", "-f", "-", given=json.dumps(_local_path_volume(claim)))
        bound = ("--for=jsonpath={.status.phase}=Bound", f"--timeout={TIMEOUT:.0f}s")
        self.kubectl("wait", "-n", namespace, "pvc", "--all", *bound)


def _local_path_volume(claim: dict) -> dict:
    reference = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
    name = f"pvc-{reference['uid']}"
    folder = f"/var/lib/rancher/k3s/storage/{name}_{reference['namespace']}_{reference['name']}"
    node = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["k3s-1"]}
    annotations = {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": reference,
            "local": {"path": folder},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
            "persistentVolumeReclaimPolicy": "Delete",
            "storageClassName": claim["spec"].get("storageClassName", ""),
        },
    }


@contextmanager
def cluster(folder: Path) -> Iterator[Cluster]:
    """Run a control plane that keeps its files in ``folder``."""
    _write_credentials(folder)
    isolated = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$0" "$@"')
    etcd_options = (f"--listen-client-urls={ETCD_URL}", f"--advertise-client-urls={ETCD_URL}")
    with ExitStack() as stack:
        etcd = stack.enter_context(_server(folder, "etcd", etcd_options, prefix=isolated))
        wait((folder / "default.etcd").exists, "etcd to start", within=TIMEOUT)
        started = Cluster(folder, Path(f"/proc/{etcd.pid}/ns/net"))
        with namespaces.entered(started.network):
            stack.enter_context(_server(folder, "kube-apiserver", API_SERVER_OPTIONS))
            wait(lambda: _is_ready(folder), "the API server", within=TIMEOUT, every=1)
            options = ("--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false")
            stack.enter_context(_server(folder, "kube-controller-manager", options))
        yield started


def _write_credentials(folder: Path) -> None:
    (folder / "tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
    subprocess.run(("openssl", "genrsa", "-out", folder / "accounts.key"), check=True)
    certificate = str(folder / "apiserver.crt")  # the API server creates it
    server = {"server": "https://127.0.0.1:6443", "certificate-authority": certificate}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "admin", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").write_text(json.dumps(kubeconfig))


def _is_ready(folder: Path) -> bool:
    command = (program("kubectl"), "get", "--raw=/readyz")
    done = subprocess.run(command, env=_environment(folder), capture_output=True, check=False)
    return done.returncode == 0


@contextmanager
def _server(
    folder: Path, name: str, options: tuple[str, ...], prefix: tuple[str, ...] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    command = (*prefix, program(name), *options)
    environment = {**_environment(folder), "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
    with (
        (folder / f"{name}.log").open("wb") as log,
        subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
