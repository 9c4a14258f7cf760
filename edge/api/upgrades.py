"""API types for the progress of an upgrade."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc
from edge.documents.upgrades import UpgradeStatus
from edge.names import Counter


class UpgradeStatusRow(UpgradeStatus, frozen=True, forbid_unknown_fields=False):
    """What a device runs, and its progress with an upgrade, as the device last reported them."""


class UpgradeDeviceRow(Struct, frozen=True, kw_only=True, gc=False):
    """One device's progress with the newest upgrade."""

    name: str
    site: str = ""
    wave: Annotated[Counter, doc("counted from 0")] = 0
    state: Annotated[
        str,
        doc(
            "unaffected, pending, downloading, blocked, waiting, ready, installing, verifying, "
            "rolling-back, committed, failed or reverted"
        ),
    ]
    reason: str = ""
    is_revert: Annotated[bool, doc("whether the state is that of undoing the upgrade")] = False
    is_online: bool = True
    is_stuck: Annotated[bool, doc("whether an attempt has had no result for too long")] = False
    is_skipped: Annotated[bool, doc("whether an operator let the rollout go on without it")] = False
    closed_until: Annotated[str, doc("when its site opens, for people; empty if not closed")] = ""


class UpgradeWaveRow(Struct, frozen=True, kw_only=True):
    """The number of affected devices in one wave, without those of earlier waves."""

    devices: Counter = 0
    committed: Counter = 0
    is_open: bool = False


class UpgradeProgress(Struct, frozen=True, kw_only=True):
    """The progress of the newest upgrade."""

    target: Annotated[Counter, doc("the upgrade's number; 0 if none was ever signed")] = 0
    version: Annotated[Counter, doc("the version of the signed document")] = 0
    phase: Annotated[
        str,
        doc(
            "none, running, paused, halted (a device failed or is stuck), reverting, reverted or "
            "complete; offline devices may catch up after the last two"
        ),
    ] = "none"
    reason: Annotated[str, doc("why the upgrade has halted or is being undone")] = ""
    wave: Annotated[Counter, doc("the last open wave, counted from 0")] = 0
    waves: tuple[UpgradeWaveRow, ...] = ()
    devices: Annotated[tuple[UpgradeDeviceRow, ...], doc("devices with an updater, by name")] = ()
    without_updater: Annotated[tuple[str, ...], doc("devices that cannot be upgraded")] = ()
