"""Runs `edge-hub` commands in this process, on the folder of a stopped hub."""

import os
from pathlib import Path

import pytest

from hub import cli
from tests.support import builders, offline_hub

NOTE = "# the hub of our shops\r\nannounce = false"


@pytest.fixture
def edge_hub(capsys):
    """Runs a command and returns its stderr; the exit code must be ``code``."""

    def run(state: Path, *arguments: object, code: int = 0) -> str:
        with pytest.raises(SystemExit) as exited:
            cli.main([*map(str, arguments), "--state", str(state)])
        stderr = capsys.readouterr().err
        assert exited.value.code == code, stderr
        return stderr

    mask = os.umask(0o022)
    yield run
    os.umask(mask)


@pytest.fixture
async def hub(tmp_path: Path) -> Path:
    """The folder of a hub with a device that runs something."""
    folder, device = tmp_path / "hub", builders.Device("n1")
    folder.mkdir()
    offline_hub.init_hub(folder)
    (folder / "hub.toml").write_text(NOTE)
    async with offline_hub.open_writer(folder) as writer:
        await offline_hub.adopt_and_enrol(writer, device)
        offline_hub.report(writer, device)
        await offline_hub.post(writer, builders.signed(builders.deployment()))
        await writer.flush()
    return folder
