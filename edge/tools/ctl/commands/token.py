"""`edgectl token`: manages the join tokens with which devices enrol."""

from collections.abc import Mapping
from pathlib import Path

import click

from edge.api.nodes import VoucherRow
from edge.documents import Member
from edge.encryption.labels import split_labels
from edge.tools.ctl.commands.shared import join_file_output, join_tokens, proxy_option
from edge.tools.ctl.commands.shared.encryption_options import (
    EncryptionLabels,
    check_choice,
    encryption_options,
)
from edge.tools.ctl.commands.shared.join_tokens import TokenRequest
from edge.tools.ctl.commands.shared.revocation_advice import (
    fetch_advice_input,
    print_data_loss,
    print_revocation_advice,
)
from edge.tools.ctl.fleet import approval, former_devices
from edge.tools.ctl.fleet.fleet import Fleet, normalise_hub_url, open_fleet
from edge.tools.ctl.fleet.revocations import build_next_revocation_list
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, ENROLMENT_PREFIXES
from edge.tools.ctl.options import (
    LIFETIME_PARAM,
    NAME_PARAM,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.output.exits import node_not_found, not_found
from edge.trust import authority
from edge.util.text_utils import pluralise
from edge.util.units import DAY

TOKEN_FIELDS = ("site", "labels", "uses", "used", "opens_at", "closes_at", "approve")
DEFAULT_LIFETIME = DAY


@click.group()
def token() -> None:
    """Manage join tokens for new devices."""


@token.command()
@click.option("--site", type=NAME_PARAM, help="Site that the devices join.")
@click.option(
    "--label", "labels", multiple=True, help="Give the devices a key=value label; repeatable."
)
@click.option(
    "--uses",
    type=click.IntRange(1, 1_000_000),
    default=1,
    help="How many devices may join (default: 1).",
)
@click.option(
    "--expires",
    type=LIFETIME_PARAM,
    default=DEFAULT_LIFETIME,
    help="How long the token is valid (default: 24h).",
)
@click.option("--approve", is_flag=True, help="Require `edgectl node approve` for new devices.")
@encryption_options
@click.option("--hub", "hubs", multiple=True, help="Hub URL that the devices use; repeatable.")
@click.option("--replaces", type=NAME_PARAM, help="Revoke and replace this device.")
@yes_option
@click.option(
    "--file", type=click.Path(path_type=Path), help="Write the join file to this new file."
)
@click.option(
    "--print-join-command",
    "as_command",
    is_flag=True,
    help="Print a shell command instead of a join file.",
)
@click.option(
    "--packages",
    type=click.Path(path_type=Path),
    help="Folder with the device packages' SHA256SUMS, for --print-join-command.",
)
@click.option("--proxy", metavar="URL", help="The devices' HTTP proxy, for --print-join-command.")
@click.option(
    "--no-proxy", metavar="HOST", multiple=True, help="Exempt a server from --proxy; repeatable."
)
@global_options
def create(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    site: str | None,
    labels: tuple[str, ...],
    uses: int,
    expires: float,
    approve: bool,
    encryption: EncryptionLabels,
    hubs: tuple[str, ...],
    replaces: str | None,
    yes: bool,
    file: Path | None,
    as_command: bool,
    packages: Path | None,
    proxy: str | None,
    no_proxy: tuple[str, ...],
) -> None:
    """Create a join token, and write its join file to stdout or --file.

    Anyone who has the file can add devices to the fleet.

    --print-join-command prints one line to run on a Debian machine. It downloads the edge-node
    package from the hub, verifies it, installs it and joins the fleet. If edgectl has no checksums
    for that package, edge-node must already be installed.

    With --replaces, the token admits one new device. That device inherits the name of the replaced
    device, and by default also its site, labels and encryption. `edgectl node replace` also
    transfers its secrets and its vote.
    """
    if (proxy and not as_command) or (no_proxy and not proxy):
        problem = "--no-proxy needs --proxy, and --proxy needs --print-join-command."
        raise click.UsageError(f"{problem} With a join file, give the device a proxy.toml.")
    proxy_setting = proxy_option.read_proxy(proxy, no_proxy) if proxy else None
    addresses = tuple(map(normalise_hub_url, hubs))
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
        site, new_labels = _site_and_labels(fleet, site, labels, encryption, replaces)
        if replaces:
            _revoke_replaced(fleet, replaces, is_yes=yes)
        request = TokenRequest(
            site=site,
            labels=new_labels,
            lifetime=expires,
            uses=1 if replaces else uses,
            needs_approval=approve,
            replaces=replaces or "",
            hubs=addresses,
            as_command=as_command,
            packages=packages,
            proxy=proxy_setting,
        )
        voucher, text = join_tokens.issue_token(fleet, request, file)
    until = tables.format_time(voucher.closes_at)
    devices = pluralise(voucher.uses, "device")
    terminal.print_message(f"token {voucher.id}: {devices} at {site}, until {until}")
    if file is None:
        join_file_output.print_join_file(text, voucher.id)


def _site_and_labels(
    fleet: Fleet,
    site: str | None,
    labels: tuple[str, ...],
    encryption: EncryptionLabels,
    replaces: str | None,
) -> tuple[str, dict[str, str]]:
    """Return a token's site and labels, from the options or else from the replaced device."""
    inherited: Mapping[str, str] = {}
    if replaces:
        document = fleet.ledger.word_on(fleet.ledger.names.get(replaces, ""))
        if document:
            site = site or document.site
            inherited = document.labels
        elif all((row.name, row.state) != (replaces, "revoked") for row in fleet.snapshot.nodes()):
            raise node_not_found(replaces)
        elif former := former_devices.find_former_devices(fleet, replaces):
            site = site or former[-1].site
            inherited = former_devices.inherited_labels(former[-1])
    if site is None:
        advice = f" {replaces} is already revoked, so repeat its site and labels."
        raise click.UsageError(f"Missing option '--site'.{advice if replaces else ''}")
    others, kept = split_labels(inherited)
    others = approval.parse_labels(labels) or others
    if encryption is None and kept:
        encryption = kept
    check_choice(fleet, encryption, {site})
    return site, {**others, **(encryption or {})}


def _revoke_replaced(fleet: Fleet, name: str, *, is_yes: bool) -> None:
    """Revoke the device that is being replaced, after confirmation, unless it is revoked."""
    ledger = fleet.ledger
    device = ledger.names.get(name, "")
    if ledger.word_on(device) is None or ledger.is_revoked(device):
        return
    print_data_loss(fleet, {device})
    if not is_yes:
        question = f"Revoke {name}? It loses access, and its replicas move away."
        click.confirm(question, abort=True, err=True)
    fetch_advice_input(fleet)
    fleet.submit(build_next_revocation_list(fleet, devices=(device,)))
    terminal.print_message(f"{name}: revoked")
    terminal.print_message(f"when the new device has joined, run `edgectl node replace {name}`")
    print_revocation_advice(fleet, {device})


@token.command("list")
@global_options
def list_tokens(opts: GlobalOptions) -> None:
    """List join tokens and how often each was used."""
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.documents(*ENROLMENT_PREFIXES)
        vouchers = sorted(fleet.hub.list_join_tokens(), key=lambda each: each.id)
    data = [
        {"id": each.id, "state": _state(fleet, each), **tables.pick_fields(each, TOKEN_FIELDS)}
        for each in vouchers
    ]
    lines = (
        (e.id, _state(fleet, e), e.site, f"{e.used}/{e.uses}", tables.format_time(e.closes_at))
        for e in vouchers
    )
    opts.print_table(data, ("ID", "STATE", "SITE", "USED", "EXPIRES"), lines)


@token.command()
@click.argument("identity", metavar="ID")
@yes_option
@global_options
def revoke(opts: GlobalOptions, identity: str, *, yes: bool) -> None:
    """Revoke token ID and every device that joined with it."""
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.documents(*ENROLMENT_PREFIXES)
        # Include a token that is not trusted here: the hub still accepts its devices.
        matches = [each for each in fleet.hub.list_join_tokens() if each.id == identity]
        # A token that the hub has lost still admits devices, because its join file contains it.
        if not matches and fleet.ledger.head(f"voucher/{identity}") is None:
            raise not_found(f"cannot find token {identity!r}; see `edgectl token list`")
        uses = len(fleet.ledger.uses.get(identity, ()))
        devices = pluralise(max(uses, *(each.used for each in matches), 0), "device")
        if not yes:
            click.confirm(f"Revoke the token and the {devices} it admitted?", abort=True, err=True)
        fetch_advice_input(fleet)
        admitted = _admitted_devices(fleet, identity)
        fleet.submit(build_next_revocation_list(fleet, vouchers=(identity,)))
        terminal.print_message(f"revoked token {identity} and {devices}")
        print_revocation_advice(fleet, admitted)


def _admitted_devices(fleet: Fleet, identity: str) -> set[str]:
    """Return the IDs of the devices that joined with a token, even if it cannot be verified."""
    rejected = (each.document for each in fleet.snapshot.rejected.values())
    members = (*(each.member for each in fleet.ledger.members.values()), *rejected)
    return {e.device for e in members if isinstance(e, Member) and e.voucher == identity}


def _state(fleet: Fleet, voucher: VoucherRow) -> str:
    """Return a join token's state: ``open``, ``closed``, ``revoked`` or ``void``.

    ``void`` means that the operator who signed the token is no longer trusted.
    """
    ledger = fleet.ledger
    revoked = ledger.revocation.vouchers if ledger.revocation else ()
    if voucher.revoked or voucher.id in revoked:
        return "revoked"
    if not voucher.opens_at <= fleet.now() < voucher.closes_at:
        return "closed"
    is_valid = authority.are_all_signers_valid(ledger, f"voucher/{voucher.id}", fleet.now())
    return "open" if is_valid else "void"
