"""What an alert says: its one finding's own sentence, or one for all of them."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from edge.legible import few
from hub.alerts.shapes import Finding, Kind

MANY: Mapping[Kind, tuple[str, str]] = MappingProxyType(
    {
        "device-gone": (
            "devices are dead or not heard of, and nobody else runs what they had",
            "edgectl get nodes",
        ),
        "work-unplaced": ("replicas have no place", "edgectl ps"),
        "data-left-behind": ("replicas run without their data", "edgectl doctor"),
        "disk-filling": ("devices have little disk left", "edgectl get nodes -o wide"),
        "flapping": ("devices or replicas come and go", "edgectl events"),
        "certificate-ending": ("certificates or keys end soon", "edgectl doctor"),
        "clock-wrong": ("devices have a wrong clock", "edgectl get nodes"),
        "rollout-stuck": ("rollouts do not go on by themselves", "edgectl doctor"),
        "secret-unsealed": (
            "secrets are sealed for no device",
            "edgectl secret sync",
        ),
    }
)
"""What there is to say of more than one, and the command that shows or mends it."""


def sentence(
    kind: Kind, subjects: Sequence[str], findings: Sequence[Finding]
) -> tuple[str, str]:
    """Return what is so and what to do, for everything in an alert."""
    if len(subjects) == 1 and len(findings) == 1:
        return findings[0].text, findings[0].advice
    what, advice = MANY[kind]
    return f"{len(subjects)} {what}: {few(subjects)}", advice
