"""The dashboard's status badges, and which device and replica states map to each.

Red means that a service is down, not just that a machine is off. The worst badge is the one that an
operator should look at first.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Literal, get_args

Badge = Literal[
    "down", "warning", "offline", "isolated", "new", "inactive", "busy", "wait", "closed", "ok"
]
WORST_FIRST: tuple[Badge, ...] = get_args(Badge)
DEVICE_FILTER_LABELS: dict[Badge, str] = {
    "down": "down",
    "warning": "degraded",
    "offline": "offline",
    "isolated": "isolated",
    "new": "new",
    "inactive": "inactive",
    "closed": "closed",
    "ok": "online",
}
"""Status badge → its label in the dashboard's device filter."""
DEVICE_BADGES: dict[str, Badge] = {
    "dead": "warning",
    "not ready": "warning",
    "offline": "offline",
    "relayed": "isolated",
    "cut from hub": "isolated",
    "partitioned": "isolated",
    "pending": "new",
    "drained": "inactive",
    "cordoned": "inactive",
    "leaving": "inactive",
    "revoked": "inactive",
    "closed": "closed",
    "ready": "ok",
}
"""Device state (see `edge.api.nodes`) → badge."""
REPLICA_BADGES: dict[str, Badge] = {
    "running": "ok",
    "ready": "ok",
    "done": "ok",
    "pulling": "busy",
    "starting": "busy",
    "stopping": "busy",
    "waiting": "wait",
    "failed": "down",
    "backing-off": "down",
}
"""`edge.model.ReplicaState` → badge, for replicas on online devices."""


def worst_badge(badges: Iterable[Badge]) -> Badge:
    """Return the most severe badge, or "ok" if there are none."""
    return min(badges, key=WORST_FIRST.index, default="ok")


def count_badges(badges: Iterable[Badge]) -> dict[Badge, int]:
    """Return how often each status badge occurs, most severe first."""
    counts = Counter(badges)
    return {badge: counts[badge] for badge in WORST_FIRST if counts[badge]}
