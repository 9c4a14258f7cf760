"""All that is called wrong: a condition is a function here, and a kind in `shapes`."""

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


def look(seen: Situation) -> tuple[Finding, ...]:
    """Return what is wrong now; where somebody works, nothing begins."""
    return tuple(
        structs.replace(found, is_lasting=True) if found.site in seen.quiet else found
        for condition in CONDITIONS
        for found in condition(seen)
    )
