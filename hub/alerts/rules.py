"""The list of all alert rules, and the function that evaluates them."""

from collections.abc import Callable, Iterable, Iterator

from msgspec import structs

from hub.alerts import (
    device_rules,
    expiry_rules,
    fleet_rules,
    replication_rules,
    signing_key_rules,
    upgrade_rules,
    workload_rules,
)
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem

Rule = Callable[[AlertInput], Iterator[DetectedProblem]]

HUB_RULES: tuple[Rule, ...] = (
    fleet_rules.check_hub_storage,
    fleet_rules.check_image_store,
    fleet_rules.check_notification_config,
    fleet_rules.check_receivers,
    fleet_rules.check_dashboard,
    expiry_rules.check_server_certificates,
    expiry_rules.check_mqtt_certificates,
    expiry_rules.check_share_links,
)
"""The rules that need no information from devices."""
STARTUP_RULES: tuple[Rule, ...] = (
    *HUB_RULES,
    workload_rules.check_workloads,
    workload_rules.check_unmatched,
    device_rules.check_data_left_behind,
    replication_rules.check_diverged_volumes,
    replication_rules.check_vanished_volumes,
)
"""The rules that do not mistake a device that has yet to reconnect for a failure."""
HUB_KINDS = frozenset(
    {
        "hub-write-failed",
        "hub-disk-filling",
        "image-missing",
        "image-store-filling",
        "alert-config-invalid",
        "notifications-failing",
        "dashboard-down",
    }
)
STARTUP_KINDS = HUB_KINDS | {
    "workload-down",
    "replica-unhealthy",
    "job-failed",
    "job-missed",
    "log-forwarding-failed",
}
"""The alert kinds that `STARTUP_RULES` can resolve. A missing report may hide a left volume."""
RULES: tuple[Rule, ...] = (
    *STARTUP_RULES,
    device_rules.check_devices_down,
    device_rules.check_unschedulable,
    device_rules.check_disk_space,
    device_rules.check_flapping,
    device_rules.check_clock_skew,
    device_rules.check_degraded_devices,
    fleet_rules.check_certificate_expiry,
    fleet_rules.check_operator_keys,
    expiry_rules.check_join_tokens,
    signing_key_rules.check_restricted_keys,
    signing_key_rules.check_lapsed_signers,
    fleet_rules.check_stuck_rollouts,
    fleet_rules.check_undecryptable_secrets,
    replication_rules.check_replication_lag,
    upgrade_rules.check_upgrades,
)


def evaluate_alert_rules(
    snapshot: AlertInput, rules: Iterable[Rule] = RULES
) -> tuple[DetectedProblem, ...]:
    """Run alert rules. Problems at a site under maintenance start no new alert."""
    return tuple(
        structs.replace(finding, only_sustains=True)
        if finding.site in snapshot.maintenance_sites
        else finding
        for rule in rules
        for finding in rule(snapshot)
    )
