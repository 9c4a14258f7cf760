"""Unlocks the disk of an encrypted device that is mounted on this machine.

A device that has enrolled again after damage has several keys: its earlier slots are in
``aside/N``, and its earlier stores are renamed.
"""

import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from edge.encryption import slots
from edge.encryption.protocol import Openers
from edge.errors import ConfigError, TrustError
from edge.tools.ctl.actions.unlocks import NO_SLOT_ADVICE
from edge.tools.ctl.output.exits import not_found
from node.device import slot_store
from node.encryption import disk_key, folders
from node.settings import Settings


@dataclass(frozen=True, slots=True, kw_only=True)
class MountedDisk:
    """A device's present and earlier state folders, and its encrypted stores."""

    states: tuple[Path, ...]
    stores: tuple[Path, ...]


def find_disk(mount: Path) -> MountedDisk:
    """Return the device's folders below its root file system, or below an image's ``/var``."""
    if sys.platform != "linux" or os.geteuid():
        advice = "run `sudo edgectl node unlock --mounted PATH --key FILE` on Linux"
        raise ConfigError(f"cannot unlock {mount} as this user or on this system; {advice}")
    default = Settings()
    for top in ("/", "/var"):
        state = mount / default.state.relative_to(top)
        store = mount / default.containers.relative_to(top)
        renamed = sorted(store.parent.glob(f"{store.name}{folders.SET_ASIDE_SUFFIX}*"))
        states = _folders_below(mount, (state, *sorted(state.glob("aside/*"))))
        stores = tuple(filter(disk_key.is_encrypted, _folders_below(mount, (store, *renamed))))
        if states and stores:
            return MountedDisk(states=states, stores=stores)
    advice = "mount the device's root file system there, or the data partition of a firmware image"
    raise not_found(f"cannot find an encrypted device's folders in {mount}; {advice}")


def _folders_below(mount: Path, paths: Iterable[Path]) -> tuple[Path, ...]:
    """Skip links that leave the mount: on a stolen disk they could lead to this machine's files."""
    return tuple(e for e in paths if e.is_dir() and e.resolve().is_relative_to(mount.resolve()))


def unlock_disk(disk: MountedDisk, keys: Openers) -> set[Path]:
    """Give the disk's keys to the kernel, until it is unmounted; return the folders they open."""
    stored = [slot for state in disk.states for slot in slot_store.load(state).of_kind("operator")]
    if not stored:
        problem = f"cannot unlock {disk.states[0]}: its key slots are destroyed"
        raise TrustError("no-slots", problem)
    private = (state / folders.ENCRYPTED_FOLDER for state in disk.states)
    candidates = (*disk.stores, *(each for each in private if not each.is_symlink()))
    unlocked: set[Path] = set()
    for slot in (each for each in stored if each.unlocker.key in keys):
        with suppress(TrustError):  # a damaged slot must not hide the others
            key = slots.recover_disk_key(slot, keys[slot.unlocker.key])
            unlocked.update(disk_key.unlock_matching(candidates, key))
    return unlocked


def require_unlocked(disk: MountedDisk, unlocked: set[Path]) -> None:
    if locked := ", ".join(str(each) for each in disk.stores if each not in unlocked):
        problem = f"cannot unlock {locked}: no key slot for this key opens it"
        raise TrustError("not-sealed-to-us", f"{problem}; {NO_SLOT_ADVICE}")
