"""`edgectl image`: builds and configures firmware images.

Here ``-o`` names the output file; only `image list` has machine-readable output.
"""

import time
from contextlib import suppress
from pathlib import Path

import click

import edge
from edge import joinfile
from edge.card.networkfile import FILE_BYTES_MAX
from edge.encryption.labels import is_encrypted
from edge.errors import ConfigError, EdgeError
from edge.joinfile import JOIN_MAX, JoinFile
from edge.manifest import parser
from edge.tools.ctl.commands.image_flash import flash_image
from edge.tools.ctl.commands.image_machines import push_disk, qemu
from edge.tools.ctl.commands.image_run import run
from edge.tools.ctl.fleet.fleet import normalise_hub_url, open_fleet
from edge.tools.ctl.home import contexts
from edge.tools.ctl.options import GlobalOptions, global_options
from edge.tools.ctl.output import progress_bar, tables, terminal
from edge.tools.image import build as image_build
from edge.tools.image import disk, releases
from edge.tools.image.content import recipe, systems
from edge.tools.image.content.parts import BuildOptions
from edge.tools.image.content.systems import System
from edge.tools.image.disk import ConfigPartitionUpdate
from edge.tools.image.layout import card
from edge.tools.image.layout.card import ConfigPartitionFiles
from edge.util.text_utils import pluralise

SOURCE_TREE_RECIPES = Path(edge.__file__).parents[1] / "firmware-images"
INSTALLED_RECIPES = Path(edge.__file__).parent / "tools" / "image" / "recipes"
DEFAULT_RECIPES = SOURCE_TREE_RECIPES if SOURCE_TREE_RECIPES.is_dir() else INSTALLED_RECIPES
"""The image recipes: ``firmware-images`` in a git clone, or else the installed package's copy."""
MEGABYTE = 1_000_000
PATH_PARAM = click.Path(path_type=Path)
RECIPES_OPTION = click.option(
    "--recipes", type=PATH_PARAM, default=DEFAULT_RECIPES, help="Folder with the build recipes."
)
HUB_OPTION = click.option("--hub", "hubs", multiple=True, help="Override the join file's hub URL.")
NETWORK_OPTION = click.option(
    "--network", type=PATH_PARAM, help="Network settings file (network.toml) for the device."
)
WIFI_OPTION = click.option("--wifi", type=PATH_PARAM, help="TOML file with extra Wi-Fi networks.")


@click.group()
def image() -> None:
    """Build, configure, test and flash firmware images."""


image.add_command(run)
image.add_command(flash_image)
image.add_command(qemu)
image.add_command(push_disk)


@image.command("list")
@RECIPES_OPTION
@global_options
def list_recipes(opts: GlobalOptions, *, recipes: Path) -> None:
    """List the recipes from which firmware images can be built."""
    names = recipe.list_image_recipes(recipes)
    available = [recipe.read_image_recipe(recipes, name) for name in names]
    fields = ("name", "title", "architecture", "suite", "debian_choices")
    data = [tables.pick_fields(each, fields) for each in available]
    lines = (
        (each.name, each.architecture, ", ".join(map(str, each.debian_choices)), each.title)
        for each in available
    )
    opts.print_table(data, ("RECIPE", "ARCHITECTURE", "DEBIAN", "DEFAULT BUILD"), lines)


@image.command()
@click.argument("name", metavar="RECIPE")
@click.option("--system", help="The system to build, if the upgrade file has several.")
@click.option(
    "--debian",
    type=click.IntRange(min=1),
    metavar="RELEASE",
    help="The Debian release, such as 13 (default: the first in `image list`).",
)
@click.option("--join", type=PATH_PARAM, required=True, help="Join file (from `token create`).")
@NETWORK_OPTION
@WIFI_OPTION
@HUB_OPTION
@click.option("--ssh-key", type=PATH_PARAM, help="Enable SSH with this public key.")
@click.option("--firmware", is_flag=True, help="Include non-free firmware.")
@click.option(
    "--usb-import", is_flag=True, help="Import offline bundles from USB drives labelled TUTTI."
)
@RECIPES_OPTION
@click.option(
    "-o", "--output", type=PATH_PARAM, required=True, help="Output file, such as x.img[.zst]."
)
def build(  # noqa: PLR0913 - one parameter for each option
    name: str,
    *,
    system: str | None,
    debian: int | None,
    join: Path,
    network: Path | None,
    wifi: Path | None,
    hubs: tuple[str, ...],
    ssh_key: Path | None,
    firmware: bool,
    usb_import: bool,
    recipes: Path,
    output: Path,
) -> None:
    """Build a bootable image from RECIPE, or from an upgrade file such as upgrade.toml.

    The image contains the join file from `edgectl token create`, so anyone who has it
    can add devices to the fleet.
    """
    extras = BuildOptions(
        ssh_key=read_ssh_key(ssh_key),
        has_firmware=firmware,
        has_usb_import=usb_import,
        debian=debian or 0,
    )
    selected = select_system(name, system, extras, recipes.resolve())
    join_text = read_optional_file(join, JOIN_MAX)
    join_text = card.prepare_join_file(join_text, normalise_hub_urls(hubs), time.time())
    network_text = read_optional_file(network, FILE_BYTES_MAX)
    network_text = card.prepare_network_file(network_text, read_optional_file(wifi, FILE_BYTES_MAX))
    settings = ConfigPartitionFiles(join=join_text, network=network_text)
    image_build.check_output_path(output)
    for warning in recipe.find_warnings(selected.recipe, selected.options):
        terminal.print_message(f"warning: {warning}")
    floor = find_upgrade_floor(joinfile.parse(join_text))
    with progress_bar.show_progress("building") as report:
        built = releases.build_image(selected, settings, floor, output, report)
    limits = describe_join_token_limits(settings)
    terminal.print_message(f"built {output}: {built.bytes / MEGABYTE:.0f} MB, {limits}")
    terminal.print_message(f"also wrote: {', '.join(each.name for each in built.sidecar_files)}")


@image.command()
@click.argument("file", metavar="IMAGE", type=PATH_PARAM)
@click.option("--join", type=PATH_PARAM, help="New join file.")
@NETWORK_OPTION
@WIFI_OPTION
@HUB_OPTION
def configure(
    file: Path, *, join: Path | None, network: Path | None, wifi: Path | None, hubs: tuple[str, ...]
) -> None:
    """Replace the join file or network settings of a built IMAGE.

    Other settings stay as they are. IMAGE is replaced atomically.
    """
    if not (join or network or wifi or hubs):
        raise click.UsageError("nothing to change: use --join, --network, --wifi or --hub")
    change = ConfigPartitionUpdate(
        join=read_optional_file(join, JOIN_MAX) if join else None,
        network=read_optional_file(network, FILE_BYTES_MAX) if network else None,
        wifi=read_optional_file(wifi, FILE_BYTES_MAX),
        hubs=normalise_hub_urls(hubs),
    )
    with progress_bar.show_progress("configuring") as report:
        settings = disk.configure_image(file, change, time.time(), report)
    if image_build.sidecar_path(file, image_build.CHECKSUM_SUFFIX).exists():
        image_build.write_checksum(file)
    terminal.print_message(f"configured {file}: {describe_join_token_limits(settings)}")


def describe_join_token_limits(settings: ConfigPartitionFiles) -> str:
    """Describe an image's join token: how many devices may join, at which site, until when."""
    if (voucher := settings.join_token) is None:
        return "without a join file"
    until = tables.format_time(voucher.closes_at)
    noun = "encrypted device" if is_encrypted(voucher.labels) else "device"
    return f"for {pluralise(voucher.uses, noun)} at {voucher.site} until {until}"


def read_optional_file(path: Path | None, at_most: int) -> str:
    """Return the text of a file, or "" if no path was given."""
    return contexts.read_text(path, at_most) if path else ""


def normalise_hub_urls(hubs: tuple[str, ...]) -> tuple[str, ...]:
    """Return hub URLs in the form that join files use."""
    return tuple(map(normalise_hub_url, hubs))


def select_system(source: str, name: str | None, options: BuildOptions, recipes: Path) -> System:
    """Return the system to build: a recipe with ``options``, or a system of an upgrade file."""
    if not source.lower().endswith(".toml"):
        if name:
            raise click.UsageError("--system needs an upgrade file instead of a recipe")
        spec = recipe.read_image_recipe(recipes, source, options.debian)
        return systems.recipe_system(spec, options)
    if options != BuildOptions():
        keys = "debian, ssh_key, firmware and usb_import"
        raise click.UsageError(f"set {keys} in {source}, not as options")
    text = contexts.read_text(Path(source), parser.MAX_MANIFEST_BYTES)
    root = parser.load_toml_table(text, source, systems.TOP_LEVEL_KEYS)
    return systems.choose_system(root, name, recipes)


def find_upgrade_floor(join: JoinFile) -> int:
    """Return the number of the fleet's newest upgrade, so that no hub can replay it to a new card.

    The hub is asked only if that needs no passphrase; otherwise this machine's records count.
    """
    names = [
        name
        for name, each in contexts.load().contexts.items()
        if each.fleet == join.fleet and _has_had_root(name, join.root)
    ]
    if not names:
        problem = f"there is no context for the fleet {join.fleet}"
        terminal.print_message(f"warning: {problem}, so the image accepts its earlier upgrades too")
        return 0
    with open_fleet(names[0]) as fleet:
        problem = "" if fleet.is_key_unlocked else "the key is locked"
        try:
            if not problem:
                fleet.snapshot.documents("upgrade")
        except EdgeError as error:
            problem = str(error)
        if problem:
            effect = "the image accepts any upgrade that this machine has not seen, even an old one"
            terminal.print_message(f"warning: cannot ask the hub ({problem}), so {effect}")
        head = fleet.ledger.head("upgrade")
    return head.counter[0] if head else 0


def _has_had_root(context: str, fingerprint: str) -> bool:
    """Return whether a fingerprint is of a current or former root key of a context's fleet."""
    with open_fleet(context) as fleet:
        if not fleet.ledger.has_had_root(fingerprint):
            with suppress(EdgeError):
                fleet.snapshot.trusted_keys()
        return fleet.ledger.has_had_root(fingerprint)


def read_ssh_key(path: Path | None) -> str:
    """Return the public SSH key in a file, or "" if no path was given."""
    text = read_optional_file(path, systems.MAX_SSH_KEY_BYTES)
    try:
        return systems.parse_ssh_key(text, path) if path else ""
    except ValueError as error:
        raise ConfigError(str(error)) from error
