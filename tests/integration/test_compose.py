"""Compose files as people have them, on a lab; images stand in for the real ones."""

import re
import shutil
from pathlib import Path

import pytest

from tests.support import labs
from tests.support.labs import Lab
from tests.support.podman_box import Builder

FILES = Path(__file__).parent / "compose"
HOME = Path(__file__).parents[2] / "docs/examples/home"
IMAGES = {
    "docker.io/library/eclipse-mosquitto:2": 1883,
    "ghcr.io/home-assistant/home-assistant:stable": 8123,
    "docker.io/koenkk/zigbee2mqtt:latest": 8080,
    "docker.io/nodered/node-red:latest": 1880,
    "docker.io/library/influxdb:2.7": 8086,
    "docker.io/grafana/grafana-oss:latest": 3000,
    "docker.io/pihole/pihole:2025.03.0": 80,
    "docker.io/library/alpine:3.20": 80,
}
"""What the files name, and the port at which each answers."""
VALUES = {
    ".env": "STORE_PASSWORD=correct-horse\n",
    "admin.txt": "battery-staple",
}
"""What lies beside them."""


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Two devices, and a folder with the files of the three projects."""
    folder = tmp_path_factory.mktemp("compose")
    with labs.lab(folder, "--nodes", "2") as lab:
        builder = Builder(folder, lab.machine("n1") / "etc/bin/podman")
        for name, port in IMAGES.items():
            command = f'CMD ["httpd", "-f", "-p", "{port}", "-h", "/www"]'
            changes = (command, f"EXPOSE {port}", "STOPSIGNAL 9")
            made = builder.make_image(f"localhost/stand-in:{port}", *changes)
            builder.podman("push", "-q", made, f"{lab.registry}/{name}")
        shutil.copytree(FILES, folder / "mine")
        for name, text in VALUES.items():
            (folder / "mine" / name).write_text(text)
        yield lab


def inside(lab: Lab, replica: str, command: str) -> str:
    """Return what a command says in a container."""
    return lab.edgectl("exec", replica, "--", "sh", "-c", command).stdout.strip()


def test_a_home_runs_on_the_device_that_somebody_chose(lab):
    """What has no hardware there is named before anything is signed."""
    words = ("deploy", str(HOME / "compose.yaml"), "--on", "n2", "--yes")
    refused = lab.edgectl(*words, code=6).stderr
    assert "radio would run nowhere" in refused
    told = lab.edgectl(*words, "--without", "radio").stderr
    (fill,) = re.findall(r"fill it with: edgectl (.*)", told)
    lab.edgectl(*fill.split())
    config = "cat /config/configuration.yaml"
    assert inside(lab, "home/home", config) == "default_config:"
    assert {row["node"] for row in lab.rows("ps", "home")} == {"n2"}
    conf = "cat /mosquitto/config/mosquitto.conf"
    assert "listener 1883" in inside(lab, "home/messages", conf)


def test_services_call_each_other_by_every_name(lab):
    """At the port that the image names, where the file names none."""
    assert inside(lab, "home/flows", "wget -qO- http://mqtt_broker:1883") == "hello"
    lab.edgectl("deploy", "mine/charts.yaml", "--on", "n1", "--yes")
    assert inside(lab, "charts/charts", "wget -qO- http://store:8086") == "hello"


def test_passwords_are_where_programs_look_for_them_and_nowhere_else(lab):
    """A health check has them too; another value in `.env` comes with a deploy."""
    variable = "echo $(tr '\\0' '\\n' < /proc/1/environ | grep PASSWORD=)"
    known = "DOCKER_INFLUXDB_INIT_PASSWORD="
    assert inside(lab, "charts/store", variable) == f"{known}correct-horse"
    assert inside(lab, "charts/charts", "cat /run/secrets/admin") == "battery-staple"
    signed = lab.edgectl("show", "charts").stdout
    assert (
        "correct-horse" not in signed + lab.edgectl("plan", "mine/charts.yaml").stdout
    )
    (lab.folder / "mine/.env").write_text("STORE_PASSWORD=another-one\n")
    lab.edgectl("deploy", "mine/charts.yaml", "--on", "n1", "--yes")

    def is_new() -> bool:
        words = ("exec", "charts/store", "--", "sh", "-c", variable)
        return "another-one" in lab.edgectl(*words, code=None).stdout

    labs.wait(is_new, "the new password is there")


def test_a_job_runs_with_its_profile(lab):
    """Once, and its file is on the device."""
    lab.edgectl(
        "deploy", "mine/names.yaml", "--on", "n1", "--yes", "--profile", "manual"
    )
    volumes = lab.machine("n1").rglob("tutti-shop_out/_data/names")
    labs.wait(lambda: list(volumes), "the backup is written")
    assert inside(lab, "shop/names", "cat /proc/sys/net/ipv4/ip_forward") == "1"


def test_data_is_where_somebody_agreed_to_have_it(lab):
    """And stays there with later versions, about which nobody is asked."""
    file = lab.folder / "notes.yaml"
    text = "services: {web: {image: 'alpine:3.20', volumes: ['data:/data']}}"
    file.write_text(text)
    said = lab.edgectl("deploy", str(file), code=1).stderr
    (node,) = re.findall(r"would keep its data on (n\d)", said)
    assert (
        f"keep its data on {node}" in lab.edgectl("deploy", str(file), "--yes").stderr
    )
    file.write_text(text.replace("image:", "init: true, image:"))
    lab.edgectl("deploy", str(file))
    assert {row["node"] for row in lab.rows("ps", "notes")} == {node}
