"""The two jobs with which `edgectl upgrade --bridge` reaches the host of a 0.2.0 device.

They run only when edgectl calls them. ``status`` changes nothing. ``install`` checks the uploaded
root file system against the signed digest, and runs `node.upgrade.bridge` from it.
"""

import json
from collections.abc import Collection
from typing import Literal

import msgspec
from msgspec import Struct

from edge.errors import WireError
from edge.manifest.fields import MAX_COLLECTION_ENTRIES
from edge.upgrades import releases
from edge.upgrades.older_releases.bridge import BridgeOrder
from edge.util import decoding
from node.upgrade.messages import Record

VOLUME = "release"
"""The volume that receives the release. The scripts see it at /mnt."""
SEPARATOR = "\n---\n"
STATUS_SCRIPT = """
ls -d /usr/lib/tutti/* /run/tutti-bridge /usr/sbin/sshd /usr/share/doc/firmware-* /mnt/* 2>/dev/null
printf '\\n---\\n'; cat /var/lib/tutti-upgrade/record.json 2>/dev/null
printf '\\n---\\n'; tail -n 20 /var/lib/tutti-upgrade/failure.log 2>/dev/null
true
"""
# The unit, and so /run/tutti-bridge, remains until the installation fails or the device reboots.
INSTALL_SCRIPT = """
set -e
if [ -e /usr/lib/tutti/system.json ] || [ -e /run/tutti-bridge ]; then exit 0; fi
work=/var/lib/tutti-bridge state=/var/lib/tutti-upgrade
trap 'rm -rf $work' EXIT
rm -rf $work $state; mkdir -m 700 $work $state; cd $work
for blob in root kernel initrd; do cat /mnt/$1.$blob.* >$blob; rm /mnt/$1.$blob.*; done
echo "$2  root" | sha256sum -c --status || { echo the upload is damaged; exit 1; }
printf %s "$3" >order.json
cat >install <<END
trap 'rm -rf $work' EXIT
mount -t squashfs -o loop,ro $work/root /mnt
for each in dev proc sys run var; do mount --rbind /\\$each /mnt/\\$each; done
mount -o umask=0077 /dev/disk/by-partlabel/TUTTI-ESP /mnt/efi
chroot /mnt /opt/tutti/bin/python -Pm node.upgrade.bridge $work
systemctl reboot  # in a chroot, systemctl ignores this
END
busctl -q -- call org.freedesktop.systemd1 /org/freedesktop/systemd1 \\
  org.freedesktop.systemd1.Manager StartTransientUnit 'ssa(sv)a(sa(sv))' \\
  tutti-bridge.service fail \\
  7 ExecStart 'a(sasb)' 1 /bin/sh 3 sh -e $work/install false PrivateMounts b true \\
  RemainAfterExit b true DefaultDependencies b false CollectMode s inactive-or-failed \\
  RuntimeDirectory as 1 tutti-bridge StandardErrorFileToTruncate s $state/failure.log 0
trap - EXIT
"""


def render_manifest(name: str, order: BridgeOrder, image: str, sites: Collection[str]) -> str:
    """Return the jobs' deployment. It selects no single device, as a label would approve it."""
    release = order.release
    root = releases.find_blob(order.release, releases.ROOT_BLOB)
    assert root is not None  # noqa: S101 - every system has one
    digest = root.digest.removeprefix("sha256:")
    encoded = msgspec.json.encode(order).decode()
    commands = {
        "status": [STATUS_SCRIPT],
        "install": [INSTALL_SCRIPT, "sh", part_prefix(order), digest, encoded],
    }
    text = f'name = "{name}"\n'
    for workload, command in commands.items():
        text += f"""
[workload.{workload}]
image = {json.dumps(image)}
every = "fact.arch={release.architecture}"
sites = {json.dumps(sorted(sites) if len(sites) <= MAX_COLLECTION_ENTRIES else [])}
run = {{ called = true }}
entrypoint = ["chroot", "/host", "/bin/sh", "-c"]
command = {json.dumps(command)}
network = "none"
user = "root"
volumes = ["/:/host", "{VOLUME}:/host/mnt"]
security = {{ capabilities = ["SYS_CHROOT"] }}
"""
    return text


def part_prefix(order: BridgeOrder) -> str:
    """Return the start of the names of a release's files in the volume."""
    return releases.release_id(order.release).removeprefix("sha256:")[:16]


class DeviceStatus(Struct, frozen=True):
    """The parsed output of the ``status`` job."""

    paths: frozenset[str]
    record: Record = Record()
    log: tuple[str, ...] = ()

    @property
    def system(self) -> Literal["none", "old", "new"]:
        """Return whether the device runs no image of Tutti's, or one without or with an updater."""
        if "/usr/lib/tutti/system.json" in self.paths:
            return "new"
        return "old" if "/usr/lib/tutti/state" in self.paths else "none"

    @property
    def is_switching(self) -> bool:
        """Return whether the installation, the trial or the rollback is still in progress."""
        if self.system == "new":
            return self.record.phase != "committed"
        return "/run/tutti-bridge" in self.paths

    @property
    def failure(self) -> str:
        """Return why a device that has finished switching is on the old system."""
        logged = self.log[-1] if self.log else ""
        if self.record.phase == "trial":
            return logged or "the new system crashed, hung or lost power"
        return self.record.reason or logged or "the device restarted during the installation"

    def lost_options(self, order: BridgeOrder) -> list[str]:
        """Return the keys of ``[system.NAME]`` that the old image has and the release lacks."""
        used = {
            ("ssh", "ssh_key"): "/usr/sbin/sshd" in self.paths,
            ("firmware", "firmware"): any("/doc/firmware-" in each for each in self.paths),
        }
        return [
            key for (name, key), has in used.items() if has and name not in order.release.options
        ]


def parse_status(output: str) -> DeviceStatus:
    """Parse the output of the ``status`` job; raise `WireError` if the job has failed."""
    if output.count(SEPARATOR) < 2:  # noqa: PLR2004 - three sections
        raise WireError(f"the status job failed: {' '.join(output.split())}")
    paths, content, log = output.split(SEPARATOR, 2)
    record = decoding.try_decode(content, Record) or Record()
    return DeviceStatus(frozenset(paths.splitlines()), record, tuple(log.splitlines()))
