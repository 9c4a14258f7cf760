"""The idle daemon does not load the services and libraries that only some devices need."""

import subprocess
import sys

from tests.support.idle_daemon import IMPORT_DAEMON

OPTIONAL_PACKAGES = (
    "edge.bundles.",
    "edge.services.floating_address",
    "node.backup",
    "node.bundles.",
    "node.busy",
    "node.desired.site_needs",
    "node.diagnosis",
    "node.encryption.",
    "node.failover.leaders",
    "node.failover.readiness",
    "node.leader",
    "node.images.sharing.",
    "node.logs.forwarding.",
    "node.floating",
    "node.unlocking.context",
    "node.unlocking.lan",
    "edge.encryption.slots",
    "node.reboot.",
    "node.reconcile.alert_gate",
    "node.remote.",
    "node.replication.",
    "node.upgrade.",
)


def test_idle_daemon_imports_no_unused_service_or_archive_library() -> None:
    loaded = set(subprocess.check_output([sys.executable, "-c", IMPORT_DAEMON], text=True).split())
    assert "podman.api.client" in loaded
    assert not loaded & {"tarfile", "compression.zstd", "bz2", "lzma"}
    assert not loaded & {"certifi", "h11", "idna", "importlib.metadata", "tomllib", "zipfile"}
    assert not loaded & {"edge.placement.assignment", "mimetypes", "msgspec.inspect"}
    assert {name for name in loaded if name.startswith(OPTIONAL_PACKAGES)} == {
        "node.bundles.context",
        "node.encryption.folders",
        "node.replication.triggers",
        "node.upgrade.boot_counter",
        "node.upgrade.exchange",
        "node.upgrade.messages",
        "node.upgrade.system_file",
        "node.upgrade.triggers",
    }


def test_podman_client_loads_if_its_libraries_need_more_than_the_stubs() -> None:
    script = """
from node.containers import podman_api, podman_library
podman_library._http_stubs = lambda: {"importlib.metadata": object()}
podman_api.PodmanApi("unix:///nonexistent").get("/info")
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, check=False)
    assert done.stderr.splitlines()[-1].startswith(b"edge.errors.Unreachable")
