"""`edge-node install` and `uninstall` with a join file that asks for encryption.

They run in an overlay of this machine's root, whose /var/lib is a new ext4 file system. The tests
build on each other. `./dev stock` has the units, and Debian's kernels.
"""

import subprocess
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from edge import documents, joinfile
from edge.install import packages
from node.encryption.disk_key import KEY_FILE
from tests.support.bare_root import Root, bare_root, link_checkout
from tests.support.join_files import OPERATOR, a_join, a_voucher

JOIN = "/root/join.toml"
VOUCHER = replace(a_voucher(), labels={"tutti.encrypted": "true"})
ENCRYPTED_JOIN = a_join(voucher=documents.sign(VOUCHER, OPERATOR))
STATE = "/var/lib/tutti-node"
STORE = "/var/lib/containers"
INSTALL = ("install", "--join", JOIN)
PURGE = ("uninstall", "--purge", "--yes")
ALLOWS_ONLY_READING = """\
#!/bin/sh
[ "$1" = -l ] && exec /usr/sbin/tune2fs "$@"
echo "tune2fs: Device or resource busy" >&2
exit 1
"""
"""The behaviour on a kernel without CONFIG_BLK_DEV_WRITE_MOUNTED."""

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Root]:
    with bare_root(tmp_path_factory.mktemp("root"), link_checkout) as root:
        root.write(JOIN, joinfile.render(ENCRYPTED_JOIN))
        yield root


@pytest.fixture(scope="module")
def disk(root: Root, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Mount a loop device at /var/lib, and return its path."""
    image = tmp_path_factory.mktemp("disk") / "disk.img"
    subprocess.run(("mke2fs", "-q", "-t", "ext4", image, "200M"), check=True)
    device = subprocess.check_output(("losetup", "--find", "--show", image), text=True).strip()
    try:
        root.run("umount", STORE, "/var/lib/tutti/labs")
        root.run("mount", device, "/var/lib")
        yield device
    finally:
        subprocess.run(("losetup", "--detach", device), check=True)


def node(root: Root, *words: str, code: int = 0) -> str:
    return root.run("/opt/tutti/bin/edge-node", *words, code=code)


def remount(root: Root, disk: str, command: str = "true") -> None:
    """Run a command while the disk is not mounted. That removes its key, as a reboot does."""
    root.run("sh", "-ec", f"umount -R /var/lib; {command}; mount {disk} /var/lib")


def assert_refused(root: Root, remedy: str) -> None:
    before = root.changed()
    assert remedy in node(root, *INSTALL, code=1)
    assert root.changed() == before
    root.run("test", "!", "-e", STATE)


def test_another_file_system_is_refused(root: Root) -> None:
    assert_refused(root, "ext4")


def test_swap_is_refused(root: Root, disk: str) -> None:
    root.write("/etc/fstab", "/dev/sdz5 none swap sw 0 0\n")
    assert_refused(root, "noauto")
    root.write("/etc/fstab", "/dev/sdz5 none swap sw,noauto 0 0\n")


def test_a_store_in_another_folder_is_refused(root: Root, disk: str) -> None:
    path = "/etc/containers/containers.conf.d/99-moved.conf"
    root.write(path, '[engine]\nvolume_path = "/var/lib/elsewhere"\n')
    root.run("podman", "info")
    assert_refused(root, "/var/lib/elsewhere")
    root.run("rm", path)
    remount(root, disk)
    root.run("rm", "-r", STORE)


def test_a_store_with_a_volume_is_refused(root: Root, disk: str) -> None:
    root.run("podman", "volume", "create", "old")
    assert_refused(root, "podman system reset")
    root.run("podman", "volume", "rm", "old")


def test_a_dry_run_leaves_the_disk_alone(root: Root, disk: str) -> None:
    assert f"encrypt {STORE}" in node(root, *INSTALL, "--dry-run")
    assert "encrypt" not in root.run("tune2fs", "-l", disk).split()
    root.run("test", "!", "-e", STATE)


def test_the_procedure_for_a_kernel_that_protects_mounted_disks(root: Root, disk: str) -> None:
    root.write("/usr/local/sbin/tune2fs", ALLOWS_ONLY_READING)
    root.run("chmod", "+x", "/usr/local/sbin/tune2fs")
    output = node(root, *INSTALL, code=1)
    assert "tune2fs -O encrypt" in output
    assert disk in output
    remount(root, disk, f"tune2fs -O encrypt {disk}")
    node(root, *INSTALL)
    for folder in (STORE, f"{STATE}/encrypted"):
        assert "Encrypted" in root.run("lsattr", "-ld", folder)
    assert root.run("podman", "info", "-f", "{{.Store.ImageCopyTmpDir}}").startswith(STORE)


def test_a_second_installation_keeps_the_key(root: Root, disk: str) -> None:
    key = root.run("sha256sum", f"{STATE}/{KEY_FILE}")
    node(root, *INSTALL)
    assert root.run("sha256sum", f"{STATE}/{KEY_FILE}") == key


def test_a_purge_of_an_empty_store_leaves_a_plain_podman(root: Root, disk: str) -> None:
    node(root, *PURGE)
    for path in (STATE, STORE, packages.ENCRYPTED_PODMAN_CONFIG.path):
        root.run("test", "!", "-e", path)
    root.run("podman", "info")


def test_a_purge_keeps_the_key_slots_of_a_volume(root: Root, disk: str) -> None:
    root.write(JOIN, joinfile.render(ENCRYPTED_JOIN))
    node(root, *INSTALL)
    root.write(f"{STATE}/unlock.json", "{}")
    root.run("podman", "volume", "create", "data")
    assert STATE in node(root, *PURGE, code=1)
    remount(root, disk)
    assert STATE in node(root, *PURGE, code=1)  # locked
    root.run("test", "-s", f"{STATE}/unlock.json")
    root.run("rm", "-r", STATE, STORE)
    node(root, *PURGE)
