"""The fleet as Prometheus sees it: devices, what they measure, deployments, the hub.

Names follow Prometheus' rules: base units, and ``_total`` for what only grows. What a
workload publishes itself is one metric with the label ``name``.
"""

from collections.abc import Iterable, Mapping
from functools import cache

from edge.api.deployments import DeploymentRow
from edge.api.nodes import NodeRow
from edge.model import ReplicaStatus
from edge.names import replica_of
from edge.telemetry import keys
from edge.telemetry.keys import APP, KEYS, Key
from hub.integrations.exposition import Exposition, Kind, Metric

UNITS: Mapping[str, tuple[str, str, float]] = {
    "%": ("_percent", "_ratio", 0.01),
    "°C": ("_c", "_celsius", 1.0),
    "seconds": ("_s", "_seconds", 1.0),
    "milliseconds": ("_ms", "_seconds", 0.001),
}
"""Unit → how keys end in it, how metrics do, and what makes one of the other."""
PUBLISHED = Metric(
    name="tutti_workload_published", text="what a workload published by that name"
)
UP = Metric(name="tutti_node_up", text="whether the hub hears the device")
INFO = Metric(name="tutti_node_info", text="state and release of a device, always 1")
SEEN = Metric(
    name="tutti_node_last_seen_timestamp_seconds", text="when the hub heard it last"
)
ENDS = Metric(
    name="tutti_node_certificate_expiry_timestamp_seconds",
    text="when the newest certificate of a device ends",
)
EXPECTED = Metric(
    name="tutti_deployment_replicas_expected", text="replicas that have a place"
)
HEALTHY = Metric(
    name="tutti_deployment_replicas_healthy", text="replicas healthy at this version"
)
UNPLACED = Metric(
    name="tutti_deployment_replicas_unplaced", text="replicas without a place"
)
RUNNING = Metric(name="tutti_job_running", text="whether a job runs at this moment")
NEXT = Metric(name="tutti_job_next_run_timestamp_seconds", text="when it is due next")
LAST = Metric(name="tutti_job_last_run_timestamp_seconds", text="when a run ended last")
TOOK = Metric(name="tutti_job_last_run_duration_seconds", text="of its last attempt")
FAILED = Metric(name="tutti_job_last_run_failed", text="whether it failed for good")
SUCCESS = Metric(
    name="tutti_job_last_success_timestamp_seconds",
    text="when a run last ended with 0 on this device, 0 for never",
)
HUB = Metric(name="tutti_hub_info", text="release of the hub, always 1")
REFUSED = Metric(
    name="tutti_hub_refused_total",
    text="what the hub refused since it started, by reason",
    kind="counter",
)


def node(
    found: Exposition, row: NodeRow, latest: Mapping[str, float], ends_at: float
) -> None:
    """Add a device: how it stands, and its latest figures while it is heard.

    A silent device has no figures: the last ones would look like those of now.
    """
    labels = {"node": row.name, "site": row.site}
    found.add(UP, float(row.reporting), labels)
    found.add(INFO, 1, {**labels, "state": row.state, "version": row.version})
    if row.last_seen:
        found.add(SEEN, row.last_seen, labels)
    if ends_at:
        found.add(ENDS, ends_at, labels)
    if row.reporting:
        for key, value in latest.items():
            _figure(found, key, value, labels)


def jobs(found: Exposition, row: NodeRow, replicas: Iterable[ReplicaStatus]) -> None:
    """Add the jobs of a device.

    What is past stays while it is silent: an alert on an old backup has to fire then.
    """
    for each in {each.slot: each for each in replicas}.values():
        if (job := each.job) is None:
            continue
        labels = {"deployment": each.deployment, "workload": each.workload}
        labels |= {"replica": replica_of(each.slot), "node": row.name, "site": row.site}
        found.add(SUCCESS, job.done_at, labels)
        if job.ended_at:
            found.add(LAST, job.ended_at, labels)
            found.add(TOOK, job.took, labels)
            found.add(FAILED, float(job.outcome != "done"), labels)
        if row.reporting:
            found.add(RUNNING, float(each.state == "running"), labels)
            if job.next_at:
                found.add(NEXT, job.next_at, labels)


def deployments(found: Exposition, rows: Iterable[DeploymentRow]) -> None:
    """Add how many replicas each deployment should have, and has."""
    for row in rows:
        labels = {"deployment": row.name}
        found.add(EXPECTED, row.expected, labels)
        found.add(HEALTHY, row.healthy, labels)
        found.add(UNPLACED, row.unplaced, labels)


def hub(found: Exposition, version: str, refused: Mapping[str, int]) -> None:
    """Add the hub itself."""
    found.add(HUB, 1, {"version": version})
    for reason, count in sorted(refused.items()):
        found.add(REFUSED, count, {"reason": reason})


def _figure(
    found: Exposition, said: str, value: float, labels: Mapping[str, str]
) -> None:
    workload, _, key = said.rpartition("/")
    if workload:
        deployment, _, name = workload.partition("/")
        labels = {"deployment": deployment, "workload": name, **labels}
    if key in KEYS:
        metric, factor = _metric(KEYS[key], "workload" if workload else "node")
        found.add(metric, value * factor, labels)
    elif workload and keys.is_key(key):
        found.add(PUBLISHED, value, {"name": key.removeprefix(APP), **labels})


@cache
def _metric(key: Key, subject: str) -> tuple[Metric, float]:
    """Return the metric of a row of the table, and what its values are multiplied by.

    How long something runs is a counter to us, and a gauge to Prometheus as everywhere.
    """
    ours, theirs, factor = UNITS.get(key.unit, ("", "", 1.0))
    is_counter = key.kind == "counter" and key.unit != "seconds"
    name = key.name.removesuffix(ours) + theirs + ("_total" if is_counter else "")
    kind: Kind = "counter" if is_counter else "gauge"
    return Metric(name=f"tutti_{subject}_{name}", text=key.text, kind=kind), factor
