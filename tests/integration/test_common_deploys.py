"""Each manifest of docs/guides/common-images.md, deployed verbatim on a lab.

The lab's registry mirrors the real registries with stub images.
"""

import re

import pytest

from edge import manifest
from edge.registry import access
from tests.support import labs, lookalike_images
from tests.support.common_images import PAGE, VALUES
from tests.support.labs import Lab
from tests.support.podman_box import Builder

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]
HARDWARE = re.compile(r"^devices = .*\n", re.MULTILINE)
SECRETS = {"password": "db/password", "conf": "mqtt/conf"}


def texts() -> dict[str, str]:
    """The manifests of the page, by workload; no lab has the hardware."""
    blocks = re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)
    return {
        draft.name: HARDWARE.sub("", text)
        for text in blocks
        for draft in manifest.parse(text).workloads
    }


MANIFESTS = texts()


def push(lab: Lab, builder: Builder, name: str, text: str) -> None:
    """Have the lab's registry answer for an image with its stand-in."""
    (image,) = manifest.images(manifest.parse(text))
    reference = manifest.reference(image)
    path = access.repository_path(reference.registry, reference.repository)
    target = f"{lab.registry}/{reference.registry}/{path}:{reference.tag}"
    builder.podman("push", "-q", lookalike_images.small(builder, name), target)


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """One device that never saw any of the images."""
    folder = tmp_path_factory.mktemp("usual")
    with labs.lab(folder, "--nodes", "1") as lab:
        builder = Builder(folder, lab.machine("n1") / "etc/bin/podman")
        for name, text in MANIFESTS.items():
            push(lab, builder, name, text)
        builder.podman("rmi", "--all", "--force")
        lab.edgectl("registry", "mirror", "lscr.io", f"{lab.registry}/lscr.io")
        for name, secret in SECRETS.items():
            (folder / name).write_bytes(VALUES[name])
            lab.edgectl("secret", "set", secret, "--from-file", str(folder / name))
        yield lab


@pytest.mark.parametrize("name", sorted(MANIFESTS))
def test_documented_manifest_deploys_unchanged(lab, name):
    """The image keeps the name that the manifest gives it."""
    path = lab.manifest(name, MANIFESTS[name])
    lab.edgectl("deploy", path, "--yes", "--timeout", "10m")
    (row,) = lab.rows("ps")
    assert (row["node"], row["healthy"]) == ("n1", True)
    (image,) = manifest.images(manifest.parse(MANIFESTS[name]))
    repository, _, tag = image.rpartition(":")
    listed = lab.run("n1", "podman images --format='{{.Repository}}:{{.Tag}}'")
    assert f"{repository}:{tag}-" in listed
    lab.edgectl("delete", row["deployment"], "--yes")
