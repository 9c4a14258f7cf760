"""`edge-hub backup` and `restore` cover the images and the metrics."""

import sqlite3
from contextlib import closing

import pytest

from hub import rekey
from hub.blobs.store import FOLDER
from hub.readings import backup
from hub.readings.database import METRICS_FILE
from tests.hub import hub_commands

edge_hub = hub_commands.edge_hub
hub = hub_commands.hub
IMAGE = f"{FOLDER}/images/{'a' * 64}.json"


@pytest.mark.parametrize("words", ["backup", "backup --blobs --metrics", "rekey"])
def test_a_restore_brings_back_images_and_metrics(hub, edge_hub, tmp_path, words):
    (hub / IMAGE).parent.mkdir(parents=True)
    (hub / IMAGE).write_text("{}")
    with closing(sqlite3.connect(hub / METRICS_FILE)) as database:
        database.executescript("CREATE TABLE series (sensor); INSERT INTO series VALUES ('till')")
    file = tmp_path / "hub.backup"
    edge_hub(hub, *words.split(), "--yes" if words == "rekey" else file)
    if words == "rekey":
        file = hub.rename(tmp_path / "moved-aside") / rekey.UNDO_FILE
    restored = tmp_path / "restored"
    edge_hub(restored, "restore", file)
    assert backup.count_series(restored / METRICS_FILE) == 1
    assert (restored / IMAGE).read_text() == "{}"
