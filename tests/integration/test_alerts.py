"""Alerts and notifications for a lost device, a failed job and a hub with a full disk."""

import json
import subprocess
from contextlib import contextmanager, suppress
from functools import partial

import pytest

from tests.support import labs, receivers
from tests.support.labs import wait

WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
replicas = 1
failover = "none"
"""
FAILING_JOB = """
name = "night"

[workload.backup]
image = "REGISTRY/web:1"
command = ["/bin/sh", "-c", "exit 1"]
run = { at = "* * * * *" }
"""
ALERT_TIMEOUT = 420.0
"""Seconds. The hub waits two minutes after it starts, and two before it resolves an alert."""


def has_no_alerts(lab):
    """Return whether the hub lists no alerts. On a busy machine it may not answer."""
    return lab.edgectl("alerts", "-o", "json", code=None).stdout.strip() == "[]"


def received(receiver, kind):
    """Return the types of the webhook calls about one kind of alert."""
    bodies = (json.loads(body) for _, body in receiver.posted)
    return [each["type"] for each in bodies if each["data"]["kind"] == kind]


def doctor_problems(lab):
    findings = json.loads(lab.edgectl("doctor", "-o", "json", code=None).stdout)
    return {each["subject"] for each in findings if each["level"] == "problem"}


@pytest.mark.long
@pytest.mark.timeout(4 * ALERT_TIMEOUT)
def test_lost_device_alerts_once_by_edgectl_mqtt_and_webhook(tmp_path):
    with (
        labs.lab(tmp_path, "--nodes", "3") as lab,
        receivers.receiving(host=f"{lab.prefix}.1") as receiver,
    ):
        folder = next(lab.machine("hub").rglob("hub.db")).parent
        (folder / "alerts.toml").write_text(f'[webhook.ops]\nurl = "{receiver.url}"\n')
        lab.edgectl("mqtt", "certificate", "wall", "--folder", str(lab.folder))
        lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
        (replica,) = lab.rows("ps")
        lost = replica["node"]
        lab.lab("kill", lost)
        alert, *_ = wait(lambda: lab.rows_or_none("alerts"), "an alert", within=ALERT_TIMEOUT)
        assert (alert["kind"], alert["subjects"]) == ("workload-down", ["web/web"])
        lab.edgectl("doctor", code=1)
        wait(lambda: receiver.posted, "the first webhook call", within=ALERT_TIMEOUT)
        watcher = next(each for each in ("n1", "n2") if each != lost)
        shown = lab.run(
            watcher,
            f"mosquitto_sub -V 311 -h {lab.prefix}.3 -p 8883 "
            f"--cafile {lab.folder}/ca.crt --cert {lab.folder}/wall.crt "
            f"--key {lab.folder}/wall.key -t 'edge/v1/{lab.name}/alerts/+' -C 1 -W 30",
        )
        assert json.loads(shown)["kind"] in {"workload-down", "device-gone"}
        lab.lab("boot", lost)
        wait(lambda: has_no_alerts(lab), "the alert to end", within=ALERT_TIMEOUT)
        wait(lambda: received(receiver, alert["kind"])[1:], "its end", within=ALERT_TIMEOUT)
        assert received(receiver, alert["kind"]) == ["alert.began", "alert.ended"]
        lab.edgectl("doctor")


@pytest.mark.long
@pytest.mark.timeout(4 * ALERT_TIMEOUT)
def test_failed_job_and_full_hub_disk_are_reported_and_notified(tmp_path):
    with (
        labs.lab(tmp_path, "--nodes", "1") as lab,
        receivers.receiving(host=f"{lab.prefix}.1") as receiver,
    ):
        folder = next(lab.machine("hub").rglob("hub.db")).parent
        (folder / "alerts.toml").write_text(f'[webhook.ops]\nurl = "{receiver.url}"\n')
        with on_small_disk(lab, folder):
            lab.edgectl("deploy", lab.manifest("web", WEB), "--yes")
            lab.edgectl("deploy", lab.manifest("night", FAILING_JOB), "--yes", code=None)
            with suppress(OSError), (folder / "filler").open("wb", buffering=0) as filler:
                while filler.write(bytes(4096)):
                    pass
            update = lab.manifest("web", WEB + 'env = { A = "b" }\n')
            for _ in range(2):
                assert lab.edgectl("deploy", update, "--yes", code=None).returncode != 0
            assert {e["name"]: e["version"] for e in lab.rows("get", "deployments")}["web"] == 1
            assert "hub" in doctor_problems(lab)
            for kind in ("hub-write-failed", "job-failed"):
                wait(partial(received, receiver, kind), kind, within=ALERT_TIMEOUT)
            assert "jobs" in doctor_problems(lab)
            (folder / "filler").unlink()
            wait(lambda: "hub" not in doctor_problems(lab), "writes", within=ALERT_TIMEOUT)
            lab.edgectl("deploy", update, "--yes")


@contextmanager
def on_small_disk(lab, folder):
    """Restart the hub with its state folder on a tmpfs of 16 MiB."""
    lab.lab("kill", "hub")
    saved = folder.rename(folder.with_suffix(".saved"))
    disk = lab.folder / "small-disk"  # the lab unmounts everything in a machine's folder
    disk.mkdir()
    folder.symlink_to(disk)
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", disk), check=True)
    try:
        subprocess.run(("cp", "-a", f"{saved}/.", disk), check=True)
        lab.lab("boot", "hub")
        wait(lambda: "ready" in {e["state"] for e in lab.rows_or_none("get", "nodes")}, "n1")
        yield
    finally:
        subprocess.run(("umount", "--lazy", disk), check=True)
