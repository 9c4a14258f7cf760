"""Compares the wanted settings of sites with the signed ones, and builds the new documents."""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import NodeRow
from edge.documents import Scope, SiteNetwork, SiteRecord, SiteSettings
from edge.documents.sites import SITE_VALUES_MAX
from edge.manifest import converters, scalars
from edge.model import Hours
from edge.status.site_settings import read_settings, select_values
from edge.tools.ctl.apply.site_keys import canonical_key, parse_setting
from edge.trust import Ledger, authority
from edge.util.text_utils import join_truncated, pluralise
from edge.util.units import parse_seconds

WantedSettings = Mapping[str, Mapping[str, str]]
"""Site → key → text. "" removes a key, and an absent key keeps its text."""
SiteDocument = SiteRecord | SiteNetwork | SiteSettings
NETWORK_KEYS = frozenset({"address", "failure_timeout"})
CHANGES_SHOWN = 20


class SiteProblem(NamedTuple):
    """Why a site cannot get a setting. ``key`` is "" if the problem is the site itself."""

    site: str
    key: str
    text: str


class SiteChange(Struct, frozen=True, kw_only=True):
    """One site's settings before and after a change, and the documents to sign for it."""

    site: str
    action: Literal["create", "update", "unchanged", "remove"]
    before: dict[str, str]
    after: dict[str, str]
    documents: tuple[SiteDocument, ...]
    has_lost_network: bool = False
    """Whether the devices may have a floating address that ``before`` lacks."""

    @property
    def differences(self) -> dict[str, tuple[str, str]]:
        """Return the old and the new text of each key that changes."""
        keys = self.before | self.after
        pairs = {key: (self.before.get(key, ""), self.after.get(key, "")) for key in keys}
        return {key: (old, new) for key, (old, new) in pairs.items() if old != new}


class SitePlan(Struct, frozen=True, kw_only=True):
    """The changes of several sites. A plan with a problem is never signed."""

    changes: tuple[SiteChange, ...] = ()
    problems: tuple[SiteProblem, ...] = ()

    @property
    def documents(self) -> list[SiteDocument]:
        return [document for change in self.changes for document in change.documents]


class PlanInput(Struct, frozen=True, kw_only=True):
    """What a plan needs to know about the fleet and the operator."""

    ledger: Ledger
    existing: Collection[str]
    removed: Collection[str]
    devices: Mapping[str, Sequence[NodeRow]]
    """Site → its approved devices."""
    lost: Collection[str]
    """The names of the documents that exist, but of which the hub has no valid copy."""
    scope: Scope
    now: float
    next_version: Callable[[str], int]
    is_reset: bool = False
    """Whether a lost record is replaced by one that has only the wanted settings."""


def plan_sites(inputs: PlanInput, wanted: WantedSettings) -> SitePlan:
    """Return what gives each site its wanted settings; a site that does not exist is created."""
    changes = []
    problems: list[SiteProblem] = []
    for site, texts in wanted.items():
        given = {}
        mistakes = list(_check_name(inputs, site))
        for key, text in texts.items():
            try:
                given[canonical_key(key)] = parse_setting(key, text)
            except ValueError as error:
                mistakes.append(SiteProblem(site, key, str(error)))
        if not mistakes:
            changes.append(_plan_site(inputs, site, given))
            mistakes += _check_change(inputs, changes[-1], given)
        problems += mistakes
    return SitePlan(changes=tuple(changes), problems=tuple(problems))


def plan_removal(inputs: PlanInput, site: str) -> SitePlan:
    """Return what removes a site's settings and values, and marks its record as removed."""
    before = read_settings(inputs.ledger, site)
    change = _plan_site(inputs, site, dict.fromkeys(before, ""))
    documents = [each for each in change.documents if not isinstance(each, SiteRecord)]
    record = () if site in inputs.removed else (_build_record(inputs, site, {}, is_removed=True),)
    return SitePlan(changes=(replace(change, action="remove", documents=(*documents, *record)),))


def _plan_site(inputs: PlanInput, site: str, given: Mapping[str, str]) -> SiteChange:
    before = read_settings(inputs.ledger, site)
    after = {key: text for key, text in (before | dict(given)).items() if text}
    changed = {key for key, text in given.items() if text != before.get(key, "")}
    has_lost_network = f"network/{site}" in inputs.lost
    is_new = site not in inputs.existing
    documents: list[SiteDocument] = []
    is_reset = inputs.is_reset and f"record/{site}" in inputs.lost
    if is_new or is_reset or changed - NETWORK_KEYS - {"dns"}:
        documents.append(_build_record(inputs, site, after))
    if "dns" in changed or ("dns" in given and f"site/{site}" in inputs.lost):
        documents.append(_build_services(inputs, site, after))
    if NETWORK_KEYS.intersection(given if has_lost_network else changed):
        documents.append(_build_network(inputs, site, after))
    return SiteChange(
        site=site,
        action="create" if is_new else "update" if documents else "unchanged",
        before=before,
        after=after,
        documents=tuple(documents),
        has_lost_network=has_lost_network,
    )


def _build_record(
    inputs: PlanInput, site: str, settings: dict[str, str], *, is_removed: bool = False
) -> SiteRecord:
    zone = settings.get("timezone", "")
    hours = None
    if "opens" in settings and "lasts" in settings:
        hours = Hours(opens=settings["opens"], lasts=parse_seconds(settings["lasts"]), zone=zone)
    record = SiteRecord(
        fleet=inputs.ledger.fleet,
        site=site,
        version=inputs.next_version(f"record/{site}"),
        issued_at=inputs.now,
        timezone=zone,
        hours=hours,
        values=select_values(settings),
        is_removed=is_removed,
    )
    return record.succeeding(inputs.ledger.newest(SiteRecord).get(site))


def _build_services(inputs: PlanInput, site: str, settings: Mapping[str, str]) -> SiteSettings:
    return SiteSettings(
        fleet=inputs.ledger.fleet,
        site=site,
        version=inputs.next_version(f"site/{site}"),
        issued_at=inputs.now,
        dns="dns" in settings,
        scope=inputs.scope.name,
    )


def _build_network(inputs: PlanInput, site: str, settings: Mapping[str, str]) -> SiteNetwork:
    return SiteNetwork(
        fleet=inputs.ledger.fleet,
        site=site,
        version=inputs.next_version(f"network/{site}"),
        issued_at=inputs.now,
        address=settings.get("address", ""),
        failure_timeout=parse_seconds(settings.get("failure_timeout", "0s")),
        scope=inputs.scope.name,
    )


def _check_name(inputs: PlanInput, site: str) -> Iterator[SiteProblem]:
    try:
        converters.parse_name(site)
    except ValueError as error:
        yield SiteProblem(site, "", str(error))
    if site in inputs.removed:
        advice = f"leave it out, or create it again with `edgectl site set {site}`"
        yield SiteProblem(site, "", f"the site was removed; {advice}")


def _check_change(
    inputs: PlanInput, change: SiteChange, given: Collection[str]
) -> Iterator[SiteProblem]:
    site = change.site
    for document in change.documents:
        if isinstance(document, SiteRecord):
            yield from _check_record(inputs, change, document)
    if change.has_lost_network and "failure_timeout" in given and "address" not in given:
        problem = "the hub has no valid copy of its network settings"
        advice = f"first run `edgectl site address {site}` with its address or with --off"
        yield SiteProblem(site, "failure_timeout", f"{problem}; {advice}")
    if address := change.differences.get("address", ("", ""))[1]:
        for row in (each for each in inputs.devices.get(site, ()) if each.address == address):
            advice = "choose a free one in the same subnet"
            yield SiteProblem(site, "address", f"{address} is the address of {row.name}; {advice}")


def _check_record(
    inputs: PlanInput, change: SiteChange, record: SiteRecord
) -> Iterator[SiteProblem]:
    site = change.site
    if not authority.is_fleet_wide_scope(inputs.scope):
        problem = "only an operator without a scope creates sites, or sets zones, hours and values"
        yield SiteProblem(site, "", problem)
    elif record.stream in inputs.lost and not inputs.is_reset:
        problem = "the hub has no valid copy of its record, so a change would erase the rest"
        advice = "see `edgectl doctor`, or give all its settings and values again with --reset"
        yield SiteProblem(site, "", f"{problem}; {advice}")
    if len(record.values) > SITE_VALUES_MAX:
        problem = f"cannot have {len(record.values)} values: the limit is {SITE_VALUES_MAX}"
        yield SiteProblem(site, "", problem)
    if change.after.keys() & {"opens", "lasts"}:
        for key, example in (("opens", "0 7 * * 1-6"), ("lasts", "13h"), ("timezone", "UTC")):
            if key not in change.after:
                yield SiteProblem(site, key, f"opening hours need {key}, such as {example!r}")


def describe(plan: SitePlan) -> Iterator[tuple[str, str, str]]:
    """Yield (object, setting, change) rows, one for each group of sites with the same change."""
    if created := [each.site for each in plan.changes if each.action == "create"]:
        yield f"site/{join_truncated(created)}", "create", pluralise(len(created), "site")
    groups: dict[tuple[str, str, str], list[str]] = {}
    for change in plan.changes:
        for key, (old, new) in change.differences.items():
            groups.setdefault((key, old, new), []).append(change.site)
    for (key, *texts), sites in list(groups.items())[:CHANGES_SHOWN]:
        yield f"site/{join_truncated(sites)}", key, format_difference(*texts)
    if len(groups) > CHANGES_SHOWN:
        yield "…", "", f"and {pluralise(len(groups) - CHANGES_SHOWN, 'more change')}"


def format_difference(*texts: str) -> str:
    return " → ".join(scalars.quote_value(text) if text else "none" for text in texts)


def summarise(plan: SitePlan) -> str:
    counts = Counter(each.action for each in plan.changes)
    created = pluralise(counts["create"], "site")
    return f"{created} created, {counts['update']} changed, {counts['unchanged']} unchanged"
