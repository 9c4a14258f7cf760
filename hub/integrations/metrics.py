"""Prometheus metrics for devices, workloads, jobs, deployments and the hub.

Names follow the Prometheus conventions: base units, and ``_total`` for counters. All
custom metrics of workloads share one metric with the label ``name``.
"""

from collections.abc import Container, Iterable, Mapping
from functools import cache, partial

from edge.api.deployments import DeploymentRow
from edge.api.nodes import NodeRow
from edge.api.series import SeriesRow
from edge.api.upgrades import UpgradeProgress
from edge.model import ReplicaStatus
from edge.names import deployment_of, replica_of, workload_of
from edge.status.replicated_data import ReplicatedUnit
from edge.telemetry import keys
from edge.telemetry.keys import CUSTOM_METRIC_PREFIX, METRICS_BY_NAME, MetricDefinition
from edge.telemetry.series import SeriesKey
from hub.integrations.exposition import Metric, MetricsPage, MetricType

UNIT_CONVERSIONS: Mapping[str, tuple[str, str, float]] = {
    "%": ("_percent", "_ratio", 0.01),
    "°C": ("_c", "_celsius", 1.0),
    "seconds": ("_s", "_seconds", 1.0),
    "milliseconds": ("_ms", "_seconds", 0.001),
}
"""For each unit: the suffix of Tutti's metric name, Prometheus's suffix, and the value factor."""
WORKLOAD_CUSTOM_METRIC = Metric("tutti_workload_published", "custom metric published by a workload")
_app_metric = partial(Metric, label_max_chars=256)  # a source consists of three names
APP_MIN = _app_metric("tutti_app_min", "lowest reading of an application metric in a window")
APP_VALUE = _app_metric("tutti_app_value", "last reading of an application metric in a window")
APP_MAX = _app_metric("tutti_app_max", "highest reading of an application metric in a window")
APP_METRICS = (APP_MIN, APP_VALUE, APP_MAX)
APP_INFO = _app_metric("tutti_app_info", "always 1; the labels give an application metric's site")
NODE_UP = Metric("tutti_node_up", "whether the device reports to the hub")
NODE_INFO = Metric("tutti_node_info", "always 1; the labels give a device's state and version")
NODE_LAST_SEEN = Metric("tutti_node_last_seen_timestamp_seconds", "when the device last reported")
NODE_CERTIFICATE_EXPIRY = Metric(
    "tutti_node_certificate_expiry_timestamp_seconds",
    "when the newest certificate of a device expires",
)
NODE_UPGRADE_INFO = Metric(
    "tutti_node_upgrade_info", "always 1; the labels give a device's state in the newest upgrade"
)
NODE_UPGRADE_STUCK = Metric("tutti_node_upgrade_stuck", "whether an upgrade's result is overdue")
REPLICAS_EXPECTED = Metric("tutti_deployment_replicas_expected", "replicas assigned to a device")
REPLICAS_HEALTHY = Metric(
    "tutti_deployment_replicas_healthy", "healthy replicas of the deployment's current revision"
)
REPLICAS_CLOSED = Metric("tutti_deployment_replicas_closed", "expected replicas at closed sites")
REPLICAS_UNSCHEDULABLE = Metric("tutti_deployment_replicas_unplaced", "unschedulable replicas")
JOB_RUNNING = Metric("tutti_job_running", "whether the job is running")
JOB_NEXT_RUN = Metric("tutti_job_next_run_timestamp_seconds", "when the job is next due to run")
JOB_LAST_RUN = Metric("tutti_job_last_run_timestamp_seconds", "when the job's last run ended")
JOB_DURATION = Metric("tutti_job_last_run_duration_seconds", "duration of the job's last attempt")
JOB_FAILED = Metric("tutti_job_last_run_failed", "whether the job's last run failed every attempt")
JOB_LAST_SUCCESS = Metric(
    "tutti_job_last_success_timestamp_seconds",
    "when the job last succeeded on this device, 0 for never",
)
REPLICATION_COPY_AGE = Metric(
    "tutti_replication_copy_age_seconds", "age of a standby's copy of a replica's volumes"
)
REPLICATION_COPIES = Metric("tutti_replication_copies", "complete copies of a replica's volumes")
REPLICATION_BEHIND = Metric(
    "tutti_replication_behind", "whether a required copy is missing or older than max_lag"
)
HUB_INFO = Metric("tutti_hub_info", "always 1; the label gives the hub's version")
HUB_REJECTIONS_TOTAL = Metric(
    "tutti_hub_refused_total",
    "requests and documents rejected since the hub started, by reason",
    kind="counter",
)


def add_device_metrics(
    out: MetricsPage, row: NodeRow, latest: Mapping[str, float], expires_at: float
) -> None:
    """Add a device's status, and its latest metrics while it is online.

    An offline device exports no metrics, because stale values would look current.
    """
    labels = {"node": row.name, "site": row.site}
    out.add_sample(NODE_UP, float(row.reporting), labels)
    out.add_sample(NODE_INFO, 1, {**labels, "state": row.state, "version": row.version})
    if row.last_seen:
        out.add_sample(NODE_LAST_SEEN, row.last_seen, labels)
    if expires_at:
        out.add_sample(NODE_CERTIFICATE_EXPIRY, expires_at, labels)
    if row.reporting:
        for key, value in latest.items():
            _add_sample(out, key, value, labels)


def series_labels(key: SeriesKey, site: str = "") -> dict[str, str]:
    """Return the labels of an application metric. A `node` label would change at a failover."""
    labels = {"deployment": deployment_of(key.source), **key._asdict(), "site": site}
    return {name: text for name, text in labels.items() if text}


def add_series_metrics(out: MetricsPage, row: SeriesRow) -> None:
    """Add the newest window of an application metric, unless it is stale."""
    key = SeriesKey(row.source, row.sensor, row.metric)
    labels = series_labels(key)
    if row.value is not None:
        out.add_sample(APP_INFO, 1, series_labels(key, row.site))
    for metric, value in zip(APP_METRICS, (row.low, row.value, row.high), strict=True):
        if value is not None:
            out.add_sample(metric, value, labels)


def add_upgrade_metrics(out: MetricsPage, progress: UpgradeProgress) -> None:
    """Add each device's state in the newest upgrade, also while the device is offline."""
    for row in progress.devices:
        labels = {"node": row.name, "site": row.site}
        upgrade = {"upgrade": str(progress.target), "state": row.state}
        out.add_sample(NODE_UPGRADE_INFO, 1, labels | upgrade)
        out.add_sample(NODE_UPGRADE_STUCK, float(row.is_stuck), labels)


def add_job_metrics(out: MetricsPage, row: NodeRow, replicas: Iterable[ReplicaStatus]) -> None:
    """Add the Prometheus metrics of a device's jobs.

    Past results are still exported while the device is offline, so that an alert such as "last
    backup too old" can fire.
    """
    for replica in {replica.slot: replica for replica in replicas}.values():
        if (job := replica.job) is None:
            continue
        labels = {"deployment": replica.deployment, "workload": replica.workload}
        labels |= {"replica": replica_of(replica.slot), "node": row.name, "site": row.site}
        out.add_sample(JOB_LAST_SUCCESS, job.done_at, labels)
        if job.ended_at:
            out.add_sample(JOB_LAST_RUN, job.ended_at, labels)
            out.add_sample(JOB_DURATION, job.took, labels)
            out.add_sample(JOB_FAILED, float(job.outcome != "done"), labels)
        if row.reporting:
            out.add_sample(JOB_RUNNING, float(replica.state == "running"), labels)
            if job.next_at:
                out.add_sample(JOB_NEXT_RUN, job.next_at, labels)


def add_replication_metrics(
    out: MetricsPage, units: Iterable[ReplicatedUnit], closed: Container[str] = ()
) -> None:
    """Add the age of each copy. It keeps growing while the original's device is offline.

    The copies of an original on one of the ``closed`` devices do not count as behind.
    """
    for unit in units:
        labels = {"deployment": deployment_of(unit.slot), "workload": workload_of(unit.slot)}
        labels |= {"replica": replica_of(unit.slot)}
        labels |= {"node": unit.device.name, "site": unit.device.site}
        ages = {copy.node: copy.age for copy in unit.copies if copy.age is not None}
        is_behind = unit.is_behind and unit.device.name not in closed
        out.add_sample(REPLICATION_BEHIND, float(is_behind), labels)
        out.add_sample(REPLICATION_COPIES, len(ages), labels)
        for standby, age in ages.items():
            out.add_sample(REPLICATION_COPY_AGE, age, labels | {"standby": standby})


def add_deployment_metrics(out: MetricsPage, rows: Iterable[DeploymentRow]) -> None:
    """Add each deployment's expected, healthy and unschedulable replicas."""
    for row in rows:
        labels = {"deployment": row.name}
        out.add_sample(REPLICAS_EXPECTED, row.expected, labels)
        out.add_sample(REPLICAS_HEALTHY, row.healthy, labels)
        out.add_sample(REPLICAS_CLOSED, row.closed, labels)
        out.add_sample(REPLICAS_UNSCHEDULABLE, row.unplaced, labels)


def add_hub_metrics(out: MetricsPage, version: str, refused: Mapping[str, int]) -> None:
    """Add the hub's version and rejection counters."""
    out.add_sample(HUB_INFO, 1, {"version": version})
    for reason, count in sorted(refused.items()):
        out.add_sample(HUB_REJECTIONS_TOTAL, count, {"reason": reason})


def _add_sample(out: MetricsPage, path: str, value: float, labels: Mapping[str, str]) -> None:
    workload, _, key = path.rpartition("/")
    if workload:
        deployment, _, name = workload.partition("/")
        labels = {"deployment": deployment, "workload": name, **labels}
    if key in METRICS_BY_NAME:
        metric, factor = _metric(METRICS_BY_NAME[key], "workload" if workload else "node")
        out.add_sample(metric, value * factor, labels)
    elif workload and keys.is_metric_name(key):
        labels = {"name": key.removeprefix(CUSTOM_METRIC_PREFIX), **labels}
        out.add_sample(WORKLOAD_CUSTOM_METRIC, value, labels)


@cache
def _metric(key: MetricDefinition, subject: str) -> tuple[Metric, float]:
    """Return the Prometheus metric for a Tutti metric, and the factor that converts its values.

    Uptime is a counter in Tutti, but by convention a gauge in Prometheus.
    """
    key_suffix, suffix, factor = UNIT_CONVERSIONS.get(key.unit, ("", "", 1.0))
    is_counter = key.kind == "counter" and key.unit != "seconds"
    name = key.name.removesuffix(key_suffix) + suffix + ("_total" if is_counter else "")
    kind: MetricType = "counter" if is_counter else "gauge"
    return Metric(name=f"tutti_{subject}_{name}", text=key.text, kind=kind), factor
