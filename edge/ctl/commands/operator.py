"""`edgectl operator`: root says who may sign what runs, where, and until when."""

import sys
import time
from pathlib import Path

import click
import msgspec

from edge import documents
from edge.api.nodes import NodeRow
from edge.ctl.commands.token import revocation
from edge.ctl.fleet import approval, leftovers, trust_chain, viewing
from edge.ctl.fleet.fleet import DEVICES, OPERATOR_KEY, Fleet, open_fleet
from edge.ctl.fleet.leftovers import Leftovers
from edge.ctl.options import LIFETIME, NAME, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit
from edge.documents import Operator, Scope, Trust
from edge.errors import ConfigError, EdgeError
from edge.legible import counted
from edge.sealing import SigningKey, can_seal, is_key

root_key = click.option(
    "--root-key", type=click.Path(path_type=Path), help="Where the root key is."
)


NOT_ENDED = (
    "cannot end what a removed operator signed with its own key: run `edgectl token "
    "revoke` and `edgectl delete` as another operator"
)


@click.group()
def operator() -> None:
    """Say who may sign what runs."""


@operator.command()
@click.argument("name")
@click.option("--key", required=True, help="From `edgectl key make`.")
@click.option("--seal", required=True, help="From `edgectl key make`.")
@click.option("--scope", "scope_name", default="", help="A name for the limits.")
@click.option(
    "--site", "sites", type=NAME, multiple=True, help="Only this site; repeatable."
)
@click.option("--label", "labels", multiple=True, help="Only key=value; repeatable.")
@click.option("--host", is_flag=True, help="Let its work reach devices themselves.")
@click.option(
    "--expires", type=LIFETIME, default=trust_chain.OPERATOR_FOR, help="365d."
)
@click.option("--yes", is_flag=True, help="Do not ask.")
@root_key
@shared
def add(  # noqa: PLR0913 - one parameter for each thing root says
    chosen: Chosen,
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
    """Let NAME sign, or renew it until a later day.

    With a scope (--site, --label, --scope) NAME deploys what stays in its container.
    --host adds what reaches the device itself: its folders, devices, network "host",
    capabilities, set-uid programs, seccomp off. The hub and every device must run a
    version that knows it first: others take no word of root while NAME has it.
    """
    if not (is_key(key) and can_seal(seal)):
        raise ConfigError("cannot add an operator: --key and --seal are no public keys")
    limits = Scope(
        name=scope_name or (name if sites or labels else ""),
        sites=tuple(sorted(sites)),
        labels=approval.parse_labels(labels),
        host=host,
    )
    if host and not limits.name:
        problem = "cannot add --host to an operator without a scope"
        raise ConfigError(f"{problem}: it reaches devices anyway; leave --host out")
    now = time.time()
    made = Operator(
        name=name, key=key, seal=seal, expires_at=now + expires, scope=limits
    )
    with open_fleet(chosen.context) as opened:
        if host:
            _check_host(opened, is_yes=yes)
        signer = _ready(opened, root_key)
        version = opened.memory.next_version("trust")
        _publish(
            opened, trust_chain.with_operator(opened.trust, made, version, now), signer
        )
    until = tables.moment(made.expires_at)
    terminal.tell(f"{name} may sign until {until} {tables.scope(limits)}".rstrip())


@operator.command()
@click.argument("name")
@root_key
@shared
def renew(chosen: Chosen, name: str, root_key: Path | None) -> None:
    """Let NAME sign for another 365 days, with the same key and scope."""
    now = time.time()
    with open_fleet(chosen.context) as opened:
        signer = _ready(opened, root_key)
        found = [each for each in opened.trust.operators if each.name == name]
        if not found:
            raise ConfigError(f"cannot renew operator {name!r}: root names no such")
        until = now + trust_chain.OPERATOR_FOR
        made = msgspec.structs.replace(found[0], expires_at=until)
        version = opened.memory.next_version("trust")
        _publish(
            opened, trust_chain.with_operator(opened.trust, made, version, now), signer
        )
    terminal.tell(f"{name} may sign until {tables.moment(until)}")


@operator.command()
@click.argument("name")
@click.option("--revoke-tokens", is_flag=True, help="And the devices that joined.")
@click.option("--delete-deployments", is_flag=True, help="End what NAME deployed last.")
@root_key
@shared
def remove(
    chosen: Chosen,
    name: str,
    *,
    revoke_tokens: bool,
    delete_deployments: bool,
    root_key: Path | None,
) -> None:
    """Take NAME's right to sign away.

    Its join tokens let nobody in from then on, and its approvals no longer count for
    secrets. Its MQTT certificates, dashboard links and metrics tokens stop working.
    What else it signed stays: it is listed, and can be ended here as well.
    """
    with open_fleet(chosen.context) as opened:
        signer = _ready(opened, root_key)
        version = opened.memory.next_version("trust")
        made = trust_chain.without_operator(opened.trust, name, version, time.time())
        removed = next(each for each in opened.trust.operators if each.name == name)
        found = _left_by(opened, removed.key)
        certificates = [] if found is None else _certificate_lines(opened, removed)
        _publish(opened, made, signer)
        terminal.tell(f"{name} may no longer sign")
        if found is None:
            if opened.trust.hubs and (revoke_tokens or delete_deployments):
                raise Ended(Exit.FAILURE, NOT_ENDED)
            return
        for line in certificates:
            terminal.tell(f"  {line}")
        for line in found.lines():
            terminal.tell(f"  it signed {line}")
        _end(opened, found, tokens=revoke_tokens, deployments=delete_deployments)


def _left_by(opened: Fleet, key: str) -> Leftovers | None:
    """Return what a key signed, None where nobody can ask the hub for it.

    That takes an operator. Root needs none to remove a key, which may be stolen.
    """
    if not opened.trust.hubs:
        return None
    why = "that takes another operator's key"
    if (opened.folder / OPERATOR_KEY).exists() and opened.public != key:
        try:
            opened.fetch(*DEVICES, "deployment/")
            opened.warn()
            return leftovers.of(opened.ledger, key)
        except EdgeError as error:
            why = str(error)
    advice = "see `edgectl token list` and `get deployments`"
    terminal.tell(f"cannot say what it signed: {why}; {advice}")
    return None


def _certificate_lines(opened: Fleet, removed: Operator) -> list[str]:
    """Describe the MQTT certificates that the removal revokes; call it beforehand."""
    if removed.scope.name:
        return []
    try:
        names = leftovers.certificate_names(opened.hub.certificates(), removed.name)
    except EdgeError as error:
        return [f"warning: its MQTT certificates may still be valid: {error}"]
    lines = [
        f"revoked its MQTT certificate {name}; to replace it: "
        f"edgectl mqtt certificate {name}"
        for name in names
    ]
    return [*lines, viewing.EXTERNAL_BROKER] if lines else []


def _end(opened: Fleet, found: Leftovers, *, tokens: bool, deployments: bool) -> None:
    """End what is wanted; a person at a terminal is asked about the rest."""
    devices = counted(sum(map(len, found.tokens.values())), "device")
    question = f"Revoke these tokens, and {devices} that joined by them?"
    if found.tokens and (tokens or _wants(question)):
        opened.submit(revocation(opened, vouchers=tuple(found.tokens)))
        terminal.tell(f"revoked {', '.join(found.tokens)} and {devices}")
    question = f"Delete {', '.join(found.deployments)}?"
    if found.deployments and (deployments or _wants(question)):
        opened.submit(*map(opened.end_of, found.deployments))
        terminal.tell(f"deleted {', '.join(found.deployments)}")


def _wants(question: str) -> bool:
    return sys.stdin.isatty() and click.confirm(question, err=True)


@operator.command("list")
@shared
def list_operators(chosen: Chosen) -> None:
    """List who may sign."""
    with open_fleet(chosen.context) as opened:
        found = opened.trust.operators
    if chosen.is_json:
        fields = ("name", "key", "seal", "expires_at", "scope")
        terminal.show(chosen.data([tables.picked(each, fields) for each in found]))
        return
    rows = (
        (each.name, tables.moment(each.expires_at), tables.scope(each.scope), each.key)
        for each in found
    )
    terminal.show(tables.table(("NAME", "UNTIL", "SCOPE", "KEY"), rows))


def _check_host(opened: Fleet, *, is_yes: bool) -> None:
    """Refuse what the hub or a device cannot read, and ask about those not known."""
    if opened.trust.hubs:
        opened.sync_trust()
        trust_chain.check_host(opened.hub.word().schema, _devices(opened))
    needed = "the hub and every device must run this version of Tutti, or a later one"
    terminal.tell(f"--host: {needed};")
    terminal.tell("  an older one takes no word of root while an operator has --host")
    terminal.tell("  that goes for devices that never reported, or join later, too")
    if is_yes:
        return
    if not sys.stdin.isatty():
        problem = "cannot ask whether the hub and every device are new enough"
        raise ConfigError(f"{problem} for --host; add --yes when they are")
    click.confirm("Are they all new enough?", abort=True, err=True)


def _devices(opened: Fleet) -> tuple[NodeRow, ...]:
    """Return what the hub knows of them; it tells only operators, and root is none."""
    why = "that takes an operator's key"
    if (opened.folder / OPERATOR_KEY).exists():
        try:
            return opened.hub.nodes()
        except EdgeError as error:
            why = str(error)
    advice = "see `edgectl get nodes -o wide`"
    terminal.tell(f"cannot see whether a device is too old: {why}; {advice}")
    return ()


def _ready(opened: Fleet, path: Path | None) -> SigningKey:
    """Return the root key, with the fleet's trust as new as the hub has it."""
    if opened.trust.hubs:
        opened.sync_trust()
    return opened.root(path)


def _publish(opened: Fleet, document: Trust, signer: SigningKey) -> None:
    """Hand the document in, or keep it here while there is no hub."""
    sealed = documents.sign(document, signer)
    if opened.trust.hubs:
        opened.hand_in([document], [sealed])
    else:
        opened.keep(sealed)
