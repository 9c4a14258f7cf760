"""Resolving image names to digests, and locating later errors."""

import msgspec
import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.manifest import drafts
from tests.support import builders

TWO = """\
name = "shop"
[workload.till]
image = "h:1/app:1"
[workload.web]
image = "h:1/web:2"
[workload.admin]
image = "h:1/app:1"
"""
SHOP = manifest.parse(TWO, file="shop.toml")
APP = builders.image(reference="h:1/app", tag="1")
WEB = builders.image(reference="h:1/web", tag="2")


def test_images_are_distinct_and_sorted() -> None:
    assert manifest.images(SHOP) == ("h:1/app:1", "h:1/web:2")


def test_resolve_fills_in_only_the_image() -> None:
    result = manifest.resolve(SHOP, {"h:1/app:1": APP, "h:1/web:2": WEB})
    assert [workload.image for workload in result] == [APP, APP, WEB]
    template = SHOP.workloads[0].template
    assert msgspec.structs.replace(result[0], image=drafts.UNRESOLVED_IMAGE) == template


def test_rejects_an_unresolved_image() -> None:
    with pytest.raises(ManifestError, match="nobody resolved it") as caught:
        manifest.resolve(SHOP, {"h:1/app:1": APP})
    error = caught.value
    assert (error.path, error.file, error.line) == ("workload.web.image", "shop.toml", 5)


def test_image_error_has_the_line_of_its_first_use() -> None:
    error = manifest.image_error(SHOP, "h:1/app:1", "cannot find it")
    assert str(error) == "shop.toml:7: workload.admin.image: cannot find it"


def test_error_for_an_unknown_image_names_only_the_file() -> None:
    error = manifest.image_error(SHOP, "h:1/other", "cannot find it")
    assert str(error) == "shop.toml: cannot find it"


def test_equality_ignores_file_and_line_numbers() -> None:
    assert manifest.parse(f"# moved\n{TWO}", file="other.toml") == SHOP


def test_port_error_has_its_line() -> None:
    text = 'name = "web"\n[workload.web]\nimage = "h:1/web:1"\nports = ["80:80"]\n'
    written = manifest.parse(text, file="web.toml")
    error = manifest.port_error(written, "web", "cannot have it")
    assert str(error) == "web.toml:4: workload.web.ports: cannot have it"
