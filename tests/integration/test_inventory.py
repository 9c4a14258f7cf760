"""`edgectl get inventory` with real devices. The tests share one lab and run in order."""

import csv
import json
import os
import platform
import ssl

import pytest

from edge.documents import Report
from edge.mqtt import compression
from tests.support import builders, remote_access
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
WEB = 'name = "web"\n[workload.web]\nimage = "REGISTRY/web:TAG"\nevery = "*"\n'


@pytest.fixture(scope="module")
def lab(lab_pool):
    with lab_pool.lease(__file__, nodes=2) as lab:
        deploy(lab, "1")
        yield lab


def deploy(lab: Lab, tag: str, *options: str, code: int | None = 0) -> None:
    lab.edgectl(
        "deploy", lab.manifest("web", WEB.replace("TAG", tag)), "--yes", *options, code=code
    )


def tags(lab: Lab, *options: str) -> dict[str, list[str]]:
    rows = lab.rows_or_none("get", "inventory", *options)
    return {row["name"]: [each["tag"] for each in row["images"]] for row in rows}


def test_the_inventory_agrees_with_the_device(lab):
    row, _ = lab.rows("get", "inventory", "--site", "lab")
    assert row["kernel"] == os.uname().release
    assert row["system"] == lab.run("n1", '. /etc/os-release; echo "$PRETTY_NAME"')
    assert row["podman"] == lab.run("n1", "podman version -f '{{.Client.Version}}'")
    assert row["python"] == platform.python_version()
    assert f" {row['openssl']} " in ssl.OPENSSL_VERSION
    (image,) = row["images"]
    # Podman's own digest differs if a neighbour served the image, so compare the image ID.
    url = f"http://{lab.registry}/v2/web/manifests/{image['digest']}"
    manifest = json.loads(lab.run("n1", f"curl -sf --noproxy '*' -H 'Accept: {MANIFEST}' {url}"))
    (container,) = lab.containers("n1", "web")
    image_id = lab.run("n1", f"podman inspect -f '{{{{.Image}}}}' {container}")
    assert manifest["config"]["digest"] == f"sha256:{image_id}"
    lines = csv.DictReader(lab.edgectl("get", "inventory", "--csv").stdout.splitlines())
    assert [each["digest"] for each in lines] == [image["digest"]] * 2


def test_reports_do_not_repeat_the_system(lab):
    with remote_access.capture_broker_traffic(lab) as capture:
        deploy(lab, "2")

        def reports() -> list[Report]:
            lines = (line.split(" ") for line in capture.read_text().split("\n")[:-1])
            payloads = (payload for topic, payload in lines if topic.endswith("n2/report"))
            envelopes = (compression.decompress(bytes.fromhex(each)) for each in payloads)
            return [builders.decode_unverified(each)[0] for each in envelopes]

        wait(lambda: any(e.version == 2 for e in reports()[-1].replicas), "a new report")
    assert reports()[-1].system is None
    assert all(row["kernel"] for row in lab.rows("get", "inventory"))


def test_an_offline_device_stays_listed_after_a_restart_of_the_hub(lab):
    lab.lab("kill", "n2")
    deploy(lab, "1", "--timeout", "1s", code=None)
    wait(lambda: tags(lab) == {"n1": ["1"], "n2": ["2"]}, "the update of n1")
    lab.lab("kill", "hub")
    lab.lab("boot", "hub")
    wait(lambda: tags(lab, "--image", "web:2") == {"n2": ["2"]}, "the hub")
    assert [row["kernel"] for row in lab.rows("get", "inventory")] == [os.uname().release] * 2
