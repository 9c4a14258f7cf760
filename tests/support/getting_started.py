"""A reader of docs/start, who types the commands of its pages on a terminal beside a lab."""

import base64
import gzip
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

from edge.tools.lab.registry import images
from tests.soak.images import copy_with_libraries, find_program
from tests.support import alert_servers, labs, manual, postgres_image, recipes, restic, runbooks
from tests.support.labs import Lab
from tests.support.podman_box import run

PAGES = ("first-site", "deploy", "backups-and-alerts", "second-site", "failures")
"""The pages after the installation, which tests/support/first_fleet.py follows."""
DEVICES = {"shop-1a": "n2", "shop-1b": "n3", "shop-2a": "n4"}
"""The lab's name for each device. Its n1 is at a site that is no shop."""
BLOCK_TIMEOUT = 400.0
JOIN_COMMAND = re.compile(r"^echo (\S+) \| .*edge-node install", re.MULTILINE)
POSTGRES_ENTRYPOINT = """\
#!/bin/sh
# Like the official image, this starts as root, and trusts the users of its Unix socket.
set -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p /var/run/postgresql
    chown -R postgres:postgres "$PGDATA" /var/run/postgresql
    exec su postgres -c "PATH=$PATH exec $0"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:?}" | initdb --no-locale --auth-local=trust \\
        --auth-host=scram-sha-256 --pwfile=/dev/stdin
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -h '*' --shared_buffers=16MB
"""
NGINX_CONFIG = """\
daemon off;
user root root;
pid /nginx.pid;
events {}
http { access_log off; server { listen 80; return 200 'Welcome to nginx!'; } }
"""


def shell_blocks() -> set[str]:
    texts = ((manual.DOCS / f"start/{page}.md").read_text() for page in PAGES)
    return {block for text in texts for block in recipes.BLOCK.findall(text)}


def merged(base: dict[str, Any], addition: dict[str, Any]) -> dict[str, Any]:
    both = base.keys() & addition.keys()
    return base | addition | {key: merged(base[key], addition[key]) for key in both}


@dataclass(slots=True)
class Reader:
    """Runs the pages' blocks as they are, except for the example's names and addresses."""

    lab: Lab
    ntfy_url: str
    substitutions: dict[str, str]
    typed: set[str] = field(default_factory=set)
    """The shell blocks that have been run."""

    @property
    def stdout(self) -> Path:
        """The output of the last block, which grows while that block runs."""
        return self.lab.folder / "stdout"

    def type(self, link: str, number: int = 0, **placeholders: str) -> str:
        """Run a section's shell block on the laptop, agree to its questions; return stdout."""
        return self._run(link, ("sh", "-exc", self._script(link, number, placeholders)))

    def type_on_hub(self, link: str) -> str:
        enter = ("edgectl", "lab", "exec", "--name", self.lab.name, "hub", "--")
        return self._run(link, (*enter, "sh", "-exc", self._script(link, 0, {})))

    def save_compose_file(self, *pages: str) -> None:
        """Write compose.yaml: the first page's file, with the lines that the others add."""
        project: dict[str, Any] = {}
        for page in pages:
            (text,) = manual.code_blocks(f"start/{page}.md", "yaml")
            project = merged(project, yaml.safe_load(self._localise(text, {})))
        (self.lab.folder / "shop/compose.yaml").write_text(yaml.safe_dump(project, sort_keys=False))

    def join_file(self) -> str:
        """Save the join file that is in the printed join command, and return its path.

        A lab's device has no package to install, so it cannot run the command itself.
        """
        match = labs.wait(lambda: JOIN_COMMAND.search(self.stdout.read_text()), "a join command")
        path = self.lab.folder / "join.toml"
        path.write_bytes(gzip.decompress(base64.b64decode(match[1])))
        return str(path)

    def notifications(self) -> str:
        return alert_servers.get(f"{self.ntfy_url}/acme/json?poll=1")

    def _script(self, link: str, number: int, placeholders: dict[str, str]) -> str:
        block = recipes.BLOCK.findall(manual.section(f"start/{link}"))[number]
        self.typed.add(block)
        return self._localise(block, placeholders)

    def _localise(self, text: str, placeholders: dict[str, str]) -> str:
        for example, actual in (self.substitutions | placeholders).items():
            text = text.replace(example, actual)
        return text

    def _run(self, link: str, command: tuple[str, ...]) -> str:
        environment = self.lab.environment | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "TERM": "dumb",
            "S3_ID": restic.S3_KEY,
            "S3_KEY": restic.S3_SECRET,
        }
        master, slave = os.openpty()
        with self.stdout.open("w") as stdout:
            streams = {"stdin": slave, "stdout": stdout, "stderr": slave}
            folder = self.lab.folder / "shop"
            process = subprocess.Popen(command, cwd=folder, env=environment, **streams)
        try:
            screen = runbooks.answer_prompts(master, process, BLOCK_TIMEOUT)
        finally:
            process.kill()
            os.close(master)
            os.close(slave)
        output = self.stdout.read_text()
        transcript = f"--- {link}\n{screen}{output}"
        print(transcript, flush=True)
        assert process.wait() == 0, transcript
        return output


@contextmanager
def reader(folder: Path) -> Iterator[Reader]:
    """Yield a reader who has a hub, the pages' images, an S3 bucket and an ntfy server."""
    servers = alert_servers.unpack_servers(folder / "servers")
    (folder / "shop").mkdir()
    (folder / "s3/backups").mkdir(parents=True)
    with labs.lab(folder, "--profile", "disk", "--site", "office:1") as lab:
        host = lab.layout.host_address
        ntfy = ("/usr/bin/ntfy", "serve", "--listen-http")
        with (
            restic.BackupServer(folder / "s3", host, is_s3=True) as s3,
            alert_servers.serving(servers, *ntfy, health="/v1/health", host=host) as ntfy_url,
        ):
            restic.push_image(lab)
            _push_postgres(lab)
            _push_nginx(lab)
            substitutions = DEVICES | {
                "192.168.1.250": f"{lab.prefix}.10",
                "https://s3.example": f"http://{host}:{s3.port}",
                "https://ntfy.example": ntfy_url,
                "/root/": f"{folder}/",
                "~/": f"{folder}/",
                "/var/lib/tutti-hub": str(lab.layout.hub.state),
            }
            try:
                yield Reader(lab, ntfy_url, substitutions)
            finally:
                for command in ("events", "ps", "volumes", "alerts", "status"):
                    print(lab.edgectl(command, code=None).stdout)


def _push_postgres(lab: Lab) -> None:
    root = lab.folder / "postgres-root"
    config = postgres_image.write_root(root)
    (root / "entrypoint").write_text(POSTGRES_ENTRYPOINT)
    for applet in ("id", "mkdir", "chown", "su"):
        (root / "bin" / applet).symlink_to("busybox")
    images.build_and_push(
        lab.layout, root, "docker.io/library/postgres:17", replace(config, user="")
    )
    shutil.rmtree(root)


def _push_nginx(lab: Lab) -> None:
    root = lab.folder / "nginx-root"
    program = find_program("nginx")
    copy_with_libraries(root, [program])
    for folder in ("etc/nginx", "var/lib/nginx"):
        (root / folder).mkdir(parents=True)
    (root / "etc/nginx/nginx.conf").write_text(NGINX_CONFIG)
    (root / "etc/passwd").write_text(postgres_image.PASSWD)
    (root / "etc/group").write_text(postgres_image.GROUP)
    run("chmod", "-R", "a+rX", str(root))
    command = (str(program), "-e", "stderr")
    config = images.LabImageConfig(command=command, port=80, stop_signal="SIGQUIT")
    images.build_and_push(lab.layout, root, "docker.io/library/nginx:1.28", config)
    shutil.rmtree(root)
