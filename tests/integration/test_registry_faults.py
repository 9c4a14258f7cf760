"""Deploys from registries with logins, private CAs, rate limits and bad connections."""

import os
import shutil
import socket
import subprocess
import sys

import pytest

from tests.support import labs, registry_front
from tests.support.labs import wait
from tests.support.scripted_registry import create_private_ca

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
        ca, pem = create_private_ca(folder, f"{lab.prefix}.1")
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


def registry_host(lab, port=registry_front.PORT):
    """Return the name of a front, as images have it."""
    return f"{lab.prefix}.1:{port}"


def deploy(lab, name, fault, registry="", code=0):
    """Deploy an image through a faulty registry proxy and return the messages."""
    text = MANIFEST.format(name=name, fault=fault, registry=registry or registry_host(lab))
    words = ("deploy", lab.manifest(name, text), "--yes", "--timeout", "10m")
    return lab.edgectl(*words, code=code).stderr


def remove_all(lab):
    """Delete all deployments, and all images on the device."""
    for row in lab.rows("get", "deployments"):
        lab.edgectl("delete", row["name"], "--yes")
    lab.run("n1", "podman rmi --all --force")


def test_plain_http_registry_with_a_login(lab):
    assert f"registry login {registry_host(lab)}" in deploy(lab, "private", "private", code=1)
    lab.edgectl("registry", "login", registry_host(lab), "--plain-http", *LOGIN, given="till")
    assert "private: revision 1 deployed" in deploy(lab, "private", "private")


def test_registry_with_a_private_ca(lab):
    registry = registry_host(lab, registry_front.PORT + 1)
    assert "--ca FILE" in deploy(lab, "own", "plain", registry, code=1)
    ca = ("--ca", str(lab.folder / "ca.pem"))
    lab.edgectl("registry", "login", registry, *ca, *LOGIN, given="till")
    remove_all(lab)
    assert "own: revision 1 deployed" in deploy(lab, "own", "plain", registry)


@pytest.mark.parametrize("fault", ["breaks", "drips"])
def test_interrupted_and_slow_downloads_complete(lab, fault):
    """Every layer is interrupted, or arrives at 100 kB/s."""
    remove_all(lab)
    assert f"{fault}: revision 1 deployed" in deploy(lab, fault, fault)


def test_download_resumes_after_a_power_cut(lab):
    root = lab.folder / "slow"
    for folder in ("proc", "sys", "dev", "etc", "tmp", "run"):
        (root / folder).mkdir(parents=True)
    shutil.copy("/usr/bin/busybox", root / "busybox")
    (root / "noise").write_bytes(os.urandom(5_000_000))
    words = [f"--command={each}" for each in ("/busybox", "sleep", "1000")]
    lab.lab("image", str(root), "slow:1", *words)
    lab.edgectl("registry", "login", registry_host(lab), "--plain-http", *LOGIN, given="till")
    text = MANIFEST.format(name="slow", fault="drips", registry=registry_host(lab))
    path = lab.manifest("slow", text.replace("web:1", "slow:1"))
    lab.edgectl("deploy", path, "--yes", "--timeout", "40s", code=7)
    lab.lab("kill", "n1")
    whole, before = max(requested_sizes(lab)), len(requested_sizes(lab))
    lab.lab("boot", "n1")
    output = lab.edgectl("deploy", path, "--yes", "--timeout", "10m").stderr
    assert "slow: revision 1" in output
    assert min(requested_sizes(lab)[before:]) < whole - 1_000_000


def requested_sizes(lab):
    """Return the size of each request for the slow layer."""
    lines = (lab.folder / "front.log").read_text().splitlines()
    sizes = [int(each.split()[2]) for each in lines if "/drips/slow/blobs/" in each]
    return [each for each in sizes if each > 10_000]


def test_rate_limit_is_reported_with_its_retry_time(lab):
    output = deploy(lab, "busy", "busy", code=None)
    assert "You have reached your pull rate limit" in output
    assert "6 h" in output
