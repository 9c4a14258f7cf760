"""Alerts for a lost device: one notification when it begins and one when it ends."""

import json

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
ALERT_TIMEOUT = 420.0
"""Seconds. The hub waits two minutes after it starts, and two before it resolves an alert."""


def has_no_alerts(lab):
    """Return whether the hub lists no alerts. On a busy machine it may not answer."""
    return lab.edgectl("alerts", "-o", "json", code=None).stdout.strip() == "[]"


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
        (alert,) = wait(lambda: lab.rows_or_none("alerts"), "an alert", within=ALERT_TIMEOUT)
        assert (alert["kind"], alert["subjects"]) == ("device-gone", [lost])
        wait(lambda: receiver.posted, "the first webhook call", within=ALERT_TIMEOUT)
        watcher = next(each for each in ("n1", "n2") if each != lost)
        shown = lab.run(
            watcher,
            f"mosquitto_sub -V 311 -h {lab.prefix}.3 -p 8883 "
            f"--cafile {lab.folder}/ca.crt --cert {lab.folder}/wall.crt "
            f"--key {lab.folder}/wall.key -t 'edge/v1/{lab.name}/alerts/+' -C 1 -W 30",
        )
        assert json.loads(shown)["id"] == alert["id"]
        lab.lab("boot", lost)
        wait(lambda: has_no_alerts(lab), "the alert to end", within=ALERT_TIMEOUT)
        wait(lambda: len(receiver.posted) > 1, "the second webhook call", within=ALERT_TIMEOUT)
        bodies = [json.loads(body) for _, body in receiver.posted]
        assert [each["type"] for each in bodies] == ["alert.began", "alert.ended"]
        assert {each["data"]["id"] for each in bodies} == {alert["id"]}
