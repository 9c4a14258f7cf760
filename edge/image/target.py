"""The target disk for flashing, and the safety checks before overwriting it."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from edge.image.layout.gpt import MIB, SECTOR

COLUMNS = "NAME,TYPE,SIZE,MODEL,TRAN,RO,FSTYPE,LABEL,PARTLABEL,MOUNTPOINTS,LOG-SEC"
WHOLE = frozenset({"disk", "loop"})
"""The lsblk types that are a whole disk rather than a partition."""
SYSTEM = frozenset({"/", "/boot", "/boot/efi", "/usr", "/var", "/home", "[SWAP]"})
STATE_LEAST = 640 * MIB
"""Space for the state partition: 512 MiB, plus an eighth of the total as spare."""
GIGABYTE = 1e9


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """A block device. ``contents`` describes each of its partitions in one line."""

    path: str
    kind: str
    size: int
    model: str = ""
    is_read_only: bool = False
    sector: int = SECTOR
    """In bytes. The partition table counts in sectors."""
    holds: tuple[str, ...] = ()
    mounted: tuple[str, ...] = ()

    @property
    def title(self) -> str:
        """The path, model and size, for display."""
        model = f"{self.model}, " if self.model else ""
        return f"{self.path} ({model}{self.size / GIGABYTE:.1f} GB)"


def parse(output: bytes) -> Target:
    """Parse the output of ``lsblk --json --bytes --paths``."""
    device = json.loads(output)["blockdevices"][0]
    parts = tuple(_walk(device))
    bus, model = (str(device.get(key) or "").strip() for key in ("tran", "model"))
    return Target(
        path=str(device["name"]),
        kind=str(device["type"]),
        size=int(device["size"] or 0),
        model=f"{model} ({bus})" if model and bus else model or bus,
        is_read_only=bool(device["ro"]),
        sector=int(device.get("log-sec") or SECTOR),
        holds=tuple(
            _describe(each) for each in parts[1:] or parts if _has_content(each)
        ),
        mounted=tuple(place for each in parts for place in _mounts(each)),
    )


def refusal(target: Target, image_bytes: int) -> str:
    """Return why an image must not be written to ``target``, or "" if it may."""
    if target.kind not in WHOLE:
        return f"it is a {target.kind}, not a whole disk"
    return _busy_reason(target) or _unfit_reason(target, image_bytes + STATE_LEAST)


def _busy_reason(target: Target) -> str:
    if system := sorted(SYSTEM & set(target.mounted)):
        return f"this machine runs from it ({', '.join(system)})"
    if target.mounted:
        mounts = ", ".join(sorted(target.mounted))
        return f"it is in use; unmount {mounts} first"
    return ""


def _unfit_reason(target: Target, needed: int) -> str:
    if target.is_read_only:
        return "it is read-only; check the card's write-protect switch"
    if target.sector != SECTOR:
        problem = f"its sectors have {target.sector} bytes, but images need {SECTOR}"
        return f"{problem}; reformat it (nvme format), or use another disk"
    if target.size < needed:
        has, needs = target.size / GIGABYTE, needed / GIGABYTE
        return f"it is too small: it has {has:.1f} GB, the device needs {needs:.1f} GB"
    return ""


def _walk(device: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    yield device
    for each in device.get("children") or ():
        yield from _walk(each)


def _mounts(device: Mapping[str, Any]) -> list[str]:
    return [each for each in device.get("mountpoints") or () if each]


def _has_content(device: Mapping[str, Any]) -> bool:
    return any(device.get(key) for key in ("fstype", "label", "partlabel", "children"))


def _describe(device: Mapping[str, Any]) -> str:
    fields = (device.get("partlabel"), device.get("fstype"), device.get("label"))
    text = " ".join(dict.fromkeys(str(each) for each in fields if each))
    size = int(device.get("size") or 0) / GIGABYTE
    return f"{device['name']}: {text or device['type']}, {size:.1f} GB"
