"""`edgectl deploy-key`: manages the keys with which pipelines release images."""

import secrets
from collections.abc import Sequence
from pathlib import Path

import click
from msgspec.structs import replace

from edge import sealing
from edge.documents import RestrictedKey
from edge.errors import EdgeError
from edge.manifest import scalars
from edge.tools.ctl.build import origins
from edge.tools.ctl.commands.operator import root_key_option
from edge.tools.ctl.fleet import restricted_keys, trust_chain
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.home import credentials
from edge.tools.ctl.options import (
    LIFETIME_PARAM,
    NAME_PARAM,
    GlobalOptions,
    ParsedParam,
    global_options,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import not_found
from edge.tools.ctl.release import signing
from edge.tools.ctl.rollout.current_revision import CurrentRevision, fetch_current
from edge.trust import grants
from edge.util.units import GIB, MIB, format_size

DEFAULT_QUOTA = 5 * GIB


def _parse_quota(text: str) -> int:
    try:
        return scalars.size_parser(MIB)(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


NAME_ARGUMENT = click.argument("name", type=NAME_PARAM)
EXPIRES_OPTION = click.option(
    "--expires",
    type=LIFETIME_PARAM,
    help="Lifetime of the key (default: 365d).",
)
QUOTA_OPTION = click.option(
    "--quota",
    type=ParsedParam("size", _parse_quota),
    help="Space for the key's uploads on the hub (default: as before, or 5GiB).",
)
KEEP_OPTION = click.option(
    "--keep-releases", is_flag=True, help="Sign the old key's current releases as the operator."
)


@click.group("deploy-key")
def deploy_key() -> None:
    """Manage the keys with which pipelines release images."""


@deploy_key.command()
@NAME_ARGUMENT
@EXPIRES_OPTION
@QUOTA_OPTION
@KEEP_OPTION
@root_key_option
@global_options
def add(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    *,
    expires: float | None,
    quota: int | None,
    keep_releases: bool,
    root_key: Path | None,
) -> None:
    """Create deploy key NAME, or replace it, and print the value for EDGE_DEPLOY_KEY.

    The key can change only the images of workloads and mounts that list NAME in `deploy_keys`.
    """
    seed = secrets.token_bytes(sealing.SEED_BYTES)
    with open_fleet(opts.context) as fleet:
        old = restricted_keys.fetch_keys(fleet, "deploy").get(name)
        releases = _find_releases(fleet, old) if old else []
        entry = RestrictedKey(
            name=name,
            role="deploy",
            key=sealing.SigningKey(seed).public,
            expires_at=fleet.now() + (expires or trust_chain.OPERATOR_KEY_LIFETIME),
            quota=quota or (old.quota if old else DEFAULT_QUOTA),
        )
        restricted_keys.publish(fleet, entry, root_key)
        if old:
            terminal.print_message(f"the previous key of {name} no longer works")
        variable = credentials.DEPLOY_KEY_VARIABLE
        _print_expiry(entry)
        terminal.print_message(f"store this line as the CI secret {variable}; it is shown once:")
        value = credentials.encode(fleet.export_credential(name, seed), variable)
        opts.print_result({"name": name, "expires_at": entry.expires_at, "value": value}, value)
        _offer_to_keep(fleet, releases, is_yes=keep_releases)


@deploy_key.command()
@NAME_ARGUMENT
@EXPIRES_OPTION
@QUOTA_OPTION
@root_key_option
@global_options
def renew(
    opts: GlobalOptions,
    name: str,
    *,
    expires: float | None,
    quota: int | None,
    root_key: Path | None,
) -> None:
    """Extend deploy key NAME, or change its quota. The pipeline's secret stays the same.

    With --quota alone, the expiry does not change.
    """
    with open_fleet(opts.context) as fleet:
        old = _require_key(fleet, name)
        entry = replace(old, quota=quota or old.quota)
        if expires or not quota:
            lifetime = expires or trust_chain.OPERATOR_KEY_LIFETIME
            entry = replace(entry, expires_at=fleet.now() + lifetime)
        restricted_keys.publish(fleet, entry, root_key)
    _print_expiry(entry)


@deploy_key.command()
@NAME_ARGUMENT
@KEEP_OPTION
@root_key_option
@global_options
def remove(opts: GlobalOptions, name: str, *, keep_releases: bool, root_key: Path | None) -> None:
    """Remove deploy key NAME.

    Its releases keep running, but reach no further device until an operator signs them.
    """
    with open_fleet(opts.context) as fleet:
        old = _require_key(fleet, name)
        releases = _find_releases(fleet, old)
        restricted_keys.publish(fleet, replace(old, is_removed=True), root_key)
        terminal.print_message(f"{name} may no longer release")
        _offer_to_keep(fleet, releases, is_yes=keep_releases)


@deploy_key.command("list")
@global_options
def list_keys(opts: GlobalOptions) -> None:
    """List deploy keys, and the workloads that name them."""
    with open_fleet(opts.context) as fleet:
        keys = restricted_keys.fetch_keys(fleet, "deploy")
        deployments = fleet.snapshot.deployments()
    data = []
    rows = []
    for key in keys.values():
        workloads = sorted(
            f"{deployment.name}/{each.name}"
            for deployment in deployments.values()
            for each in grants.release_targets(deployment.workloads)
            if key.name in each.deploy_keys
        )
        fields = tables.pick_fields(key, ("name", "key", "expires_at", "quota"))
        data.append({**fields, "workloads": workloads})
        expiry = tables.format_time(key.expires_at)
        expiry += " (expired)" if key.expires_at <= fleet.now() else ""
        rows.append((key.name, expiry, format_size(key.quota), ", ".join(workloads)))
    opts.print_table(data, ("NAME", "EXPIRES", "QUOTA", "WORKLOADS"), rows)


def _require_key(fleet: Fleet, name: str) -> RestrictedKey:
    key = restricted_keys.fetch_keys(fleet, "deploy").get(name)
    if key is None:
        raise not_found(f"there is no deploy key {name!r}; see `edgectl deploy-key list`")
    return key


def _print_expiry(key: RestrictedKey) -> None:
    until = tables.format_time(key.expires_at)
    quota = format_size(key.quota)
    terminal.print_message(f"{key.name} may release until {until}, with an upload quota of {quota}")


def _find_releases(fleet: Fleet, key: RestrictedKey) -> list[CurrentRevision]:
    """Return the revisions that rely on a key. An error must not block a stolen key's removal."""
    try:
        revisions = tuple(fleet.snapshot.documents("deployment/").signed_deployments.values())
        return [fetch_current(fleet, e) for e in revisions if key.key in grants.releasing_keys(e)]
    except EdgeError as error:
        terminal.print_message(f"warning: cannot list the key's releases: {error}")
        return []


def _offer_to_keep(fleet: Fleet, releases: Sequence[CurrentRevision], *, is_yes: bool) -> None:
    for current in releases:
        name = current.newest.name
        for each in (
            e for e in grants.release_targets(current.effective.workloads) if e.deploy_keys
        ):
            terminal.print_message(
                f"  {name}/{each.name} runs {origins.describe_image(each.image)}"
            )
        question = f"Sign {name} with these images as the operator?"
        if is_yes or (terminal.is_interactive() and terminal.confirm(question)):
            signing.submit_as_operator(fleet, current, {})
        else:
            terminal.print_message(
                f"warning: {name} reaches no further device until you deploy it again; "
                "with --as-written, that deploy drops the released images"
            )
