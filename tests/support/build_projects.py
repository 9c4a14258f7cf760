"""Projects with a Dockerfile, and an `edgectl` that builds them with its own Podman."""

import os
import random
import shutil
from pathlib import Path

import pytest

from tests.support import image_builders, podman_box, programs

DOCKERFILE = """\
FROM scratch
COPY busybox /bin/httpd
COPY www /www
STOPSIGNAL SIGKILL
CMD ["/bin/httpd", "-f", "-p", "80", "-h", "/www"]
"""
MANIFEST = 'name = "{name}"\n[workload.web]\n{source}\nreplicas = 3\nports = ["{port}:80"]\n'


@pytest.fixture(scope="module")
def podman(lab):
    with podman_box.podman_box(f"bld{os.getpid()}") as box:
        network = lab.layout.nodes[0].namespace_path
        yield {"EDGE_BUILDER": str(image_builders.podman_program(box, network))}


@pytest.fixture
def edgectl(lab, podman):
    def run(folder, *words, code=0, **variables):
        environment = {**lab.environment, **podman, **variables}
        result = programs.run(programs.EDGECTL, words, environment=environment, folder=folder)
        assert result.returncode == code, result.stderr + lab.logs()
        return result

    return run


def project(lab, name, port, source='build = "."') -> Path:
    folder = lab.folder / name
    (folder / "www").mkdir(parents=True)
    shutil.copy("/usr/bin/busybox", folder)
    (folder / "Dockerfile").write_text(DOCKERFILE)
    (folder / "www/index.html").write_text(name)
    (folder / "www/data").write_bytes(random.Random(name).randbytes(1 << 20))
    (folder / "tutti.toml").write_text(MANIFEST.format(name=name, port=port, source=source))
    return folder
