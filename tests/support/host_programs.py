"""Builds the root folder of an image from programs of this machine."""

import re
import shutil
import subprocess
from pathlib import Path


def fill(root: Path, *programs: str) -> None:
    """Put programs of this machine into a folder, with the libraries that they need."""
    (root / "broker.conf").write_text("listener 1883\nallow_anonymous true\n")
    (root / "tmp").mkdir()
    for name in programs:
        program = shutil.which(name) or f"/usr/sbin/{name}"
        asked = ["ldd", program]  # fails where there is none: a static program
        output = subprocess.run(asked, check=False, capture_output=True, text=True).stdout
        for path in (program, *re.findall(r"(/\S+) \(0x", output)):
            target = root / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, target)
