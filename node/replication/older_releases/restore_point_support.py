"""Recognises the neighbours with release 0.3.0, which keeps no restore points."""

from node.replication.model.inputs import UnitInput
from node.replication.model.records import UnitRecord


def is_old_release(inputs: UnitInput, device: str) -> bool:
    """Return whether a neighbour's notice is from a release without restore points."""
    return any(e.device == device and not e.notice.keeps_points for e in inputs.peers)


def lacks_points(inputs: UnitInput, record: UnitRecord, device: str) -> bool:
    """Return whether a standby must get no sync, because its release keeps no restore points.

    This applies from a reboot until the replicas are healthy. The sync could otherwise overwrite
    the last good copy with data that the reboot has damaged.
    """
    return record.history.marks.is_unverified and is_old_release(inputs, device)
