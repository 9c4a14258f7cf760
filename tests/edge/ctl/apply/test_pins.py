"""Tags stand for what was tried, whatever a registry says of them by now."""

import pytest
from msgspec.structs import replace

from edge import manifest
from edge.ctl.apply import pins
from edge.errors import ManifestError
from tests.support import builders as a

ONE, TWO = (f"sha256:{each * 64}" for each in "12")
WEB = "docker.io/library/web"


def written(image):
    """Return a manifest with one image."""
    return manifest.parse(f'name = "a"\n[workload.a]\nimage = "{image}"', file="a.toml")


def running(digest, tag="latest"):
    """Return a deployment of that image."""
    image = replace(a.workload().image, reference=WEB, tag=tag, digest=digest)
    return replace(a.deployment(), workloads=(a.workload(image=image),))


def test_a_tag_gets_the_digest_that_runs():
    """By way of the file; a short name is the same image."""
    found = pins.pins_from_deployments(
        [written("docker.io/web")], [running(ONE), running(TWO, "2")]
    )
    made = pins.apply_pins(written(WEB), pins.parse_lock_file(pins.format_lock_file(found)))
    assert manifest.images(made) == (f"{WEB}:latest@{ONE}",)


def test_a_digest_in_a_manifest_needs_no_pin():
    """It is the way to run what staging does not have."""
    own = written(f"{WEB}@{TWO}")
    assert pins.apply_pins(own, pins.pins_from_deployments([own], [])) == own


@pytest.mark.parametrize("tried", [[running(ONE, "2")], [running(ONE), running(TWO)]])
def test_no_digest_is_guessed(tried):
    """Where there is none, or two."""
    with pytest.raises(ManifestError, match=r"a\.toml:3.*cannot pin"):
        pins.pins_from_deployments([written(WEB)], tried)


@pytest.mark.parametrize("line", ["<<<<<<< HEAD", f'"{WEB}:1" = "2"', "a = 1"])
def test_a_damaged_file_is_refused(line):
    """As after a merge."""
    with pytest.raises(ManifestError, match=r"images\.lock:"):
        pins.parse_lock_file(f"[images]\n{line}\n")


def test_disk_and_qemu_of_a_machine_are_pinned():
    """Production boots what staging booted."""
    text = f'disk = "{WEB}:2"\nqemu = "{WEB}"\nresources.memory = "1GiB"'
    own = manifest.parse(f'name = "a"\n[workload.a]\n{text}')
    qemu, disk = (e.workloads[0].image for e in (running(ONE), running(TWO, "2")))
    tried = replace(a.deployment(), workloads=(a.workload(image=qemu, disk=disk),))
    made = pins.apply_pins(own, pins.pins_from_deployments([own], [tried]))
    assert manifest.images(made) == (f"{WEB}:2@{TWO}", f"{WEB}:latest@{ONE}")
