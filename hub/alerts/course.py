"""When alerts begin and end, by what is found each time somebody looks.

- A finding has to hold for its time before it begins an alert, and has to be gone for
  `CLEAR_AFTER` before it leaves one: what comes and goes is one alert.
- What begins within `SAME_CAUSE` of each other is one alert, however many devices it
  is about. Later ones are another: who looked into the first knows nothing of them.
- Others are told a moment after it began, when it is known how far it reaches. What is
  over by then is told to nobody.

A machine without a clock: `step` takes what is found at ``now`` and returns the next
state. Only the book outlives the hub; the times begin anew after a start.
"""

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType

from msgspec import Struct, field, structs

from edge.legible import few
from hub.alerts.shapes import Alert, Book, Finding, Kind

CLEAR_AFTER = 120.0
"""Seconds for which all has to be well; a device that starts again takes one minute."""
SAME_CAUSE = 600.0
"""Seconds between two devices that one cause takes: a broker gives up on a silent
connection after 1.5 of its keep-alives, and these differ."""
GATHER_FOR = 30.0
"""Seconds until others are told."""
ENDED_MAX = 100

Key = tuple[Kind, str]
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


class Watch(Struct, frozen=True, kw_only=True):
    """What is known of alerts between two looks."""

    book: Book = field(default_factory=Book)
    bad_since: Mapping[Key, float] = field(default_factory=dict)
    """Of what began no alert yet."""
    good_since: Mapping[Key, float] = field(default_factory=dict)
    """Of what is in an alert and was not found any more."""


def step(watch: Watch, findings: Iterable[Finding], now: float) -> Watch:
    """Return the watch after a look."""
    found = {(each.kind, each.subject): each for each in findings}
    held = {(a.kind, s) for a in watch.book.open for s in a.subjects}
    good = {key: watch.good_since.get(key, now) for key in held - found.keys()}
    left = {key for key, since in good.items() if now - since >= CLEAR_AFTER}
    bad = {
        key: watch.bad_since.get(key, now)
        for key, each in found.items()
        if key not in held and not each.is_lasting
    }
    ripe = [found[key] for key in sorted(bad) if now - bad[key] >= found[key].after]
    alerts = [_kept(each, found, left, now) for each in watch.book.open]
    alerts = _begun(alerts, ripe, now)
    over = [each for each in alerts if each.ended_at and each.is_told]
    book = Book(
        open=tuple(each for each in alerts if not each.ended_at),
        ended=(*reversed(over), *watch.book.ended)[:ENDED_MAX],
    )
    joined = {(each.kind, each.subject) for each in ripe}
    return structs.replace(
        watch,
        book=book,
        bad_since={key: since for key, since in bad.items() if key not in joined},
        good_since={key: since for key, since in good.items() if key not in left},
    )


def _kept(
    alert: Alert, found: Mapping[Key, Finding], left: set[Key], now: float
) -> Alert:
    """Return an open alert as it is now: told when it is time, ended when all left."""
    subjects = tuple(each for each in alert.subjects if (alert.kind, each) not in left)
    if not subjects:
        return structs.replace(alert, ended_at=now)
    here = [found[k] for s in subjects if (k := (alert.kind, s)) in found]
    is_due = bool(here) and now - alert.began_at >= GATHER_FOR
    kept = structs.replace(alert, subjects=subjects, is_told=alert.is_told or is_due)
    is_said = len(subjects) > 1 or any(each.text for each in here)
    return _worded(kept, here) if is_said else kept


def _begun(alerts: list[Alert], ripe: list[Finding], now: float) -> list[Alert]:
    """Return the alerts with new findings: in an open one of their cause, or a new."""
    found = list(alerts)
    for kind in dict.fromkeys(each.kind for each in ripe):
        fresh = [each for each in ripe if each.kind == kind]
        places = [at for at, each in enumerate(found) if _is_same(each, kind, now)]
        if places:
            found[places[-1]] = _joined(found[places[-1]], fresh, now)
        else:
            new = Alert(
                id=f"{kind}-{now:.0f}", kind=kind, text="", began_at=now, joined_at=now
            )
            found.append(_joined(new, fresh, now))
    return found


def _is_same(alert: Alert, kind: Kind, now: float) -> bool:
    is_near = abs(now - alert.joined_at) <= SAME_CAUSE
    return alert.kind == kind and not alert.ended_at and is_near


def _joined(alert: Alert, fresh: list[Finding], now: float) -> Alert:
    names = sorted({*alert.subjects, *(each.subject for each in fresh)})
    sites = sorted({*alert.sites, *(each.site for each in fresh if each.site)})
    wider = structs.replace(
        alert, subjects=tuple(names), sites=tuple(sites), joined_at=now
    )
    return _worded(wider, fresh)


def _worded(alert: Alert, findings: list[Finding]) -> Alert:
    text, advice = sentence(alert.kind, alert.subjects, findings)
    return structs.replace(alert, text=text, advice=advice)


def sentence(
    kind: Kind, subjects: Sequence[str], findings: Sequence[Finding]
) -> tuple[str, str]:
    """Return what is so and what to do, for everything in an alert."""
    if len(subjects) == 1 and len(findings) == 1:
        return findings[0].text, findings[0].advice
    what, advice = MANY[kind]
    return f"{len(subjects)} {what}: {few(subjects)}", advice
