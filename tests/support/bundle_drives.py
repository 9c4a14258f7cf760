"""Carries an offline bundle from a lab's operator to a device."""

import json
from pathlib import Path
from typing import Any

from tests.support import sites
from tests.support.labs import Lab


def export(lab: Lab) -> Path:
    drive = lab.folder / "drive"
    lab.edgectl("bundle", "export", "--site", sites.status(lab, "n1")["site"], str(drive))
    return drive


def import_on_n3(lab: Lab, drive: Path, code: int, within: int = 150) -> dict[str, Any]:
    command = ("edge-node", "import", str(drive), "--within", str(within), "-o", "json")
    done = lab.edgectl("lab", "exec", "--name", lab.name, "n3", "--", *command, code=code)
    print(done.stderr)
    return json.loads(done.stdout or "{}")
