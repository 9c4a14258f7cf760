"""The commands of the tutorials and of docs/examples, run verbatim in a new lab."""

import csv
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import image_builders, manual
from tests.support.manual import FENCED_BLOCK
from tests.support.namespaces import ALONE, UNSHARE

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

PAGE = (manual.DOCS / "start/tutorial.md").read_text()
FAILING_COMMAND = "edgectl deploy broken.toml --yes"
TOOLS_CHECK = """\
edgectl exec hello/web.2 -- ls /www/index.html
edgectl exec hello/web.2 -- nslookup -type=a web.hello.internal
edgectl exec hello/web.2 -- sh -c 'wget -T 20 -q -O /dev/null http://web/'
"""
"""The lab image's tools work, including the wget option that crashes in Debian 12's BusyBox."""
FAILOVER_CHECK = """\
until [ "$(edgectl ps | grep -v " $holder  *lab " | grep -c ' healthy ')" = 2 ]; do sleep 1; done
"""
CHART_CHECK = """\
link=$(edgectl lab status 2>&1 | grep -o 'http://127[^ ]*')
curl -sS -c cookies -o /dev/null "$link"
curl -sSf -b cookies -o page.html "$(echo "$link" | cut -d/ -f1-3)/charts"
cp page.html temperatures.csv notifications.txt "$OLDPWD"
"""
REPLACE_PODMAN = """\
unset EDGE_LAB_PODMAN EDGE_BUILDER
mount --bind {program} "$(command -v podman)"
mkdir -p store /var/lib/containers
mount --bind store /var/lib/containers
mount -t tmpfs none /dev/shm
podman --version | grep -q "version 5"
"""
"""Replaces the system's Podman, its store and its locks in the test's mount namespace."""


def shell_commands(page: str) -> str:
    return "".join(text for language, text in FENCED_BLOCK.findall(page) if language == "sh")


def run_isolated(script: str, folder: Path) -> str:
    """Run a script in its own namespaces, where a lab gets the default addresses; return stdout."""
    homes = {name: str(folder / name) for name in ("EDGE_HOME", "XDG_STATE_HOME")}
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        [*UNSHARE, "sh", "-ec", ALONE, "sh", script],
        cwd=folder,
        env=os.environ | homes | {"PATH": path},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("podman", ["installed", "podman5"])
def test_tutorial_commands_work_verbatim(tmp_path: Path, podman: str) -> None:
    script = shell_commands(PAGE)
    if podman == "podman5":
        script = REPLACE_PODMAN.format(program=image_builders.install_podman_5(tmp_path)) + script
    script = script.replace(FAILING_COMMAND, f'{FAILING_COMMAND} || echo "exit code $?"')
    script = script.replace("edgectl lab kill", f"{TOOLS_CHECK}echo lost $holder; edgectl lab kill")
    script = script.replace("edgectl lab boot", f"{FAILOVER_CHECK}edgectl lab boot")
    output = run_isolated(script, tmp_path)
    for expected in ("response:200", "swordfish", "exit code 6"):
        assert expected in output
    assert set(re.findall(r"http://([\d.]+)", script)) == {"10.90.0.10"}
    ((lost, answering),) = re.findall(
        r"^lost (n\d)$.*?Hello from (n\d)", output, re.MULTILINE | re.DOTALL
    )
    assert answering != lost
    program_output = re.findall(r"version (one|two)$", output, re.MULTILINE)
    assert program_output == ["one", "two"]
    after_rollback = output.partition("exit code 6")[2].splitlines()
    revisions = {line.split()[1] for line in after_rollback if line.startswith("hello/web.")}
    assert revisions == {"2"}


def test_cold_rooms_tutorial_leads_to_a_chart_and_a_notification(tmp_path: Path) -> None:
    (tmp_path / "docs").symlink_to(manual.DOCS)
    script = shell_commands((manual.DOCS / "guides/cold-rooms.md").read_text())
    script = script.replace("mktemp -d", f"mktemp -d -p {tmp_path}")
    output = run_isolated(
        script.replace("edgectl lab down", f"{CHART_CHECK}edgectl lab down"), tmp_path
    )
    assert "metric-limit" in output
    (notification,) = (tmp_path / "notifications.txt").read_text().splitlines()
    assert notification.startswith("alert.began")
    rows = list(csv.DictReader((tmp_path / "temperatures.csv").read_text().splitlines()))
    assert {row["sensor"] for row in rows if float(row["max"]) >= 6} == {"freezer-1"}
    assert {row["sensor"] for row in rows} == {"freezer-1", "fridge-1"}
    charts = re.findall(r"<figure.*?</figure>", (tmp_path / "page.html").read_text(), re.DOTALL)
    assert any("<svg" in each and "freezer-1" in each and "fridge-1" in each for each in charts)


def test_examples_run_in_a_new_lab_or_say_what_they_need(tmp_path: Path) -> None:
    examples = shutil.copytree(manual.DOCS / "examples", tmp_path / "examples")
    script = ["edgectl lab up"]
    for path in sorted((*examples.glob("*.toml"), *examples.glob("*/compose.yaml"))):
        text = path.read_text()
        if command := re.search(r"^# Runs in the lab as it is: `(.*)`", text, re.MULTILINE):
            script.append(command[1])
        else:
            assert "\n# Needs " in text, path
    script += ["cd fleet", shell_commands((examples / "fleet/README.md").read_text())]
    run_isolated("\n".join((*script, "edgectl lab down")), examples)
