"""What happens to an unattended site: drawn from a seed, or read from a script.

A script is a comma-separated list of ``KIND:TARGET[:SECONDS][+OPTION…]``. The target is the device
with the database (``db``), with its ``copy``, with neither (``spare``), or with the ``web`` server.

    update:db             a new image for `db` or `web`
    power:db:90           the device is off
    cable:db:90           its cable is pulled
    split:db:90           it keeps its carrier, but reaches nothing
    death:db:90           it is off, and then replaced by a blank one
    blackout:none:7200    all devices are off; any other target stays dead, and is replaced
    wait:none:5           nothing happens

    +no-hub               the site's uplink is down meanwhile
    +no-clock             devices boot with the time of the power cut, and without NTP
    +clients              in a split, the gateway and the clients are on the target's side
    +tie                  in a split, both sides reach the gateway, and neither the hub
"""

from dataclasses import dataclass
from random import Random

from edge.units import HOUR
from tests.sim.unattended.shops import Shop

WEIGHTS = {"update": 2, "power": 5, "cable": 4, "split": 4, "death": 1, "blackout": 3, "wait": 0}
TARGETS = {"db": 7, "copy": 3, "spare": 1, "web": 1, "none": 0}
OPTIONS = frozenset({"no-hub", "no-clock", "clients", "tie"})
DEATH_NOTIFICATION_TIMEOUT = 400
"""Seconds: five minutes, the broker's keepalive, and the delay of a notification."""


@dataclass(frozen=True)
class SiteEvent:
    kind: str
    target: str
    seconds: int = 0
    options: frozenset[str] = frozenset()

    def __str__(self) -> str:
        seconds = f":{self.seconds}" if self.seconds else ""
        return "+".join([f"{self.kind}:{self.target}{seconds}", *sorted(self.options)])


def parse_script(script: str) -> list[SiteEvent]:
    return [_parse_event(each) for each in script.split(",")]


def _parse_event(text: str) -> SiteEvent:
    head, *options = text.split("+")
    kind, _, rest = head.partition(":")
    target, _, seconds = rest.partition(":")
    if kind not in WEIGHTS or target not in TARGETS or not OPTIONS.issuperset(options):
        raise ValueError(f"cannot read the event {text!r}; write power:db:90+no-hub")
    return SiteEvent(kind, target, int(seconds or 0), frozenset(options))


def draw_events(shop: Shop, seed: int, count: int) -> list[SiteEvent]:
    rng = Random(f"{seed} unattended")
    return [_draw_event(shop, rng) for _ in range(count)]


def _draw_event(shop: Shop, rng: Random) -> SiteEvent:
    (kind,) = rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
    (target,) = rng.choices(list(TARGETS), list(TARGETS.values()))
    if kind == "update":
        return SiteEvent(kind, "db" if shop.is_directly_cabled else rng.choice(["db", "web"]))
    seconds = _draw_duration(shop, rng)
    chances = {"no-hub": 0.2}
    if kind == "power":
        chances["no-clock"] = 0.3
    elif kind == "split":
        chances[rng.choice(["clients", "tie"]) if shop.devices == 2 else "clients"] = 0.4
    elif kind == "death" and rng.random() < 0.2:
        return SiteEvent(kind, target, DEATH_NOTIFICATION_TIMEOUT)
    elif kind == "blackout":
        target = rng.choice([target, "none"])
        seconds = rng.choice([rng.randint(5, 120), round(rng.uniform(0.25, 3) * HOUR)])
        chances["no-clock"] = 0.4
    options = frozenset(name for name, chance in chances.items() if rng.random() < chance)
    return SiteEvent(kind, target, seconds, options)


def _draw_duration(shop: Shop, rng: Random) -> int:
    """A fault ends before a takeover, in the middle of one, after it, or after ``max_lag``."""
    takeover = shop.replicate.failover_after
    max_lag = shop.replicate.max_lag
    weights = {
        (2, 20): 20,
        (takeover - 5, takeover + 8): 20,
        (takeover + 15, takeover + 22): 60,
        (120, 200): 3,
        (max_lag + 20, max_lag + 60): 1,
    }
    (limits,) = rng.choices(list(weights), list(weights.values()))
    return round(rng.uniform(*limits))
