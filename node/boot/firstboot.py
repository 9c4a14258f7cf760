"""Set the host name and network configuration at every boot of a firmware image.

Runs before the network is up. It reads ``network.toml`` from the configuration partition (labelled
TUTTI) and writes configuration files below /run. A missing, damaged or invalid partition never
stops the boot: the device then uses DHCP, and the console shows the problem. It is started as
``python -m node.boot.firstboot``, which is faster than `edge-node` on a slow board.

edge-network.service runs it again at the start and at the failure of a trial of new settings.
"""

import hashlib
import json
import os
import re
import secrets
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from edge.card import networkfile
from edge.card.networkfile import NetworkFile
from edge.errors import ConfigError
from edge.util.text_utils import decode_text
from node.boot import network_config
from node.device import hardware

CONFIG_PARTITION_DIR = "run/tutti/card"
TRIAL_FILE = "run/tutti-node/network-trial.toml"
"""See `node.network_trial`. The file never exists at boot."""
HOSTNAME_FILE = "var/lib/tutti-firstboot/name"
CONFIG_STATUS_FILE = "run/tutti/card.json"
"""The file that reports a problem with the configuration partition to the console."""
NO_CONFIG_PARTITION_MESSAGE = "the configuration partition TUTTI cannot be read"
HOSTNAME_HASH_BYTES = 4
HOSTNAME_PATTERN = re.compile(r"tutti-[0-9a-f]{8}")


def write_boot_config(root: Path, is_mounted: Callable[[Path], bool] = Path.is_mount) -> str:
    """Write the network configuration below ``root``/run; return the host name to set.

    ``is_mounted`` distinguishes a mounted configuration partition from its empty mount point.
    """
    card = root / CONFIG_PARTITION_DIR
    network = NetworkFile()
    problem = NO_CONFIG_PARTITION_MESSAGE
    with suppress(OSError):  # on a worn-out card, even stat() can fail
        if is_mounted(card):
            network, problem = read_network_settings(card)
            problem = problem or _describe_misnamed_file(card)
    with suppress(OSError, ValueError, ConfigError):
        network = networkfile.parse((root / TRIAL_FILE).read_text(encoding="utf-8"))
        problem = ""
    name = network.hostname or default_hostname(root)
    rendered = network_config.render_network_files(network, name)
    for path, text in rendered.items():
        _write(root / "run" / path, text)
    for path in network_config.OPTIONAL_FILES - rendered.keys():
        (root / "run" / path).unlink(missing_ok=True)
    _write(root / CONFIG_STATUS_FILE, json.dumps({"problem": problem}))
    return name


def read_network_settings(card: Path) -> tuple[NetworkFile, str]:
    """Return the configuration partition's network settings, and an error text or ""."""
    try:
        with (card / "network.toml").open("rb") as file:
            text = decode_text(file.read(networkfile.FILE_BYTES_MAX + 1))
        return networkfile.parse(text), ""
    except FileNotFoundError:
        return NetworkFile(), ""
    except ConfigError as error:
        return NetworkFile(), str(error)
    except (OSError, ValueError) as error:
        return NetworkFile(), f"cannot read network.toml: {error}"


def _describe_misnamed_file(card: Path) -> str:
    """Return a problem if Notepad has appended ``.txt`` to a settings file's name, or ""."""
    for path in sorted(card.glob("*.toml.txt", case_sensitive=False)):
        return f"{path.name} is ignored; rename it to {path.stem}"
    return ""


def default_hostname(root: Path) -> str:
    """Return the saved host name, or derive one from the hardware and save it.

    It is saved so that a network card that is detected late cannot rename the device.
    """
    saved = hardware.read_text(root / HOSTNAME_FILE)
    if HOSTNAME_PATTERN.fullmatch(saved):
        return saved
    ids = f"{hardware.serial(root)} {hardware.mac_address(root)}".strip()
    digest = hashlib.sha256(ids.encode()).digest() if ids else secrets.token_bytes(8)
    name = f"tutti-{digest[:HOSTNAME_HASH_BYTES].hex()}"
    try:
        _write(root / HOSTNAME_FILE, name)
    except OSError as error:
        print(f"firstboot: cannot save host name {name}: {error}", file=sys.stderr)
    return name


def _write(path: Path, text: str) -> None:
    """Write a file atomically; it is world-readable unless it holds Wi-Fi credentials.

    An unchanged file is left alone, or networkd would reconfigure its interfaces.
    """
    with suppress(OSError, ValueError):
        if path.read_text(encoding="utf-8") == text:
            return
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.touch(mode=0o600)  # it may hold passwords, so start private
    with temporary.open("w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.chmod(0o600 if path.suffix == ".conf" and "wpa" in path.parts else 0o644)
    temporary.replace(path)


def main() -> None:
    """Configure this device; exit with 1 if /run is not writable."""
    try:
        name = write_boot_config(Path("/"))
        socket.sethostname(name)
    except OSError as error:
        sys.exit(f"firstboot: cannot prepare this device: {error}")
    print(f"firstboot: host name is {name}", file=sys.stderr)


if __name__ == "__main__":
    main()
