"""A copy of the device's own shell, mounted into containers whose image has none.

The copy includes the dynamic loader and the libraries, so it runs in any image and
matches the device's architecture without Tutti shipping a binary. It is made once, on
disk: containers mount it again after a power cut. It holds no secret.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

from edge.errors import ConfigError, StoreError
from edge.util import files
from node.containers.secret_mounts import LOADER_NAME, SHELL_NAME

SHELL_CANDIDATES = ("/bin/bash", "/bin/sh")
"""The shells to try. Bash is first, as dash drops variables named like ``discovery.type``."""
EXECUTABLE_MODE = 0o755
LDD_TIMEOUT = 30.0  # seconds; it takes milliseconds
LDD_LINE_PATTERN = re.compile(r"^\s*(?:(\S+) => )?(/\S+) \(0x", re.MULTILINE)
"""A line of ldd(1): a library with its name and path, or the loader with a path."""


def copy_host_shell(folder: Path) -> None:
    """Copy the host's shell and its libraries into ``folder``, unless already copied.

    Raises `StoreError` if the copy cannot be written, and `ConfigError` if the device
    has no shell that can be copied.
    """
    if (folder / SHELL_NAME).exists():
        return
    try:
        sources = _sources()
        shutil.rmtree(folder, ignore_errors=True)  # an interrupted copy
        files.make_folder(folder)
        folder.chmod(EXECUTABLE_MODE)
        # The shell is written last, so its presence means that the copy is complete.
        for name, source in sources.items():
            files.write(folder / name, Path(source).read_bytes(), mode=EXECUTABLE_MODE)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise StoreError(f"cannot copy the host's shell binary to {folder}: {error}") from error


def _sources() -> dict[str, str]:
    """Map each file name in the shell's copy to its source path on the host, the shell last."""
    for shell in filter(os.path.exists, SHELL_CANDIDATES):
        # With this variable the loader lists the libraries instead of running it.
        traced = subprocess.run(
            [shell, "-c", ":"],
            env={"LD_TRACE_LOADED_OBJECTS": "1"},
            capture_output=True,
            text=True,
            check=False,
            timeout=LDD_TIMEOUT,
        )
        sources = parse_ldd_output(traced.stdout)
        if LOADER_NAME in sources:
            return sources | {SHELL_NAME: shell}
    raise ConfigError(
        "cannot pass secrets as environment variables: that needs a shell, and the device has no "
        'shell to mount; install bash on the device, or use a file such as "/run/secrets/password"'
    )


def parse_ldd_output(trace: str) -> dict[str, str]:
    """Parse the output of ldd(1) into a map of library file name to path on the host."""
    sources = {}
    for name, path in LDD_LINE_PATTERN.findall(trace):
        # Libraries from /etc/ld.so.preload have no name either (Raspberry Pi OS).
        if re.match(r"ld(64)?[-.]", Path(path).name):
            sources[LOADER_NAME] = path
        elif name:
            sources[Path(name).name] = path
    return sources
