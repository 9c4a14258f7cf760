"""Where an encrypted device keeps its key and its private files."""

from pathlib import Path

from edge.util import files

ENCRYPTED_FOLDER = "encrypted"
ENCRYPTED_FORMAT = 2
"""The format of an encrypted device's state folder. Release 0.6.0 refuses to open it."""
LOCKED_RUN_FOLDER = "locked"
"""Within the run folder: what a locked daemon has instead of its private folder."""
SET_ASIDE_SUFFIX = ".old-"
"""With a number, ends the name of a folder that `edge-node prepare-disk` has renamed."""
SLOTS_FILE_NAME = "unlock.json"
SLOTS_FILES = (SLOTS_FILE_NAME, f"copies/{SLOTS_FILE_NAME}")
"""The two copies of the key slots, relative to the state folder."""


def is_encrypted(state: Path) -> bool:
    """Return whether a state folder is that of an encrypted device, locked or not.

    Either of two signs is enough, so that the loss of one does not make the device plain.
    """
    if (state / ENCRYPTED_FOLDER).exists():
        return True
    return files.read_state_format_version(state) == ENCRYPTED_FORMAT


def private_folder(state: Path) -> Path:
    """Return the folder for the files that contain workloads' data, such as logs."""
    return state / ENCRYPTED_FOLDER if is_encrypted(state) else state


def has_slots(state: Path) -> bool:
    return any((state / name).exists() for name in SLOTS_FILES)
