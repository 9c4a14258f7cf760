"""The examples of the manual, each as it stands, with other images of their names."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.test_functions import fill
from tests.support import labs
from tests.support.labs import Lab, wait

EXAMPLES = Path(__file__).parents[2] / "docs/examples"
BUSYBOX, MOSQUITTO = "library/busybox:1.37", "library/eclipse-mosquitto:2"
APPLETS = ("sh", "httpd", "sleep", "date", "cp", "ls", "gzip", "zcat", "cat", "wget")


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """Two devices, and what the examples name in the lab's registry."""
    with labs.lab(tmp_path_factory.mktemp("examples"), "--nodes", "2") as made:
        box = tmp_path_factory.mktemp("busybox")
        (box / "bin").mkdir()
        fill(box, "busybox")
        (box / "tmp").mkdir(exist_ok=True)
        for name in APPLETS:
            (box / "bin" / name).symlink_to(shutil.which("busybox"))
        made.lab("image", str(box), BUSYBOX, "--command=sh")
        broker = tmp_path_factory.mktemp("mosquitto")
        fill(broker, "mosquitto", "mosquitto_pub")
        (broker / "broker.conf").rename(broker / "mosquitto-no-auth.conf")
        made.lab("image", str(broker), MOSQUITTO, "--command=/usr/sbin/mosquitto")
        made.edgectl("node", "approve", "n1", "n2")  # who get a mirror's login
        made.edgectl("registry", "mirror", "docker.io", made.registry)
        yield made


def deploy(lab: Lab, name: str) -> None:
    """Deploy an example, every word of it."""
    lab.edgectl("deploy", "--timeout", "30s", str(EXAMPLES / f"{name}.toml"))


def test_a_shop_is_tried_in_a_second_set(lab: Lab) -> None:
    """And promoted."""
    deploy(lab, "shop")
    assert {row["state"] for row in lab.rows("ps", "shop")} == {"running"}
    lab.edgectl("delete", "shop")


def test_production_gets_what_worked_in_staging(lab: Lab, tmp_path: Path) -> None:
    """Though the tag has moved on by then, to an image that does not work."""
    shutil.copytree(EXAMPLES / "fleet", lab.folder, dirs_exist_ok=True)
    (tmp_path / "bin").mkdir()
    fill(tmp_path, "busybox")
    for name in ("sh", "httpd"):
        (tmp_path / "bin" / name).symlink_to(shutil.which("busybox"))
    push = ("image", str(tmp_path), "library/busybox:stable", "--command=sh")
    lab.lab(*push)
    assert "edgectl pin" in lab.edgectl("apply", "production", code=1).stderr
    assert "pinned" in lab.edgectl("deploy", "production/menu.toml", code=1).stderr
    lab.edgectl("pin", "production", code=3)
    lab.edgectl("apply", "staging")
    (tmp_path / "bin/sh").unlink()
    lab.lab(*push)
    (digest,) = lab.rows("pin", "production").values()
    lab.edgectl("apply", "production")
    assert lab.fetch("n2", port=8088) == "soup"
    for name in ("menu-staging", "menu"):
        assert digest in lab.edgectl("show", name).stdout
    lab.edgectl("apply", "staging", "--timeout", "1s", "--exit-code", code=1)
    lab.edgectl("pin", "production", code=6)
    lab.edgectl("apply", "production", "--exit-code", code=0)
    for name in ("menu-staging", "menu"):
        lab.edgectl("delete", name)


def test_a_caller_is_greeted_by_name(lab: Lab) -> None:
    """Its log has the answer."""
    deploy(lab, "by-name")
    wait(lambda: "hello from n" in lab.edgectl("logs", "caller").stdout, "it", every=2)
    lab.edgectl("delete", "hello")


def test_notes_are_copied_at_night_and_when_somebody_asks(lab: Lab) -> None:
    """Both on one device."""
    deploy(lab, "backup")
    assert "day" in lab.edgectl("run", "notes/backup").stdout
    assert "next 02:00" in lab.edgectl("ps", "notes").stdout
    lab.edgectl("delete", "notes")


def test_the_day_is_counted_packed_and_sent(lab: Lab) -> None:
    """With the hub gone in the middle of it."""
    deploy(lab, "evening")
    lab.edgectl("run", "evening/count", "--on", "n2")
    lab.lab("kill", "hub")
    lab.lab("boot", "hub")
    wait(lambda: lab.rows_or_none("ps"), "the hub to be back")

    def sent() -> bool:
        found = lab.edgectl("logs", "evening/send@n2", code=None)
        return "n2 sold 42" in found.stdout

    wait(sent, "the last step")
    lab.edgectl("delete", "evening")


def test_a_message_prints_a_label(lab: Lab) -> None:
    """Through the site's own broker, without the hub."""
    deploy(lab, "broker")
    lab.lab("kill", "hub")
    send = "podman exec $(podman ps -q --filter name=press_broker) mosquitto_pub"
    (home,) = (each for each in ("n1", "n2") if lab.containers(each, "press"))
    lab.run(home, f"{send} -h 127.0.0.1 -t press/7/done -m hello")
    lab.lab("boot", "hub")
    wait(lambda: lab.rows_or_none("ps"), "the hub to be back")

    def printed() -> bool:
        found = lab.edgectl("logs", "press/print", code=None)
        return "press/7/done: hello" in found.stdout

    wait(printed, "the label")
