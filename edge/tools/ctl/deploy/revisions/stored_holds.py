"""Carries the holds that `edgectl` 0.6.0 has stored in a revision into the next revision.

Such a hold keeps the image and container configuration of a site's workloads with ``every``, which
is their *program* (`edge.model.HeldProgram`). A change to another setting also reaches the held
site, or is refused if the old program could not work with it.

UNTIL 0.8.0: `edgectl rollout hold` now signs an order beside the revision.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.errors import ConfigError
from edge.model import HeldProgram, Workload
from edge.tools.ctl.deploy.revisions.stopped_sites import site_workloads
from edge.util.text_utils import join_truncated

FIXED_SETTINGS: Mapping[str, Callable[[Workload], object]] = {
    "`ports`": lambda each: each.ports,
    "`serves`": lambda each: each.serves,
    "`volumes`": lambda each: each.volumes,
    "`user`": lambda each: each.user,
    "`secrets`": lambda each: each.secrets,
    "`network`": lambda each: (each.network, each.network_from),
    "`run`": lambda each: each.run and (each.run.is_once, each.run.http),
    "`disk`": lambda each: bool(each.disk),
    "`ca_file`": lambda each: {e.ca_file for e in (*each.collect, each.run) if e} - {""},
}
"""The shared settings on which a program relies. They cannot change while a site is held."""


def without_holds(workloads: Sequence[Workload]) -> tuple[Workload, ...]:
    return tuple(replace(each, held=()) if each.held else each for each in workloads)


def release_site(workloads: Sequence[Workload], site: str) -> tuple[Workload, ...]:
    """Return the workloads without a site's hold."""

    def release(workload: Workload) -> Workload:
        sites = ((e, {k: v for k, v in e.sites.items() if k != site}) for e in workload.held)
        return replace(workload, held=tuple(_for_sites(e, rest) for e, rest in sites if rest))

    return tuple(release(each) if each.held_program(site) else each for each in workloads)


def _for_sites(program: HeldProgram, sites: dict[str, int]) -> HeldProgram:
    """Return the image and configuration that a hold keeps, restricted to ``sites``.

    ``sites`` maps each site to the revision on which it is held. The placeholder values of other
    sites are dropped.
    """
    tables = {key: table.only_for_sites(sites) for key, table in program.value_tables.items()}
    return replace(program, sites=sites, value_tables=tables)


def carry_holds(source: Deployment, workloads: Sequence[Workload]) -> tuple[Workload, ...]:
    """Return a new revision's workloads, with the site holds of revision ``source`` copied in.

    Raises `ConfigError` if a change in ``workloads`` could break what a held site still runs.
    """
    for site in source.held_sites:
        if conflict := _find_conflict(source.workloads, workloads, site):
            advice = f"first renew the hold with `edgectl rollout hold {source.name} --site {site}`"
            raise ConfigError(f"site {site} was held by release 0.6.0, and {conflict}; {advice}")
    held = {each.name: each.held for each in source.workloads if each.held}
    return tuple(
        replace(e, held=held[e.name]) if e.name in held else e for e in without_holds(workloads)
    )


def _find_conflict(before: Sequence[Workload], after: Sequence[Workload], site: str) -> str:
    """Describe a change that could break what a held site still runs; "" if there is none."""
    old = site_workloads(before, site)
    new = site_workloads(after, site)
    if removed := join_truncated(sorted(old.keys() - new.keys())):
        return f"{removed} would no longer be a workload of the site"
    if added := join_truncated(sorted(new.keys() - old.keys())):
        return f"{added} would be new at the site, unless `sites` leaves it out"
    for name, workload in old.items():
        for setting, read in FIXED_SETTINGS.items():
            if read(workload) != read(new[name]):
                return f"{name} would get other {setting}"
    services = (each for each in before if each.name in old or each.reach == "fleet")
    if lost := join_truncated(sorted(_dns_names(services) - _dns_names(after))):
        return f"the name {lost} would no longer resolve, unless `aliases` keeps it"
    return ""


def _dns_names(workloads: Iterable[Workload]) -> set[str]:
    return {name for each in workloads for name in (each.name, *each.aliases)}
