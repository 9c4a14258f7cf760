"""Which images of an index a fleet needs."""

import msgspec
import pytest

from edge.ctl.registry import indexes
from edge.ctl.registry.indexes import OciDescriptor, OciPlatform
from edge.model import Image, PlatformImage, Serve
from edge.placement import platforms


def entries(*names):
    """Entries called as they are written: ``arm/v7``."""
    found = []
    for name in names:
        architecture, _, variant = name.partition("/")
        platform = OciPlatform(architecture=architecture, variant=variant)
        found.append(OciDescriptor(digest=name, platform=platform))
    return found


def chosen(names, *wanted):
    """What is chosen, by architecture."""
    there = indexes.entries_by_architecture(entries(*names))
    return {name: there[name].digest for name in indexes.needed_architectures(there, wanted)}


def test_only_what_the_fleet_has():
    """An official image is there for nine architectures."""
    there = ("amd64", "arm/v5", "arm/v7", "arm64/v8", "386", "s390x", "unknown")
    assert chosen(there, "amd64", "arm64", "riscv64") == {"amd64": "amd64", "arm64": "arm64/v8"}


@pytest.mark.parametrize(
    ("names", "wanted", "found"),
    [
        (("amd64/v3", "amd64"), "amd64", "amd64"),
        (("amd64", "amd64/v3"), "amd64", "amd64"),
        (("arm64", "arm64/v8"), "arm64", "arm64/v8"),
        (("arm64/v9", "arm64"), "arm64", "arm64"),
    ],
)
def test_of_two_entries_the_one_that_podman_takes(names, wanted, found):
    """Whatever their order; a device refuses any other as not signed."""
    assert chosen(names, wanted) == {wanted: found}


@pytest.mark.parametrize(
    ("names", "wanted", "found"),
    [
        (("arm", "arm/v6", "arm/v7"), "arm/v7", "arm/v7"),
        (("arm", "arm/v6"), "arm/v7", "arm/v6"),
        (("arm",), "arm/v7", "arm"),
        (("arm/v7", "arm/v5"), "arm/v6", "arm/v5"),
    ],
)
def test_arm_runs_what_was_made_for_older_arm(names, wanted, found):
    """Never for newer."""
    assert chosen(names, wanted) == {found: found}
    assert chosen(("arm/v7",), "arm/v6") == {}


def image(digest, *architectures):
    """An image whose IDs say what they are for."""
    return Image(
        reference="quay.io/web",
        digest=digest,
        platforms=tuple(
            PlatformImage(architecture=each, manifest=digest, image_id=each)
            for each in architectures
        ),
    )


def test_what_was_signed_stays_signed():
    """The same manifest again changes nothing, whoever looked it up."""
    before = image("1", "amd64", "s390x")
    assert indexes.merge_with_signed(image("1", "amd64"), [image("2", "386"), before]) == before
    assert indexes.merge_with_signed(image("2", "amd64"), [before]) == image("2", "amd64")


def test_what_was_signed_for_later_serves_when_its_device_is_here():
    """A device that is too old for that needs another version."""
    before = pinned(image("1", "amd64"), "arm64", "s390x")
    now = pinned(image("1", "arm64"), "amd64", "s390x")
    assert indexes.merge_with_signed(now, [before]) == before
    found = indexes.merge_with_signed(now, [before], old={"arm64"})
    assert found == pinned(image("1", "amd64", "arm64"), "s390x")


def pinned(found, *architectures):
    """An image with further architectures that nobody has read."""
    more = [platforms.unresolved_platform(each, each) for each in architectures]
    every = tuple(sorted([*found.platforms, *more], key=lambda each: each.architecture))
    return msgspec.structs.replace(found, platforms=every)


def test_an_image_names_its_ports():
    """What is said already stays first; nobody can serve what is no port."""
    names = ("53/udp", "80/tcp", "9000-9001/tcp", "99999/tcp")
    found = indexes.with_exposed_ports([Serve(port=80), Serve(port=8080)], names)
    assert found == (Serve(port=80), Serve(port=8080), Serve(port=53, protocol="udp"))
    many = indexes.with_exposed_ports((), (f"{port}/tcp" for port in range(1, 1000)))
    assert len(many) == indexes.SERVED_MAX
