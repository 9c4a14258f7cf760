"""Transfers and syncs work in both directions between this release and 0.6.0."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from node.replication.runtime.process import COMMAND
from tests.support import labs, released_source, transfers
from tests.support.mixed_releases import Mixed
from tests.support.release_commits import RELEASE_0_6
from tests.support.replication import VOLUME, Engine, Pair, tree
from tests.support.transfers import REMOTE_FILE, SINK_PORT, SOURCE_PORT

pytestmark = pytest.mark.long
SIZE = 5_000_000
"""Enough for large chunks and a wide window, where both ends have them."""
FILES = 300


def check_transfers(lab, edgectl, folder="files:/tmp/tree"):
    options = {"cwd": lab.folder, "env": lab.environment, "text": True}
    content = os.urandom(SIZE)
    (lab.folder / "blob").write_bytes(content)
    transfers.write_small_files(lab.folder / "tree", FILES)
    for paths in (
        ("blob", REMOTE_FILE),
        (REMOTE_FILE, "copy"),
        ("tree", "files:/tmp"),
        (folder, "tree-copy"),
    ):
        subprocess.run((*edgectl, "cp", *paths), check=True, timeout=transfers.TIMEOUT, **options)
    assert (lab.folder / "copy").read_bytes() == content
    subprocess.run(("diff", "-r", "tree", "tree-copy"), check=True, **options)
    shutil.rmtree(lab.folder / "tree-copy")
    for port, move in ((SINK_PORT, transfers.upload), (SOURCE_PORT, transfers.download)):
        command = (*edgectl, "port-forward", "files", f"0:{port}")
        process = subprocess.Popen(command, stderr=subprocess.PIPE, **options)
        with transfers.forwarded_address(process) as address:
            move(address, content)


def test_transfers_between_all_releases_and_on_a_long_link(tmp_path):
    with labs.lab(tmp_path, "--nodes", "1") as lab:
        mixed = Mixed(lab=lab, old=released_source.cached(RELEASE_0_6))
        mixed.before("deploy", lab.manifest("files", transfers.MANIFEST), "--yes")
        check_transfers(lab, released_source.edgectl(RELEASE_0_6))
        current = (str(Path(sys.prefix, "bin", "edgectl")),)
        check_transfers(lab, current, "files:/tmp/tree/.")
        lab.lab("delay", "n1", "75ms")
        check_transfers(lab, current)
        lab.lab("heal", "n1")
        mixed.downgrade("n1")
        labs.wait(lambda: "0.6.0" in lab.edgectl("get", "nodes").stdout, "the old daemon")
        check_transfers(lab, current)


@pytest.mark.parametrize("released", ["sender", "receiver"])
def test_syncs_with_a_released_engine(tmp_path, released):
    commands = {"sender": COMMAND, "receiver": COMMAND}
    commands[released] = (*released_source.python(RELEASE_0_6), *COMMAND[1:])
    volume = tmp_path / VOLUME
    with ExitStack() as stack:
        sender, receiver = (
            stack.enter_context(closing(Engine(tmp_path / name, tmp_path / f"run-{name}", command)))
            for name, command in commands.items()
        )
        pair = Pair(volume, sender, receiver)
        for _ in ("the first sync", "one through the journal"):
            transfers.write_small_files(volume, FILES)
            (volume / "image").write_bytes(os.urandom(SIZE))
            pair.sync("final")
            assert tree(receiver.copy) == tree(volume)
