"""``images.lock`` beside manifests: the digest that each of their tags stands for.

`edgectl pin` writes it from what another folder has running. It is kept in git, so a
promotion is a commit, and no later `apply` promotes by accident.
"""

import dataclasses
from collections.abc import Iterable, Mapping

from edge import manifest
from edge.ctl.output import toml
from edge.documents import Deployment
from edge.manifest import Manifest, reading, scalars
from edge.manifest.fields import Place, Source, Table, converted
from edge.registry import access

NAME = "images.lock"
IMAGES_MAX = 5000
Pins = Mapping[str, str]
"""``registry/name:tag`` → digest."""


def parse(text: str, *, file: str = NAME) -> Pins:
    """Return what the file says; raise `ManifestError` with its line."""
    place = Place(source=Source(text=text, file=file))
    root = Table(content=reading.load(place), place=place)
    root.allow({"images": ""})
    found = {}
    for name, value, at in root.pairs("images", IMAGES_MAX):
        whole = f"{name}@{converted(value, scalars.text, at)}"
        found[name] = converted(whole, manifest.reference, at).digest
    return found


def text(pins: Pins) -> str:
    """Return the file."""
    lines = (f"{toml.text(name)} = {toml.text(pins[name])}" for name in sorted(pins))
    return "\n".join(("# Written by `edgectl pin`.", "[images]", *lines, ""))


def taken(wanted: Iterable[Manifest], tried: Iterable[Deployment]) -> Pins:
    """Return the digests that deployments have for the tags of manifests."""
    known: dict[str, set[str]] = {}
    workloads = (each for one in tried for each in one.workloads)
    for image in (image for each in workloads for image in each.images):
        known.setdefault(f"{image.reference}:{image.tag}", set()).add(image.digest)
    found = {}
    for written in wanted:
        for name in filter(_tag, manifest.images(written)):
            digests = known.get(_tag(name), set())
            if len(digests) != 1:
                how = "runs it with several digests" if digests else "does not run it"
                problem = f"cannot pin {name}: the folder of `images_from` {how}"
                raise manifest.image_error(written, name, f"{problem}; apply it there")
            (found[_tag(name)],) = digests
    return found


def pinned(written: Manifest, pins: Pins) -> Manifest:
    """Return a manifest with a digest behind each tag; raise for one that has none."""

    def fixed(name: str) -> str:
        if not name or not (tag := _tag(name)):
            return name
        if tag not in pins:
            problem = f"cannot use {tag}: it is not in {NAME}; run `edgectl pin` first"
            raise manifest.image_error(written, name, problem)
        return f"{tag}@{pins[tag]}"

    drafts = (
        dataclasses.replace(each, image=fixed(each.image), disk=fixed(each.disk))
        for each in written.workloads
    )
    return dataclasses.replace(written, workloads=tuple(drafts))


def _tag(image: str) -> str:
    """Return an image's name with its tag, "" where it says a digest itself."""
    found = manifest.reference(image)
    repository = access.repository(found.registry, found.repository)
    return "" if found.digest else f"{found.registry}/{repository}:{found.tag}"
