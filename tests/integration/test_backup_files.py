"""Single files return from backups and restore points, through edgectl and through the browser.

The application writes all the time. The tests share one lab and run in order.
"""

import hashlib
import shlex
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from edge.tools.ctl.output.exits import ExitCode
from tests.support import browser, programs, released_source, restic
from tests.support.console_actions import add_operator, expect_state, start
from tests.support.labs import wait
from tests.support.mixed_releases import Mixed
from tests.support.release_commits import RELEASE_0_6

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
MANIFEST = """
name = "vet"

[workload.app]
image = "REGISTRY/web:1"
every = "site"
user = "1000"
entrypoint = ["sh", "-c"]
command = ['''
    while :; do
        last=$(tail -n 1 /data/visits); echo $((last + 1)) >> /data/visits; sleep 0.2
    done''']
env = { ROUND = "NUMBER" }
volumes = ["data:/data"]
stop_after = "1s"
failover = "none"
replicate = { every = "10s" }
backup = { repository = "SERVER/@{site}", password_secret = "backup-password" }
"""
APP = "vet/app~home"
VOLUME = "volume/vet/data~home"
ODD_NAME = "<b>Müller: [a]* %41.dcm"
FILL = f"""
cd /data; mkdir -p xrays/2026 empty large
echo first > xrays/1.dcm; head -c 700000 /dev/urandom > xrays/2026/2.dcm; : > xrays/zero
echo odd > {shlex.quote(f"xrays/{ODD_NAME}")}; chmod 640 xrays/1.dcm
ln -s /etc outside; ln -s 1.dcm xrays/latest; ln -s ../../../../etc/passwd xrays/escape
head -c 30000000 /dev/urandom > large/scan
"""


def deploy(lab, server, number):
    text = MANIFEST.replace("SERVER", server.url("vet")).replace("NUMBER", str(number))
    lab.edgectl("deploy", "--yes", lab.manifest("vet", text))


def shell(lab, script):
    return lab.edgectl("exec", APP, "--", "sh", "-ec", script).stdout


def checksum(lab, path):
    return shell(lab, f"sha256sum < /data/{path}").split()[0]


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with restic.backup_lab(tmp_path_factory.mktemp("files"), "home:2", "away:1") as running:
        yield running


@pytest.fixture(scope="module")
def server(lab):
    with restic.BackupServer(lab.folder / "rest", lab.layout.host_address) as running:
        yield running


@pytest.fixture(scope="module")
def node(lab, server):
    restic.set_secret(lab, "vet/backup-password", "for-the-patients")
    deploy(lab, server, 1)
    return next(row["node"] for row in lab.rows("ps") if row["site"] == "home")


@pytest.fixture(scope="module")
def backup(lab, node):
    shell(lab, FILL)
    return lab.rows("volumes", "backup", f"vet@{node}")["backups"][0]["id"]


@pytest.fixture(scope="module")
def chromium(lab):
    with browser.started(lab.folder, browser.network_prefix(lab, "broker")) as started:
        yield started


def open_console(chromium, lab, operator):
    prefix = browser.network_prefix(lab, "broker")
    return browser.open_console(chromium, operator.environment, prefix)


def copy(lab, path, target, version, *options, code=0):
    return lab.edgectl(
        "cp", f"{VOLUME}:{path}", str(target), "--from", version, *options, code=code
    )


def list_names(lab, path, version):
    rows = lab.rows("volumes", "browse", f"vet/data~home:{path}", "--from", version)
    return {row["name"]: row["kind"] for row in rows}


def download(page, button):
    with page.expect_download() as started:
        page.get_by_role("button", name=button, exact=True).click()
    expect_state(page, "done")
    return started.value


def test_two_deleted_files_return_while_the_application_writes(lab, node, backup, chromium):
    sums = {path: checksum(lab, path) for path in ("xrays/1.dcm", "xrays/2026/2.dcm")}
    container = lab.containers(node, "vet")
    before = shell(lab, "cd /data; rm xrays/1.dcm xrays/2026/2.dcm; echo new > new; cat visits")

    done = copy(lab, "/xrays/1.dcm", ".", "latest")
    assert backup in done.stderr
    lab.edgectl(*shlex.split(done.stderr.rpartition("edgectl ")[2]))  # the command that it prints

    with open_console(chromium, lab, lab) as page:
        start(page, "/deployments/vet", f"Backups {APP}")
        for folder in ("xrays/", "2026/"):
            page.get_by_role("table").get_by_role("button", name=folder, exact=True).click()
        file = download(page, "Download 2.dcm")
        file.save_as(lab.folder / file.suggested_filename)
    lab.edgectl("cp", "2.dcm", f"{VOLUME}:/xrays/2026/")

    assert {path: checksum(lab, path) for path in sums} == sums
    assert shell(lab, "stat -c '%u %a' /data/xrays/1.dcm; cat /data/new") == "1000 640\nnew\n"
    visits = list(map(int, shell(lab, "cat /data/visits").split()))
    assert visits == list(range(1, len(visits) + 1))
    assert len(visits) > len(before.split())
    assert lab.containers(node, "vet") == container
    assert "volume-read" in lab.edgectl("audit").stdout


@pytest.fixture(scope="module")
def point(lab, server, backup):
    """A restore point with the backup's files, which the live data no longer has."""

    def find_point():
        rows = lab.rows("volumes", "browse", "vet/data~home")
        return next((row["id"] for row in rows if row["kind"] == "restore point"), "")

    deploy(lab, server, 2)
    shell(lab, "cd /data; echo changed > xrays/1.dcm; rm -r xrays/2026; touch xrays/later")
    return wait(find_point, "a restore point", within=120)


@pytest.fixture(params=["backup", "point"])
def version(request, point):
    return request.getfixturevalue(request.param)


def test_a_folder_is_listed_and_copied_without_its_escaping_links(lab, version, tmp_path):
    files = dict.fromkeys(("1.dcm", "zero", ODD_NAME), "file")
    links = dict.fromkeys(("latest", "escape"), "link")
    assert list_names(lab, "/xrays", version) == {"2026": "folder", **files, **links}
    assert list_names(lab, "/empty", version) == {}
    copy(lab, "/xrays", tmp_path, version)
    assert {each.name for each in (tmp_path / "xrays").iterdir()} == {"2026", "latest", *files}
    assert (tmp_path / "xrays/latest").read_text() == "first\n"
    assert (tmp_path / "xrays/2026/2.dcm").stat().st_size == 700_000
    for path in (f"/xrays/{ODD_NAME}", "/xrays/zero", "/empty"):
        copy(lab, path, tmp_path, version)
    assert (tmp_path / ODD_NAME).read_text() == "odd\n"
    assert (tmp_path / "zero").read_text() == ""
    assert (tmp_path / "empty").is_dir()


def test_no_path_leads_out_of_the_volume(lab, version, tmp_path):
    paths = ("/xrays/later", "/outside", "/outside/passwd", "/../../snapshot.json", "/xrays/*")
    for path in paths:
        assert "bug" not in copy(lab, path, tmp_path, version, code=ExitCode.FAILURE).stderr
    assert not list(tmp_path.iterdir())


def test_a_restore_is_tested_in_another_volume(lab, node, backup, tmp_path):
    copy(lab, "/", tmp_path / "all.tar", backup, "--archive")
    lab.edgectl("volumes", "restore", str(tmp_path / "all.tar"), f"drill/data@{node}")
    lab.edgectl("volumes", "backup", f"drill/data@{node}", str(tmp_path / "drill.tar"))
    with tarfile.open(tmp_path / "drill.tar") as archive:
        assert {each.uid for each in archive} == {1000}
        scan = archive.extractfile("./large/scan").read()
    assert hashlib.sha256(scan).hexdigest() == checksum(lab, "large/scan")
    assert shell(lab, "cat /data/xrays/1.dcm") == "changed\n"


def test_a_time_never_selects_another_site_or_later_data(lab, backup, tmp_path):
    words = ("cp", "volume/vet/data:/visits", str(tmp_path), "--from")
    lab.edgectl(*words, "latest", code=ExitCode.USAGE)
    copy(lab, "/visits", tmp_path, "2020-01-01", code=ExitCode.NOT_FOUND)
    assert not list(tmp_path.iterdir())
    lab.edgectl(*words, backup)  # an ID needs no site


def test_the_console_fits_a_phone_and_downloads_a_folder(lab, backup, point, chromium):
    with open_console(chromium, lab, lab) as page:
        start(page, "/deployments/vet", f"Backups {APP}")
        page.get_by_role("button", name="xrays/", exact=True).click()
        choices = page.locator("#version option").all_inner_texts()
        page.locator("#version").select_option(label=next(e for e in choices if backup in e))
        expect(page.get_by_role("cell", name=ODD_NAME, exact=True)).to_be_visible()
        for width in (360, 1280):
            page.set_viewport_size({"width": width, "height": 800})
            page.screenshot(path=lab.folder / f"backups-{width}.png", full_page=True)
            assert page.evaluate("document.documentElement.scrollWidth") <= width
        assert not Axe().run(page).response["violations"]
        assert Path(download(page, f"Download {ODD_NAME}").path()).read_text() == "odd\n"
        with tarfile.open(download(page, "Download folder").path()) as archive:
            assert archive.extractfile("xrays/1.dcm").read() == b"first\n"


def test_a_support_key_and_another_scope_get_no_files(lab, node, backup, chromium, tmp_path):
    helpdesk = add_operator(lab, "helpdesk", "--support")
    copy(helpdesk, "/visits", tmp_path, backup, code=ExitCode.NOT_ALLOWED)
    with open_console(chromium, lab, helpdesk) as page:
        page.goto("/deployments/vet")
        expect(page.get_by_role("link", name=f"Restart {APP}")).to_be_visible()
        expect(page.get_by_role("link", name=f"Backups {APP}")).to_have_count(0)
        page.goto(f"/do?action=backups&target={APP}")
        expect_state(page, "failed")
        reply = page.evaluate(
            """async (url) => {
                const headers = { "Tutti-Token": localStorage.token };
                const options = { method: "POST", headers, referrerPolicy: "strict-origin" };
                return (await fetch(url, options)).text();
            }""",
            f"/download?name=vet/data@{node}&id={backup}&path=/visits",
        )
    assert '"error"' in reply
    assert '"content"' not in reply
    other = add_operator(lab, "other", "--scope", "other", "--site", "home")
    assert copy(other, "/visits", tmp_path, backup, code=None).returncode
    assert not list(tmp_path.iterdir())


def test_a_download_that_loses_its_server_leaves_nothing(lab, node, server, backup, tmp_path):
    source = (f"{VOLUME}:/large", tmp_path, "--from", backup)
    words = [sys.executable, "-m", programs.EDGECTL, "cp", *source]
    with subprocess.Popen(words, env=lab.environment) as command:
        wait(lambda: list(tmp_path.glob("*/*/*")), "the first bytes", within=120, every=0.01)
        server.stop()
    server.start()
    assert command.returncode == ExitCode.FAILURE
    assert not list(tmp_path.iterdir())
    assert "backup" not in lab.run(node, "podman ps -a --format '{{.Names}}'")


def test_a_stopped_workload_without_its_volume_still_has_its_backups(lab, node, backup, tmp_path):
    lab.edgectl("stop", "vet", "--yes")
    (volume,) = lab.run(node, "podman volume ls -q --filter name=vet_data").split()
    lab.run(node, f"podman volume rm --force {volume}")
    copy(lab, "/", tmp_path, backup)
    assert (tmp_path / "data/xrays/1.dcm").read_text() == "first\n"


def test_a_device_of_the_last_release_refuses(lab, node, backup, tmp_path):
    def copy_fails_as_too_old():
        words = ("cp", f"volume/vet/data@{node}:/visits", str(tmp_path), "--from", backup)
        done = lab.edgectl(*words, code=None)
        assert done.returncode
        return "edgectl upgrade" in done.stderr

    Mixed(lab=lab, old=released_source.cached(RELEASE_0_6)).downgrade(node)
    wait(copy_fails_as_too_old, "the refusal", within=120)
    assert not list(tmp_path.iterdir())
