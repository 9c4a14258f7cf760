"""What `deploy` reports if it cannot reach the registry of an image."""

from pathlib import Path

import pytest

from edge.errors import Unreachable
from edge.manifest.backups import DEFAULT_IMAGE
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.registry.lookup import explain_registry_error
from tests.support import deploying_site

site = deploying_site.site
IMAGE = "registry.example/db:1"
MANIFEST = f"""
name = "shop"

[workload.db]
image = "{IMAGE}"
volumes = ["data:/data"]
backup = {{ repository = "rest:https://backup.example/shop", password_secret = "password" }}
"""


@pytest.mark.parametrize("image", [IMAGE, DEFAULT_IMAGE])
def test_the_error_names_the_image_and_the_key_for_a_backup_image(site, monkeypatch, image):
    def prefetch_manifest(_, reference):
        if image.startswith(reference.registry):
            raise explain_registry_error(reference, Unreachable("no route"))

    monkeypatch.setattr(deploying_site.AnyImage, "prefetch_manifest", prefetch_manifest)
    Path("shop.toml").write_text(MANIFEST)
    assert site.run("deploy shop.toml --yes") == ExitCode.FAILURE
    assert image in site.err
    assert ("backup.image" in site.err) == (image == DEFAULT_IMAGE)
