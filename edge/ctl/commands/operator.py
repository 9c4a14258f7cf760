"""`edgectl operator`: manages who may sign deployments, where and until when."""

import time
from pathlib import Path

import click
import msgspec

from edge import documents
from edge.api.nodes import NodeRow
from edge.ctl.commands.countersign import countersign
from edge.ctl.fleet import (
    approval,
    countersigning,
    leftovers,
    mqtt_certificates,
    restricted_keys,
    trust_chain,
)
from edge.ctl.fleet.fleet import OPERATOR_KEY_FILE, Fleet, open_fleet
from edge.ctl.fleet.leftovers import RemovedOperatorResources
from edge.ctl.fleet.revocations import build_next_revocation_list
from edge.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.ctl.options import LIFETIME_PARAM, NAME_PARAM, GlobalOptions, global_options, yes_option
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.documents import Operator, RestrictedKey, Scope, Trust, kinds
from edge.errors import ConfigError, EdgeError
from edge.health import signers
from edge.sealing import SigningKey, can_seal, is_key
from edge.text_utils import pluralise
from edge.trust import succession

root_key_option = click.option("--root-key", type=click.Path(path_type=Path), help="Root key file.")


NO_KEY_FOR_CLEANUP_ERROR = (
    "cannot revoke the removed operator's tokens or delete the deployments without another "
    "operator's key: run `edgectl token revoke` and `edgectl delete` as another operator"
)


@click.group()
def operator() -> None:
    """Manage operators and their access."""


operator.add_command(countersign)


@operator.command()
@click.argument("name")
@click.option("--key", required=True, help="Signing key from `edgectl key make`.")
@click.option("--seal", default="", help="Encryption key from `edgectl key make`.")
@click.option("--read-only", is_flag=True, help="Allow only viewing the fleet; needs no --seal.")
@click.option("--scope", "scope_name", default="", help="Name of the operator's permission scope.")
@click.option(
    "--site", "sites", type=NAME_PARAM, multiple=True, help="Limit to this site; repeatable."
)
@click.option(
    "--label", "labels", multiple=True, help="Limit to devices with this label; repeatable."
)
@click.option("--host", is_flag=True, help="Allow workloads with host access.")
@click.option(
    "--expires",
    type=LIFETIME_PARAM,
    default=trust_chain.OPERATOR_KEY_LIFETIME,
    help="Lifetime of the key (default: 365d).",
)
@yes_option
@root_key_option
@global_options
def add(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    name: str,
    key: str,
    seal: str,
    read_only: bool,
    scope_name: str,
    sites: tuple[str, ...],
    labels: tuple[str, ...],
    host: bool,
    expires: float,
    yes: bool,
    root_key: Path | None,
) -> None:
    """Add operator NAME, or extend the expiry of NAME's key.

    --site, --label and --scope restrict NAME to some devices, and to workloads without host access.

    --host allows a restricted operator host folders, devices, network "host", capabilities, set-uid
    programs and disabling seccomp. Upgrade the hub and every device first: older versions reject
    all updates to the trusted keys while an operator has --host.
    """
    if read_only:
        if scope_name or sites or labels or host:
            raise click.UsageError("--read-only covers the whole fleet; omit the scope's options")
        reader = RestrictedKey(
            name=name, role="read-only", key=key, expires_at=time.time() + expires
        )
        _add_read_only(opts, reader, root_key)
        return
    if not seal:
        raise click.UsageError("Missing option '--seal'.")
    if not (is_key(key) and can_seal(seal)):
        raise ConfigError("cannot add an operator: --key or --seal is invalid")
    limits = Scope(
        name=scope_name or (name if sites or labels else ""),
        sites=tuple(sorted(sites)),
        labels=approval.parse_labels(labels),
        host=host,
    )
    if host and not limits.name:
        raise ConfigError("omit --host: an operator without a scope has host access anyway")
    now = time.time()
    entry = Operator(name=name, key=key, seal=seal, expires_at=now + expires, scope=limits)
    with open_fleet(opts.context) as fleet:
        if host:
            _check_host(fleet, is_yes=yes)
        signer = _sync_and_unlock_root(fleet, root_key)
        if name in restricted_keys.fetch_keys(fleet, "read-only"):
            raise ConfigError(f"{name} is read-only; run `edgectl operator remove {name}` first")
        _publish_operator(fleet, entry, signer, now)
    until = tables.format_time(entry.expires_at)
    scope = tables.format_permission_scope(limits)
    terminal.print_message(f"{name} may sign until {until} {scope}".rstrip())


def _publish_operator(fleet: Fleet, entry: Operator, signer: SigningKey, now: float) -> None:
    """Trust an operator's key. If it replaces another, report what the old key signed."""
    trust = fleet.trusted_keys
    version = fleet.store.next_document_version("trust")
    document = trust_chain.with_trusted_operator(trust, entry, version, now)
    old_key = next((each.key for each in trust.operators if each.name == entry.name), entry.key)
    signed = _find_leftovers(fleet, old_key) if old_key != entry.key else None
    _publish(fleet, document, signer)
    if signed is not None:
        _renew_revocation_list(fleet)
        _warn_of_lapsed_documents(fleet, entry.name)
        for line in signed.lines():
            terminal.print_message(f"warning: the replaced key signed {line}")


def _add_read_only(opts: GlobalOptions, entry: RestrictedKey, root_key: Path | None) -> None:
    if not is_key(entry.key):
        raise ConfigError("cannot add an operator: --key is invalid")
    with open_fleet(opts.context) as fleet:
        restricted_keys.fetch_keys(fleet, "read-only")
        if any(each.name == entry.name for each in fleet.trusted_keys.operators):
            advice = f"run `edgectl operator remove {entry.name}` first"
            raise ConfigError(f"{entry.name} is a full operator; {advice}")
        if entry.key in fleet.ledger.operators:  # the hub still has secrets that are sealed for it
            advice = "create a new one with `edgectl key make --read-only`"
            raise ConfigError(f"cannot use a key that has belonged to a full operator; {advice}")
        _publish_read_only(fleet, entry, root_key)


def _publish_read_only(fleet: Fleet, entry: RestrictedKey, root_key: Path | None) -> None:
    restricted_keys.publish(fleet, entry, root_key)
    until = f"view the fleet until {tables.format_time(entry.expires_at)}"
    permission = "no longer view the fleet" if entry.is_removed else until
    terminal.print_message(f"{entry.name} may {permission}")


def _find_read_only(fleet: Fleet, name: str) -> RestrictedKey | None:
    if any(each.name == name for each in fleet.trusted_keys.operators):
        return None
    return restricted_keys.fetch_keys(fleet, "read-only").get(name)


@operator.command()
@click.argument("name")
@root_key_option
@global_options
def renew(opts: GlobalOptions, name: str, root_key: Path | None) -> None:
    """Renew operator NAME for 365 days, with the same key and permissions."""
    now = time.time()
    with open_fleet(opts.context) as fleet:
        signer = _sync_and_unlock_root(fleet, root_key)
        until = now + trust_chain.OPERATOR_KEY_LIFETIME
        if reader := _find_read_only(fleet, name):
            _publish_read_only(fleet, msgspec.structs.replace(reader, expires_at=until), root_key)
            return
        matches = [each for each in fleet.trusted_keys.operators if each.name == name]
        if not matches:
            raise ConfigError(f"cannot renew operator {name!r}: no such operator")
        entry = msgspec.structs.replace(matches[0], expires_at=until)
        _publish_operator(fleet, entry, signer, now)
    terminal.print_message(f"{name} may sign until {tables.format_time(until)}")


@operator.command()
@click.argument("name")
@click.option(
    "--revoke-tokens", is_flag=True, help="Revoke the operator's join tokens and devices."
)
@click.option("--delete-deployments", is_flag=True, help="Delete the operator's deployments.")
@root_key_option
@global_options
def remove(
    opts: GlobalOptions,
    name: str,
    *,
    revoke_tokens: bool,
    delete_deployments: bool,
    root_key: Path | None,
) -> None:
    """Remove operator NAME.

    The operator's join tokens admit no more devices, and devices approved by the operator are no
    longer approved for secrets. The operator's MQTT certificates, dashboard links and metrics
    tokens stop working. Everything else that the operator signed stays in force and is listed, so
    that you can remove it too.
    """
    with open_fleet(opts.context) as fleet:
        signer = _sync_and_unlock_root(fleet, root_key)
        if reader := _find_read_only(fleet, name):
            _publish_read_only(fleet, msgspec.structs.replace(reader, is_removed=True), root_key)
            return
        version = fleet.store.next_document_version("trust")
        trust = fleet.trusted_keys
        document = trust_chain.without_trusted_operator(trust, name, version, time.time())
        removed = next(each for each in trust.operators if each.name == name)
        signed = _find_leftovers(fleet, removed.key)
        certificates = [] if signed is None else _certificate_lines(fleet, removed)
        _publish(fleet, document, signer)
        terminal.print_message(f"{name} may no longer sign")
        if signed is None:
            if fleet.trusted_keys.hubs and (revoke_tokens or delete_deployments):
                raise CommandExit(ExitCode.FAILURE, NO_KEY_FOR_CLEANUP_ERROR)
            return
        signed = _undo(fleet, signed, tokens=revoke_tokens, deployments=delete_deployments)
        _renew_revocation_list(fleet)
        _warn_of_lapsed_documents(fleet, name)
        for line in (*certificates, *(f"{name} signed {each}" for each in signed.lines())):
            terminal.print_message(f"  {line}")
        _offer_undo(fleet, signed)


def _warn_of_lapsed_documents(fleet: Fleet, former: str) -> None:
    try:
        review = countersigning.fetch_for_review(fleet, countersigning.ALL_PREFIXES)
    except EdgeError as error:  # the key is removed all the same
        terminal.print_message(f"warning: cannot list what else {former} signed: {error}")
        return
    lapsed = sorted(succession.lapsed_documents(review.ledger, fleet.now()))
    missed = review.missed_deletions.items()
    for problem in (
        *map(signers.lapsed_operator_problem, lapsed),
        *(signers.missed_deletion_problem(name, devices) for name, devices in missed),
    ):
        terminal.print_message(f"warning: {problem.summary}; run `{problem.advice}`")
    for step in review.manual_steps(former, fleet.now()):
        terminal.print_message(f"warning: new machines reject {step}")


def _renew_revocation_list(fleet: Fleet) -> None:
    """Sign the revocation list again if its signer is gone, or new machines would ignore it."""
    if problem := signers.check_revocation_list(fleet.ledger, fleet.now()):
        try:
            fleet.submit(build_next_revocation_list(fleet))
        except EdgeError as error:
            text = f"{problem.summary}; {problem.advice}"
            terminal.print_message(f"warning: {text} (this machine cannot: {error})")
        else:
            terminal.print_message("signed the revocation list again, with the same entries")


def _find_leftovers(fleet: Fleet, key: str) -> RemovedOperatorResources | None:
    """Return the resources signed with an operator's key, or None if they cannot be listed.

    Listing them needs another operator's key. That must not block the removal of a possibly stolen
    key, which needs only the root key.
    """
    if not fleet.trusted_keys.hubs:
        return None
    why = "the cleanup needs another operator's key"
    if (fleet.folder / OPERATOR_KEY_FILE).exists() and fleet.operator_public_key != key:
        try:
            ledger = fleet.snapshot.documents(
                *DEVICE_DOCUMENT_PREFIXES, *kinds.SETTINGS_PREFIXES, "deployment/"
            )
            return leftovers.find_documents_signed_by_key(ledger, key)
        except EdgeError as error:
            why = str(error)
    advice = "run `edgectl doctor` as a current operator"
    terminal.print_message(f"cannot list what the operator signed: {why}; {advice}")
    return None


def _certificate_lines(fleet: Fleet, removed: Operator) -> list[str]:
    """Return messages about the MQTT certificates that are revoked along with an operator.

    Call this before the operator is removed.
    """
    if removed.scope.name:
        return []
    try:
        certificates = fleet.hub.list_mqtt_certificates()
    except EdgeError as error:
        return [f"warning: the operator's MQTT certificates may still be valid: {error}"]
    lines = [
        f"revoked MQTT certificate {name}; to replace it: edgectl mqtt certificate {name}"
        for name in leftovers.mqtt_certificates_to_revoke(certificates, removed.name)
    ]
    return [*lines, mqtt_certificates.EXTERNAL_BROKER_HINT] if lines else []


def _undo(
    fleet: Fleet, signed: RemovedOperatorResources, *, tokens: bool, deployments: bool
) -> RemovedOperatorResources:
    """Revoke a removed operator's join tokens, or delete the deployments; return what is left."""
    if signed.tokens and tokens:
        devices = {name for names in signed.tokens.values() for name in names}
        fleet.submit(build_next_revocation_list(fleet, vouchers=tuple(signed.tokens)))
        count = pluralise(len(devices), "device")
        terminal.print_message(f"revoked {', '.join(signed.tokens)} and {count}")
        approvals = tuple(each for each in signed.approvals if each not in devices)
        signed = msgspec.structs.replace(signed, tokens={}, approvals=approvals)
    if signed.deployments and deployments:
        fleet.submit(*map(fleet.build_deployment_tombstone, signed.deployments))
        terminal.print_message(f"deleted {', '.join(signed.deployments)}")
        signed = msgspec.structs.replace(signed, deployments=())
    return signed


def _offer_undo(fleet: Fleet, signed: RemovedOperatorResources) -> None:
    devices = pluralise(sum(map(len, signed.tokens.values())), "device")
    question = f"Only if the key was misused: revoke these tokens and their {devices} for good?"
    if signed.tokens and _confirm(question):
        _undo(fleet, signed, tokens=True, deployments=False)
    question = f"Only if the key was misused: stop and delete {', '.join(signed.deployments)}?"
    if signed.deployments and _confirm(question):
        _undo(fleet, signed, tokens=False, deployments=True)


def _confirm(question: str) -> bool:
    return terminal.is_interactive() and terminal.confirm(question)


@operator.command("list")
@global_options
def list_operators(opts: GlobalOptions) -> None:
    """List operators."""
    with open_fleet(opts.context) as fleet:
        readers = _list_read_only(fleet)
        operators = (*fleet.trusted_keys.operators, *readers)
    fields = ("name", "key", "seal", "expires_at", "scope")
    data = [{**tables.pick_fields(each, fields), "read_only": not each.seal} for each in operators]
    rows = (
        (
            row.name,
            tables.format_time(row.expires_at),
            tables.format_permission_scope(row.scope) if row.seal else "read-only",
            row.key,
        )
        for row in operators
    )
    opts.print_table(data, ("NAME", "EXPIRES", "SCOPE", "KEY"), rows)


def _list_read_only(fleet: Fleet) -> list[Operator]:
    try:
        keys = restricted_keys.fetch_keys(fleet, "read-only").values()
    except EdgeError as error:
        terminal.print_message(f"warning: cannot list the read-only operators: {error}")
        return []
    return [Operator(name=e.name, key=e.key, seal="", expires_at=e.expires_at) for e in keys]


def _check_host(fleet: Fleet, *, is_yes: bool) -> None:
    """Raise if the hub or a device is too old for ``--host``; otherwise ask for confirmation."""
    if fleet.trusted_keys.hubs:
        fleet.snapshot.trusted_keys()
        trust_chain.check_host_access_supported(fleet.snapshot.hub_info().schema, _devices(fleet))
    terminal.print_lines(
        "warning: --host: the hub and every device must run this version of Tutti or a later one,\n"
        "  including devices that have never reported or that join later. Older versions\n"
        "  reject all updates to the trusted keys while an operator has --host."
    )
    terminal.require_confirmation(
        "Are the hub and all devices new enough to support --host?",
        "--host needs confirmation: add --yes once hub and devices are upgraded",
        is_yes=is_yes,
    )


def _devices(fleet: Fleet) -> tuple[NodeRow, ...]:
    """Return the hub's device list, or warn and return nothing if it cannot be fetched."""
    why = "listing the devices needs an operator's key"
    if (fleet.folder / OPERATOR_KEY_FILE).exists():
        try:
            return fleet.snapshot.nodes()
        except EdgeError as error:
            why = str(error)
    advice = "see `edgectl get nodes -o wide`"
    terminal.print_message(f"cannot check whether a device is too old: {why}; {advice}")
    return ()


def _sync_and_unlock_root(fleet: Fleet, path: Path | None) -> SigningKey:
    """Fetch the fleet's newest list of trusted keys, and unlock the fleet's root key."""
    if fleet.trusted_keys.hubs:
        fleet.snapshot.trusted_keys()
    return fleet.root_key(path)


def _publish(fleet: Fleet, document: Trust, signer: SigningKey) -> None:
    """Sign the fleet's list of trusted keys and submit it, or store it locally without a hub."""
    sealed = documents.sign(document, signer)
    if fleet.trusted_keys.hubs:
        fleet.submit_signed_documents([document], [sealed])
    else:
        fleet.record_in_trust_store(sealed)
