import json
import re
from pathlib import Path

import pytest
import yaml

from edge.api.deployments import DeploymentRow
from edge.api.nodes import NodeRow
from edge.ctl.integrations import prometheus
from edge.telemetry.keys import METRICS_BY_NAME
from hub.integrations import metrics
from hub.integrations.exposition import Exposition

BESIDE = Path(prometheus.__file__).parent


def metric_names() -> set[str]:
    """Every name that a hub can expose."""
    found = Exposition()
    row = NodeRow(name="n1", id="d", site="s", labels={}, state="ready", last_seen=1.0)
    latest = dict.fromkeys(METRICS_BY_NAME, 1.0) | {f"a/b/{key}": 1.0 for key in METRICS_BY_NAME}
    metrics.add_node(found, row, latest, 1.0)
    metrics.add_deployments(found, (DeploymentRow(name="a", version=1),))
    metrics.add_hub(found, "1", {"a": 1})
    return set(found.metrics)


@pytest.mark.parametrize("name", [prometheus.RULES, prometheus.DASHBOARD])
def test_rules_and_dashboard_ask_for_what_there_is(name: str) -> None:
    """A renamed metric would leave them silent."""
    asked = set(re.findall(r"tutti_[a-z_]+", (BESIDE / name).read_text()))
    assert asked
    assert asked <= metric_names()


def test_the_dashboard_is_one() -> None:
    """Grafana reads JSON; no panel lies on another."""
    found = json.loads((BESIDE / prometheus.DASHBOARD).read_text())
    places = [tuple(each["gridPos"].values()) for each in found["panels"]]
    assert len(set(places)) == len(places) > 5


@pytest.mark.parametrize(
    ("url", "target"),
    [
        ("https://10.0.0.3:8443", "10.0.0.3:8443"),
        ("https://hub.lan", "hub.lan:443"),
        ("https://[fd00::3]:8443", "[fd00::3]:8443"),
    ],
)
def test_prometheus_is_told_where_the_hub_is(url: str, target: str) -> None:
    """Host and port are apart from the rest of the address there."""
    found = yaml.safe_load(prometheus.render_config(url, "ca.crt"))
    (job,) = found["scrape_configs"]
    assert job["static_configs"] == [{"targets": [target]}]
    assert job["tls_config"] == {"ca_file": "ca.crt"}
