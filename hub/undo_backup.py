"""Writes the backup that an upgrade or a change of keys leaves in the hub's state folder."""

from edge.errors import StoreError
from hub.blobs import backup as blob_backup
from hub.blobs.store import FOLDER
from hub.readings import backup as series_backup
from hub.readings.database import METRICS_FILE
from hub.settings import Settings
from hub.store import backup
from hub.store.connect import SQLITE_FILE


def write_undo_backup(config: Settings, name: str) -> None:
    """Back up the hub to the file ``name`` in its state folder.

    The images and metrics are on the same disk and are not changed, so the backup has links to them
    instead of copies. The links still work after the folder has been moved aside.
    """
    file = config.state / name
    backup.write_backup(config.state / SQLITE_FILE, file, config.database)
    links = {blob_backup.blobs_folder(file): FOLDER, series_backup.history_file(file): METRICS_FILE}
    for link, target in links.items():
        try:
            link.unlink(missing_ok=True)
            if (config.state / target).exists():
                link.symlink_to(target)
        except OSError as error:
            raise StoreError(f"cannot write {link}: {error.strerror}") from error
