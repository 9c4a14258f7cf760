from msgspec import structs

from edge.api.deployments import DeploymentRow
from edge.api.nodes import NodeRow
from edge.model.jobs import JobStatus
from edge.telemetry import keys
from hub.integrations import metrics
from hub.integrations.exposition import Exposition
from tests.support import builders

N1 = NodeRow(name="n1", id="d-1", site="kiel", labels={}, state="ready", last_seen=7.0, version="1")


def samples(found: Exposition) -> dict[str, float]:
    """Each sample without help and types."""
    lines = "".join(found.render()).splitlines()
    pairs = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    return {name: float(value) for name, value in pairs}


def told(latest: dict[str, float], row: NodeRow = N1) -> dict[str, float]:
    """What Prometheus reads of a device."""
    found = Exposition()
    metrics.add_node(found, row, latest, 9.0)
    return samples(found)


def test_a_device_and_its_figures_in_base_units() -> None:
    """As `promtool check metrics` wants them."""
    latest = {"cpu_percent": 25.0, "temp_c": 41.5, "net_rx_bytes": 7.0, "uptime_s": 60.0}
    of = '{node="n1",site="kiel"}'
    assert told(latest) == {
        f"tutti_node_up{of}": 1,
        'tutti_node_info{node="n1",site="kiel",state="ready",version="1"}': 1,
        f"tutti_node_last_seen_timestamp_seconds{of}": 7,
        f"tutti_node_certificate_expiry_timestamp_seconds{of}": 9,
        f"tutti_node_cpu_ratio{of}": 0.25,
        f"tutti_node_temp_celsius{of}": 41.5,
        f"tutti_node_net_rx_bytes_total{of}": 7,
        f"tutti_node_uptime_seconds{of}": 60,
    }


def test_a_workload_has_its_name_in_labels() -> None:
    """What it publishes itself has one metric for all names."""
    found = told({"shop/web/probe_ms": 20.0, "shop/web/app_orders": 3.0})
    of = '{deployment="shop",workload="web",node="n1",site="kiel"}'
    assert found[f"tutti_workload_probe_seconds{of}"] == 0.02
    published = of.replace("{", '{name="orders",')
    assert found[f"tutti_workload_published{published}"] == 3


def test_a_silent_device_has_no_figures() -> None:
    """A line that stays level would hide that it is gone."""
    silent = NodeRow(name="n1", id="d-1", site="kiel", labels={}, state="offline", reporting=False)
    found = told({"cpu_percent": 25.0}, silent)
    assert found['tutti_node_up{node="n1",site="kiel"}'] == 0
    assert not any("cpu" in name for name in found)


def test_every_figure_of_the_table_has_a_name_of_its_own() -> None:
    """And a device cannot add names."""
    latest = dict.fromkeys(keys.METRICS_BY_NAME, 1.0) | {
        f"a/b/{key}": 1.0 for key in keys.METRICS_BY_NAME
    }
    found = told({**latest, "odd": 1.0, "a/b/odd": 1.0})
    assert len(found) == 4 + 2 * len(keys.METRICS_BY_NAME)


def test_deployments_and_the_hub() -> None:
    """What an alert asks for: who is without service, and who is refused."""
    found = Exposition()
    row = DeploymentRow(name="shop", version=3, expected=2, healthy=1, unplaced=1)
    metrics.add_deployments(found, (row,))
    metrics.add_hub(found, "1.0", {"report: conflict": 2})
    assert samples(found) == {
        'tutti_deployment_replicas_expected{deployment="shop"}': 2,
        'tutti_deployment_replicas_healthy{deployment="shop"}': 1,
        'tutti_deployment_replicas_unplaced{deployment="shop"}': 1,
        'tutti_hub_info{version="1.0"}': 1,
        'tutti_hub_refused_total{reason="report: conflict"}': 2,
    }


def test_the_past_of_a_job_stays_while_its_device_is_silent() -> None:
    """Whoever waits for a backup is told then most of all."""
    job = JobStatus(next_at=90, outcome="failed", ended_at=50, took=4, done_at=20)
    replicas = (builders.status("a/b.1", job=job), builders.status("a/web.1"))
    past = {
        "tutti_job_last_run_duration_seconds": 4,
        "tutti_job_last_run_failed": 1,
        "tutti_job_last_run_timestamp_seconds": 50,
        "tutti_job_last_success_timestamp_seconds": 20,
    }
    now = {"tutti_job_running": 1, "tutti_job_next_run_timestamp_seconds": 90}
    for is_heard, wanted in ((True, past | now), (False, past)):
        found = Exposition()
        metrics.add_jobs(found, structs.replace(N1, reporting=is_heard), replicas)
        assert {k.partition("{")[0]: v for k, v in samples(found).items()} == wanted
