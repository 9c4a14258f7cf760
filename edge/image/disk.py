"""Inspect an existing image, and rewrite its card (the configuration partition)."""

from dataclasses import dataclass
from pathlib import Path

from edge.errors import ConfigError, ImageError
from edge.image.build import between, workshop
from edge.image.content import tools
from edge.image.layout import assemble, card, fat, gpt, packing
from edge.image.layout.assemble import Report
from edge.image.layout.card import Card
from edge.image.layout.gpt import Table
from edge.legible import decoded

AGAIN = "build it again with `edgectl image build`"


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """New files for a card; None keeps the old one. ``hubs`` go in the join file."""

    join: str | None = None
    network: str | None = None
    wifi: str = ""
    hubs: tuple[str, ...] = ()


def read_table(image: Path) -> Table:
    """Return the partition table of a raw image.

    Raises:
        ImageError: it is not a Tutti image, or is truncated.
    """
    if not image.is_file():
        raise ImageError(f"cannot read {image}: there is no such file")
    try:
        table = gpt.parse(tools.call("sfdisk", "--json", image))
    except ImageError as error:
        problem = f"cannot use {image}: it is not a Tutti image ({error})"
        raise ImageError(problem) from error
    names = {each.name for each in table.partitions}
    if gpt.ROOT_A not in names:
        problem = f"it has no partition {gpt.ROOT_A}"
        raise ImageError(f"cannot use {image}: it is not a Tutti image ({problem})")
    if gpt.CARD not in names:
        problem = f"it has no partition {gpt.CARD}"
        raise ImageError(f"cannot use {image}: {problem}; {AGAIN}")
    end = max(each.start + each.size for each in table.partitions)
    if image.stat().st_size < end:
        raise ImageError(f"cannot use {image}: it is truncated; {AGAIN}")
    return table


def read_card(image: Path, table: Table) -> Card:
    """Return the contents of the TUTTI partition, without validating them.

    Raises:
        ImageError: the partition is damaged.
    """
    volume = fat.at(image, table[gpt.CARD], 0)
    try:
        contents = {each: fat.read(volume, each) for each in (card.JOIN, card.NETWORK)}
        texts = {name: decoded(content or b"") for name, content in contents.items()}
    except (ImageError, ValueError) as error:
        problem = f"cannot read partition {gpt.CARD} of {image}: it is damaged"
        advice = "pass both --join and --network to recreate it"
        raise ImageError(f"{problem}; {advice} ({error})") from error
    return Card(join=texts[card.JOIN], network=texts[card.NETWORK])


def configure(image: Path, change: Change, now: float, report: Report) -> Card:
    """Rewrite the card of a raw or compressed image; return the new card.

    The partition is reformatted, so no trace of an older join file or any other file
    remains. The image is replaced atomically.

    Raises:
        ConfigError: the new join or network file is invalid.
        ImageError: the image is not Tutti's or is damaged, or the disk is full.
    """
    if not packing.is_packed(image):
        report("copying", 0.0)
        with packing.replacing(image, packing.PRIVATE) as part:
            read_table(image)
            tools.call("cp", "--sparse=always", image, part)
            return _rewrite_card(part, change, now)
    with workshop() as folder, packing.replacing(image, packing.PRIVATE) as part:
        raw = folder / "raw.img"
        packing.unpack(image, raw, between(report, 0.0, 0.3))
        new_card = _rewrite_card(raw, change, now)
        packing.pack(raw, part, between(report, 0.3, 1.0))
        return new_card


def _rewrite_card(raw: Path, change: Change, now: float) -> Card:
    table = read_table(raw)
    replaces_all = change.join is not None and change.network is not None
    before = Card() if replaces_all else read_card(raw, table)
    join = before.join if change.join is None else change.join
    network = before.network if change.network is None else change.network
    if not join and change.hubs:
        raise ConfigError("cannot set a hub: the image has no join file; pass --join")
    new_card = Card(
        join=card.join_text(join, change.hubs, now) if join else "",
        network=card.network_text(network or card.NO_NETWORK, change.wifi),
    )
    assemble.write_card(new_card, raw, table, int(now))
    return new_card
