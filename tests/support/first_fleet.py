"""The commands that install a hub and enrol a device in docs/start, and machines to run them on.

The machines have no systemd and no internet access, so these functions start the daemons and
mirror Docker Hub.
"""

import json
import re
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from tests.support import manual, recipes
from tests.support.bare_root import Root, bare_root
from tests.support.install_guide import STORAGE, find_one, http_status, serve
from tests.support.labs import wait

_, INSTALL_HUB, INSTALL_EDGECTL, INIT, RECOVERY = manual.code_blocks("start/install.md", "sh")
ADD_REPOSITORY = "\n".join(recipes.lines("guides/installation.md#add-the-apt-repository"))
(ENCRYPTED_TOKEN,) = recipes.lines("start/first-site.md#enrol-the-devices")
CREATE_TOKEN = ENCRYPTED_TOKEN.replace(" --encrypt", "")
"""A bare root has no ext4. tests/stock/test_encryption.py joins with `--encrypt`."""
(LIST_NODES,) = recipes.lines("start/first-site.md#enrol-the-devices", 1)
DEPLOY = """\
cat > hello.toml <<'EOF'
name = "hello"

[workload.web]
image = "docker.io/library/busybox:1.37"
command = ["sh", "-c", "echo Hello from $EDGE_NODE > /tmp/index.html; exec httpd -f -h /tmp"]
every = "*"
ports = ["8080:80"]
health = { http = "http://:80/" }
EOF
edgectl deploy hello.toml --yes"""
REQUEST = "edgectl ps\ncurl -sS http://192.0.2.20:8080/"
HUB = "192.0.2.10"
DEVICE = "192.0.2.20"
PASSPHRASE_FILE = "$HOME/passphrase"
WRITE_PASSPHRASE = f"(umask 077; echo correct horse battery staple >{PASSPHRASE_FILE})"
PREPARE_APT = """\
rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/99-test
"""
MIRROR_DOCKER_HUB = """\
set -e
image=$(mktemp -d)
mkdir "$image/bin" "$image/tmp"
cp /usr/bin/busybox "$image/bin"
ln -s busybox "$image/bin/sh"
tar -C "$image" -c bin tmp | podman import -q -c 'ENV PATH=/bin' - {registry}/library/busybox:1.37
rm -r "$image"
podman push -q --tls-verify=false {registry}/library/busybox:1.37
podman rmi {registry}/library/busybox:1.37
"""
USE_MIRROR = """\
edgectl node approve {device}
edgectl registry login {registry} --plain-http --yes
edgectl registry mirror docker.io {registry}
"""
"""A mirror is a secret, so only an approved device gets it."""


def machine(folder: Path) -> AbstractContextManager[Root]:
    """Return a machine without Tutti, and without a network."""
    folder.mkdir()
    return bare_root(folder, lambda root: shell(root, PREPARE_APT + WRITE_PASSPHRASE))


def in_home(script: str) -> str:
    """Make a script run in the user's home, and without a prompt for the passphrase."""
    return f"set -e; cd; export EDGE_PASSPHRASE_FILE={PASSPHRASE_FILE}\n{script}"


def shell(root: Root, script: str) -> str:
    output = root.run("sh", "-c", in_home(script))
    print(output)
    return output


def from_repository(script: str) -> str:
    """Make a script install packages by name instead of from files."""
    return re.sub(r"\./(tutti-\w+)_\*_amd64\.deb", r"\1", script)


def init_command(hub_output: str) -> str:
    return INIT.replace("FINGERPRINT", find_one(r"^fingerprint +(\S+)", hub_output))


def join_command(token_output: str) -> str:
    return find_one(r"^echo .*", token_output)


def wait_for_device(laptop: Root) -> None:
    def states() -> list[str]:
        return [row["state"] for row in json.loads(shell(laptop, f"{LIST_NODES} -o json"))]

    wait(lambda: states() == ["ready"], "the device is ready")


def create_fleet(laptop: Root, device: Root, hub_output: str, running: ExitStack) -> None:
    """Follow the pages from `fleet init` until a device is ready, and deploy a web server."""
    wait(lambda: http_status(laptop, f"https://{HUB}:8443/v1/hub") == "200", "the hub")
    shell(laptop, init_command(hub_output))
    shell(laptop, RECOVERY)
    shell(device, join_command(shell(laptop, CREATE_TOKEN)))

    device.run("mkdir", "-p", "/run/podman")
    socket = "unix:///run/podman/podman.sock"
    serve(device, running, "podman", "system", "service", "--time=0", socket)
    running.callback(device.run, "podman", "rm", "--all", "--force", "--time=0")
    serve(device, running, "edge-node", "run", "--join", "/etc/tutti/join.toml")
    wait_for_device(laptop)

    registry = f"{DEVICE}:5000"
    device.write("/root/registry.yml", STORAGE.replace("127.0.0.1", DEVICE))
    serve(device, running, "docker-registry", "serve", "/root/registry.yml")
    wait(lambda: http_status(laptop, f"http://{registry}/v2/") == "200", "the registry")
    shell(device, MIRROR_DOCKER_HUB.format(registry=registry))
    (row,) = json.loads(shell(laptop, f"{LIST_NODES} -o json"))
    shell(laptop, USE_MIRROR.format(registry=registry, device=row["name"]))
    shell(laptop, DEPLOY)
