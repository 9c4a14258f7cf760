"""The README's lab commands, run verbatim in their own namespaces."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from tests.support.labs import ROOT
from tests.support.manual import FENCED_BLOCK
from tests.support.namespaces import ALONE, UNSHARE


@pytest.mark.long
def test_readme_lab_commands_work_verbatim(tmp_path: Path) -> None:
    blocks = {text for _, text in FENCED_BLOCK.findall((ROOT / "README.md").read_text())}
    (commands,) = (text for text in blocks if "lab up" in text)
    (manifest,) = (text for text in blocks if text.startswith('name = "web"'))
    (tmp_path / "web.toml").write_text(manifest)
    dev = shlex.quote(str(ROOT / "dev"))
    (tmp_path / "dev").write_text(f'#!/bin/sh\nexec {dev} "$@"\n')
    (tmp_path / "dev").chmod(0o755)
    subprocess.run([ROOT / "dev", "python", "-V"], check=True)  # the set-up needs a network
    homes = ("EDGE_HOME", "XDG_STATE_HOME")
    done = subprocess.run(
        [*UNSHARE, "sh", "-ec", ALONE, "sh", commands],
        cwd=tmp_path,
        env=os.environ | {name: str(tmp_path / name) for name in homes},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert set(re.findall(r"http://([\d.]+)", commands)) == {"10.90.0.10"}
    assert done.stdout.count("web 1 on web-") == 2
    assert "lab lab is removed" in done.stderr
    assert "warning" not in (done.stdout + done.stderr).lower(), done.stdout + done.stderr
