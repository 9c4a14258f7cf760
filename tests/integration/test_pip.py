"""Installation with pip as in docs/guides/installation.md, with one extra per role.

It uses a wheel or a git URL, on a machine that has nothing of this checkout on its path.
"""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from edge.tools.ctl.main import COMMANDS
from tests.support.bare_root import Root, bare_root, link_python
from tests.support.install_guide import REGISTRY, STORAGE, URL, find_one, http_status, serve
from tests.support.labs import ROOT, wait
from tests.support.repository import FILES

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

HOMES = {"node": "/opt/tutti", "hub": "/opt/hub", "cli": "/opt/cli"}
EDGECTL, HUB, NODE = "/opt/cli/bin/edgectl", "/opt/hub/bin/edge-hub", "edge-node"
LAB_REGISTRY, LAB_DEVICE = "10.90.0.1:5000", "10.90.0.11"
WEB = """\
set -e
mkdir -p /root/web/bin /root/web/www
cp /usr/bin/busybox /root/web/bin
echo hello >/root/web/www/index.html
tar -C /root/web -c . | podman import -q -c \
    'CMD ["/bin/busybox", "httpd", "-f", "-h", "/www"]' - REGISTRY/web:1
podman push -q --tls-verify=false REGISTRY/web:1
podman rmi REGISTRY/web:1
"""
MANIFEST = f"""\
name = "web"

[workload.web]
image = "{REGISTRY}/web:1"
ports = ["8080:80"]
health = {{ http = "http://:80/" }}
"""


def wheel(folder: Path) -> Path:
    """Return the wheel of this checkout."""
    build = (sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder)
    subprocess.run(build, cwd=ROOT, check=True)
    return next(folder.glob("*.whl"))


def clone(folder: Path) -> Path:
    """Return a clone of this checkout, as it is and not as it was committed."""
    repository = folder / "clone"
    for path in FILES:
        place = repository / path.relative_to(ROOT)
        place.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, place)
    me = ("-c", "user.name=me", "-c", "user.email=me@localhost")
    for words in (("init", "-q"), ("add", "-A"), (*me, "commit", "-qm", "all")):
        subprocess.run(["git", *words], cwd=repository, check=True)
    return repository


def install_commands(origin: str) -> dict[str, str]:
    """Return what the page has people type, by the extra that they install."""
    if origin == "wheel":
        return {each: find_one(rf"^/.*whl\[{each}\]'") for each in HOMES}
    line = find_one(r"^/opt/tutti/bin/pip install .*git\+file.*")
    return {each: line.replace("[node]", f"[{each}]") for each in HOMES}


@pytest.fixture(scope="module", params=["wheel", "clone"])
def root(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Root]:
    """Return a machine that is hub, device and operator's, in three environments."""
    folder = tmp_path_factory.mktemp(request.param)

    def install(made: Root) -> None:
        link_python(made)
        if request.param == "wheel":
            made.copy(wheel(folder), "/root/")
        else:
            made.run("mkdir", "-p", "/path/to")
            made.copy(clone(folder), "/path/to/clone")
        begin = find_one(r"^python3\.15 -m venv .*\n.*--upgrade pip$")
        for extra, line in install_commands(request.param).items():
            script = f"cd /root\n{begin}\n{line}".replace("/opt/tutti", HOMES[extra])
            made.run("sh", "-exc", script, is_online=True)

    with bare_root(folder, install) as made:
        yield made


@pytest.fixture(scope="module")
def services(root: Root) -> Iterator[ExitStack]:
    """Return where to put what systemd would run; all of it is ended."""
    with ExitStack() as running:
        root.write("/root/registry.yml", STORAGE)
        serve(root, running, "docker-registry", "serve", "/root/registry.yml")
        wait(lambda: http_status(root, f"http://{REGISTRY}/v2/") == "200", "a registry")
        root.run("sh", "-c", WEB.replace("REGISTRY", REGISTRY))
        yield running


def states(root: Root) -> list[str]:
    """Return how the devices of the fleet are."""
    rows = json.loads(root.run(EDGECTL, "get", "nodes", "-o", "json"))
    return [each["state"] for each in rows]


def test_printed_commands_set_up_a_fleet(root: Root, services: ExitStack) -> None:
    """One command on the hub, one on the operator's machine, one line on the device."""
    output = root.run(HUB, "install", "--url", URL)
    serve(root, services, HUB, "run")
    wait(lambda: http_status(root, f"{URL}/v1/hub") == "200", "the hub")
    line = find_one(r"edgectl (fleet init .*)", output)
    words = line.replace("NAME", "shop").replace("SITE", "market").split()
    output = root.run(EDGECTL, *words, "--no-passphrase")
    assert "requires edge-node to be installed" in output
    output = root.run("sh", "-c", find_one(r"^echo .*", output))
    assert "check that Podman can start a container" in output
    socket = "unix:///run/podman/podman.sock"
    root.run("mkdir", "-p", "/run/podman")
    serve(root, services, "podman", "system", "service", "--time=0", socket)
    serve(root, services, NODE, "run", "--join", "/etc/tutti/join.toml")
    wait(lambda: states(root) == ["ready"], "the device")
    root.write("/root/web.toml", MANIFEST)
    (device,) = json.loads(root.run(EDGECTL, "get", "nodes", "-o", "json"))
    root.run(EDGECTL, "node", "approve", device["name"])  # or it gets no registry settings
    root.run(EDGECTL, "registry", "login", REGISTRY, "--plain-http")
    root.run(EDGECTL, "deploy", "--yes", "/root/web.toml")
    assert http_status(root, "http://127.0.0.1:8080/") == "200"


def test_image_recipes_are_packaged(root: Root) -> None:
    """No clone is needed to build an image."""
    listed = json.loads(root.run(EDGECTL, "image", "list", "-o", "json"))
    wanted = {path.parent.name for path in ROOT.glob("firmware-images/*/recipe.toml")}
    assert {each["name"] for each in listed} == wanted


def test_cli_extra_is_enough_for_all_commands_and_simulation(root: Root) -> None:
    for name in COMMANDS:
        root.run(EDGECTL, name, "--help")
    root.write("/root/web.toml", MANIFEST)
    play = ("simulate", "/root/web.toml", "--site", "a:3", "--kill", "n1@10s")
    assert "n1" in root.run(EDGECTL, *play)


def test_the_suggested_extras_run_a_lab_that_accepts_a_deploy(root: Root) -> None:
    # A lab would use the daemons that an earlier test has installed.
    root.run("rm", "-f", "/usr/local/bin/edge-hub", "/usr/local/bin/edge-node")
    output = root.run(EDGECTL, "lab", "up", code=1)
    advice = find_one(r"/opt/cli/bin/python[\d.]* -m pip install '.*'", output)
    assert root.run(EDGECTL, "lab", "status", code=3)
    root.run("sh", "-c", advice, is_online=True)
    # Modules in the working directory must not shadow Tutti's.
    for name in ("edge", "hub", "node", "json"):
        root.write(f"/root/work/{name}.py", "raise SystemExit('not mine')")
    try:
        root.run("sh", "-c", f"cd /root/work; {EDGECTL} lab up --nodes 1")
        assert states(root) == ["ready"]
        root.write("/root/lab.toml", MANIFEST.replace(REGISTRY, LAB_REGISTRY))
        root.run(EDGECTL, "deploy", "--yes", "/root/lab.toml")
        assert http_status(root, f"http://{LAB_DEVICE}:8080/") == "200"
    finally:
        root.run(EDGECTL, "lab", "down")
