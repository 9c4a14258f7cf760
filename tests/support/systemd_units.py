"""The systemd units of the packages and of device images, and their permitted exposure."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
UNITS = {
    "edge-hub.service": ROOT / "hub/systemd/edge-hub.service",
    "edge-node.service": ROOT / "node/systemd/edge-node.service",
    "edge-guard.service": ROOT / "node/systemd/edge-guard.service",
    "edge-leave.service": ROOT / "node/systemd/edge-leave.service",
}
ON_DEMAND = ("edge-wireguard@.service", "edge-replication.service", "edge-shutdown.service")
ALL_UNITS = {**UNITS, **{name: ROOT / "node/systemd" / name for name in ON_DEMAND}}
"""The manual has a table of directives only for those in `UNITS`."""
IMAGE = ROOT / "firmware-images/common/tree/usr/lib/systemd/system"
"""Units that exist only in a firmware image; tests/firmware checks them at run time."""
HIGHEST_IN_IMAGE = {
    "edge-boot-ok.service": 2.2,
    "edge-console.service": 1.7,
    "edge-firstboot.service": 1.6,
    "edge-import@.service": 1.2,
    "edge-network.service": 1.4,
    "edge-wifi@.service": 2.7,
}
HIGHEST_WITH_DROP_INS = 3.0
"""In an image, edge-node.service may also read the system's partitions."""
