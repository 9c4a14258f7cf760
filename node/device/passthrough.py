"""Device passthrough: gives a container the host devices that its manifest names.

A single device is recreated in the container's own /dev, so changing its owner does not
affect the host. A folder of devices is bind-mounted, so hotplugged devices appear. So
is a device whose name has a colon, which Podman cannot parse. In both cases the
container's user joins the groups that own the devices.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from msgspec import Struct

from edge.placement import cdi, device_files
from edge.placement.device_files import DeviceMapping


class DeviceNode(Struct, frozen=True, kw_only=True):
    """The major and minor numbers and the owning group of a character device in /dev."""

    major: int
    minor: int
    group: int
    """The group that may use the device; 0 if only root may."""


class ResolvedDevice(Struct, frozen=True, kw_only=True):
    """A host device, or a folder of devices, with symlinks resolved."""

    path: str
    """The host path in /dev, with symlinks resolved."""
    nodes: tuple[DeviceNode, ...]
    is_folder: bool = False


ResolvedDevices = Mapping[str, ResolvedDevice | None]
"""Entry of `edge.model.Workload.devices` → the host device, or None if missing."""
MOUNT_OPTIONS = ("rbind", "ro", "dev", "nosuid", "noexec")
"""Bind mount options for a /dev folder: it is read-only, but its devices stay writable."""


def build_podman_device_fields(entries: Iterable[str], resolved: ResolvedDevices) -> dict[str, Any]:
    """Return the device fields of Podman's create request.

    A missing device is passed on unchanged, so that Podman reports the error.
    """
    fields: dict[str, Any] = {"devices": [], "mounts": [], "device_cgroup_rule": []}
    groups: set[int] = set()
    for entry in entries:
        if cdi.is_name(entry):  # Podman resolves it at every start
            fields["devices"].append({"path": entry})
            fields["selinux_opts"] = ["disable"]  # a spec mounts the host's driver libraries
            continue
        requested = device_files.parse_mapping(entry)
        device = resolved.get(entry)
        if device:
            groups |= {node.group for node in device.nodes}
        if device and (device.is_folder or ":" in device.path + requested.inside):
            fields["mounts"].append(_mount(device, requested))
            fields["device_cgroup_rule"] += _rules(device, requested)
        else:
            source = device.path if device else requested.source
            fields["devices"].append({"path": f"{source}:{requested.inside}:{requested.access}"})
    return fields | {"groups": [str(each) for each in sorted(groups - {0})]}


def encode_device_numbers_label(resolved: ResolvedDevices) -> str:
    """Encode the device numbers as a container label: ``/dev/ttyUSB0=188:0 …``.

    The label is used to detect that a replugged device has a new number.
    """
    plain = {
        device_files.parse_mapping(entry).source: device.nodes[0]
        for entry, device in resolved.items()
        if device and not device.is_folder
    }
    return " ".join(sorted(f"{name}={each.major}:{each.minor}" for name, each in plain.items()))


def encode_device_folders_label(resolved: ResolvedDevices) -> str:
    """Encode the passed-through /dev folders as a container label: ``/dev/input /dev/snd``."""
    folders = (entry for entry, device in resolved.items() if device and device.is_folder)
    return " ".join(sorted(device_files.parse_mapping(each).source for each in folders))


def decode_device_numbers_label(label: str) -> dict[str, str]:
    """Return path → ``major:minor``."""
    return {name: number for name, _, number in (e.rpartition("=") for e in label.split())}


def device_numbers_differ(old_label: str, new_label: str) -> bool:
    """Return whether a path that still exists now has another device number.

    A replugged device may become ``ttyACM1`` under the same by-id path. A missing
    device is ignored, because it may return unchanged.
    """
    before = decode_device_numbers_label(old_label)
    after = decode_device_numbers_label(new_label)
    return any(after.get(name, number) != number for name, number in before.items())


def _mount(device: ResolvedDevice, requested: DeviceMapping) -> dict[str, Any]:
    paths = {"Source": device.path, "Destination": requested.inside}
    return {"Type": "bind", **paths, "Options": list(MOUNT_OPTIONS)}


def _rules(device: ResolvedDevice, requested: DeviceMapping) -> list[dict[str, Any]]:
    """Return device cgroup rules; for a folder, allow all devices of its drivers."""
    numbers = {(node.major, None if device.is_folder else node.minor) for node in device.nodes}
    return [
        {"allow": True, "type": "c", "major": major, "access": requested.access}
        | ({} if minor is None else {"minor": minor})
        for major, minor in sorted(numbers, key=str)
    ]
