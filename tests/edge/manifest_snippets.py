"""Builds manifests from a few lines of TOML, and parses them."""

import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.model import Workload
from tests.support import builders as a

VOLUME = 'volumes = ["data:/data"]'
ADDRESS = "rest:https://b.example/shop"


def workload_text(name="db", keys=VOLUME, backup="", repository=ADDRESS):
    text = f'[workload.{name}]\nimage = "a.b/c:1"\n{keys}\n'
    table = f'repository = "{repository}"\npassword_secret = "password"\n{backup}\n'
    return f"{text}[workload.{name}.backup]\n{table}" if repository else text


def parse(top="", **changes):
    text = f'name = "shop"\n{top}\n{workload_text(**changes)}'
    return manifest.with_files(manifest.parse(text), str.encode)  # a file contains its name


def resolve(parsed):
    images = {e: a.image(reference=manifest.reference(e).name) for e in manifest.images(parsed)}
    return a.deployment("shop", workloads=manifest.resolve(parsed, images))


def workload(fields: str) -> Workload:
    """Return the workload with these lines."""
    text = f'name = "app"\n[workload.app]\nimage = "h:1/app:1"\n{fields}\n'
    return manifest.parse(text).workloads[0].template


def refusal(fields: str) -> ManifestError:
    """Return the error of a workload with these lines."""
    with pytest.raises(ManifestError, match="cannot ") as caught:
        workload(fields)
    return caught.value
