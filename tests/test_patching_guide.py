"""The apt settings in the guide to patching devices, as apt reads them."""

import re
import subprocess
from pathlib import Path

GUIDE = Path(__file__).parent.parent / "docs/guides/inventory.md"


def test_unattended_upgrades_cover_the_origins_of_raspberry_pi_os(tmp_path):
    files = re.findall(r"apt\.conf\.d/\S+ <<'EOF'\n(.*?)\nEOF", GUIDE.read_text(), re.DOTALL)
    config = tmp_path / "apt.conf"
    config.write_text("\n".join((*files, "")))
    command = ("apt-config", "-c", config, "dump", "Unattended-Upgrade::Origins-Pattern")
    patterns = subprocess.check_output(command, text=True)
    assert {"Raspberry Pi Foundation", "Raspbian"} <= {*re.findall(r"origin=([^,]+)", patterns)}
