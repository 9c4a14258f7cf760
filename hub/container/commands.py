"""Refuses the commands that manage a systemd service when the hub runs from its image."""

import sys
from pathlib import Path

from edge.errors import ConfigError

MARKER_FILE = Path(sys.prefix) / "container-image"
"""Written by the Containerfile. A hub in a system container, such as LXC, does have systemd."""
REMEDIES = {
    "install": "run `edge-hub init` once, and then start the container",
    "uninstall": "remove the container; the hub's keys and data stay in its volume",
    "upgrade": "back up the hub, replace the image, and keep the volume",
}


def require_supported(verb: str) -> None:
    if verb in REMEDIES and MARKER_FILE.exists():
        problem = f"cannot {verb} a hub that runs in a container"
        raise ConfigError(f"{problem}: {REMEDIES[verb]} (see docs/guides/hub-container.md)")
