"""`edgectl image qemu` and `image disk`: what virtual machines need in a registry."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import click
from msgspec.structs import replace

from edge import manifest
from edge.ctl.deploy import images
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.options import Chosen, shared
from edge.ctl.output import terminal
from edge.ctl.registry import lookup
from edge.ctl.secrets import registry_logins
from edge.errors import ConfigError, RequestError, TrustError, Unreachable
from edge.image.machines import pushing
from edge.image.machines import qemu as content
from edge.manifest import Reference
from edge.registry import access
from edge.registry.client import Client

ARCHITECTURES = click.Choice(sorted(content.PROCESSORS))
FILE = click.Path(path_type=Path, exists=True, dir_okay=False)
QCOW2, BOOTABLE, SECTOR = b"QFI\xfb", b"\x55\xaa", 512


@click.command()
@click.argument("name", metavar="IMAGE")
@click.option(
    "--architecture",
    "architectures",
    type=ARCHITECTURES,
    multiple=True,
    default=ARCHITECTURES.choices,
    help="Only for these devices.",
)
@shared
def qemu(chosen: Chosen, name: str, *, architectures: tuple[str, ...]) -> None:
    """Build what runs virtual machines, and push it as IMAGE.

    It is made of Debian's packages. Manifests look for it beside their disk, as
    registry.example/tutti-qemu:1.
    """
    target = _target(name)
    with _entered(chosen, target) as registry, TemporaryDirectory() as folder:
        layers = {}
        for each in sorted(set(architectures)):
            terminal.tell(f"fetching Debian's packages for {each}")
            root = Path(folder, each)
            content.unpack(each, root)
            files = content.files(each, root) | content.licences(root)
            layers[each] = pushing.pack(files, root.with_suffix(".layer"))
        _show(chosen, target, pushing.push(registry, target, layers, content.START))


@click.command("disk")
@click.argument("file", type=FILE)
@click.argument("name", metavar="IMAGE")
@click.option(
    "--architecture",
    type=ARCHITECTURES,
    default="amd64",
    show_default=True,
    help="That of the system on it.",
)
@shared
def push_disk(chosen: Chosen, file: Path, name: str, *, architecture: str) -> None:
    """Push FILE, the disk of a virtual machine, as IMAGE; raw or qcow2."""
    target = _target(name)
    with file.open("rb") as opened:
        first = opened.read(SECTOR)
    if not first.startswith(QCOW2) and not first.endswith(BOOTABLE):
        problem = f"cannot boot {file}: it is neither qcow2 nor a raw disk that boots"
        raise ConfigError(f"{problem}; unpack it, or use `qemu-img convert -O qcow2`")
    with _entered(chosen, target) as registry, TemporaryDirectory() as folder:
        layer = pushing.pack({"disk/disk.img": file}, Path(folder, "layer"))
        _show(chosen, target, pushing.push(registry, target, {architecture: layer}))


def _target(name: str) -> Reference:
    try:
        found = manifest.reference(name)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    if found.digest:
        raise click.UsageError(f"cannot push to a digest: write {found.name}:TAG")
    return found


@contextmanager
def _entered(chosen: Chosen, target: Reference) -> Iterator[Client]:
    """Open a registry with this machine's login; the fleet's may only read."""
    with open_fleet(chosen.context) as opened:
        way = images.desk(opened).enter(target.registry, target.repository)
        registry_logins.learn(opened, [target.name])
        fleets = access.chosen(target.name, registry_logins.known(opened).get)
    if fleets:
        ca = way.ca or fleets.ca
        is_plain = fleets.is_plain or (way.is_plain and not ca)
        way = replace(way if way.has_login else fleets, ca=ca, is_plain=is_plain)
    try:
        with Client(target.registry, way) as registry:
            registry.check()  # before minutes of work
            yield registry
    except (RequestError, TrustError, Unreachable) as error:
        if isinstance(error, RequestError) and error.reason.startswith("login"):
            problem = f"cannot push {target.name} without an account that may write"
            advice = f"run `podman login {target.registry}`, or `docker login`"
            raise ConfigError(f"{problem}: {advice}") from error
        raise lookup.explained(target, error) from None


def _show(chosen: Chosen, target: Reference, digest: str) -> None:
    name = f"{target.name}:{target.tag}@{digest}"
    terminal.show(chosen.data({"image": name}) if chosen.is_json else name)
