"""The commands and the script of docs/guides/monitoring.md#http-api, against a real hub."""

import os
import shutil
import subprocess
import sysconfig

import pytest

from hub import settings
from tests.support import manual
from tests.support.hub_only_fleet import running_fleet

pytestmark = pytest.mark.long


def test_the_script_lists_devices_while_its_key_is_authorised(tmp_path):
    ((_, commands),) = manual.FENCED_BLOCK.findall(manual.section("guides/monitoring.md#http-api"))
    path = f"{sysconfig.get_path('scripts')}:{os.defpath}"

    def run(script):
        url = settings.load({}, {"state": tmp_path / "hub"}).url
        return subprocess.run(
            ("sh", "-ec", script.replace("https://hub.example:8443", url)),
            cwd=tmp_path,
            env={"PATH": path, "EDGE_HOME": str(tmp_path / "home")},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )

    with running_fleet(tmp_path) as edgectl:
        shutil.copy(manual.DOCS / "examples/api/list_devices.py", tmp_path)
        shutil.copy(tmp_path / "hub/ca.pem", tmp_path)
        listed = run(commands)
        assert (listed.returncode, listed.stdout) == (0, "n1 a ready\n"), listed.stderr
        assert (tmp_path / "report.key").stat().st_mode & 0o077 == 0

        edgectl(tmp_path, "operator", "remove", "report", "--yes")
        refused = run(commands.splitlines()[-1])
        assert (refused.returncode, refused.stdout) == (1, "")
        assert "/v1/sessions: 40" in refused.stderr
