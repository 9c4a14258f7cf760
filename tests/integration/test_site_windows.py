"""A pipeline keeps releasing while one site's update window stays closed."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from tests.support import labs
from tests.support.lab_operators import Runner

pytestmark = pytest.mark.long
MANIFEST = """
name = "lines"

[workload.web]
image = "REGISTRY/web:1"
every = "site"
ports = ["8080:80"]
deploy_keys = ["ci"]

[values]
hour = "*"

[values.site."acme-*"]
hour = "{hour}"

[rollout]
waves_by = "site"
waves = ["site=lab", "100%"]
healthy_for = "2s"
window = {{ opens = "0 @{{hour}} * * *", lasts = "1h", zone = "Asia/Tokyo" }}
"""


def served(lab: labs.Lab, node: str) -> str:
    return labs.wait(lambda: lab.fetch(node), f"an answer from {node}")[: len("web 1")]


def test_releases_pass_a_closed_site_which_can_be_held(tmp_path) -> None:
    in_twelve_hours = datetime.now(UTC) + timedelta(hours=9 + 12)
    with labs.lab(tmp_path, "--site", "lab:1,acme-l1:1") as lab:
        ci = Runner(lab, EDGE_DEPLOY_KEY=lab.edgectl("deploy-key", "add", "ci").stdout)
        manifest = lab.manifest("lines", MANIFEST.format(hour=in_twelve_hours.hour))
        lab.edgectl("deploy", manifest, "--yes")
        containers = lab.containers("n2", "lines")
        for tag in ("2", "1", "2"):
            ci(f"edgectl release lines {tag} --timeout 2m")
            assert (served(lab, "n1"), served(lab, "n2")) == (f"web {tag}", "web 1")
        lab.edgectl("status")
        rollout = json.loads(lab.edgectl("rollout", "status", "lines", "-o", "json").stdout)
        (waiting,) = (each for each in rollout["units"] if each["waits_for"])
        assert waiting["site"] == "acme-l1"
        assert timedelta(hours=10) < datetime.fromtimestamp(
            waiting["opens_at"], UTC
        ) - datetime.now(UTC)
        lab.edgectl("rollout", "hold", "lines", "--site", "acme-l1", "--yes")
        lab.edgectl("rollout", "watch", "lines", "--timeout", "2m")
        assert served(lab, "n2") == "web 1"
        assert lab.containers("n2", "lines") == containers
