"""`edgectl image`: builds and configures bootable device images.

Here ``-o`` names the output file; only `image list` has machine-readable output.
"""

import time
from pathlib import Path

import click

import edge
from edge.ctl.commands.image_flash import flash_image
from edge.ctl.commands.image_machines import push_disk, qemu
from edge.ctl.commands.image_run import run
from edge.ctl.fleet.fleet import PORT
from edge.ctl.home import contexts
from edge.ctl.hub import web
from edge.ctl.options import Chosen, shared
from edge.ctl.output import bar, tables, terminal
from edge.errors import ConfigError
from edge.image import build as building
from edge.image import disk
from edge.image.content import recipe
from edge.image.content.parts import Wishes
from edge.image.disk import Change
from edge.image.layout import card
from edge.image.layout.card import Card
from edge.joinfile import JOIN_MAX
from edge.legible import counted
from edge.networkfile import FILE_MAX

CLONE = Path(edge.__file__).parents[1] / "firmware-images"
RECIPES = CLONE if CLONE.is_dir() else Path(edge.__file__).parent / "image" / "recipes"
"""Next to the packages in a git clone; inside a package in an installation."""
KEY_MAX = 16 * 1024
"""Bytes; the longest public key in use has less than a thousand."""
KEY_KINDS = ("ssh-", "ecdsa-", "sk-")
MEGABYTE = 1_000_000
PATH = click.Path(path_type=Path)
RECIPES_OPTION = click.option(
    "--recipes", type=PATH, default=RECIPES, help="Folder with the image recipes."
)
HUB_OPTION = click.option(
    "--hub", "hubs", multiple=True, help="Hub URL; overrides the join file's."
)
NETWORK_OPTION = click.option(
    "--network", type=PATH, help="network.toml: addresses, host name, NTP, registries."
)
WIFI_OPTION = click.option("--wifi", type=PATH, help="File with extra [[wifi]] tables.")


@click.group()
def image() -> None:
    """Build, configure, test and flash bootable device images."""


image.add_command(run)
image.add_command(flash_image)
image.add_command(qemu)
image.add_command(push_disk)


@image.command("list")
@RECIPES_OPTION
@shared
def list_recipes(opts: Chosen, *, recipes: Path) -> None:
    """List the image recipes."""
    available = [recipe.read(recipes, name) for name in recipe.names(recipes)]
    if opts.is_json:
        fields = ("name", "title", "architecture", "suite")
        terminal.show(opts.data([tables.picked(each, fields) for each in available]))
        return
    lines = ((each.name, each.architecture, each.title) for each in available)
    terminal.show(tables.table(("RECIPE", "ARCHITECTURE", "DESCRIPTION"), lines))


@image.command()
@click.argument("name", metavar="RECIPE")
@click.option("--join", type=PATH, required=True, help="Join file to embed.")
@NETWORK_OPTION
@WIFI_OPTION
@HUB_OPTION
@click.option("--ssh-key", type=PATH, help="Enable SSH with this public key.")
@click.option("--firmware", is_flag=True, help="Include non-free firmware.")
@RECIPES_OPTION
@click.option("-o", "--output", type=PATH, required=True, help="Such as x.img[.zst].")
def build(  # noqa: PLR0913 - one parameter for each option
    name: str,
    *,
    join: Path,
    network: Path | None,
    wifi: Path | None,
    hubs: tuple[str, ...],
    ssh_key: Path | None,
    firmware: bool,
    recipes: Path,
    output: Path,
) -> None:
    """Build a bootable image from RECIPE.

    The image contains the join file from `edgectl token create`, so anyone who has it
    can add devices to the fleet.
    """
    selected = recipe.read(recipes.resolve(), name)
    settings = Card(
        join=card.join_text(text_of(join, JOIN_MAX), addresses(hubs), time.time()),
        network=card.network_text(
            text_of(network, FILE_MAX) or card.NO_NETWORK, text_of(wifi, FILE_MAX)
        ),
    )
    extras = Wishes(ssh_key=public_key(ssh_key), has_firmware=firmware)
    building.check(output)
    with bar.shown("building") as report:
        built = building.build(selected, extras, settings, output, report)
    terminal.tell(f"built {output}: {built.bytes / MEGABYTE:.0f} MB, {terms(settings)}")
    terminal.tell(f"also wrote: {', '.join(each.name for each in built.beside)}")


@image.command()
@click.argument("file", metavar="IMAGE", type=PATH)
@click.option("--join", type=PATH, help="New join file.")
@NETWORK_OPTION
@WIFI_OPTION
@HUB_OPTION
def configure(
    file: Path,
    *,
    join: Path | None,
    network: Path | None,
    wifi: Path | None,
    hubs: tuple[str, ...],
) -> None:
    """Replace the join file or network settings of a built IMAGE.

    Other settings stay as they are. IMAGE is replaced atomically.
    """
    if not (join or network or wifi or hubs):
        raise click.UsageError("name what to change: --join, --network, --wifi, --hub")
    change = Change(
        join=text_of(join, JOIN_MAX) if join else None,
        network=text_of(network, FILE_MAX) if network else None,
        wifi=text_of(wifi, FILE_MAX),
        hubs=addresses(hubs),
    )
    with bar.shown("configuring") as report:
        settings = disk.configure(file, change, time.time(), report)
    if building.beside(file, building.CHECKSUM).exists():
        building.write_checksum(file)
    terminal.tell(f"configured {file}: {terms(settings)}")


def terms(settings: Card) -> str:
    """Describe how many devices may join with an image, where and until when."""
    if (voucher := settings.terms) is None:
        return "without a join file"
    until = tables.moment(voucher.closes_at)
    return f"for {counted(voucher.uses, 'device')} at {voucher.site} until {until}"


def text_of(path: Path | None, at_most: int) -> str:
    """Return the text of a file, or "" if no path was given."""
    return contexts.read(path, at_most) if path else ""


def addresses(hubs: tuple[str, ...]) -> tuple[str, ...]:
    """Return hub URLs in the form that join files use."""
    return tuple(str(web.address(each, port=PORT)) for each in hubs)


def public_key(path: Path | None) -> str:
    """Return the public SSH key in a file.

    Raises:
        ConfigError: the file contains anything else, such as a private key.
    """
    text = text_of(path, KEY_MAX).strip()
    if path is not None and (not text.startswith(KEY_KINDS) or "\n" in text):
        problem = "it is not one public SSH key; name the file that ends in .pub"
        raise ConfigError(f"cannot use {path}: {problem}")
    return text
