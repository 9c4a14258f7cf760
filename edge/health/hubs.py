"""Problems of the hub: its instances, storage, images, broker and services."""

from collections.abc import Iterator

from edge.api.blobs import RELEASE_USERS
from edge.api.hub import NO_MQTT5_CAUSE
from edge.health import disks
from edge.health.problems import HUB, Kind, Problem, Severity, Subject
from edge.health.rows import FleetRows
from edge.mqtt.events import MQTT5_REQUIRED_MESSAGE
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import MIB, format_duration, format_size

DISK_FULL_BYTES = MIB
"""With less free space, small writes may still fit into the hub's database, but not for long."""
DISK_ADVICE = "on the hub: free space on the disk of its state folder"
IMAGE_STORE_LOW_FRACTION = 0.1
DROPPED_EVENTS_COUNTER = "event: too-many"
"""The hub's counter of events dropped by its rate limit, which are harmless."""
REVOKED_DEVICE_REJECTION = "revoked"
"""A revoked device keeps sending until it is switched off."""


def check_instances(rows: FleetRows) -> Iterator[Problem]:
    for hub in rows.hubs:
        if hub.role == "silent":
            summary = f"{hub.summary}, for {format_duration(max(0, round(rows.now - hub.since)))}"
            advice = "on that hub: systemctl restart edge-hub"
            yield Problem(Kind.HUB_SILENT, Subject(hub.address), "notice", summary, advice)
    if rows.recovering:
        summary = f"the hub is paused while it recovers {rows.recovering} from the devices"
        advice = "wait a minute; then redeploy any deployment that `edgectl events` reports as lost"
        yield Problem(Kind.HUB_RECOVERING, HUB, "warning", summary, advice)
    if not rows.are_hub_keys_backed_up:
        summary = "the hub's keys are not backed up: if its disk fails, they cannot be restored"
        advice = "edgectl hub adopt URL --fingerprint FINGERPRINT (edge-hub status shows both)"
        yield Problem(Kind.HUB_KEYS_NOT_BACKED_UP, HUB, "notice", summary, advice)


def check_storage(rows: FleetRows) -> Iterator[Problem]:
    free = rows.hub_storage.disk_free
    total = rows.hub_storage.disk_total
    error = rows.hub_storage.write_error
    advice = "on the hub: journalctl -u edge-hub; workloads keep running meanwhile"
    if total and free < DISK_FULL_BYTES:
        error = "its disk is full"
        advice = DISK_ADVICE
    if error:
        summary = f"the hub cannot store changes: {error}"
        yield Problem(Kind.HUB_WRITE_FAILED, HUB, "error", summary, advice)
    if severity := disks.low_disk_severity(free, total):
        summary = f"the hub's disk has {free // MIB} of {total // MIB} MiB left"
        yield Problem(
            Kind.HUB_DISK_LOW, HUB, "uncertain" if error else severity, summary, DISK_ADVICE
        )


def check_images(rows: FleetRows) -> Iterator[Problem]:
    store = rows.image_store
    missing = {e.image_id: e for e in store.images if e.current and e.used_by and not e.stored}
    for image_id, row in missing.items():
        user = row.used_by[-1].deployment
        summary = f"the hub lacks image {row.image} ({row.architecture}) of {user}"
        advice = "edgectl push FILE, or edgectl push --from NODE with a device that runs it"
        if user in RELEASE_USERS:
            summary = (
                f"the hub lacks release {row.image} ({row.architecture}) of the newest upgrade"
            )
            advice = "run the same `edgectl upgrade` again, to upload it"
        yield Problem(Kind.IMAGE_MISSING, Subject(image_id[7:19]), "error", summary, advice)

    total = store.used + store.free
    threshold = total * IMAGE_STORE_LOW_FRACTION
    if store.images and store.free <= threshold * disks.HYSTERESIS:
        severity: Severity = "warning" if store.free <= threshold else "uncertain"
        summary = f"the hub's image store has room for only {format_size(store.free)} more"
        remedy = (
            "raise blobs_max in hub.toml" if total >= store.limit else "free disk space on the hub"
        )
        advice = f"edgectl get images; delete unused deployments, or {remedy}"
        yield Problem(Kind.IMAGE_STORE_LOW, HUB, severity, summary, advice)

    single = {e.image for e in store.images if e.current and e.stored and e.copies == 1}
    if single and len(rows.hubs) > 1:
        summary = f"only the leader hub has {join_truncated(sorted(single))}"
        advice = "on a follower hub: journalctl -u edge-hub"
        yield Problem(Kind.IMAGE_NOT_REPLICATED, HUB, "notice", summary, advice)


def check_broker(rows: FleetRows) -> Iterator[Problem]:
    events = [each for each in rows.events if each.subject == "broker" and not each.node]
    if events and events[-1].cause == NO_MQTT5_CAUSE:
        summary = MQTT5_REQUIRED_MESSAGE
        advice = "edge-hub broker FOLDER --for PRODUCT"
    elif rows.broker_problem:
        summary = rows.broker_problem
        advice = "start the MQTT broker, or the hub that runs it; workloads are not affected"
    elif events and events[-1].kind == "disconnected":
        summary = f"the hub is not connected to the broker: {events[-1].text}"
        advice = "check the hub's log and its route to the broker"
    else:
        return
    yield Problem(Kind.BROKER_UNREACHABLE, Subject("broker"), "error", summary, advice)


def check_services(rows: FleetRows) -> Iterator[Problem]:
    """Yield the failures of notifications and of the shared dashboard."""
    advice = "on the hub, as root: edge-hub test-alert"
    if summary := rows.alert_config_problem:
        yield Problem(Kind.ALERT_CONFIG_INVALID, Subject("alerts.toml"), "warning", summary, advice)
    for name, error in sorted(rows.failing_receivers.items()):
        summary = f"{name} does not get notifications: {error}"
        yield Problem(Kind.NOTIFICATIONS_FAILING, Subject(name), "warning", summary, advice)
    if rows.dashboard_problem:
        summary = f"the shared dashboard is off: {rows.dashboard_problem}"
        yield Problem(Kind.DASHBOARD_DOWN, HUB, "warning", summary, "on the hub: ss -ltnp")


def check_rejections(rows: FleetRows) -> Iterator[Problem]:
    """Report the messages that the hub has rejected since it started."""
    counts = {
        name: count
        for name, count in rows.rejections.items()
        if count
        and name != DROPPED_EVENTS_COUNTER
        and not name.endswith(f": {REVOKED_DEVICE_REJECTION}")
    }
    if not counts:
        return
    causes = [
        each.text
        for each in rows.events
        if each.kind == "refused"
        and not each.node  # a device's own rejections are not in the hub's counters
        and f"{each.subject}: {each.cause}" in counts
    ]
    total = pluralise(sum(counts.values()), "message")
    text = f"{total} rejected since the hub started ({join_truncated(sorted(counts))})"
    if causes:
        text += f", the last: {causes[-1]}"
    advice = "find the sender of the rejected messages with edgectl events"
    yield Problem(Kind.MESSAGES_REJECTED, HUB, "notice", text, advice)
