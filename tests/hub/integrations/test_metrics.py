from msgspec import structs

from edge.api.deployments import DeploymentRow
from edge.api.nodes import NodeRow
from edge.model.jobs import JobStatus
from edge.telemetry import keys
from hub.integrations import metrics
from hub.integrations.exposition import MetricsPage
from tests.support import builders
from tests.support.metric_samples import samples

N1 = NodeRow(name="n1", id="d-1", site="kiel", labels={}, state="ready", last_seen=7.0, version="1")


def node_samples(latest: dict[str, float], row: NodeRow = N1) -> dict[str, float]:
    """Return the samples of one device."""
    output = MetricsPage()
    metrics.add_device_metrics(output, row, latest, 9.0)
    return samples(output)


def test_device_metrics_use_base_units() -> None:
    """`promtool check metrics` requires them."""
    latest = {"cpu_percent": 25.0, "temp_c": 41.5, "net_rx_bytes": 7.0, "uptime_s": 60.0}
    labels = '{node="n1",site="kiel"}'
    assert node_samples(latest) == {
        f"tutti_node_up{labels}": 1,
        'tutti_node_info{node="n1",site="kiel",state="ready",version="1"}': 1,
        f"tutti_node_last_seen_timestamp_seconds{labels}": 7,
        f"tutti_node_certificate_expiry_timestamp_seconds{labels}": 9,
        f"tutti_node_cpu_ratio{labels}": 0.25,
        f"tutti_node_temp_celsius{labels}": 41.5,
        f"tutti_node_net_rx_bytes_total{labels}": 7,
        f"tutti_node_uptime_seconds{labels}": 60,
    }


def test_workload_metrics_are_labelled_with_their_workload() -> None:
    output = node_samples({"shop/web/probe_ms": 20.0, "shop/web/app_orders": 3.0})
    labels = '{deployment="shop",workload="web",node="n1",site="kiel"}'
    assert output[f"tutti_workload_probe_seconds{labels}"] == 0.02
    published = labels.replace("{", '{name="orders",')
    assert output[f"tutti_workload_published{published}"] == 3


def test_offline_device_exports_no_metric_values() -> None:
    """Stale values would look current."""
    offline = NodeRow(name="n1", id="d-1", site="kiel", labels={}, state="offline", reporting=False)
    output = node_samples({"cpu_percent": 25.0}, offline)
    assert output['tutti_node_up{node="n1",site="kiel"}'] == 0
    assert not any("cpu" in name for name in output)


def test_exports_every_known_metric_and_no_unknown_one() -> None:
    latest = dict.fromkeys(keys.METRICS_BY_NAME, 1.0) | {
        f"a/b/{key}": 1.0 for key in keys.METRICS_BY_NAME
    }
    output = node_samples({**latest, "odd": 1.0, "a/b/odd": 1.0})
    assert len(output) == 4 + 2 * len(keys.METRICS_BY_NAME)


def test_exports_deployment_and_hub_metrics() -> None:
    output = MetricsPage()
    row = DeploymentRow(name="shop", version=3, expected=2, healthy=1, unplaced=1)
    metrics.add_deployment_metrics(output, (row,))
    metrics.add_hub_metrics(output, "1.0", {"report: conflict": 2})
    assert samples(output) == {
        'tutti_deployment_replicas_expected{deployment="shop"}': 2,
        'tutti_deployment_replicas_healthy{deployment="shop"}': 1,
        'tutti_deployment_replicas_closed{deployment="shop"}': 0,
        'tutti_deployment_replicas_unplaced{deployment="shop"}': 1,
        'tutti_hub_info{version="1.0"}': 1,
        'tutti_hub_refused_total{reason="report: conflict"}': 2,
    }


def test_past_job_results_stay_while_the_device_is_offline() -> None:
    """An alert on an old backup must still be able to fire."""
    job = JobStatus(next_at=90, outcome="failed", ended_at=50, took=4, done_at=20)
    replicas = (builders.status("a/b.1", job=job), builders.status("a/web.1"))
    past = {
        "tutti_job_last_run_duration_seconds": 4,
        "tutti_job_last_run_failed": 1,
        "tutti_job_last_run_timestamp_seconds": 50,
        "tutti_job_last_success_timestamp_seconds": 20,
    }
    now = {"tutti_job_running": 1, "tutti_job_next_run_timestamp_seconds": 90}
    for is_online, wanted in ((True, past | now), (False, past)):
        output = MetricsPage()
        metrics.add_job_metrics(output, structs.replace(N1, reporting=is_online), replicas)
        assert {k.partition("{")[0]: v for k, v in samples(output).items()} == wanted
