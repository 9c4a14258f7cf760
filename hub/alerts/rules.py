"""The list of all alert rules, and the function that evaluates them."""

from collections.abc import Callable, Iterator

from msgspec import structs

from hub.alerts import device_rules, fleet_rules
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem

RULES: tuple[Callable[[AlertInput], Iterator[DetectedProblem]], ...] = (
    device_rules.check_devices_down,
    device_rules.check_unschedulable,
    device_rules.check_data_left_behind,
    device_rules.check_disk_space,
    device_rules.check_flapping,
    device_rules.check_clock_skew,
    fleet_rules.check_certificate_expiry,
    fleet_rules.check_operator_keys,
    fleet_rules.check_stuck_rollouts,
    fleet_rules.check_undecryptable_secrets,
)


def evaluate_alert_rules(snapshot: AlertInput) -> tuple[DetectedProblem, ...]:
    """Run all alert rules. Problems at a site under maintenance start no new alert."""
    return tuple(
        structs.replace(finding, only_sustains=True)
        if finding.site in snapshot.maintenance_sites
        else finding
        for rule in RULES
        for finding in rule(snapshot)
    )
