"""Parses image references into registry, repository, tag and digest.

A reference must name its registry: ``web:1`` could resolve to any registry, whose owner
would then choose what runs. Without tag or digest it means ``:latest``. Every image is
pinned to a digest at signing, so a running workload never changes by itself. Source of
the grammar: distribution/reference (OCI distribution specification).
"""

import re

import msgspec

from edge.manifest import scalars
from edge.manifest.scalars import invalid_value_error

DEFAULT_TAG = "latest"

_REGISTRY = r"(?:[A-Za-z0-9.-]+|\[[0-9a-fA-F:]+\])(?::\d{1,5})?"
_COMPONENT = r"[a-z0-9]+(?:(?:\.|_{1,2}|-+)[a-z0-9]+)*"
_REFERENCE = re.compile(
    rf"(?P<registry>{_REGISTRY})/(?P<repository>{_COMPONENT}(?:/{_COMPONENT})*)"
    r"(?::(?P<tag>[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}))?"
    r"(?:@(?P<digest>sha256:[0-9a-f]{64}))?"
)
_ADVICE = 'write "registry/name:tag" or "registry/name@sha256:…", lower-case'


class Reference(msgspec.Struct, frozen=True, kw_only=True):
    """An image reference, ``registry/repository:tag@digest``; "" for absent parts."""

    registry: str
    repository: str
    tag: str = ""
    digest: str = ""

    @property
    def name(self) -> str:
        """Return ``registry/repository``, as in `edge.model.Image.reference`."""
        return f"{self.registry}/{self.repository}"


def reference(value: object) -> Reference:
    """Parse an image reference; raise ValueError if it is invalid."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    first = text.partition("/")[0]
    match = _REFERENCE.fullmatch(text)
    if "/" not in text or not (match is None or _is_registry(first)):
        raise invalid_value_error(
            text, f"the image name does not say which registry to use; {_docker_hub_hint(text)}"
        )
    if match is None:
        raise invalid_value_error(text, _ADVICE)
    tag = match["tag"] or ""
    digest = match["digest"] or ""
    tag = tag if tag or digest else DEFAULT_TAG
    return Reference(
        registry=match["registry"], repository=match["repository"], tag=tag, digest=digest
    )


def _docker_hub_hint(text: str) -> str:
    """Return a hint that suggests the Docker Hub form of an image name without a registry."""
    folder = "" if "/" in text else "library/"
    qualified = f"docker.io/{folder}{text}"
    if _REFERENCE.fullmatch(qualified) is None:
        return _ADVICE
    return f'write "{qualified}" for Docker Hub'


def _is_registry(first: str) -> bool:
    """Return whether the first path component looks like a host name."""
    return first == "localhost" or "." in first or ":" in first
