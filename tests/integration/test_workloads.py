"""Workload settings and failure messages on one real device."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from edge import manifest as manifests
from edge.placement import platforms
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output import terminal
from edge.tools.ctl.registry.resolver import ImageResolver
from tests.support.labs import Lab, wait

PLAIN = """
name = "NAME"

[workload.NAME]
image = "REGISTRY/web:1"
replicas = 1
failover = "none"
"""


@pytest.fixture(scope="module")
def lab(lab_pool):
    """A device alone."""
    with lab_pool.lease(__file__, nodes=1) as lab:
        yield lab


def manifest(lab: Lab, name: str, more: str) -> str:
    """Write a manifest of one workload with these lines; return its path."""
    return lab.manifest(name, PLAIN.replace("NAME", name) + more)


GREEDY = """
command = ["busybox", "tail", "-c", "99000000", "/dev/zero"]
resources = { memory = "16MiB" }
health = { command = ["false"], start_period = "1h" }
"""
WRITES = """
command = ["sh", "-c", "busybox head -c 8m /dev/zero > /tmp/log; exec sleep 1000"]
resources = { ephemeral_storage = "1MiB" }
health = { command = ["false"], start_period = "1h" }
"""
FAILS = {
    "quick": (
        'command = ["sh", "-c", "echo cannot open app.conf >&2; exit 3"]',
        "ended with exit code 3, ",
        "cannot open app.conf",
    ),
    "missing": ('command = ["/no/such"]', "cannot start /no/such: No such file", ""),
    "greedy": (GREEDY, "out of memory, its limit is 16 MiB", ""),
    "full": (WRITES, "wrote 8 MiB outside of its volumes, its limit is 1 MiB", ""),
    "deaf": (
        'health = { tcp = ":81", every = "500ms" }',
        "cannot connect to :81: Connection refused",
        "",
    ),
    "unmade": ('volumes = ["/srv/no/such.conf:/x.conf:ro"]', "/srv/no/such.conf", ""),
}


@pytest.mark.long
def test_failed_first_deploy_reports_reason_and_log_early(lab):
    for name, (more, reason, line) in FAILS.items():
        path = manifest(lab, name, more)
        output = lab.edgectl("deploy", "--timeout", "300s", path, code=6).stderr
        assert reason in output.splitlines()[-1], output
        assert line in output
        assert reason.rstrip(", ") in lab.edgectl("ps", name).stdout
        lab.edgectl("delete", name)


@pytest.mark.long
def test_image_with_an_unresolved_platform_runs_and_survives_a_power_cut(lab, monkeypatch):
    """It was signed before the fleet had a device of this architecture."""
    monkeypatch.setenv("EDGE_HOME", lab.environment["EDGE_HOME"])
    lab.edgectl("deploy", manifest(lab, "later", ""))
    names = {"": manifests.reference(f"{lab.registry}/web:2")}
    resolved = (
        ImageResolver(lab.folder / "manifests", [lab.registry], notify=terminal.print_message)
        .resolve_images(names)
        .result()[""]
    )
    unread = [
        platforms.platform_without_image_id(e.architecture, e.manifest) for e in resolved.platforms
    ]
    image = msgspec.structs.replace(resolved, platforms=tuple(unread))
    with open_fleet() as opened:
        opened.snapshot.documents("deployment/")
        before = opened.ledger.deployments["later"]
        head = opened.ledger.head("deployment/later")
        workload = msgspec.structs.replace(before.workloads[0], image=image)
        signed = msgspec.structs.replace(
            before,
            version=before.version + 1,
            parent=head.digest if head else "",
            workloads=(workload,),
        )
        opened.submit(signed)

    def runs() -> bool:
        (row,) = lab.rows("ps", "later")
        return row["healthy"] and row["revision"] == signed.version

    wait(runs, "the new version to run")
    (container,) = lab.containers("n1", "later")
    lab.lab("kill", "n1")
    lab.lab("boot", "n1")
    wait(lambda: lab.containers("n1", "later") == [container], "the container")
    text = PLAIN.replace("NAME", "later").replace("web:1", "web:2")
    output = lab.edgectl("deploy", lab.manifest("later", text)).stderr
    assert " unchanged" in output
    lab.edgectl("delete", "later")


@pytest.fixture
def port() -> Iterator[Path]:
    """The path of a serial device that is not plugged in yet, in the real /dev."""
    folder = Path(f"/dev/tutti-{os.getpid()}")
    folder.mkdir()
    yield folder / "ttyACM0"
    (folder / "ttyACM0").unlink(missing_ok=True)
    folder.rmdir()


@pytest.mark.long
def test_plugged_in_hardware_is_reported_promptly(lab, port):
    """The next regular report could be ten minutes or a day away."""
    path = manifest(lab, "gps", f'devices = ["{port}:/dev/gps"]')
    assert f"has no {port}" in lab.edgectl("deploy", path, code=6).stderr
    os.mknod(port, stat.S_IFCHR | 0o600, os.makedev(1, 3))  # as good as any: null
    wait(lambda: "has no" not in lab.edgectl("plan", path).stdout, "it to be known")
    lab.edgectl("deploy", path)
    lab.edgectl("delete", "gps")


def test_device_labels_fill_files_and_variables(lab: Lab) -> None:
    (lab.folder / "app.conf").write_text("table = @{table}\nsite = @{site}\n")
    more = """
env = { TABLE = "table @{table}" }
files = { "/etc/shop/app.conf" = "app.conf" }
"""
    output = lab.edgectl("plan", manifest(lab, "values", more), code=None)
    assert "cannot place" in output.stdout
    assert "@{table}" in output.stdout
    for table in ("12", "13"):
        lab.edgectl("node", "label", "n1", f"table={table}")
        lab.edgectl("deploy", manifest(lab, "values", more))
        wanted = f"table = {table}\nsite = lab\ntable {table}"
        read = "podman exec tutti-values_values.1_r1 sh -c"
        show = "busybox cat /etc/shop/app.conf; echo $TABLE"
        wait(
            lambda w=wanted, r=read, s=show: lab.run("n1", f"{r} '{s}' || true") == w,
            f"table {table}",
        )
    lab.edgectl("delete", "values")
    kept = lab.machine("n1") / "state" / "files"
    wait(lambda: not list(kept.iterdir()), "its files to be removed")


READS = """
command = ["sh", "-c", '''
trap "busybox cat /etc/app.conf" HUP
while :; do busybox sleep 0.1; done''']
files = { "/etc/app.conf" = "app.conf" }
reload = "HUP"
"""


def test_reload_signal_updates_files_in_the_same_container(lab: Lab) -> None:
    conf, path = lab.folder / "app.conf", manifest(lab, "reads", READS)
    conf.write_text("first, and longer\n")
    lab.edgectl("deploy", path)
    (before,) = lab.containers("n1", "reads")
    conf.write_text("second\n")
    lab.edgectl("deploy", path)
    shown = "podman logs tutti-reads_reads.1_r1 2>&1"
    wait(lambda: lab.run("n1", shown) == "second", "the program to read it")
    assert lab.containers("n1", "reads") == [before]
    lab.edgectl("delete", "reads")
