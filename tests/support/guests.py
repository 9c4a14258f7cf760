"""Boot disks for virtual machines: a single boot sector, a small Linux, a full Debian."""

import shutil
import subprocess
from pathlib import Path

from tests.support import download_cache
from tests.support.labs import ROOT, Lab

GUEST = Path(__file__).parent / "guest"
EXAMPLE = str(ROOT / "docs/examples/till.toml")
CARD = "4242-of-the-till"
SHOUTER = bytes.fromhex(
    "ba0206 b80001 ef fb"  # have ACPI note the power button
    "f4 b401 cd16 740a"  # at each tick of the clock: was a key typed?
    "b400 cd16 24df b40e cd10"  # then show it in upper case
    "ba0006 ed f6c401 74e6"  # again, until the button is pressed
    "ba0406 b80020 ef ebfe"  # power off
)
SMALL = f"""
mmdebstrap --quiet --variant=extract \
    --include=linux-image-cloud-amd64,syslinux,busybox-static bookworm work
cd work
install -D bin/busybox ram/bin/busybox
install {GUEST}/init ram/init
number=10
for name in $(cat {GUEST}/modules); do
    number=$((number + 1))
    find lib/modules -name $name.ko -exec install -D {{}} ram/modules/$number.ko ';'
done
(cd ram && find . | busybox cpio -o -H newc) >initrd
cp boot/vmlinuz-* linux
echo 'default linux initrd=initrd console=ttyS0 quiet no_timer_check' >syslinux.cfg
mkfs.vfat -C ../disk 32768
mcopy -i ../disk linux initrd syslinux.cfg ::
usr/bin/syslinux ../disk
"""
WHOLE = """
mkdir work
cd work
mmdebstrap --quiet --variant=essential \
    --include=linux-image-cloud-amd64,systemd-sysv,dbus,udev,cloud-init,ifupdown \
    --include=busybox,zstd bookworm root
rm root/etc/resolv.conf root/etc/hostname
mkdir -p esp/EFI/BOOT esp/loader/entries
cp /usr/lib/systemd/boot/efi/systemd-bootx64.efi esp/EFI/BOOT/BOOTX64.EFI
mv root/boot/vmlinuz-* esp/linux
mv root/boot/initrd.img-* esp/initrd
printf '%s\\n' 'linux /linux' 'initrd /initrd' \
    'options root=/dev/vda2 rw console=ttyS0 quiet no_timer_check' \
    >esp/loader/entries/debian.conf
truncate -s 900M raw
printf 'label: gpt\\n2048,64M,U\\n,,L\\n' | sfdisk -q raw
mkfs.vfat -F 16 --offset 2048 raw 65536
mcopy -s -i raw@@1M esp/* ::
mke2fs -qF -t ext4 -d root -E offset=$((65 << 20)) raw 800M
qemu-img convert -O qcow2 raw ../disk
"""


def uppercase_echo_disk(folder: Path) -> Path:
    """Return a disk that boots instantly and echoes input in upper case."""
    path = folder / "shouter.img"
    path.write_bytes(SHOUTER.ljust(510, b"\0") + b"\x55\xaa" + bytes(1 << 20))
    return path


def debian() -> Path:
    """Return Debian with cloud-init: qcow2, for UEFI."""
    return _build_disk("guest-debian", WHOLE)


def push_qemu(lab: Lab) -> None:
    """Build the QEMU image and push it to the lab's registry."""
    name = f"{lab.registry}/tutti-qemu:1"
    lab.edgectl("image", "qemu", name, "--architecture", "amd64")


def deploy_till_example(lab: Lab) -> None:
    """Deploy the manual's example as it stands, with a small Linux: raw, for a BIOS."""
    disk = _build_disk("guest-till", SMALL)
    lab.edgectl("image", "disk", str(disk), f"{lab.registry}/till-os:4")
    lab.edgectl("node", "approve", "n1")
    lab.edgectl("registry", "mirror", "registry.example:5000", lab.registry)
    set_card(lab, "till")
    lab.edgectl("deploy", "--yes", "--timeout", "3m", EXAMPLE)


def set_card(lab: Lab, deployment: str) -> None:
    """Give a deployment its secret."""
    (lab.folder / "card.key").write_text(CARD)
    words = (f"{deployment}/card", "--from-file", "card.key", "--yes")
    lab.edgectl("secret", "set", *words)


def type_in(lab: Lab, name: str, line: str) -> str:
    """Type a line at a guest's console; return the output."""
    return lab.edgectl("exec", name, given=f"{line}\n").stdout


def _build_disk(name: str, script: str) -> Path:
    def make(folder: Path) -> None:
        subprocess.run(["sh", "-ec", f"exec >&2\n{script}"], cwd=folder, check=True)
        shutil.rmtree(folder / "work")

    return download_cache.cached_folder(name, GUEST, make) / "disk"
