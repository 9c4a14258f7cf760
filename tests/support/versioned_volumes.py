"""Workloads with restore points in a lab: a PostgreSQL, and one that has only files."""

import re
import tarfile

from tests.support import postgres_image
from tests.support.labs import Lab, wait
from tests.support.loaded_database import PASSWORD, LoadedDatabase

ROLLOUT = '[rollout]\nhealthy_for = "5s"\nprogress_deadline = "1m"\n'
PSQL = f"psql -o /dev/null postgresql://postgres:{PASSWORD}@db/postgres -c"
SHOP = f"""name = "{{name}}"
together = true
public = ["db.entrypoint", "migrate.entrypoint", "app.entrypoint"]

[workload.db]
image = "REGISTRY/{postgres_image.NAME}"
entrypoint = ["sh", "-c", "POSTGRES_PASSWORD={PASSWORD} exec /entrypoint"]
ports = ["{{port}}:5432"]
serves = [5432]
volumes = ["data:{postgres_image.DATA}"]
health = {{{{ tcp = ":5432", every = "1s", start_period = "2m" }}}}
replicate = {{{{ every = "1m", failover_after = "1h" }}}}
failover = "available"

[workload.migrate]
image = "REGISTRY/{postgres_image.NAME}"
entrypoint = ["sh", "-c", "{PSQL} '{{migration}}'"]
needs = ["db"]
run = {{{{}}}}

[workload.app]
image = "REGISTRY/{postgres_image.NAME}"
entrypoint = ["sh", "-c", "trap exit INT; while {PSQL} 'TABLE rows'; do sleep 1; done; exit 1"]
env = {{{{ RELEASE = "{{release}}" }}}}
needs = ["db", "migrate"]
"""
CREATE = "CREATE TABLE IF NOT EXISTS rows (id int PRIMARY KEY, padding text)"
# The index keeps the first revision's migration from creating the table again.
DROP = "DROP TABLE IF EXISTS rows; CREATE INDEX IF NOT EXISTS rows ON marker (id)"
FILES = """name = "{name}"
[workload.web]
image = "REGISTRY/web:1"
volumes = ["left:/left", "right:/right"]
"""


def printed_promotion(output: str) -> list[str]:
    commands = re.findall(r"^ +edgectl (volumes promote .*)", output, re.MULTILINE)
    assert len(commands) == 1, output
    return commands[0].split()


def has_table(shop: LoadedDatabase) -> bool:
    return bool(shop.query("SELECT 1 FROM pg_tables WHERE tablename = 'rows'"))


class Files:
    """A workload with one file in each of two volumes."""

    def __init__(self, lab: Lab, name: str, settings: str) -> None:
        self.lab, self.name = lab, name
        self.deploy(settings)

    def deploy(self, settings: str) -> None:
        manifest = self.lab.manifest(self.name, FILES.format(name=self.name) + settings)
        self.lab.edgectl("deploy", "--yes", manifest)

    def shell(self, script: str) -> list[str]:
        return self.lab.edgectl("exec", f"{self.name}/web", "--", "sh", "-c", script).stdout.split()

    def write(self, text: str) -> None:
        self.shell(f"echo {text} | tee /left/f > /right/f")

    def read(self) -> list[str]:
        return self.shell("cat /left/f /right/f")

    def node(self) -> str:
        (row,) = self.lab.rows("ps", self.name)
        return row["node"]

    def versions(self, state: str) -> list[dict]:
        listing = self.lab.rows("volumes")
        rows = (*listing["volumes"], *listing["restore_points"])
        own = (row for row in rows if row["deployment"] == self.name)
        return [e for e in own if e.get("state", "point") == state and "left" in e["volume"]]

    def backed_up(self, volume: str, *options: str) -> str:
        """Return the file's content in a new backup, or "" if there is none."""
        path = self.lab.folder / f"{self.name}.tar"
        words = ("volumes", "backup", f"{self.name}/{volume}", str(path), *options)
        if self.lab.edgectl(*words, code=None).returncode:
            return ""
        with tarfile.open(path) as archive:
            files = (archive.extractfile(each) for each in archive if each.isreg())
            return b"".join(each.read() for each in files if each).decode().strip()

    def find(self, state: str, text: str) -> dict:
        """Wait for a version with this content."""

        def matches(row: dict) -> bool:
            return row["size"] and self.backed_up("left", "--from", row["id"]) == text

        row = wait(lambda: next(filter(matches, self.versions(state)), None), state, within=90)
        assert row["time"]
        return row

    def promote(self, row: dict) -> None:
        self.lab.edgectl("volumes", "promote", f"{self.name}/left", "--from", row["id"], "--yes")
