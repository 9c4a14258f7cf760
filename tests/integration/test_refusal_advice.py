"""A user who does what a refusal prints keeps the data."""

import re
import shlex
from collections.abc import Iterator

import pytest

from tests.support import postgres_image
from tests.support.labs import Lab

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
POSTGRES = f"""
image = "REGISTRY/{postgres_image.NAME}"
secrets = {{ password = "$POSTGRES_PASSWORD" }}
health = {{ tcp = ":{postgres_image.PORT}", every = "1s", start_period = "2m" }}
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=2) as lab:
        yield lab


def follow(lab: Lab, output: str, verb: str, folder: str = "") -> None:
    """Run each printed command with this verb."""
    lines = re.findall(rf"`(edgectl {verb} [^`]*)`", output)
    assert lines, output
    for line in lines:
        lab.edgectl(*shlex.split(line.replace("FOLDER", folder))[1:])


def test_a_database_keeps_its_rows_through_a_rename_and_a_new_constraint(lab: Lab) -> None:
    def deploy(workload: str, more: str = "", code: int = 0) -> str:
        file = lab.manifest("db", f'name = "db"\n[workload.{workload}]{POSTGRES}{more}\n')
        return lab.edgectl("deploy", "--yes", "--timeout", "180s", file, code=code).stderr

    def sql(statement: str) -> list[str]:
        return postgres_image.sql(lab, "db", "first", statement)

    postgres_image.push(lab)
    lab.edgectl("secret", "set", "db/password", "--from-file", "-", given="first")
    deploy("postgres")
    sql("CREATE TABLE stock AS SELECT 'apples' AS item")
    deploy("postgres", 'order = "start-first"', code=1)
    deploy("postgres", f'volumes = ["data:{postgres_image.DATA}"]', code=1)
    (line,) = re.findall(r"`(volumes = .*?)`", deploy("renamed", code=1))
    deploy("renamed", line)
    assert sql("SELECT item FROM stock") == ["apples"]

    (other,) = {"n1", "n2"} - {row["node"] for row in lab.rows("ps", "db") if row["healthy"]}
    lab.edgectl("node", "label", other, "disk=ssd")
    constrained = f'{line}\nrequire = {{ disk = "ssd" }}'
    follow(lab, deploy("renamed", constrained, code=1), "move")
    deploy("renamed", constrained)
    lab.edgectl("node", "label", other, "disk-", "--yes", code=1)
    assert sql("SELECT item FROM stock") == ["apples"]

    (first,) = {"n1", "n2"} - {other}
    pinned = f'name = "db"\n[workload.renamed]{POSTGRES}{line}\n'
    words = ("deploy", "--yes", "--timeout", "180s", "--on", first, lab.manifest("db", pinned))
    lab.edgectl(*words, code=1)
    lab.edgectl(*words, "--leave-data")
    assert sql("SELECT count(*) FROM pg_tables WHERE tablename = 'stock'") == ["0"]
    assert "unchanged" in lab.edgectl(*words).stderr
    lab.edgectl("delete", "db")


def test_compose_volumes_are_filled_before_the_first_deploy(lab: Lab) -> None:
    project = lab.folder / "photos"
    for folder in (project / "data", lab.folder / "exported"):
        folder.mkdir(parents=True)
        (folder / "name").write_text(f"{folder.name}\n")
    with (project / "data/large").open("wb") as file:
        file.truncate(65 * 2**20)
    (project / "compose.yaml").write_text(
        f"services:\n  app:\n    image: {lab.registry}/web:1\n"
        "    volumes: [./data:/data, old:/old]\nvolumes: {old: {external: true}}\n"
    )
    words = ("deploy", "--yes", "photos/compose.yaml")
    follow(lab, lab.edgectl(*words, code=1).stderr, "cp", "exported")
    lab.edgectl(*words)
    names = lab.edgectl("exec", "photos", "--", "cat", "/data/name", "/old/name").stdout
    assert names.split() == ["data", "exported"]
