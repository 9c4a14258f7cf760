"""Unlocks the disk of an encrypted device that is mounted on this machine."""

import os
import sys
from pathlib import Path

from edge.encryption import slots
from edge.encryption.protocol import Openers
from edge.errors import ConfigError, TrustError
from edge.tools.ctl.actions.unlocks import NO_SLOT_ADVICE
from edge.tools.ctl.output.exits import not_found
from node.device import slot_store
from node.encryption import disk_key, folders
from node.settings import Settings


def find_disk(mount: Path) -> Settings:
    """Return the device's folders below its root file system, or below an image's ``/var``."""
    if sys.platform != "linux" or os.geteuid():
        advice = "run `sudo edgectl node unlock --mounted PATH --key FILE` on Linux"
        raise ConfigError(f"cannot unlock {mount} as this user or on this system; {advice}")
    default = Settings()
    for top in ("/", "/var"):
        state = mount / default.state.relative_to(top)
        containers = mount / default.containers.relative_to(top)
        if not all(each.resolve().is_relative_to(mount.resolve()) for each in (state, containers)):
            continue  # a link on a stolen disk could lead to this machine's own folders
        if (state / folders.ENCRYPTED_FOLDER).is_dir():
            return Settings(state=state, containers=containers)
    advice = "mount the device's root file system there, or the data partition of a firmware image"
    raise not_found(f"cannot find an encrypted device's folders in {mount}; {advice}")


def unlock_disk(disk: Settings, keys: Openers) -> None:
    """Give the disk's key to the kernel, which keeps it until the disk is unmounted."""
    stored = slot_store.load(disk.state).of_kind("operator")
    if not stored:
        raise TrustError("no-slots", f"cannot unlock {disk.state}: its key slots are destroyed")
    slot = next((each for each in stored if each.unlocker.key in keys), None)
    if slot is None:
        problem = f"cannot unlock {disk.state}: it has no key slot for this key"
        raise TrustError("not-sealed-to-us", f"{problem}; {NO_SLOT_ADVICE}")
    disk_key.unlock(disk, slots.recover_disk_key(slot, keys[slot.unlocker.key]))
