"""The findings of `edgectl doctor`: the fleet's problems, and the checks of this machine."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge import health
from edge.api.alerts import AlertRow
from edge.api.broker import BrokerCheck
from edge.health import FleetRows, Problem, addresses, expiry
from edge.health.closed_sites import awaits_opening
from edge.health.devices import CLOCK_SKEW_MAX, CLOCK_SYNC_COMMAND
from edge.tools.ctl import root_causes
from edge.tools.ctl.output import tables
from edge.tools.ctl.output.findings import Finding, passed_finding, problem_finding, warning_finding
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import DAY

CERTIFICATE_WARNING_SECONDS = 14 * DAY  # the hub renews long before this
MAX_LISTED = 5


class LocalState(Struct, frozen=True, kw_only=True):
    """What only the operator's machine knows, or can work out."""

    now: float
    operator: str
    key_ends_at: float | None
    """When this machine's operator key expires; None if the fleet does not trust the key."""
    certificate_ends_at: float | None = None
    hub_clock: float | None = None
    documents: Sequence[str] = ()
    """Warnings about signed documents from the hub that are invalid, outdated or missing."""
    refused_logins: Mapping[str, str] = {}
    """Maps each registry that rejects the fleet's login to its error message."""
    would_be_refused: Mapping[str, str] = {}
    """Maps each deployment that could not be deployed again as it is to the reason."""
    pending_defaults: Mapping[str, Sequence[str]] = {}
    """Maps each deployment to what this release's defaults will do at its next change."""
    unstaged: Sequence[str] = ()
    """The deployments without rollout settings whose newest revision went everywhere at once."""
    placement: Sequence[Finding] = ()
    """Advice from trial runs of the scheduler: missing labels, and replicas that have piled up."""


def run_checks(
    rows: FleetRows, alerts: Iterable[AlertRow], local: LocalState, *, is_brief: bool = False
) -> tuple[Finding, ...]:
    """Return all findings, with the fleet's problems in the order in which to fix them."""
    problems = [each for each in health.find_problems(rows) if each.severity != "uncertain"]
    listed = root_causes.fold_symptoms(rows, problems) if is_brief else problems
    own_key = expiry.operator_subject(local.operator)  # the first finding covers it
    return (
        _key(local),
        *_clock(local),
        *_certificate(local),
        *_passed_checks(rows, problems),
        *_documents(local),
        *_list_problems(each for each in listed if each.subject != own_key),
        *_next_deploys(local),
        *_pending_defaults(local, is_brief=is_brief),
        *local.placement,
        *_alerts(health.other_alerts(alerts, problems)),
        *_maintenance(rows),
    )


def _list_problems(problems: Iterable[Problem]) -> Iterator[Finding]:
    """Yield a few problems of each sort, and name the subjects of the others."""
    groups = defaultdict(list)
    for problem in problems:
        groups[problem.kind, problem.severity, problem.code].append(problem)
    for (kind, severity, code), group in groups.items():
        finding = problem_finding if severity == "error" else warning_finding
        for problem in group[:MAX_LISTED]:
            yield finding(kind.check, problem.summary, problem.advice)
        if rest := [each.subject.name for each in group[MAX_LISTED:]]:
            text = f"{code or kind.title}: also {join_truncated(rest)}"
            yield finding(kind.check, text, "fix the ones above, then run doctor again")


def _passed_checks(rows: FleetRows, problems: Sequence[Problem]) -> Iterator[Finding]:
    failed = {each.kind.check for each in problems}
    for hub in rows.hubs:
        if hub.role != "silent":
            text = f"{hub.summary}, for {tables.format_age(hub.since, rows.now)}"
            yield passed_finding("hubs", text if rows.hubs[1:] else f"{text}; no standby")
    if "broker" not in failed:
        yield passed_finding("broker", "reachable, with a valid fleet certificate")
    if devices := rows.devices.values():
        ready = sum(row.state == "ready" for row in devices)
        closed = sum(row.state == "closed" for row in devices)
        others = f", {closed} closed" if closed else ""
        yield passed_finding("devices", f"{ready} of {len(devices)} are ready{others}")
    if versions := Counter(row.version for row in devices if row.version):
        counts = (f"{key} on {pluralise(count, 'device')}" for key, count in versions.most_common())
        yield passed_finding("versions", f"edge-node {join_truncated(counts)}")
    held = (each for each in addresses.list_addresses(rows) if not addresses.find_problem(each))
    if holders := addresses.format_holders(held):
        yield passed_finding("address", holders)
    if rows.upgrade.target and "upgrade" not in failed:
        yield passed_finding("upgrade", f"upgrade {rows.upgrade.target} is {rows.upgrade.phase}")
    has_unready = any(row.healthy and not row.is_working for row in rows.current_replicas)
    if failed.isdisjoint({"replicas", "jobs"}) and not has_unready:
        yield passed_finding("replicas", _count_replicas(rows))


def _count_replicas(rows: FleetRows) -> str:
    count = len(rows.current_replicas)
    state = "all healthy"
    if closed := sum(not e.healthy and awaits_opening(e, rows) for e in rows.current_replicas):
        state = f"{count - closed} healthy, {closed} at closed sites"
    return f"{pluralise(count, 'replica')}, {state}" if count else "none"


def _key(local: LocalState) -> Finding:
    if local.key_ends_at is None:
        advice = "run edgectl operator add on the machine with the root key"
        return problem_finding("key", "this machine's key is not a trusted operator key", advice)
    left = local.key_ends_at - local.now
    if problem := expiry.check_operator_key(local.operator, left):
        finding = warning_finding if left > 0 else problem_finding
        return finding("key", problem.summary, problem.advice)
    return passed_finding("key", f"key of {local.operator} expires in {_format_days(left)}")


def _clock(local: LocalState) -> Iterator[Finding]:
    if local.hub_clock is None:
        return
    skew = local.hub_clock - local.now
    if abs(skew) > CLOCK_SKEW_MAX:
        side = "ahead of" if skew > 0 else "behind"
        text = f"the hub's clock is {abs(skew):.0f} s {side} this machine's"
        yield warning_finding("clock", text, f"where the clock is wrong, run: {CLOCK_SYNC_COMMAND}")
    else:
        yield passed_finding("clock", "the clocks of the hub and this machine are in sync")


def _certificate(local: LocalState) -> Iterator[Finding]:
    ends = local.certificate_ends_at
    if ends is None:
        return
    text = f"hub certificate expires in {_format_days(ends - local.now)}"
    if ends <= local.now + CERTIFICATE_WARNING_SECONDS:
        advice = "check the hub's log: it should have renewed the certificate"
        yield warning_finding("certificate", text, advice)
    else:
        yield passed_finding("certificate", text)


def _documents(local: LocalState) -> Iterator[Finding]:
    advice = (
        "if a removed operator signed it, deploy or set it again; "
        "after a hub restore, wait for the hub to recover it from the devices"
    )
    for text in local.documents[:MAX_LISTED]:
        yield warning_finding("documents", text, advice)
    if (more := len(local.documents) - MAX_LISTED) > 0:
        yield warning_finding("documents", f"and {more} more", "fix these, then run doctor again")


def _next_deploys(local: LocalState) -> Iterator[Finding]:
    """Yield what would make a deploy from this machine fail."""
    for name, why in sorted(local.refused_logins.items()):
        yield problem_finding("registries", why, f"edgectl registry login {name}")
    refused = sorted(local.would_be_refused.items())
    for name, why in refused[:MAX_LISTED]:
        text = f"{name} keeps running, but its next revision would be refused: {why}"
        advice = f"fix this before you deploy {name} again; new devices cannot run it until then"
        yield warning_finding("deployments", text, advice)
    if len(refused) > MAX_LISTED:
        names = join_truncated(name for name, _ in refused[MAX_LISTED:])
        text = f"the next revision of {names} would also be refused"
        yield warning_finding("deployments", text, "edgectl plan FILE shows the reason")


def _pending_defaults(local: LocalState, *, is_brief: bool) -> Iterator[Finding]:
    join = join_truncated if is_brief else ", ".join
    if unstaged := join(sorted(local.unstaged)):  # new ones too, so it is no warning
        yield passed_finding("defaults", f"the next update of {unstaged} goes to one device first")
    names = sorted(name for name, changes in local.pending_defaults.items() if changes)
    listed = names[:MAX_LISTED] if is_brief else names
    for name in listed:
        for change in local.pending_defaults[name]:
            yield warning_finding("defaults", f"{name}, at its next change: {change}", "")
    if others := names[len(listed) :]:
        text = f"new defaults also await the next change of {join_truncated(others)}"
        yield warning_finding("defaults", text, "edgectl doctor -o wide")


def _alerts(alerts: Iterable[AlertRow]) -> Iterator[Finding]:
    active = [alert for alert in alerts if not alert.is_resolving]
    for alert in active[:MAX_LISTED]:
        text = alert.text
        if alert.kind not in {"metric-limit", "metric-missing"}:  # these state their own times
            text += f", since {_format_start(alert)}"
        yield warning_finding("alerts", text, alert.advice)
    if len(active) > MAX_LISTED:
        yield warning_finding("alerts", f"and {len(active) - MAX_LISTED} more", "edgectl alerts")


def _format_start(alert: AlertRow) -> str:
    """Format when an alert's current problems began, as a range if that is not known exactly."""
    first = tables.format_time(alert.began_at)
    if not alert.joined_at:
        return first
    return f"a time between {first} and {tables.format_time(alert.joined_at)}"


def _maintenance(rows: FleetRows) -> Iterator[Finding]:
    for site, until in sorted(rows.ledger.quiet(rows.trusted_now).items()):
        text = f"alerts are silenced at site {site} until {tables.format_time(until)}"
        yield warning_finding("alerts", text, f"edgectl maintenance {site} --end")


def broker_test_to_finding(check: BrokerCheck) -> Finding:
    """Convert the result of one of the hub's broker tests to a finding."""
    finding = {"ok": passed_finding, "problem": problem_finding}.get(check.level, warning_finding)
    return finding("broker", check.text, check.advice)


def _format_days(seconds: float) -> str:
    return f"{seconds / DAY:.0f} days"
