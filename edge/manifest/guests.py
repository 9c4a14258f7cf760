"""A workload with ``disk``: its images, its data disks, and what it cannot have.

Whatever would act on QEMU where people mean the guest is refused.
"""

from collections.abc import Sequence

from edge import names
from edge.machines import DISKS, QEMU
from edge.manifest import references, scalars, sections
from edge.manifest.fields import Place, Table
from edge.model import MIB, Volume, Workload
from edge.placement import slot_kinds
from edge.placement.values import NODE

MEMORY_MIN = 16 * MIB  # less is a wrong unit
SERIAL_MAX = 20  # characters of the name that virtio tells a guest
DISKS_MAX = 16  # each takes one of the 32 slots of the guest's PCI bus
_ITS_OWN = "the system on its disk decides that; leave it out"
_AS_FILES = "a guest has no variables from outside"
REFUSED = {
    "image": "write `image` for a container, or `disk` for a virtual machine",
    **dict.fromkeys(("command", "entrypoint", "user", "working_folder"), _ITS_OWN),
    **dict.fromkeys(("groups", "init", "security", "shm_size"), _ITS_OWN),
    **dict.fromkeys(("sysctls", "tmpfs", "ulimits"), _ITS_OWN),
    "devices": "a guest gets no hardware of its device; leave it out",
    "env": f"{_AS_FILES}; write `files`",
    "reload": "a guest boots anew when its files change; leave it out",
    "run": "a guest has no exit code; write `hours`, or use a container",
    "stop_signal": "its power button stops it; leave it out",
    "telemetry": "a guest reaches no socket of its device; leave it out",
}


def images(table: Table) -> tuple[str, str]:
    """Return the names of QEMU's image and of the disk; raise for keys of containers.

    Unless it is named, QEMU's lies beside the disk.
    """
    for key in ("disk", "qemu"):
        table.read(key, references.reference, None)
    for key in table.content:
        if key in REFUSED:
            raise table.error(key, f"cannot have `{key}` with `disk`: {REFUSED[key]}")
    disk = str(table.content["disk"])
    return str(table.content.get("qemu", f"{disk.rpartition('/')[0]}/{QEMU}")), disk


def disks(table: Table) -> tuple[Volume, ...]:
    """Return the data disks of a guest, each in a volume of its name."""
    found = table.items("volumes", _disk)
    if len(found) > DISKS_MAX:
        problem = f"cannot give a guest {len(found)} disks: at most {DISKS_MAX}"
        raise table.error("volumes", problem)
    for index, each in enumerate(found):
        if any(each.source == other.source for other in found[:index]):
            problem = f"cannot have two disks called {each.source}: rename one"
            raise table.place.at("volumes", index).error(problem)
    return found


def _disk(value: object) -> Volume:
    name, _, size = scalars.text(value).partition(":")
    if "/" in name or not size[:1].isdecimal():
        raise scalars.wrong(value, 'a guest gets disks, no folders: write "data:20GiB"')
    if not names.is_name(name):
        raise scalars.wrong(value, f"a disk's name is {names.NAME_RULE}")
    if len(name) > SERIAL_MAX:
        raise scalars.wrong(value, f"a disk's name has at most {SERIAL_MAX} characters")
    whole = -(-scalars.size(MIB)(size) // MIB) * MIB
    return Volume(source=name, target=f"{DISKS}/{name}", size=whole)


def check(table: Table, workload: Workload) -> None:
    """Raise for a value that is right for a container, and not for a guest."""
    at = table.place.at
    if workload.resources.memory < MEMORY_MIN:
        problem = (
            f"cannot boot a guest without {MEMORY_MIN // MIB}MiB of memory or more"
        )
        advice = 'write resources = { memory = "512MiB" }'
        raise at("resources", "memory").error(f"{problem}: {advice}")
    if workload.network == "host":
        problem = "cannot give a guest the device's network"
        raise at("network").error(f"{problem}: leave it out, and write `ports`")
    if workload.health and not workload.health.http:
        key = next(each for each in sections.PROBES if getattr(workload.health, each))
        problem = f"cannot probe a guest by {key}: QEMU would answer in its place"
        raise at("health", key).error(f'{problem}; write http = "http://:80/"')
    for name, target in workload.secrets.items():
        if not target.startswith("/"):
            problem = f"cannot keep a secret in {target}: {_AS_FILES}"
            raise at("secrets", name).error(f'{problem}; write "/run/secrets/{name}"')


def refuse_shared(
    guests: Sequence[tuple[Workload, Place]], *, is_together: bool
) -> None:
    """Raise where two guests would have one disk of one device: QEMU locks it.

    On two devices a name is two disks, and guests with ``hours`` may take turns.
    """
    found = [(e, at) for e, at in guests if e.volumes and (e.every or e.replicas)]
    for index, (one, place) in enumerate(found):
        most = one.scale.max if one.scale else one.replicas
        if most > 1 and (is_together or NODE in one.require):
            problem = f"cannot give disk {one.volumes[0].source} to {most} guests"
            advice = "write a workload for each, with a disk of its own"
            raise place.at("replicas").error(f"{problem} of one device: {advice}")
        for other, _ in found[:index]:
            both = {e.source for e in one.volumes} & {e.source for e in other.volumes}
            is_timed = one.hours and other.hours
            if both and not is_timed and (is_together or _must_meet(one, other)):
                problem = f"cannot share disk {min(both)} with {other.name}"
                advice = "one guest uses it at a time; rename one"
                raise place.at("volumes").error(f"{problem} on one device: {advice}")


def _must_meet(one: Workload, other: Workload) -> bool:
    """Return whether two are bound to the same devices."""
    if NODE in one.require:
        return one.require[NODE] == other.require.get(NODE)
    here, there = ((each.every, each.require, each.sites) for each in (one, other))
    return here == there and one.every not in {"", slot_kinds.SITE}
