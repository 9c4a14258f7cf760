"""Plans, signs and submits changes to sites. Every command that changes a site comes here."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.api.series import DEFAULT_ZONE
from edge.documents import SiteNetwork, SiteRecord, SiteSettings
from edge.errors import ConfigError, EdgeError
from edge.health.rows import group_by_site
from edge.tools.ctl.apply import address_changes, site_plan, value_changes
from edge.tools.ctl.apply.address_changes import AddressChange
from edge.tools.ctl.apply.site_plan import PlanInput, SiteDocument, SitePlan, WantedSettings
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import Fleet, check_hub_supports_documents
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.trust.sites import removed_sites, signed_zone
from edge.util.text_utils import join_truncated

SETTINGS_BY_PREFIX: Mapping[str, type[SiteDocument]] = frozendict(
    {"record/": SiteRecord, "site/": SiteSettings, "network/": SiteNetwork}
)


def plan(
    fleet: Fleet,
    wanted: WantedSettings,
    *,
    can_create: bool = False,
    can_reopen: bool = False,
    is_reset: bool = False,
) -> SitePlan:
    """Return the changes that give sites the wanted settings, without signing anything.

    ``can_reopen`` creates a removed site again. ``is_reset`` replaces a record that was lost.
    """
    if not wanted:
        return SitePlan()
    inputs = _load_input(fleet)
    if not can_create and (unknown := wanted.keys() - inputs.existing):
        sites.require_site(fleet.snapshot, min(unknown))
    if can_reopen:
        inputs = replace(inputs, removed=())
    if is_reset:
        inputs = replace(inputs, is_reset=True)
    planned = site_plan.plan_sites(inputs, _with_unsigned_zones(fleet, wanted))
    conflicts = value_changes.find_problems(fleet, planned)
    planned = replace(planned, problems=(*planned.problems, *conflicts))
    if not planned.problems:
        check_hub_supports_documents(planned.documents, fleet.hub)
    return planned


def _with_unsigned_zones(fleet: Fleet, wanted: WantedSettings) -> WantedSettings:
    """Give the sites that get opening hours, but have no signed zone, the zone of their totals."""
    with_hours = (site for site, texts in wanted.items() if texts.get("opens"))
    lacking = [
        e for e in with_hours if not (wanted[e].get("timezone") or signed_zone(fleet.ledger, e))
    ]
    zones = fleet.hub.list_time_zones() if lacking else {}
    adopted = (site for site in lacking if zones.get(site, DEFAULT_ZONE) != DEFAULT_ZONE)
    return {**wanted, **{site: {"timezone": zones[site], **wanted[site]} for site in adopted}}


def plan_removal(fleet: Fleet, site: str) -> SitePlan:
    """Return the changes that end a site. Revoke its devices first, or it goes on existing."""
    return site_plan.plan_removal(_load_input(fleet), site)


def _load_input(fleet: Fleet) -> PlanInput:
    existing = fleet.snapshot.sites()
    ledger = fleet.snapshot.documents(*SETTINGS_BY_PREFIX)
    devices = group_by_site(fleet.snapshot.nodes())
    lost = set(fleet.snapshot.rejected)
    for prefix, kind in SETTINGS_BY_PREFIX.items():
        # A restored hub lacks what this machine has seen. Only a site's devices can return that.
        for site in devices.keys() - ledger.newest(kind).keys():
            if ledger.head(prefix + site):
                lost.add(prefix + site)
    return PlanInput(
        ledger=ledger,
        existing=existing,
        removed=removed_sites(ledger),
        devices=devices,
        lost=lost,
        scope=fleet.local_operator.scope,
        now=fleet.now(),
        next_version=fleet.store.next_document_version,
    )


def require_valid(planned: SitePlan) -> None:
    if planned.problems:
        lines = (f"cannot change site {each.site}: {each.text}" for each in planned.problems)
        raise ConfigError(join_truncated(lines, separator="\n"))


def require_unchanged(fleet: Fleet, planned: SitePlan) -> None:
    """Raise if another command has changed one of the planned documents since the plan was made.

    The hub rejects a version that exists, but this machine skips those that it failed to submit.
    """
    before = {each.stream: fleet.ledger.head(each.stream) for each in planned.documents}
    prefixes = before.keys() if len(before) == 1 else {e.partition("/")[0] + "/" for e in before}
    fleet.snapshot.fetch(*sorted(prefixes))
    changed = {e.site for e in planned.documents if fleet.ledger.head(e.stream) != before[e.stream]}
    if changed:
        problem = f"cannot change site {join_truncated(sorted(changed))}"
        why = "someone changed it meanwhile; nothing was signed, so run the command again"
        raise CommandExit(ExitCode.OVERTAKEN, f"{problem}: {why}")


def submit(fleet: Fleet, planned: SitePlan, timeout: float | None = None) -> None:
    """Sign a plan's documents, if it has any, and wait until the changes have taken effect."""
    require_valid(planned)
    if planned.documents:
        _sign_and_submit(fleet, planned)
    if error := await_changes(fleet, planned, timeout):
        raise error


def _sign_and_submit(fleet: Fleet, planned: SitePlan) -> None:
    documents = planned.documents
    signed = [fleet.sign(each) for each in documents]  # first, as it may ask for a passphrase
    require_unchanged(fleet, planned)
    lost = {each.site for each in planned.changes if each.has_lost_network}
    for site in lost & {each.site for each in documents if isinstance(each, SiteNetwork)}:
        fleet.ui.print_message(
            f"warning: the hub has lost the network settings of site {site}; if it had a"
            " failure timeout, set that again with `edgectl site failure-timeout`"
        )
    try:
        fleet.submit_signed_documents(documents, signed)
    except EdgeError:
        was_sent = fleet.store.signed.get(documents[0].stream) == documents[0].version
        if was_sent and len(documents) > 1:
            fleet.ui.print_message("note: some changes may be stored; repeat the command to finish")
        raise


def await_changes(
    fleet: Fleet, planned: SitePlan, timeout: float | None, earlier: Iterable[AddressChange] = ()
) -> CommandExit | None:
    """Wait for the devices to apply a submitted plan, and return the error if there is one.

    ``earlier`` are unchanged floating addresses to wait for as well.
    """
    addresses = (*address_changes.in_plan(planned), *earlier)
    error = address_changes.confirm_changes(fleet, addresses, timeout)
    return error or value_changes.await_spread(fleet, planned, timeout)


def change(
    fleet: Fleet, site: str, settings: Mapping[str, str], timeout: float | None = None
) -> SitePlan:
    """Change some settings of one existing site."""
    planned = plan(fleet, {site: settings})
    submit(fleet, planned, timeout)
    return planned
