"""Translates a service's resource limits, capabilities and device mappings.

Privileges that cannot be translated are dropped with a notice, and the service is run
without them.
"""

from collections.abc import Iterator

from edge.compose.document.nodes import Spot
from edge.compose.service import words
from edge.compose.service.environment import pairs
from edge.compose.shapes import NEXT, ComposeService, Left, Outcome, Remark, Taken

USUAL = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "SETGID", "SETUID")
"""Granted to every service: most images start as root, chown their data folder and then
switch to another user."""
EVERYTHING = "ALL"
GIVEN = "list what it needs under x-edge: devices, security"
SECCOMP_OFF = ("seccomp:unconfined", "seccomp=unconfined")
ANYWAY = "no-new-privileges"
"""A security option that is already the default for every container."""


def translate(service: ComposeService) -> Iterator[Outcome]:
    """Yield limits, capabilities and devices."""
    yield from _resources(service)
    yield from _security(service)
    yield from _sysctls(service)
    fields = service.fields
    for entry in fields["devices"].items() if "devices" in fields else ():
        yield Taken(("devices", NEXT), _device(entry), entry)
    for entry in fields["group_add"].items() if "group_add" in fields else ():
        text = entry.text()
        yield Taken(("groups", NEXT), int(text) if text.isdecimal() else text, entry)
    for name, at in fields["ulimits"].fields().items() if "ulimits" in fields else ():
        yield Taken(("ulimits", name), _ulimit(at), at)


def _sysctls(service: ComposeService) -> Iterator[Outcome]:
    at = service.fields.get("sysctls")
    mode = service.fields.get("network_mode")
    if at is None:
        return
    if mode is not None and mode.text() == "host":
        yield Remark(
            "sysctls are ignored with host network: set them on the device", at
        )
        return
    for name, each in pairs(at).items():
        yield Taken(("sysctls", name), each.text(), each)


def _resources(service: ComposeService) -> Iterator[Outcome]:
    """Yield resource limits, from `deploy` or the equivalent legacy keys."""
    deploy = service.fields.get("deploy")
    resources = deploy.get("resources") if deploy is not None else None
    limits = resources.get("limits") if resources is not None else None
    values = limits.fields() if limits is not None else {}
    memory = values.get("memory") or service.fields.get("mem_limit")
    cpus = values.get("cpus") or service.fields.get("cpus")
    pids = values.get("pids") or service.fields.get("pids_limit")
    if memory is not None and memory.text() not in {"0", ""}:
        yield Taken(("resources", "memory"), words.size(memory), memory)
    if cpus is not None and (count := cpus.number()):
        yield Taken(("resources", "cpus"), count, cpus)
    if pids is not None and (max_pids := pids.whole()) > 0:
        yield Taken(("resources", "pids"), max_pids, pids)
    reserved = resources.get("reservations") if resources is not None else None
    if reserved is not None and reserved.get("devices") is not None:
        yield Remark(f"GPU reservations are ignored: {GIVEN}", reserved)
    yield from _replicas(service, deploy)


def _replicas(service: ComposeService, deploy: Spot | None) -> Iterator[Outcome]:
    at = deploy.get("replicas") if deploy is not None else None
    at = at or service.fields.get("scale")
    yield Taken(("replicas",), 1 if at is None else at.whole(), at or service.at)
    mode = deploy.get("mode") if deploy is not None else None
    if mode is not None and mode.text() == "global":
        advice = 'for one on each device write x-edge: { every: "*" }'
        yield Remark(f"mode global is ignored, so it runs once: {advice}", mode)


def _security(service: ComposeService) -> Iterator[Outcome]:
    fields = service.fields
    added = {_capability(each): each for each in service.list_field("cap_add")}
    dropped = {_capability(each) for each in service.list_field("cap_drop")}
    granted = {} if EVERYTHING in dropped else dict.fromkeys(USUAL, service.at)
    granted = {name: at for name, at in granted.items() if name not in dropped} | added
    if EVERYTHING in granted:
        yield Remark(
            f"cap_add ALL grants only the default capabilities: {GIVEN}",
            granted.pop("ALL"),
        )
        granted = dict.fromkeys(USUAL, service.at) | granted
    for name, at in sorted(granted.items()):
        yield Taken(("security", "capabilities", NEXT), name, at)
    if "read_only" in fields and (is_on := fields["read_only"].flag()):
        yield Taken(("security", "read_only"), is_on, fields["read_only"])
    if "privileged" in fields and fields["privileged"].flag():
        yield Remark(f"it will run unprivileged: {GIVEN}", fields["privileged"])
    for each in service.list_field("security_opt"):
        if each.text() in SECCOMP_OFF:
            yield Taken(("security", "seccomp"), "unconfined", each)
        elif not each.text().startswith(ANYWAY):
            yield Left(f"security_opt {each.text()}", each)


def _capability(at: Spot) -> str:
    return at.text().upper().removeprefix("CAP_")


def _device(at: Spot) -> str:
    """Convert ``/dev/a:/dev/b:rwm`` to manifest syntax; ``m`` (mknod) is dropped."""
    if at.is_map:
        fields = {key: each.text() for key, each in at.fields().items()}
        parts = [fields.get(key, "") for key in ("source", "target", "permissions")]
    else:
        parts = at.text().split(":")
    if not parts[0].startswith("/dev/"):
        raise at.wrong('write a device such as "/dev/ttyUSB0"')
    source, target, access = (*parts, "", "")[:3]
    if target and not target.startswith("/"):
        target, access = "", target
    access = access.replace("m", "")
    inside = f":{target}" if target and target != source else ""
    return f"{source}{inside}" + (f":{access}" if access in {"r", "w"} else "")


def _ulimit(at: Spot) -> object:
    if not at.is_map:
        return at.whole()
    return {key: each.whole() for key, each in at.fields().items()}
