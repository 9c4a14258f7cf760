"""Debian's Caddy as the ingress of docs/examples/entrance.toml."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path

from tests.soak.images import copy_with_libraries, find_program
from tests.support.labs import ROOT, Lab

MANIFEST = ROOT / "docs/examples/entrance.toml"
ENTRYPOINT = """#!/bin/sh
export XDG_DATA_HOME=/data XDG_CONFIG_HOME=/tmp  # as in the official image
exec /bin/program "$@"
"""


def push_image(lab: Lab, root: Path) -> None:
    """Build the image in ``root``, and publish it under the official name, as a mirror would."""
    for folder in ("bin", "tmp", "data", "etc"):
        (root / folder).mkdir(parents=True)
    program = find_program("caddy").resolve()
    copy_with_libraries(root, [program])
    (root / program.relative_to("/")).rename(root / "bin/program")
    (root / "bin/caddy").write_text(ENTRYPOINT)
    (root / "bin/caddy").chmod(0o755)
    shutil.copy(find_program("busybox"), root / "bin/sh")
    lab.lab("image", str(root), "docker.io/library/caddy:2")


def create_authority(lab: Lab, home: Path) -> Path:
    """Run the ingress guide's commands that create the CA; return its certificate."""
    guide = (ROOT / "docs/guides/ingress.md").read_text().replace("\\\n", "")
    for line in re.findall(r"^(?:openssl|edgectl secret) .*", guide, re.MULTILINE):
        program, *words = shlex.split(line.replace("~", str(home)))
        if program == "edgectl":
            lab.edgectl(*words)
        else:
            subprocess.run([program, *words], check=True)
    return home / "ca.crt"
