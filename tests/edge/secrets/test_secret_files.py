"""Which secret files need a device that can mount them one by one."""

import pytest

from edge.model import Volume
from edge.secrets import secret_files
from tests.support import builders


@pytest.mark.parametrize(
    ("name", "path", "is_needed"),
    [
        ("token", "/run/secrets/token", False),
        ("token", "$TOKEN", False),
        ("readable-token", "$TOKEN", False),
        ("readable-token", "/run/secrets/token", True),
        ("token", "/token", True),
        ("token", "/etc/token", True),
        ("token", "/tls/key.pem", True),
        ("token", "/data/token", True),
        ("token", "/dat/token", False),
    ],
)
def test_detects_secret_files_that_an_older_device_would_mount_wrongly(name, path, is_needed):
    """It mounts the whole folder, for the container's user only."""
    workload = builders.workload(
        "web",
        secrets={name: path},
        files={"/tls/cert.pem": "x"},
        volumes=(Volume(source="data", target="/data"),),
    )
    assert secret_files.singly_mounted_secret_paths(workload) == ((path,) if is_needed else ())
