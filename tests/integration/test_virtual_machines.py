"""Virtual machine workloads on a real device, with Debian's QEMU."""

import subprocess
from collections.abc import Iterator

import pytest

from tests.support import guests, labs
from tests.support.guests import CARD, type_in
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]
BOOTS_WITHIN = 900.0  # seconds; a whole Debian, emulated on a busy machine
SHOUTER = """name = "shout"
[workload.shout]
disk = "REGISTRY/shouter:1"
resources = { memory = "16MiB" }
volumes = ["data:1GB"]
"""
CLOUD = """name = "cloud"
[workload.web]
image = "REGISTRY/web:1"
serves = [80]
[workload.os]
disk = "REGISTRY/debian:12"
resources = { memory = "384MiB" }
ports = ["8081:80"]
volumes = ["more:1GiB"]
files = { "/user-data" = "user-data" }
secrets = { card = "/etc/till/card" }
"""
USER_DATA = """#cloud-config
ssh_genkeytypes: [ed25519]
runcmd:
  - busybox wget -O /run/called http://web/
  - ls /dev/disk/by-id >/run/disks
  - sync
  - busybox httpd -h /
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory) -> Iterator[Lab]:
    """One device, and QEMU's image in its registry."""
    with labs.lab(tmp_path_factory.mktemp("machines"), "--nodes", "1") as lab:
        guests.push_qemu(lab)
        disk = str(guests.uppercase_echo_disk(lab.folder))
        lab.edgectl("image", "disk", disk, f"{lab.registry}/shouter:1")
        yield lab


def on_flash(lab: Lab, text: str) -> list[str]:
    """Return the files on the device's disk that have a text, data disks aside."""
    files = ("find", str(lab.machine("n1")), "-xdev", "-type", "f", "-size", "-900M")
    command = (*files, "-exec", "grep", "-lsF", text, "{}", "+")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout.split()


def test_a_guest_boots_answers_at_its_console_and_powers_off(lab: Lab) -> None:
    """`edgectl show` also reproduces the deployed manifest."""
    lab.edgectl("deploy", "--yes", lab.manifest("shout", SHOUTER))
    words = "hello-*there"  # in upper case, dash and star end a line
    wait(lambda: "HELLO" in type_in(lab, "shout", words), "an answer")
    wait(lambda: "HELLO" in lab.edgectl("logs", "shout").stdout, "its line")
    shown = lab.manifest("shown", lab.edgectl("show", "shout").stdout)
    lab.edgectl("diff", "--exit-code", shown)
    lab.edgectl("delete", "shout")
    wait(lambda: not lab.run("n1", "podman ps -aq"), "a clean shutdown", within=45)


def test_rejects_unsuitable_disk_and_qemu_images(lab: Lab) -> None:
    path = lab.manifest("none", SHOUTER.replace("shouter:1", "web:1"))
    output = lab.edgectl("plan", path, code=None).stderr
    assert "none.toml:3" in output
    assert "has no file under /disk" in output
    path = lab.manifest("none", f'{SHOUTER}qemu = "REGISTRY/other:1"')
    output = lab.edgectl("plan", path, code=None).stderr
    assert f"edgectl image qemu {lab.registry}/other:1" in output


def test_vm_keeps_its_data_through_an_offline_power_cut(lab: Lab) -> None:
    """Uses the manual's example. Its secret is never written to disk."""
    guests.deploy_till_example(lab)
    links = "ln -s /run/secrets/card /etc/till.conf /data"
    type_in(lab, "till", f"{links}; echo 42 >/data/sales; sync; echo y >/data/synced")
    wait(lambda: lab.fetch("n1", "/synced"), "the sale")
    for each in ("hub", "broker"):
        lab.lab("cut", each)
    lab.lab("kill", "n1")
    assert not lab.fetch("n1")
    lab.lab("boot", "n1")
    assert wait(lambda: lab.fetch("n1", "/sales"), "it", within=BOOTS_WITHIN) == "42"
    assert wait(lambda: lab.fetch("n1", "/till.conf"), "its file") == "till = n1"
    assert wait(lambda: lab.fetch("n1", "/card"), "its secret") == CARD
    assert on_flash(lab, "till = n1")
    assert not on_flash(lab, CARD)
    for each in ("hub", "broker"):
        lab.lab("heal", each)
    wait(lambda: not lab.edgectl("restart", "till", code=None).returncode, "a restart")
    assert wait(lambda: lab.fetch("n1", "/days"), "it", within=BOOTS_WITHIN) == "closed"
    lab.edgectl("delete", "till")


def test_cloud_init_places_a_secret_and_writes_it_nowhere(lab: Lab) -> None:
    """Debian, unchanged; it calls a container by name as well."""
    lab.edgectl("image", "disk", str(guests.debian()), f"{lab.registry}/debian:12")
    lab.edgectl("node", "approve", "n1")
    guests.set_card(lab, "cloud")
    (lab.folder / "user-data").write_text(USER_DATA)
    lab.edgectl("deploy", "--yes", "--timeout", "3m", lab.manifest("cloud", CLOUD))

    def read(path: str) -> str:
        return wait(lambda: lab.fetch("n1", path, 8081), path, within=BOOTS_WITHIN)

    assert read("/etc/till/card") == CARD
    assert "virtio-more" in read("/run/disks")
    assert read("/run/called")
    assert any(each.endswith(".qcow2") for each in on_flash(lab, "/run/called"))
    assert not on_flash(lab, CARD)
    lab.edgectl("delete", "cloud")
