"""Builds the units of a rollout from revision 1 to 2, for the rollout's state machine."""

from typing import Any

from msgspec.structs import replace

from hub.rollouts.models import RolloutReplica, RolloutScope

OLD, NEW = 1, 2


def unit(name: str, **changes: Any) -> RolloutReplica:
    """Return a healthy replica of the old revision; n1 is the canary."""
    base = RolloutReplica(
        slot=f"web/web@{name}",
        node=name,
        site="home",
        wave=0 if name == "n1" else 1,
        running=OLD,
        assigned=OLD,
        state="running",
        healthy=True,
    )
    return replace(base, **changes)


def given(name: str, **changes: Any) -> RolloutReplica:
    """Return a unit that is assigned the new revision and runs it."""
    return unit(name, **{"running": NEW, "assigned": NEW, **changes})


def proved(name: str) -> RolloutReplica:
    """Return a unit on which the new revision passed its health checks."""
    return given(name, proved=True)


def failed(name: str, **changes: Any) -> RolloutReplica:
    """Return a unit on which the new revision failed, and that runs the old one again."""
    fields = {"bad": True, "reason": "it exits", "assigned": NEW, **changes}
    return unit(name, **fields)


def fleet(*units: RolloutReplica, **changes: Any) -> RolloutScope:
    """Return the scope of a rollout from revision 1 to 2."""
    base = RolloutScope(deployment="web", version=NEW, fallback=OLD, units=units)
    return replace(base, **changes)
