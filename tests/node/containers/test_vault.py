"""Decrypted secrets on a real tmpfs: permissions, limits and removal."""

import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from edge.errors import ConfigError, RuntimeFailure
from node.containers.user_ids import UserIds
from node.containers.vault import CAPACITY_BYTES, SecretAccess, Vault

MEMORY = "/dev/shm"  # a tmpfs on every Linux; elsewhere opening fails, as it should
DISK = "/var/tmp"  # keeps its files when the machine starts again
TOKEN = "/run/secrets/token"
OWNER = SecretAccess(UserIds(os.getuid(), os.getgid()))


@pytest.fixture
def on_disk() -> Iterator[Path]:
    """Yield a folder that is not on a tmpfs, wherever pytest's own folders are."""
    with TemporaryDirectory(prefix="tutti-vault-", dir=DISK) as folder:
        yield Path(folder)


@pytest.fixture
def vault() -> Iterator[Vault]:
    with TemporaryDirectory(prefix="tutti-vault-", dir=MEMORY) as folder:
        vault = Vault(Path(folder) / "secrets")
        vault.ensure_tmpfs()
        yield vault


def files_of(vault: Vault) -> dict[str, bytes]:
    paths = (path for path in vault.root.rglob("*") if path.is_file())
    return {str(path.relative_to(vault.root)): path.read_bytes() for path in paths}


def test_refuses_a_folder_on_disk(on_disk):
    """Mounting a tmpfs needs a privilege that this test may lack."""
    vault = Vault(on_disk / "secrets")
    if os.getuid() == 0:
        vault.ensure_tmpfs()
        assert os.path.ismount(vault.root)
        os.system(f"umount {vault.root}")  # noqa: S605 - a path of ours
    with pytest.raises(ConfigError, match="not in memory"):
        vault.write_secrets("c", {TOKEN: b"x"}, OWNER, "p")


def test_secret_is_readable_only_by_its_owner(vault):
    vault.write_secrets("c", {TOKEN: b"x"}, OWNER, "p")
    status = (vault.root / "c/run_secrets/token").stat()
    assert stat.S_IMODE(status.st_mode) == 0o400
    assert (status.st_uid, status.st_gid) == OWNER.owner
    assert stat.S_IMODE((vault.root / "c").stat().st_mode) == 0o711


def test_folders_stay_traversable_under_a_strict_umask(vault):
    """The systemd unit sets 0077."""
    before = os.umask(0o077)
    try:
        vault.create_secret_folders("c", ["/run/secrets/db/x", "/run/secrets/y"])
        vault.write_secrets("c", {"/run/secrets/db/x": b"", "/run/secrets/y": b""}, OWNER, "p")
    finally:
        os.umask(before)
    folder = vault.root / "c/run_secrets/db"
    assert stat.S_IMODE(folder.stat().st_mode) == 0o755


def test_prepared_folders_are_empty(vault):
    """The container is created before its user is known."""
    vault.create_secret_folders("c", [TOKEN])
    assert vault.digests() == {"c": ""}
    assert files_of(vault) == {}


def test_digest_survives_a_daemon_restart(vault):
    vault.write_secrets("c", {TOKEN: b"x"}, OWNER, "p")
    assert Vault(vault.root).digests() == {"c": "p"}


def test_update_replaces_values_and_removes_old_files(vault):
    """The folder keeps its inode, because it is mounted."""
    vault.write_secrets("c", {TOKEN: b"x", "/run/secrets/old": b"o"}, OWNER, "p")
    before = (vault.root / "c/run_secrets").stat().st_ino
    vault.write_secrets("c", {TOKEN: b"y"}, OWNER, "q")
    assert files_of(vault) == {"c/run_secrets/token": b"y", "c/_digest": b"q"}
    assert (vault.root / "c/run_secrets").stat().st_ino == before


def test_leftover_temporary_file_does_not_block_a_write(vault):
    vault.write_secrets("c", {TOKEN: b"x"}, OWNER, "p")
    (vault.root / "c/run_secrets/.token.new").write_bytes(b"hal")
    vault.write_secrets("c", {TOKEN: b"y"}, OWNER, "q")
    assert files_of(vault) == {"c/run_secrets/token": b"y", "c/_digest": b"q"}


def test_failed_write_leaves_no_digest(vault):
    vault.write_secrets("c", {TOKEN: b"x"}, OWNER, "p")
    with pytest.raises(RuntimeFailure):
        vault.write_secrets("c", {TOKEN: b"y" * (CAPACITY_BYTES + 1)}, OWNER, "q")
    (vault.root / "c/run_secrets/.token.new").mkdir()
    with pytest.raises(RuntimeFailure):
        vault.write_secrets("c", {TOKEN: b"y"}, OWNER, "q")
    assert vault.digests() == {"c": ""}


def test_total_size_of_secrets_is_limited(vault):
    vault.write_secrets("a", {TOKEN: b"x" * (CAPACITY_BYTES - 10)}, OWNER, "p")
    with pytest.raises(RuntimeFailure, match="would exceed"):
        vault.write_secrets("b", {TOKEN: b"x" * 20}, OWNER, "p")
    assert vault.digests().keys() == {"a"} | {"b"} & vault.digests().keys()


def test_wipe_removes_everything_and_is_idempotent(vault):
    vault.write_secrets("c", {TOKEN: b"x"}, OWNER, "p")
    vault.wipe("c")
    vault.wipe("c")
    assert list(vault.root.iterdir()) == []


def test_similar_folder_names_do_not_collide(vault):
    vault.write_secrets("c", {"/a/b/x": b"1", "/a_b/x": b"2"}, OWNER, "p")
    assert {
        name: content for name, content in files_of(vault).items() if "_digest" not in name
    } == {"c/a_b/x": b"1", "c/a__b/x": b"2"}


ROTATE = """
import os, sys
from pathlib import Path
from node.containers.user_ids import UserIds
from node.containers.vault import SecretAccess, Vault
os.umask(0o077)
access = SecretAccess(UserIds(1234, 2345), mounted=frozenset({"/app/.env"}))
Vault(Path(sys.argv[1])).write_secrets("c", {"/app/.env": sys.argv[2].encode()}, access, "p")
"""


def test_file_mounted_alone_is_rewritten_with_the_units_capabilities(vault):
    """The mount holds the inode, and root may not write to another user's file."""
    limited = ["setpriv", "--bounding-set=-all,+chown,+dac_read_search"]
    path, inodes = vault.root / "c/app/.env", set()
    for value in ("a long first value", "short"):
        command = [sys.executable, "-c", ROTATE, str(vault.root), value]
        subprocess.run([*limited, *command], check=True)
        status = path.stat()
        inodes.add(status.st_ino)
        assert path.read_text() == value
        assert (status.st_uid, stat.S_IMODE(status.st_mode)) == (1234, 0o400)
    assert len(inodes) == 1


def test_other_host_users_cannot_reach_a_world_readable_secret(vault):
    """Its mode lets everybody read it, so a folder above must keep them out."""
    access = OWNER._replace(readable=frozenset({TOKEN}))
    vault.write_secrets("c", {TOKEN: b"x"}, access, "p")
    path = vault.root / "c/run_secrets/token"
    assert stat.S_IMODE(path.stat().st_mode) == 0o644
    assert stat.S_IMODE((vault.root / "c").stat().st_mode) == 0o700
