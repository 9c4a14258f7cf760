"""`edgectl operator`: manages who may sign deployments, where and until when."""

import sys
import time
from pathlib import Path

import click
import msgspec

from edge import documents
from edge.api.nodes import NodeRow
from edge.ctl.commands.token import build_next_revocation_list
from edge.ctl.fleet import approval, leftovers, mqtt_certificates, trust_chain
from edge.ctl.fleet.fleet import DEVICE_DOCUMENT_PREFIXES, OPERATOR_KEY_FILE, Fleet, open_fleet
from edge.ctl.fleet.leftovers import RemovedOperatorResources
from edge.ctl.options import LIFETIME_PARAM, NAME_PARAM, GlobalOptions, with_global_options
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.documents import Operator, Scope, Trust
from edge.errors import ConfigError, EdgeError
from edge.sealing import SigningKey, can_seal, is_key
from edge.text_utils import pluralise

root_key_option = click.option(
    "--root-key", type=click.Path(path_type=Path), help="Path of the root key."
)


CLEANUP_NEEDS_OTHER_KEY_ERROR = (
    "cannot clean up after an operator using the removed operator's key: run `edgectl token "
    "revoke` and `edgectl delete` as another operator"
)


@click.group()
def operator() -> None:
    """Manage operators and their access."""


@operator.command()
@click.argument("name")
@click.option("--key", required=True, help="Signing key from `edgectl key make`.")
@click.option("--seal", required=True, help="Encryption key from `edgectl key make`.")
@click.option("--scope", "scope_name", default="", help="Name of the operator's permission scope.")
@click.option(
    "--site", "sites", type=NAME_PARAM, multiple=True, help="Limit to this site; repeatable."
)
@click.option("--label", "labels", multiple=True, help="Limit to key=value; repeatable.")
@click.option("--host", is_flag=True, help="Allow workloads with host access.")
@click.option(
    "--expires",
    type=LIFETIME_PARAM,
    default=trust_chain.OPERATOR_KEY_LIFETIME,
    help="Lifetime of the key (default: 365d).",
)
@click.option("--yes", is_flag=True, help="Skip confirmation.")
@root_key_option
@with_global_options
def add(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    name: str,
    key: str,
    seal: str,
    scope_name: str,
    sites: tuple[str, ...],
    labels: tuple[str, ...],
    host: bool,
    expires: float,
    yes: bool,
    root_key: Path | None,
) -> None:
    """Add operator NAME, or extend its expiry.

    With a scope (--site, --label, --scope), NAME can deploy only workloads without host
    access. --host allows host folders, devices, network "host", capabilities, set-uid
    programs and disabling seccomp. Upgrade the hub and every device first: versions
    that do not know --host reject all trust updates while NAME has it.
    """
    if not (is_key(key) and can_seal(seal)):
        raise ConfigError("cannot add an operator: --key or --seal is invalid")
    limits = Scope(
        name=scope_name or (name if sites or labels else ""),
        sites=tuple(sorted(sites)),
        labels=approval.parse_labels(labels),
        host=host,
    )
    if host and not limits.name:
        problem = "cannot add --host to an operator without a scope"
        raise ConfigError(f"{problem}: such an operator has host access anyway; omit --host")
    now = time.time()
    entry = Operator(name=name, key=key, seal=seal, expires_at=now + expires, scope=limits)
    with open_fleet(opts.context) as fleet:
        if host:
            _check_host(fleet, is_yes=yes)
        signer = _sync_and_unlock_root(fleet, root_key)
        version = fleet.store.next_document_version("trust")
        _publish(
            fleet,
            trust_chain.with_trusted_operator(fleet.trusted_keys, entry, version, now),
            signer,
        )
    until = tables.format_time(entry.expires_at)
    terminal.print_message(
        f"{name} may sign until {until} {tables.format_permission_scope(limits)}".rstrip()
    )


@operator.command()
@click.argument("name")
@root_key_option
@with_global_options
def renew(opts: GlobalOptions, name: str, root_key: Path | None) -> None:
    """Renew operator NAME for 365 days, with the same key and permissions."""
    now = time.time()
    with open_fleet(opts.context) as fleet:
        signer = _sync_and_unlock_root(fleet, root_key)
        matches = [each for each in fleet.trusted_keys.operators if each.name == name]
        if not matches:
            raise ConfigError(f"cannot renew operator {name!r}: no such operator")
        until = now + trust_chain.OPERATOR_KEY_LIFETIME
        entry = msgspec.structs.replace(matches[0], expires_at=until)
        version = fleet.store.next_document_version("trust")
        _publish(
            fleet,
            trust_chain.with_trusted_operator(fleet.trusted_keys, entry, version, now),
            signer,
        )
    terminal.print_message(f"{name} may sign until {tables.format_time(until)}")


@operator.command()
@click.argument("name")
@click.option(
    "--revoke-tokens", is_flag=True, help="Revoke the operator's join tokens and devices."
)
@click.option("--delete-deployments", is_flag=True, help="Delete its deployments.")
@root_key_option
@with_global_options
def remove(
    opts: GlobalOptions,
    name: str,
    *,
    revoke_tokens: bool,
    delete_deployments: bool,
    root_key: Path | None,
) -> None:
    """Remove operator NAME.

    Its join tokens admit no more devices, and its approvals no longer count for
    secrets. Its MQTT certificates, dashboard links and metrics tokens stop working.
    Everything else that it signed stays in force and is listed, so that you can remove
    it too.
    """
    with open_fleet(opts.context) as fleet:
        signer = _sync_and_unlock_root(fleet, root_key)
        version = fleet.store.next_document_version("trust")
        document = trust_chain.without_trusted_operator(
            fleet.trusted_keys, name, version, time.time()
        )
        removed = next(each for each in fleet.trusted_keys.operators if each.name == name)
        signed = _find_leftovers(fleet, removed.key)
        certificates = [] if signed is None else _certificate_lines(fleet, removed)
        _publish(fleet, document, signer)
        terminal.print_message(f"{name} may no longer sign")
        if signed is None:
            if fleet.trusted_keys.hubs and (revoke_tokens or delete_deployments):
                raise CommandExit(ExitCode.FAILURE, CLEANUP_NEEDS_OTHER_KEY_ERROR)
            return
        for line in certificates:
            terminal.print_message(f"  {line}")
        for line in signed.lines():
            terminal.print_message(f"  it signed {line}")
        _undo(fleet, signed, tokens=revoke_tokens, deployments=delete_deployments)


def _find_leftovers(fleet: Fleet, key: str) -> RemovedOperatorResources | None:
    """Return the documents that a key signed, or None if the hub cannot be queried.

    Querying needs an operator key. Removing a key, which may be stolen, needs only the fleet's root
    key.
    """
    if not fleet.trusted_keys.hubs:
        return None
    why = "the cleanup needs another operator's key"
    if (fleet.folder / OPERATOR_KEY_FILE).exists() and fleet.operator_public_key != key:
        try:
            fleet.fetch(*DEVICE_DOCUMENT_PREFIXES, "deployment/")
            fleet.print_warnings()
            return leftovers.find_documents_signed_by_key(fleet.ledger, key)
        except EdgeError as error:
            why = str(error)
    advice = "see `edgectl token list` and `get deployments`"
    terminal.print_message(f"cannot list what it signed: {why}; {advice}")
    return None


def _certificate_lines(fleet: Fleet, removed: Operator) -> list[str]:
    """Describe the MQTT certificates that removing an operator revokes; call before removal."""
    if removed.scope.name:
        return []
    try:
        names = leftovers.mqtt_certificates_to_revoke(
            fleet.hub.list_mqtt_certificates(), removed.name
        )
    except EdgeError as error:
        return [f"warning: the operator's MQTT certificates may still be valid: {error}"]
    lines = [
        f"revoked the operator's MQTT certificate {name}; "
        f"to replace it: edgectl mqtt certificate {name}"
        for name in names
    ]
    return [*lines, mqtt_certificates.EXTERNAL_BROKER_HINT] if lines else []


def _undo(
    fleet: Fleet, signed: RemovedOperatorResources, *, tokens: bool, deployments: bool
) -> None:
    """Revoke a removed operator's tokens and delete its deployments, if flagged or confirmed."""
    devices = pluralise(sum(map(len, signed.tokens.values())), "device")
    question = f"Revoke these tokens, and {devices} that joined with them?"
    if signed.tokens and (tokens or _confirm(question)):
        fleet.submit(build_next_revocation_list(fleet, vouchers=tuple(signed.tokens)))
        terminal.print_message(f"revoked {', '.join(signed.tokens)} and {devices}")
    question = f"Delete {', '.join(signed.deployments)}?"
    if signed.deployments and (deployments or _confirm(question)):
        fleet.submit(*map(fleet.build_deployment_tombstone, signed.deployments))
        terminal.print_message(f"deleted {', '.join(signed.deployments)}")


def _confirm(question: str) -> bool:
    return sys.stdin.isatty() and click.confirm(question, err=True)


@operator.command("list")
@with_global_options
def list_operators(opts: GlobalOptions) -> None:
    """List operators."""
    with open_fleet(opts.context) as fleet:
        operators = fleet.trusted_keys.operators
    fields = ("name", "key", "seal", "expires_at", "scope")
    data = [tables.pick_fields(each, fields) for each in operators]
    rows = (
        (
            each.name,
            tables.format_time(each.expires_at),
            tables.format_permission_scope(each.scope),
            each.key,
        )
        for each in operators
    )
    opts.print_table(data, ("NAME", "EXPIRES", "SCOPE", "KEY"), rows)


def _check_host(fleet: Fleet, *, is_yes: bool) -> None:
    """Reject --host if the hub or a device is too old; prompt about unknown ones."""
    if fleet.trusted_keys.hubs:
        fleet.sync_trust()
        trust_chain.check_host_access_supported(fleet.hub.info().schema, _devices(fleet))
    needed = "the hub and every device must run this version of Tutti, or a later one"
    terminal.print_message(f"warning: --host: {needed};")
    terminal.print_message(
        "  older versions reject all updates to the trusted keys while an operator has --host;"
    )
    terminal.print_message("  this includes devices that have never reported, or join later")
    if is_yes:
        return
    if not sys.stdin.isatty():
        problem = "cannot ask whether the hub and every device are new enough"
        raise ConfigError(f"{problem} for --host; add --yes when they are all upgraded")
    click.confirm("Are the hub and all devices new enough to support --host?", abort=True, err=True)


def _devices(fleet: Fleet) -> tuple[NodeRow, ...]:
    """Return the hub's device list, which needs an operator key, not the root key."""
    why = "listing the devices needs an operator's key"
    if (fleet.folder / OPERATOR_KEY_FILE).exists():
        try:
            return fleet.hub.nodes()
        except EdgeError as error:
            why = str(error)
    advice = "see `edgectl get nodes -o wide`"
    terminal.print_message(f"cannot check whether a device is too old: {why}; {advice}")
    return ()


def _sync_and_unlock_root(fleet: Fleet, path: Path | None) -> SigningKey:
    """Fetch the fleet's newest list of trusted keys, and unlock the fleet's root key."""
    if fleet.trusted_keys.hubs:
        fleet.sync_trust()
    return fleet.root_key(path)


def _publish(fleet: Fleet, document: Trust, signer: SigningKey) -> None:
    """Sign and submit the fleet's list of trusted keys; store it locally if there is no hub."""
    sealed = documents.sign(document, signer)
    if fleet.trusted_keys.hubs:
        fleet.submit_signed_documents([document], [sealed])
    else:
        fleet.record_in_trust_store(sealed)
