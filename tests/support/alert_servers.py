"""Debian 13's Alertmanager and ntfy, unpacked and run on this machine."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

from tests.support.labs import wait
from tests.support.receivers import HERE


def unpack_servers(folder: Path) -> Path:
    """Unpack the programs and their libraries into a new folder; Debian 12 has no ntfy."""
    include = "--include=ntfy,prometheus-alertmanager"
    subprocess.run(("mmdebstrap", "--variant=extract", include, "trixie", folder), check=True)
    for name in ("lib", "lib64"):
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"usr/{name}")
    return folder


@contextmanager
def serving(root: Path, *command: str, health: str, host: str = HERE) -> Iterator[str]:
    """Run a server whose last option takes its address; yield its URL."""
    with socket.create_server((host, 0)) as free:
        address = f"{host}:{free.getsockname()[1]}"
    with subprocess.Popen(("chroot", root, *command, address)) as process:
        try:
            wait(lambda: get(f"http://{address}{health}"), "the server to start", within=60)
            yield f"http://{address}"
        finally:
            process.kill()


def get(url: str) -> str:
    try:
        with urlopen(url, timeout=60) as response:  # noqa: S310 - always http
            return response.read().decode()
    except OSError:
        return ""
