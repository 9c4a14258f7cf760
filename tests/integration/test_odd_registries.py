"""A deploy from registries as people have them ends well, or says what to do."""

import os
import shutil
import socket
import subprocess
import sys

import pytest

from tests.support import labs, registry_front
from tests.support.labs import wait
from tests.support.odd_registry import own_authority

pytestmark = pytest.mark.long
MANIFEST = """
name = "{name}"
[workload.web]
image = "{registry}/{fault}/web:1"
every = "*"
"""
LOGIN = ("--username", "shop", "--password-stdin")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """One device, and two fronts of the lab's registry: one without TLS, one with."""
    folder = tmp_path_factory.mktemp("odd")
    with labs.lab(folder, "--nodes", "1") as lab:
        ca, pem = own_authority(folder, f"{lab.prefix}.1")
        (folder / "ca.pem").write_text(ca)
        log = folder / "front.log"
        log.touch()
        words = [sys.executable, registry_front.__file__, str(log), f"{lab.prefix}.1"]
        fronts = [subprocess.Popen(words), subprocess.Popen([*words, str(pem)])]
        try:
            for port in (registry_front.PORT, registry_front.PORT + 1):
                wait(lambda port=port: listens(lab, port), "a front to listen")
            yield lab
        finally:
            for front in fronts:
                front.terminate()
                front.wait()


def listens(lab, port):
    """Whether somebody takes connections there."""
    with socket.socket() as caller:
        return caller.connect_ex((f"{lab.prefix}.1", port)) == 0


def at(lab, port=registry_front.PORT):
    """Return the name of a front, as images have it."""
    return f"{lab.prefix}.1:{port}"


def deploy(lab, name, fault, registry="", code=0):
    """Deploy an image from behind a fault; return what people read."""
    text = MANIFEST.format(name=name, fault=fault, registry=registry or at(lab))
    words = ("deploy", lab.manifest(name, text), "--yes", "--timeout", "10m")
    return lab.edgectl(*words, code=code).stderr


def forget(lab):
    """End what runs, and have the device fetch images anew."""
    for row in lab.rows("get", "deployments"):
        lab.edgectl("delete", row["name"], "--yes")
    lab.run("n1", "podman rmi --all --force")


def test_one_without_tls_that_wants_a_login(lab):
    """The command that is named makes both work, on every device."""
    assert f"registry login {at(lab)}" in deploy(lab, "private", "private", code=1)
    lab.edgectl("registry", "login", at(lab), "--plain-http", *LOGIN, given="till")
    assert "private 1: done" in deploy(lab, "private", "private")


def test_one_with_an_authority_of_its_own(lab):
    """Given once, by an operator."""
    registry = at(lab, registry_front.PORT + 1)
    assert "--ca FILE" in deploy(lab, "own", "plain", registry, code=1)
    ca = ("--ca", str(lab.folder / "ca.pem"))
    lab.edgectl("registry", "login", registry, *ca, *LOGIN, given="till")
    forget(lab)
    assert "own 1: done" in deploy(lab, "own", "plain", registry)


@pytest.mark.parametrize("fault", ["breaks", "drips"])
def test_one_that_breaks_off_and_one_that_is_slow(lab, fault):
    """In every layer; at 100 kB/s."""
    forget(lab)
    assert f"{fault}: revision 1 deployed" in deploy(lab, fault, fault)


def test_a_power_cut_in_a_slow_layer(lab):
    """Most of what came before is not asked for again."""
    root = lab.folder / "slow"
    for folder in ("proc", "sys", "dev", "etc", "tmp", "run"):
        (root / folder).mkdir(parents=True)
    shutil.copy("/usr/bin/busybox", root / "busybox")
    (root / "noise").write_bytes(os.urandom(5_000_000))
    words = [f"--command={each}" for each in ("/busybox", "sleep", "1000")]
    lab.lab("image", str(root), "slow:1", *words)
    lab.edgectl("registry", "login", at(lab), "--plain-http", *LOGIN, given="till")
    text = MANIFEST.format(name="slow", fault="drips", registry=at(lab))
    path = lab.manifest("slow", text.replace("web:1", "slow:1"))
    lab.edgectl("deploy", path, "--yes", "--timeout", "40s", code=7)
    lab.lab("kill", "n1")
    whole, before = max(asked(lab)), len(asked(lab))
    lab.lab("boot", "n1")
    said = lab.edgectl("deploy", path, "--yes", "--timeout", "10m").stderr
    assert "slow 1" in said
    assert min(asked(lab)[before:]) < whole - 1_000_000


def asked(lab):
    """How many bytes of the slow layer were asked for, each time."""
    lines = (lab.folder / "front.log").read_text().splitlines()
    found = [int(each.split()[2]) for each in lines if "/drips/slow/blobs/" in each]
    return [each for each in found if each > 10_000]


def test_one_that_wants_to_be_left_alone(lab):
    """Nobody is told to try again at once."""
    said = deploy(lab, "busy", "busy", code=None)
    assert "You have reached your pull rate limit" in said
    assert "6 h" in said
