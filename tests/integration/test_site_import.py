"""50 sites come from a spreadsheet, and two get devices. The tests build on each other."""

import json
import shutil
from collections.abc import Iterator

import pytest

from edge.tools.lab.controller import LabController
from tests.support import labs, remote_access
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long

SITES = [f"c-{number:03}" for number in range(1, 51)]
DEVICES = {"n2": "c-007", "n3": "c-042"}
HEADER = ("site", "timezone", "greeting", "freezer")
MANIFEST = """
name = "vet"
sites = ["c-*"]

[secret]
password = { per = "site" }

[workload.web]
image = "REGISTRY/web:1"
every = "site"
ports = ["8080:80"]
secrets = { password = "$PASSWORD" }
env = { PAGE = "@{greeting} @{freezer} @{timezone}" }
entrypoint = ["/bin/sh", "-c"]
command = ['echo "$PAGE ${#PASSWORD}" > /tmp/index.html; exec httpd -f -p 80 -h /tmp']
"""


def cells(site: str) -> tuple[str, ...]:
    number = SITES.index(site) + 1
    return site, "Europe/Berlin" if number % 2 else "Asia/Tokyo", f"Grüße {number}", f"-{number}"


def import_sheet(lab: Lab, lines: list[str]) -> set[str]:
    """Import a sheet, and return what happened to its sites."""
    (lab.folder / "sites.csv").write_text("\r\n".join(lines))
    done = lab.edgectl("site", "import", "sites.csv", "--join-files", "join", "-o", "json")
    return {each["action"] for each in json.loads(done.stdout)}


def page(lab: Lab, node: str) -> str:
    return lab.run("c1", f"curl -s -m 2 http://{lab.address(node)}:8080/ || true")


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    with labs.lab(tmp_path_factory.mktemp("sheet"), "--nodes", "1") as lab:
        lab.lab("add", "--client")
        yield lab


def test_one_command_creates_the_sites_and_their_join_files(lab: Lab) -> None:
    assert import_sheet(lab, [",".join(e) for e in (HEADER, *map(cells, SITES))]) == {"create"}
    assert {row["name"] for row in lab.rows("get", "sites")} >= set(SITES)
    assert sorted(each.stem for each in (lab.folder / "join").iterdir()) == SITES


def test_the_same_sheet_in_another_form_changes_nothing(lab: Lab) -> None:
    tokens = lab.rows("token", "list")
    rows = (";".join((e.upper(), cells(e)[1].lower(), *cells(e)[2:])) for e in SITES)
    lines = ["\ufeffOur clinics;;;", "", ";".join(HEADER).title(), ";;;", *rows, ""]
    assert import_sheet(lab, lines) == {"unchanged"}
    assert lab.rows("token", "list") == tokens


def test_devices_join_with_the_files_and_serve_their_own_values(lab: Lab) -> None:
    lab.edgectl("secret", "generate", "vet/password", "--site", "*")
    for node, site in DEVICES.items():
        # `lab add` would create a token of its own.
        assert LabController(lab.layout).add(site, is_client=False) == node
        folder = lab.layout.machine(node).podman_config_dir
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(lab.folder / f"join/{site}.toml", folder / "join.toml")
        lab.lab("boot", node)

    def ready_sites() -> dict[str, str]:
        return {e["name"]: e["site"] for e in lab.rows("get", "nodes") if e["state"] == "ready"}

    wait(lambda: ready_sites().items() >= DEVICES.items(), "the new devices")
    with remote_access.terminal(lab, "deploy", lab.manifest("vet", MANIFEST), "--yes") as deploy:
        deploy.hear("[y/N]")  # one answer approves all new devices
        deploy.type("y\n")
        assert deploy.code() == 0
    wait(lambda: page(lab, "n2") == "Grüße 7 -7 Europe/Berlin 32", "the values of c-007")
    wait(lambda: page(lab, "n3") == "Grüße 42 -42 Asia/Tokyo 32", "the values of c-042")


def test_an_edited_cell_reaches_only_its_site(lab: Lab) -> None:
    untouched = lab.containers("n3", "vet")
    assert import_sheet(lab, ["site,freezer", "c-007,-25", "c-042,-42"]) == {"update", "unchanged"}
    wait(lambda: page(lab, "n2") == "Grüße 7 -25 Europe/Berlin 32", "the new value")
    assert lab.containers("n3", "vet") == untouched
