"""A site whose database has a leader is saved before it is removed."""

import json

import pytest

from tests.support import leader_program, restic

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
BACKUP = 'backup = { repository = "SERVER@{site}", password_secret = "backup-password" }\n'


def test_the_leader_makes_the_last_backup(tmp_path):
    with (
        restic.backup_lab(tmp_path, "hotel:3") as lab,
        restic.BackupServer(lab.folder / "rest", lab.layout.host_address) as server,
    ):
        restic.set_secret(lab, "till/backup-password", "for-the-till")
        leader_program.write_image(lab.folder / "app")
        manifest = leader_program.MANIFEST + BACKUP.replace("SERVER", server.url(""))
        lab.edgectl("deploy", "--yes", "--timeout", "10m", lab.manifest("till", manifest))
        leader_program.wait_for_leader({each: lab.address(each) for each in ("n1", "n2", "n3")})
        remove = ("site", "remove", "hotel", "--save-to", "hotel", "--yes")
        lab.edgectl(*remove, code=1)  # its backup lacks the writes until the stop
        done = lab.edgectl(*remove, "--export")
        assert len(list(lab.folder.glob("hotel/export/till/data@*.tar"))) == 3
        print(done.stderr, done.stdout)
        (saved,) = json.loads((lab.folder / "hotel/removal.json").read_text())["backups"].values()
        password = (lab.folder / "hotel/secrets/till/backup-password/backup-password").read_text()
        assert restic.run(saved["repository"], password, "dump", saved["backup"], "/data/data/id")
