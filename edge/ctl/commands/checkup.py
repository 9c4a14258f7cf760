"""What is wrong with a fleet, from one look at it, and what to do about each thing.

`examine` is given what was seen and says what it means. A *problem* keeps something
from working now, a *warning* will; both come with the next command to type.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec import Struct, field

from edge import health_rules
from edge.api.alerts import AlertRow
from edge.api.broker import BrokerCheck
from edge.api.hub import Event, HubRow
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.failover.voting import Standing
from edge.ctl.output import tables
from edge.ctl.output.findings import Finding, fine, problem, warning
from edge.documents import schemas
from edge.documents.voices import PLAN_MEMBERS_MAX
from edge.health_rules import CLOCK_ADVICE, CLOCK_SKEW_MAX, DAY
from edge.legible import counted, few
from edge.mqtt.events import TOO_OLD
from edge.placement.left_behind import LeftBehind
from edge.services import firewalls

CERTIFICATE_WARNED = 14 * DAY  # the hub renews its own long before
NAMED_MAX = 5


class Picture(Struct, frozen=True, kw_only=True):
    """Everything one look saw; what could not be seen is None or empty."""

    now: float
    operator: str
    key_ends_at: float | None
    """When root's trust in this machine's key ends, None when it has none."""
    certificate_ends_at: float | None = None
    hubs: tuple[HubRow, ...] = ()
    """Those that share a database."""
    hub_clock: float | None = None
    hub_asks_for: str = ""
    """What a restored hub waits for; it decides nothing meanwhile."""
    are_hub_keys_kept: bool = True
    """Whether the trust document has the hub's keys, for when its disk is lost."""
    broker_problem: str = ""
    nodes: tuple[NodeRow, ...] = ()
    replicas: tuple[ReplicaRow, ...] = ()
    left_behind: tuple[LeftBehind, ...] = ()
    detached: tuple[str, ...] = ()
    """Image volumes that a rename or a fresh volume put out of use."""
    alerts: tuple[AlertRow, ...] = ()
    quiet: Mapping[str, float] = field(default_factory=dict)
    """Site where somebody works → until when."""
    events: tuple[Event, ...] = ()
    counters: Mapping[str, int] = field(default_factory=dict)
    """What the hub refused, by kind and reason."""
    missing_secrets: tuple[str, ...] = ()
    lacking_secrets: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Secret → devices that should hold its newest version and do not."""
    refused_logins: Mapping[str, str] = field(default_factory=dict)
    """Registry → what it says to the fleet's login, where it does not take it."""
    voters: tuple[Standing, ...] = ()
    """Of sites that have voters, or ``strict`` replicas and none."""
    documents: tuple[str, ...] = ()
    """Sentences about documents the hub showed or hid."""
    overreaching: Mapping[str, str] = field(default_factory=dict)
    """Deployment → why its next version would be refused if it says the same."""


def examine(picture: Picture) -> tuple[Finding, ...]:
    """Return what was found, in the order one would mend it."""
    return tuple(found for check in _CHECKS for found in check(picture))


def _key(picture: Picture) -> Iterator[Finding]:
    name, ends = picture.operator, picture.key_ends_at
    if ends is None:
        text = "root names no operator with this machine's key"
        yield problem("key", text, "edgectl operator add, where the root key is")
    elif diagnosis := health_rules.check_operator_key(name, ends - picture.now):
        yield (problem if ends <= picture.now else warning)("key", *diagnosis)
    else:
        yield fine("key", f"{name} may sign for {_days(ends - picture.now)}")


def _certificate(picture: Picture) -> Iterator[Finding]:
    ends = picture.certificate_ends_at
    if ends is None:
        return
    left = _days(ends - picture.now)
    if ends <= picture.now + CERTIFICATE_WARNED:
        advice = "look at the hub's log: it renews its certificate by itself"
        yield warning("certificate", f"the hub's holds for {left} more", advice)
    else:
        yield fine("certificate", f"the hub's holds for {left} more")


def _hubs(picture: Picture) -> Iterator[Finding]:
    for each in picture.hubs:
        text = f"{each.told}, for {tables.age(each.since, picture.now)}"
        if each.role == "silent":
            yield warning("hubs", text, "there: systemctl restart edge-hub")
        else:
            yield fine("hubs", text if picture.hubs[1:] else f"{text}; none follows")


def _recovery(picture: Picture) -> Iterator[Finding]:
    if picture.hub_asks_for:
        text = f"decides nothing: it lost {picture.hub_asks_for}, and asks the devices"
        step = "wait a minute; what edgectl events calls lost, deploy again"
        yield warning("hub", text, step)
    if not picture.are_hub_keys_kept:
        text = "its keys are on its own disk alone: without it, devices must join anew"
        step = "edgectl hub adopt URL --fingerprint F, as edge-hub status shows it"
        yield warning("hub", text, step)


def _clock(picture: Picture) -> Iterator[Finding]:
    if picture.hub_clock is None:
        return
    apart = picture.hub_clock - picture.now
    if abs(apart) > CLOCK_SKEW_MAX:
        side = "ahead of" if apart > 0 else "behind"
        text = f"the hub's is {abs(apart):.0f} s {side} this machine's"
        yield warning("clock", text, f"on the machine that is wrong: {CLOCK_ADVICE}")
    else:
        yield fine("clock", "hub and this machine agree")


def _broker(picture: Picture) -> Iterator[Finding]:
    said = [e.text for e in picture.events if e.subject == "broker" and not e.node]
    if said and TOO_OLD in said[-1]:
        yield problem("broker", TOO_OLD, "edge-hub broker FOLDER --for PRODUCT")
    elif picture.broker_problem:
        advice = "devices play on; start it, or the hub that runs it"
        yield problem("broker", picture.broker_problem, advice)
    else:
        yield fine("broker", "answers, with a certificate of the fleet")


def of_broker(check: BrokerCheck) -> Finding:
    """Return what the hub found when it tried its broker."""
    found = {"ok": fine, "problem": problem}.get(check.level, warning)
    return found("broker", check.text, check.advice)


def _documents(picture: Picture) -> Iterator[Finding]:
    advice = (
        "what a removed operator signed, deploy or set anew; "
        "after a restore of the hub, its devices bring the rest back"
    )
    for text in picture.documents[:NAMED_MAX]:
        yield warning("documents", text, advice)


STATES = {
    "offline": "look at the device's power and network: edge-node status there",
    "dead": "its neighbours took over what may move; look at its power and network",
    "partitioned": "look at the network between it and its neighbours",
    "cut from hub": "look at its uplink; it goes on, and gets nothing new",
    "relayed": "look at its uplink; it goes on, and gets nothing new",
    "pending": "edgectl node approve NAME, if you know the device",
    "leaving": "it handed its work over, and takes part again once edge-node starts",
    "drained": "edgectl node uncordon NAME, when it may run things again",
    "cordoned": "edgectl node uncordon NAME, when it may get new things again",
}
"""State of a device that is worth a warning → what to do about it."""


def _nodes(picture: Picture) -> Iterator[Finding]:
    for state, next_step in STATES.items():
        found = [row.name for row in picture.nodes if row.state == state]
        if found:
            names = " ".join(found) if len(found) <= NAMED_MAX else "NAME"
            step = next_step.replace("NAME", names)
            yield warning("devices", f"{_named(found)} {state}", step)
    for row in picture.nodes:
        if row.alarm:
            step = f"edgectl node revoke {row.name}, and enrol the true one anew"
            yield problem("devices", f"{row.name}: {row.alarm}", step)
    members = [row for row in picture.nodes if row.state != "revoked"]
    ready = sum(row.state == "ready" for row in members)
    if members:
        yield fine("devices", f"{ready} of {len(members)} are ready")
    else:
        step = "edgectl token create makes a join file for some"
        yield warning("devices", "none has joined this hub", step)


def _unable(picture: Picture) -> Iterator[Finding]:
    """Name devices that can run no container; each says what it lacks."""
    unable = [row for row in picture.nodes if row.state == "not ready"]
    for row in unable[:NAMED_MAX]:
        text = f"{row.name} is not ready: {row.reason}"
        yield problem("devices", text, "mend that on the device")


def _firewalls(picture: Picture) -> Iterator[Finding]:
    """Name devices where another firewall drops what containers send."""
    for row in [each for each in picture.nodes if each.firewall][:NAMED_MAX]:
        text = f"{row.name}: {firewalls.told(row.firewall)}"
        yield problem("devices", text, f"on it: {firewalls.cure(row.firewall)}")


def _disks(picture: Picture) -> Iterator[Finding]:
    """Name devices whose disk is full: what runs there may fail any moment."""
    full = [(row.name, tables.fullness(row)) for row in picture.nodes]
    for name, what in [each for each in full if each[1]][:NAMED_MAX]:
        yield problem("devices", f"{name}: {what}", health_rules.disk_advice(name))


def _alerts(picture: Picture) -> Iterator[Finding]:
    """Say what the hub calls wrong; it looks all the time, this is one moment."""
    # `_volumes` shows these as they are now; an alert outlasts its cause a while.
    alerts = [each for each in picture.alerts if each.kind != "data-left-behind"]
    for each in alerts[:NAMED_MAX]:
        text = f"{each.text}, since {tables.moment(each.began_at)}"
        yield warning("alerts", text, each.advice)
    if len(alerts) > NAMED_MAX:
        text = f"and {len(alerts) - NAMED_MAX} more"
        yield warning("alerts", text, "edgectl alerts")
    for site, until in sorted(picture.quiet.items()):
        text = f"none begins at site {site} until {tables.moment(until)}"
        yield warning("alerts", text, f"edgectl maintenance {site} --end")


def _sites(picture: Picture) -> Iterator[Finding]:
    """Say which sites have more devices than can know each other."""
    sites: dict[str, list[NodeRow]] = {}
    for row in picture.nodes:
        if row.state not in {"revoked", "pending"} and row.schema:
            sites.setdefault(row.site, []).append(row)
    for site, rows in sorted(sites.items()):
        most = schemas.plan_members(row.schema for row in rows)
        if len(rows) <= most:
            continue
        old = [row.name for row in rows if schemas.plan_members([row.schema]) == most]
        left = f"{len(rows) - most} of {len(rows)} devices have no neighbours"
        text = f"site {site}: {left}, so nobody takes over what they run"
        step = f"enrol some at another site: {most} devices can know each other"
        if most < PLAN_MEMBERS_MAX:
            step = f"upgrade edge-node on {_named(old)}: it reads of {most} devices"
        yield warning("sites", text, step)


NO_PLACE = "mend what keeps it from these devices, or add a device that suits it"


COMMAND = re.compile(r"`(edgectl [^`]+)`")


def advised(text: str, otherwise: str) -> str:
    """Return the command that a sentence names: who wrote it may know what helps."""
    named = COMMAND.search(text)
    return named[1] if named else otherwise


def _replicas(picture: Picture) -> Iterator[Finding]:
    ill = [row for row in picture.replicas if not row.healthy]
    for row in ill[:NAMED_MAX]:
        name = f"{row.deployment}/{row.replica}"
        place = f" on {row.node}" if row.node else ""
        text = f"{name}{place} {row.state}: {row.reason or 'not healthy'}"
        step = f"edgectl describe node {row.node}" if row.node else NO_PLACE
        yield problem("replicas", text, advised(row.reason, step))
    if len(ill) > NAMED_MAX:
        text = f"and {len(ill) - NAMED_MAX} more that are not healthy"
        yield problem("replicas", text, "edgectl ps")
    if not ill:
        count = counted(len(picture.replicas), "replica")
        yield fine("replicas", f"{count}, all healthy" if picture.replicas else "none")


def _volumes(picture: Picture) -> Iterator[Finding]:
    for volume in picture.left_behind[:NAMED_MAX]:
        remove = (
            f"`edgectl volumes remove {volume.name}` deletes it if it is not needed"
        )
        yield problem("volumes", f"{volume.summary}; {remove}", volume.command)
    if len(picture.left_behind) > NAMED_MAX:
        text = f"and {len(picture.left_behind) - NAMED_MAX} more that were left behind"
        yield problem("volumes", text, "edgectl volumes")
    if picture.detached:
        text = f"no replica mounts the data in {_named(picture.detached)} any more"
        advice = (
            "name the volume in `volumes` of the manifest, or edgectl volumes remove"
        )
        yield warning("volumes", text, advice)


def _overreach(picture: Picture) -> Iterator[Finding]:
    found = sorted(picture.overreaching.items())
    for name, why in found[:NAMED_MAX]:
        text = f"{name} runs on, but its next version would be refused: {why}"
        step = f"settle that before you deploy {name} again; new devices wait for it"
        yield warning("deployments", text, step)
    if len(found) > NAMED_MAX:
        names = _named(name for name, _ in found[NAMED_MAX:])
        text = f"so it is with {names}"
        yield warning("deployments", text, "edgectl plan FILE says why")


CUT = "event: too-many"
"""Counts what the hub did not keep of a device that had much to tell: no fault."""


REVOKED = "revoked"
"""The reason for whatever a revoked device still sends, as is to be expected."""


def _refusals(picture: Picture) -> Iterator[Finding]:
    """Refusals are counted since the hub started; each kind has a name."""
    known = {
        name: count
        for name, count in picture.counters.items()
        if count and name != CUT and not name.endswith(f": {REVOKED}")
    }
    if not known:
        return
    refused = (each.text for each in picture.events if each.kind == "refused")
    last = [text for text in refused if not text.startswith(f"{REVOKED}:")][-1:]
    text = f"{sum(known.values())} since the hub started ({_named(known)})"
    said = "".join(f", the last: {each}" for each in last)
    yield warning("refusals", text + said, "edgectl events: who sends what is wrong?")


def _secrets(picture: Picture) -> Iterator[Finding]:
    for name in picture.missing_secrets:
        yield problem("secrets", *health_rules.missing_secret(name))
    for name, devices in sorted(picture.lacking_secrets.items()):
        text = f"{name} is not sealed to {_named(devices)}"
        yield problem("secrets", text, "edgectl secret sync")


def _logins(picture: Picture) -> Iterator[Finding]:
    for name, why in sorted(picture.refused_logins.items()):
        yield problem("registries", why, f"edgectl registry login {name}")


def _voters(picture: Picture) -> Iterator[Finding]:
    heard = {row.name for row in picture.nodes if row.reporting}
    for each in picture.voters:
        site, step = each.site, f"edgectl site voters {each.site}"
        silent = sorted(set(each.voters) - heard)
        if not each.version:
            text = f"site {site} has none, so its strict replicas do not run"
            yield problem("voters", text, f"{step} --set N1,N2,N3")
        elif len(each.voters) - len(silent) < each.majority:
            text = f"site {site}: {_named(silent)} not heard of, {each.majority} needed"
            yield warning("voters", f"{text} for a lease", step)
        for gone in each.gone:
            text = f"site {site}: {gone} votes and is no approved device there"
            yield warning("voters", text, f"{step} --remove {gone}")


_CHECKS: tuple[Callable[[Picture], Iterator[Finding]], ...] = (
    _key,
    _hubs,
    _recovery,
    _clock,
    _certificate,
    _broker,
    _documents,
    _nodes,
    _unable,
    _firewalls,
    _disks,
    _sites,
    _secrets,
    _logins,
    _voters,
    _overreach,
    _replicas,
    _volumes,
    _alerts,
    _refusals,
)


def _named(names: Iterable[str]) -> str:
    return few(sorted(names), NAMED_MAX)


def _days(seconds: float) -> str:
    return f"{seconds / DAY:.0f} days"
