"""`edgectl image flash`: writes an image to a card or disk after two prompts."""

from pathlib import Path

import click

from edge.ctl.output import bar, terminal
from edge.ctl.output.exits import Ended, Exit
from edge.errors import ImageError
from edge.image import disk, flash, target
from edge.image.build import between, workshop
from edge.image.layout import packing
from edge.image.target import Target

PATH = click.Path(path_type=Path)
UNPACKED = 0.15
"""The share of the progress bar for decompressing the image."""


@click.command("flash")
@click.argument("file", metavar="IMAGE", type=PATH)
@click.argument("device", type=PATH)
@click.option("--yes-erase", metavar="DEVICE", help="Skip prompts; repeat DEVICE.")
def flash_image(file: Path, device: Path, *, yes_erase: str | None) -> None:
    """Erase DEVICE, such as /dev/sdb, and write IMAGE to it."""
    if not file.is_file():
        raise ImageError(f"cannot read {file}: there is no such file")
    drive = flash.look(device)
    # Check before prompting or unpacking: most errors do not depend on the image.
    _check(drive, 0)
    _confirm(drive, device, yes_erase)
    with workshop() as folder, bar.shown("flashing") as report:
        raw = file
        if packing.is_packed(file):
            raw = folder / "raw.img"
            packing.unpack(file, raw, between(report, 0.0, UNPACKED))
        disk.read_table(raw)
        _check(drive, raw.stat().st_size)
        flash.flash(raw, device, between(report, UNPACKED, 1.0))
    terminal.tell(f"wrote and verified {file.name} on {drive.path}; you can remove it")


def _check(drive: Target, size: int) -> None:
    if reason := target.refusal(drive, size):
        raise ImageError(f"cannot write an image to {drive.title}: {reason}")


def _confirm(drive: Target, device: Path, yes_erase: str | None) -> None:
    """Prompt twice, the second time for the name, unless ``--yes-erase`` gives it."""
    terminal.tell(drive.title)
    for line in drive.holds or ("no recognised data",):
        terminal.tell(f"  contains {line}")
    if yes_erase is not None:
        if yes_erase != str(device):
            problem = f"--yes-erase names {yes_erase}"
            raise click.UsageError(f"cannot write to {device}: {problem}")
        return
    click.confirm(f"Erase all of {drive.title}?", abort=True, err=True)
    typed = click.prompt("Type the name of the device to continue", err=True)
    if typed != str(device):
        raise Ended(Exit.FAILURE, f"cannot continue: {typed} is not {device}")
