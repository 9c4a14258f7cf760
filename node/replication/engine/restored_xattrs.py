"""Completes the restore of a tar file, whose ACLs Podman does not extract."""

from pathlib import Path

from edge.errors import StoreError
from edge.util import xattrs
from node.replication.engine import reading
from node.replication.engine.applier import Applier
from node.replication.engine.jobs import RestoreXattrsJob
from node.replication.engine.points import trees


def restore_xattrs(job: RestoreXattrsJob) -> None:
    staged = Path(job.staged)
    volume = Path(job.volume)
    with Applier(volume.parent) as applier:
        for entry in trees.entries(staged.parent, staged.name):
            _, separator, path = entry.path.partition(b"/")
            wanted = xattrs.unwrap(reading.read_xattrs(entry.descriptor, entry.status))
            if not (wanted and (path or job.has_top_folder)):
                continue
            if not applier.set_xattrs(volume.name.encode() + separator + path, wanted):
                name = reading.display(path or b".")
                raise StoreError(f"the file system cannot keep the extended attributes of {name}")
