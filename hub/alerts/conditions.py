"""The list of alert rules. Each rule is a function here and a kind in `models`."""

from collections.abc import Callable, Iterator

from msgspec import structs

from hub.alerts import device_conditions, signed_conditions
from hub.alerts.shapes import Finding
from hub.alerts.situation import Situation

CONDITIONS: tuple[Callable[[Situation], Iterator[Finding]], ...] = (
    device_conditions.gone,
    device_conditions.unplaced,
    device_conditions.data_left_behind,
    device_conditions.disks,
    device_conditions.flapping,
    device_conditions.clocks,
    signed_conditions.certificates,
    signed_conditions.keys,
    signed_conditions.rollouts,
    signed_conditions.secrets,
)


def look(snapshot: Situation) -> tuple[Finding, ...]:
    """Run all rules. Findings at a site under maintenance start no new alert."""
    return tuple(
        structs.replace(finding, is_lasting=True)
        if finding.site in snapshot.quiet
        else finding
        for rule in CONDITIONS
        for finding in rule(snapshot)
    )
