"""Adapts the ``edge-hub`` commands and their advice to a hub that runs from its image."""

import re
import sys
from pathlib import Path

from edge.errors import ConfigError
from hub import settings

MARKER_FILE = Path(sys.prefix) / "container-image"
"""Written by the Containerfile. A hub in a system container, such as LXC, does have systemd."""
MOUNTINFO_FILE = Path("/proc/self/mountinfo")
GUIDE = "docs/guides/hub-container.md"
REMEDIES = {
    "install": "run `edge-hub init` once, and then start the container",
    "uninstall": "remove the container; the hub's keys and data stay in its volume",
    "upgrade": "back up the hub, replace the image, and keep the volume",
}


def require_supported(verb: str) -> None:
    if verb in REMEDIES and MARKER_FILE.exists():
        problem = f"cannot {verb} a hub that runs in a container"
        raise ConfigError(f"{problem}: {REMEDIES[verb]} (see {GUIDE})")


def format_start_command(state: Path, *, is_installed: bool = False) -> str:
    """Return the command with which a user starts the hub whose state folder is ``state``.

    Inside the hub's container image, that is a Compose command. Elsewhere, ``is_installed`` means
    that the hub has a systemd unit, and the text then also offers `systemctl start`.
    """
    if MARKER_FILE.exists():
        return "docker compose up --wait"
    run = settings.format_edge_hub_command("run", state)
    return f"systemctl start edge-hub, or {run}" if is_installed else run


def backup_warning(file: Path) -> str:
    """Return a warning if a backup will be deleted with the hub's container, or else ""."""
    if not (MARKER_FILE.exists() and _is_temporary(file.resolve())):
        return ""
    problem = f"{file} is not on a volume, and will be lost when this container stops or is removed"
    command = "docker compose run --rm -v FOLDER:/backup hub backup /backup/hub.backup"
    return f"warning: {problem}; write it to a host folder with `{command}` (see {GUIDE})"


def _is_temporary(path: Path) -> bool:
    """Return whether a path is on the container's root file system, or on a tmpfs of its own."""
    try:
        lines = MOUNTINFO_FILE.read_text(errors="surrogateescape").splitlines()
    except OSError:
        return False
    is_tmpfs_by_mount_point = {}
    for line in lines:
        mount, _, file_system = line.partition(" - ")
        root, escaped = mount.split(" ")[3:5]
        mount_point = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), escaped)
        # A folder of the host's tmpfs has another root, and outlasts the container.
        is_tmpfs_by_mount_point[Path(mount_point)] = root == "/" and file_system.startswith(
            "tmpfs "
        )
    for folder in (path, *path.parents[:-1]):
        if folder in is_tmpfs_by_mount_point:
            return is_tmpfs_by_mount_point[folder]
    return True
