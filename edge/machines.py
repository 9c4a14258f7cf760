"""Open this to change what manifests, devices and QEMU's image agree on."""

from urllib.parse import urlsplit

from edge.model import Serve, Workload

KVM = "/dev/kvm"
DISKS = "/disks"
"""Where QEMU's container has the volumes, each with one data disk in it."""
QEMU = "tutti-qemu:1"
"""What QEMU's image is called. Its tag is raised when devices start it otherwise."""
CONSOLE = "/tutti/console"
"""The program in that image which opens the guest's console."""
STOP_AFTER = 60.0  # seconds; a whole system shuts down
START_PERIOD = 300.0  # seconds; probes would end a guest while it boots, each time
HTTP_PORT = 80


def forwarded(workload: Workload) -> tuple[Serve, ...]:
    """Return the ports that lead into a guest: published, served or probed."""
    found = {(each.container, each.protocol) for each in workload.ports}
    found |= {(each.port, each.protocol) for each in workload.serves}
    if workload.health and workload.health.http:
        found.add((urlsplit(workload.health.http).port or HTTP_PORT, "tcp"))
    return tuple(Serve(port=port, protocol=kind) for port, kind in sorted(found))
