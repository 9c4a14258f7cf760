"""Parsing of image references."""

import pytest

from edge.manifest import references
from edge.manifest.references import Reference

DIGEST = f"sha256:{'a' * 64}"


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("10.90.0.1:5000/web:1", ("10.90.0.1:5000", "web", "1", "")),
        (f"ghcr.io/a/b@{DIGEST}", ("ghcr.io", "a/b", "", DIGEST)),
        (f"ghcr.io/a/b:1@{DIGEST}", ("ghcr.io", "a/b", "1", DIGEST)),
        ("localhost/web", ("localhost", "web", "latest", "")),
        ("[::1]:5000/web:x.y-z", ("[::1]:5000", "web", "x.y-z", "")),
    ],
)
def test_parses_a_reference(text: str, parts: tuple[str, ...]) -> None:
    registry, repository, tag, digest = parts
    assert references.reference(text) == Reference(
        registry=registry, repository=repository, tag=tag, digest=digest
    )


@pytest.mark.parametrize("text", ["web:1", "library/web", f"web@{DIGEST}", ""])
def test_rejects_a_reference_without_registry(text: str) -> None:
    """The owner of a default registry would choose what runs."""
    with pytest.raises(ValueError, match="does not say which registry"):
        references.reference(text)


@pytest.mark.parametrize(
    "text",
    ["h:5000/Web:1", "h:5000/web:", "h:5000/", "h:5000/web@sha256:12", "h:5000/a//b",
     "https://h:5000/web", "h:5000/web:1\n"],
)  # fmt: skip
def test_rejects_a_malformed_reference(text: str) -> None:
    with pytest.raises(ValueError, match="registry/name:tag"):
        references.reference(text)


@pytest.mark.parametrize(
    ("text", "whole"),
    [
        ("nginx", "docker.io/library/nginx"),
        ("nginx:1.28", "docker.io/library/nginx:1.28"),
        ("koenkk/zigbee2mqtt", "docker.io/koenkk/zigbee2mqtt"),
    ],
)
def test_short_name_gets_a_docker_hub_hint(text: str, whole: str) -> None:
    with pytest.raises(ValueError, match=f'write "{whole}"'):
        references.reference(text)


def test_name_has_neither_tag_nor_digest() -> None:
    assert references.reference("h:5000/a/web:1").name == "h:5000/a/web"
