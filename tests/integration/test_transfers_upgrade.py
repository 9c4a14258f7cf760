"""`cp` and `port-forward` with every mix of release 0.4.0 and this one."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from edge.lab.layout import HUB_MACHINE_NAME
from tests.support import labs, mixed_releases, transfers
from tests.support.labs import Lab
from tests.support.mixed_releases import Mixed
from tests.support.mixed_replication import wait_for_answer
from tests.support.release_commits import RELEASE_0_4

release = mixed_releases.release
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


def transfer_both_ways(lab: Lab, edgectl: Path) -> None:
    content = os.urandom(3_000_000)
    (lab.folder / "blob").write_bytes(content)
    options = {"cwd": lab.folder, "env": lab.environment | {"PYTHONPATH": ""}, "text": True}
    for paths in (("blob", transfers.REMOTE_FILE), (transfers.REMOTE_FILE, "copy")):
        subprocess.run([edgectl, "cp", *paths], check=True, **options)
    assert (lab.folder / "copy").read_bytes() == content
    ways = {transfers.SINK_PORT: transfers.upload, transfers.SOURCE_PORT: transfers.download}
    for port, transfer in ways.items():
        command = [edgectl, "port-forward", "files", f"0:{port}"]
        process = subprocess.Popen(command, stderr=subprocess.PIPE, **options)
        with transfers.forwarded_address(process) as address:
            transfer(address, content)


@pytest.mark.parametrize("release", [RELEASE_0_4], indirect=True)
def test_files_arrive_whole_between_releases(release: Path, tmp_path: Path) -> None:
    clients = (release / ".venv/bin/edgectl", Path(sys.executable).with_name("edgectl"))
    with labs.subnet() as octet:
        lab = Lab(name=f"t{octet}", prefix=f"10.{octet}.0", folder=tmp_path)
        mixed = Mixed(lab=lab, old=release)
        options = ("--subnet", f"10.{octet}.0.0/24", "--nodes", "1", "--no-dashboard")
        try:
            mixed.before("lab", "up", "--name", lab.name, *options)
            mixed.before("deploy", lab.manifest("files", transfers.MANIFEST), "--yes")
            transfer_both_ways(lab, clients[1])
            for change, machine in (
                (mixed.upgrade, "n1"),
                (mixed.upgrade, HUB_MACHINE_NAME),
                (mixed.downgrade, "n1"),
            ):
                change(machine)
                wait_for_answer(lab, "n1")
                for edgectl in clients:
                    transfer_both_ways(lab, edgectl)
        finally:
            lab.edgectl("lab", "down", "--name", lab.name)
