"""Filters and formats the inventory, for `edgectl get inventory`."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from edge.api.inventory import InventoryImage, InventoryRow
from edge.telemetry import export
from edge.tools.ctl.output import tables
from edge.util import csv_text
from edge.util.text_utils import join_truncated

TABLE_TITLES = (
    *("NAME", "SITE", "STATE", "BOARD", "SYSTEM", "KERNEL", "PODMAN", "TUTTI", "REBOOT"),
    *("ENCRYPTION", "IMAGES"),
)
DEVICE_COLUMNS = InventoryRow.__struct_fields__[:-1]
IMAGE_COLUMNS = InventoryImage.__struct_fields__
REBOOT_CELLS = {True: "required", False: "no", None: ""}
SHORT_DIGEST_LENGTH = len("sha256:") + 12


def select_image(rows: Iterable[InventoryRow], text: str) -> Iterator[InventoryRow]:
    """Yield the devices that have an image whose name contains ``text``, with only those images.

    An image whose name is unknown counts as a match, because it may be the one that is looked for.
    """
    for row in rows:
        if images := tuple(e for e in row.images if not e.image or text in _full_name(e)):
            yield replace(row, images=images)


def describe_gaps(rows: Sequence[InventoryRow]) -> Iterator[str]:
    """Yield a warning for each kind of fact that the inventory lacks."""
    if names := [row.name for row in rows if row.reboot_required is None]:
        advice = "a device must have been online with Tutti 0.6.0 or later"
        yield f"the system, kernel and Podman of {join_truncated(names)} are unknown; {advice}"
    if names := [row.name for row in rows if not all(each.image for each in row.images)]:
        cause = "an update is in progress, or the hub no longer has the revision"
        yield f"some images on {join_truncated(names)} are unknown: {cause}"


def format_table(rows: Iterable[InventoryRow], *, is_wide: bool) -> str:
    """Format one line for each device; only wide output has the whole digests."""
    lines = (
        (
            *(row.name, row.site, row.state, row.board, row.system, row.kernel, row.podman),
            row.tutti,
            REBOOT_CELLS[row.reboot_required],
            _encryption_cell(row),
            ", ".join(dict.fromkeys(_image_cell(each, is_wide=is_wide) for each in row.images)),
        )
        for row in rows
    )
    return tables.format_table(TABLE_TITLES, lines)


def format_csv(rows: Iterable[InventoryRow]) -> str:
    """Format one line for each image on a device, and one for a device without images."""
    lines: list[Iterable[str | float | None]] = [DEVICE_COLUMNS + IMAGE_COLUMNS]
    for row in rows:
        device = tables.pick_fields(row, DEVICE_COLUMNS)
        device["last_seen"] = export.format_time(row.last_seen) if row.last_seen else None
        device["unlockers"] = " ".join(row.unlockers)
        images = [tables.pick_fields(each, IMAGE_COLUMNS) for each in row.images]
        images = images or [dict.fromkeys(IMAGE_COLUMNS)]
        lines += ((*device.values(), *image.values()) for image in images)
    return csv_text.format_csv(lines)


def _encryption_cell(row: InventoryRow) -> str:
    """Return the state, with the kinds of unlocker; JSON and CSV have their names."""
    kinds = ", ".join(dict.fromkeys(each.partition(":")[0] for each in row.unlockers))
    return f"{row.encryption} ({kinds})" if kinds else row.encryption


def _full_name(image: InventoryImage, digest_length: int | None = None) -> str:
    tag = f":{image.tag}" if image.tag else ""
    return f"{image.image}{tag}@{image.digest[:digest_length]}"


def _image_cell(image: InventoryImage, *, is_wide: bool) -> str:
    if not image.image:
        return f"unknown ({image.replica})"
    return _full_name(image, None if is_wide else SHORT_DIGEST_LENGTH)
