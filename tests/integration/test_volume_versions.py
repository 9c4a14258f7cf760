"""Going back to another version of the data, with the commands that edgectl prints."""

import io
import re
import tarfile
from collections.abc import Iterator

import pytest

from tests.support import postgres_image
from tests.support.labs import Lab, wait
from tests.support.loaded_database import LoadedDatabase
from tests.support.versioned_volumes import (
    CREATE,
    DROP,
    ROLLOUT,
    SHOP,
    Files,
    has_table,
    printed_promotion,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
NODES = ("n1", "n2")
REPLICATE = 'replicate = { every = "10s", failover_after = "1h" }\n'


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    with lab_pool.lease(__file__, nodes=2) as lab:
        postgres_image.push(lab)
        lab.edgectl("node", "approve", *NODES)
        yield lab


def deploy_shop(shop: LoadedDatabase, release: int, settings: str) -> str:
    """Deploy a release; all but the first drop the table and fail. Return the messages."""
    migration = CREATE if release == 1 else DROP
    text = SHOP.format(name=shop.name, port=shop.port, migration=migration, release=release)
    manifest = shop.lab.manifest(shop.name, text + settings)
    code = 0 if release == 1 else 6
    return shop.lab.edgectl("deploy", "--yes", "--timeout", "4m", manifest, code=code).stderr


def open_shop(lab: Lab, name: str, port: int, settings: str) -> LoadedDatabase:
    """Return a database whose last rows are in no copy yet."""
    shop = LoadedDatabase(lab, name, port)
    deploy_shop(shop, 1, settings)
    shop.query("CREATE TABLE marker (id int)")
    with shop.under_load():
        shop.standby()
        shop.wait_for_commit()
    return shop


def reboot(lab: Lab) -> None:
    for action in ("kill", "boot"):
        for node in NODES:
            lab.lab(action, node)
    wait(lambda: not lab.rows("volumes")["unheard"], "all devices", within=120)


def test_dropped_table_returns_after_two_failed_deploys_and_a_reboot(lab: Lab) -> None:
    shop = open_shop(lab, "shop", 5432, ROLLOUT)
    output = deploy_shop(shop, 2, ROLLOUT)
    command = printed_promotion(output)
    assert "revision 1 is healthy" not in output
    assert "rollout undo" not in output
    assert printed_promotion(deploy_shop(shop, 3, ROLLOUT)) == command
    reboot(lab)
    assert not has_table(shop)
    shop.standby()
    assert printed_promotion(lab.edgectl("rollout", "status", "shop").stdout) == command
    lab.edgectl(*command, "--yes")
    assert not shop.missing_rows()
    assert len(lab.rows("rollout", "history", "shop")) == 3
    shop.standby()
    assert not shop.missing_rows()
    lab.edgectl("delete", "shop")


def test_dropped_table_returns_after_the_printed_undo(lab: Lab) -> None:
    shop = open_shop(lab, "till", 5433, "")
    output = deploy_shop(shop, 2, "")
    assert not has_table(shop)
    (undo,) = re.findall(r"`edgectl (rollout undo [^`]*)`", output)
    undone = lab.edgectl(*undo.split(), "--yes", code=None)
    assert set(re.findall(r"`edgectl (rollout undo [^`]*)`", undone.stderr)) <= {undo}
    assert undo.endswith("--to 1")  # so repeating it does not bring the failed revision back
    lab.edgectl(*printed_promotion(output), "--yes")
    assert not shop.missing_rows()
    lab.edgectl("delete", "till")


@pytest.mark.parametrize("failover", ["available", "none"])
def test_each_kind_of_version_is_read_and_promoted(lab: Lab, failover: str) -> None:
    settings = f'{REPLICATE}failover = "{failover}"\n'
    files = Files(lab, failover, settings)
    node = files.node()
    files.write("first")
    copy = files.find("copy", "first")
    assert files.backed_up(f"right@{copy['node']}") == "first"
    files.deploy(settings + 'env = { TZ = "UTC" }')
    files.write("second")
    files.find("copy", "second")
    files.promote(files.find("point", "first"))
    assert files.read() == ["first", "first"]
    files.promote(files.find("diverged", "second"))
    assert files.read() == ["second", "second"]
    files.find("diverged", "first")
    files.promote(files.find("copy", "second"))
    assert (files.read(), files.node()) == (["second", "second"], node)
    files.find("point", "first")
    assert len(lab.rows("rollout", "history", failover)) == 2
    lab.edgectl("delete", failover)


def test_left_behind_volumes_are_read_and_promoted(lab: Lab) -> None:
    files = Files(lab, "moved", "")
    node = files.node()
    files.write("first")
    lab.edgectl("node", "drain", node, "--wait", "--leave-data")
    lab.edgectl("node", "uncordon", node)
    files.write("second")
    files.promote(files.find("left-behind", "first"))
    assert files.read() == ["first", "first"]
    files.find("left-behind", "second")
    lab.edgectl("delete", "moved")


@pytest.mark.parametrize("name", ["replicated", "plain"])
def test_restore_replaces_one_volume_and_keeps_its_data(lab: Lab, name: str) -> None:
    files = Files(lab, name, f'{REPLICATE}failover = "available"' if name == "replicated" else "")
    good, bad = str(lab.folder / "good.tar"), str(lab.folder / "bad.tar")
    files.write("first")
    files.shell("busybox chmod 751 /left")
    lab.edgectl("volumes", "backup", f"{name}/left", good)
    files.write("second")
    with tarfile.open(bad, "w") as archive:  # well-formed, so only the device can reject it
        link = tarfile.TarInfo("link")
        link.type, link.linkname = tarfile.LNKTYPE, "missing"
        archive.addfile(link, io.BytesIO())
    restore = ("volumes", "restore", "--replace", "--yes")
    lab.edgectl(*restore, bad, f"{name}/left", code=1)
    assert (files.read(), files.versions("diverged")) == (["second", "second"], [])
    lab.edgectl(*restore, good, f"{name}/left")
    assert files.read() == ["first", "second"]
    assert files.shell("busybox stat -c %a /left") == ["751"]
    files.promote(files.find("diverged", "second"))
    assert files.read() == ["second", "second"]
    lab.edgectl("stop", name)
    for side in ("left", "right"):
        lab.edgectl(*restore, good, f"{name}/{side}")
    lab.edgectl("start", name)
    assert files.read() == ["first", "first"]
    lab.edgectl("delete", name)


def test_earlier_anonymous_volume_is_promoted(lab: Lab) -> None:
    def deploy(seconds: int) -> None:
        text = f"""name = "unnamed"
[workload.web]
image = "REGISTRY/{postgres_image.NAME}"
entrypoint = ["sh", "-c", "trap exit INT; while sleep {seconds}; do :; done"]
{ROLLOUT}order = "start-first"
"""
        lab.edgectl("deploy", "--yes", "--leave-data", lab.manifest("unnamed", text))

    def shell(script: str) -> str:
        return lab.edgectl("exec", "unnamed/web", "--", "sh", "-c", script).stdout.strip()

    def promote(state: str) -> None:
        def find() -> list[dict]:
            rows = lab.rows("volumes")["volumes"]
            return [e for e in rows if (e["deployment"], e["state"]) == ("unnamed", state)]

        (row,) = wait(find, state)
        lab.edgectl("volumes", "promote", f"unnamed/{row['volume']}", "--from", row["id"], "--yes")

    for release in (1, 2):
        deploy(release)
        shell(f"echo {release} >> $PGDATA/f")
    promote("left-behind")
    assert shell("cat $PGDATA/f") == "1"
    promote("diverged")
    assert shell("cat $PGDATA/f") == "2"
    lab.edgectl("delete", "unnamed")


def test_versions_replace_an_emptied_original_and_a_lost_one(lab: Lab) -> None:
    settings = f'{REPLICATE}failover = "none"\n'
    files = Files(lab, "lost", settings)
    node = files.node()
    files.write("first")
    standby = files.find("copy", "first")["node"]
    files.deploy(settings + 'env = { TZ = "UTC" }')
    files.write("second")
    files.find("copy", "second")
    lab.lab("kill", node)
    (lab.machine(node) / "containers/volumes/tutti-lost_left/_data/f").unlink()
    lab.lab("boot", node)
    wait(lambda: "volumes promote" in lab.edgectl("ps", "lost").stdout, "advice", within=120)
    wait(lambda: "vanished" in lab.edgectl("volumes", code=None).stdout, "the reason", within=120)
    lab.edgectl("volumes", "promote", f"lost/left@{standby}", "--yes")
    assert (files.read(), files.node()) == (["second", "second"], node)
    point = files.find("point", "first")
    lab.lab("kill", node)
    wait(lambda: "offline" in lab.rows("volumes")["unheard"].get(node, ""), "the loss", within=180)
    files.promote(point)
    assert files.read() == ["first", "first"]
    lab.lab("boot", node)
    files.find("diverged", "second")
    lab.edgectl("delete", "lost")
