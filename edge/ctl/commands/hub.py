"""`edgectl hub`: adopts a hub into the fleet, or restores a lost one."""

import re
import time
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from edge import documents, tls
from edge.api.hub import HubWord
from edge.ctl.commands.operator import root_key
from edge.ctl.fleet import trust_chain
from edge.ctl.fleet.fleet import PORT, Fleet, open_fleet
from edge.ctl.home import contexts
from edge.ctl.hub import signed_address, web
from edge.ctl.hub.api import Hub
from edge.ctl.options import Chosen, shared
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit, first_call
from edge.documents import HubSite
from edge.errors import ConfigError, EdgeError, TrustError, Unreachable, WireError
from edge.sealing import is_key
from edge.trust import hubkeys
from edge.trust.hubkeys import HubKeys

CERTIFICATE_WITHIN = 5.0  # seconds
START_WITHIN, LOOK_EVERY = 60.0, 0.1  # seconds
OTHER_NAME = {62, 64}  # X509_V_ERR_HOSTNAME_MISMATCH, …_IP_ADDRESS_MISMATCH
BYTE = "[0-9a-fA-F]{2}"
PROOF = re.compile(rf"({BYTE}(?::?{BYTE}){{31}})(?::(.{{1,128}}))?")


class _Adoption(Struct, frozen=True, kw_only=True):
    """A hub and what is needed to adopt it."""

    word: HubWord
    site: HubSite
    code: str
    root_key: Path | None


proof = click.option(
    "--fingerprint",
    required=True,
    metavar="FINGERPRINT[:CODE]",
    help="As printed by `edge-hub init`.",
)


@click.group()
def hub() -> None:
    """Add a hub to the fleet, or restore one."""


@hub.command()
@click.argument("url")
@proof
@root_key
@shared
def adopt(opts: Chosen, url: str, fingerprint: str, root_key: Path | None) -> None:
    """Add the hub at URL to the fleet.

    The hub may then schedule the fleet's signed deployments. Devices connect to URL, so
    use a host name if there is one, or else an address that they can reach. Run this
    again when the hub's address, broker or certificate authority changes.
    """
    expected, code = parse_proof(fingerprint)
    addr = web.address(url, port=PORT)
    with open_fleet(opts.context) as fleet:
        with first_call(), _pinned_connection(addr, expected) as connection:
            info = Hub(connection).word()
        _check(info, addr, fleet.context.fleet)
        site = _site(info, addr)
        adoption = _Adoption(word=info, site=site, code=code, root_key=root_key)
        with web.Connection(addr, tls.client_context(info.ca.encode())) as connection:
            if _is_certified(connection, info):
                _adopt(fleet, Hub(connection), adoption)
            else:
                with _pinned_connection(addr, expected) as pinned:
                    _adopt(fleet, Hub(pinned), adoption)
                _await_certificate(connection)
            _back_up_keys(fleet, Hub(connection), root_key)
        _save_hub_address(fleet, addr)
    terminal.tell(f"adopted {site.url} (trust version {fleet.trust.version})")
    _show(opts, site, fleet.trust.version)


@hub.command()
@click.argument("url")
@proof
@root_key
@shared
def restore(opts: Chosen, url: str, fingerprint: str, root_key: Path | None) -> None:
    """Restore a lost hub, without a backup, on the new hub at URL.

    The new hub gets the lost one's keys, which only the root key can decrypt, so
    devices recognise it. They reconnect by themselves and upload the lost state.
    """
    expected, code = parse_proof(fingerprint)
    addr = web.address(url, port=PORT)
    with open_fleet(opts.context) as fleet:
        keys = _lost_keys(fleet, root_key)
        with first_call(), _pinned_connection(addr, expected) as connection:
            info = Hub(connection).word()
            _check(info, addr, fleet.context.fleet)
            site = msgspec.structs.replace(_site(info, addr), key=keys.public)
            if info.key != keys.public:
                _refuse_adopted(info, addr)
                chain = (*fleet.memory.chain, *_sign_move(fleet, site, root_key))
                Hub(connection).post(chain, code, keys.text)
                for sealed in chain[len(fleet.memory.chain) :]:
                    fleet.keep(sealed)
        _await_start(fleet, addr)
        _save_hub_address(fleet, addr)
    terminal.tell(f"restored the hub at {site.url}; devices upload the lost state")
    terminal.tell("watch it with: edgectl events --follow")
    _show(opts, site, fleet.trust.version)


def _lost_keys(fleet: Fleet, root_key: Path | None) -> HubKeys:
    """Decrypt the keys of the most recently adopted hub."""
    keys = hubkeys.unseal(fleet.trust.ca, fleet.root(root_key))
    if keys is None or all(each.key != keys.public for each in fleet.trust.hubs):
        problem = "cannot restore the hub: its keys are not in the trust document"
        advice = "restore its backup, or adopt a new hub and let the devices join again"
        raise ConfigError(f"{problem}; {advice}")
    return keys


def _refuse_adopted(info: HubWord, addr: web.Address) -> None:
    if info.adopted:
        problem = f"cannot restore the hub at {addr}: this one is adopted already"
        advice = "move its folder aside and make a new one with `edge-hub init`"
        raise Ended(Exit.NOT_ALLOWED, f"{problem}; {advice}")


def _sign_move(fleet: Fleet, site: HubSite, root_key: Path | None) -> tuple[bytes, ...]:
    """Return a signed trust document if the hub's address has changed."""
    if fleet.trust.hubs == (site,):
        return ()
    version = fleet.memory.next_version("trust")
    document = trust_chain.with_hub(
        fleet.trust, site, fleet.trust.ca, version, fleet.now()
    )
    fleet.memory.reserve(document)
    return (documents.sign(document, fleet.root(root_key)),)


def _await_start(fleet: Fleet, addr: web.Address) -> None:
    """Wait until the hub has restarted with the restored keys and a new certificate."""
    context = tls.client_context(fleet.trust.ca.encode())
    until = time.monotonic() + START_WITHIN
    while True:
        try:
            with web.Connection(addr, context) as connection:
                if Hub(connection).word().adopted:
                    return
        except (TrustError, Unreachable):
            if time.monotonic() > until:
                raise
        time.sleep(LOOK_EVERY)


def _save_hub_address(fleet: Fleet, addr: web.Address) -> None:
    changed = msgspec.structs.replace(fleet.context, hub=str(addr))
    contexts.change(fleet.name, changed)


def _show(opts: Chosen, site: HubSite, version: int) -> None:
    fields = {"hub": site.key, "url": site.url, "broker": site.broker}
    if opts.is_json:
        terminal.show(opts.data({**fields, "trust": version}))
        return
    for key, value in fields.items():
        terminal.show(f"{key:10} {value}")


def parse_proof(text: str) -> tuple[str, str]:
    """Return (fingerprint, one-time code); the code may be ""."""
    match = PROOF.fullmatch(text.strip())
    if match is None:
        problem = "cannot read the fingerprint: it is 64 hexadecimal digits"
        raise ConfigError(f"{problem} and, after a colon, the code of `edge-hub init`")
    return match[1].replace(":", "").lower(), match[2] or ""


def _pinned_connection(addr: web.Address, expected: str) -> web.Connection:
    certificate = tls.peer_certificate(addr.host, addr.port, timeout=CERTIFICATE_WITHIN)
    return web.Connection(addr, tls.pinned_context(certificate, expected))


def _check(info: HubWord, addr: web.Address, fleet: str) -> None:
    """Reject a hub that belongs to another fleet."""
    if info.adopted and info.fleet != fleet:
        problem = f"cannot adopt {addr}: it belongs to fleet {info.fleet!r}"
        raise Ended(Exit.NOT_ALLOWED, problem)
    if not is_key(info.key):
        raise WireError(f"cannot adopt {addr}: its key {info.key[:60]!r} is invalid")


def _is_certified(connection: web.Connection, info: HubWord) -> bool:
    """Return whether the hub's certificate is valid for this address.

    A hub that learns names adds one to its certificate once root has signed it.
    """
    try:
        connection.open()
    except TrustError as error:
        if getattr(error.__cause__, "verify_code", 0) not in OTHER_NAME:
            raise
        if info.learns_names:
            return False
        advice = f"start the hub with --url {connection.at}"
        raise TrustError(error.reason, f"{error}; {advice}") from error
    return True


def _await_certificate(connection: web.Connection) -> None:
    """Wait until the hub presents a certificate for the name that root signed."""
    until = time.monotonic() + CERTIFICATE_WITHIN
    while True:
        try:
            connection.open()
        except TrustError:
            if time.monotonic() > until:
                raise
            time.sleep(LOOK_EVERY)
        else:
            return


def _site(info: HubWord, addr: web.Address) -> HubSite:
    """Return the hub's entry for the trust document."""
    should_probe = signed_address.is_name(info.url) and info.url != str(addr)
    is_reachable = should_probe and _answers_at_own_url(info)
    url, broker = signed_address.choose(str(addr), info, is_word_good=is_reachable)
    return HubSite(key=info.key, url=url, broker=broker)


def _answers_at_own_url(info: HubWord) -> bool:
    """Return whether the hub answers at its advertised URL."""
    context = tls.client_context(info.ca.encode())
    try:
        with web.Connection(web.address(info.url, port=PORT), context) as connection:
            connection.open()
    except EdgeError:
        return False
    return True


def _adopt(fleet: Fleet, hub: Hub, adoption: _Adoption) -> None:
    """Sign and submit a trust document that names the hub, unless nothing changes."""
    info = adoption.word
    if info.adopted:
        fleet.learn(hub.trust_since(fleet.trust.version))
    trust = fleet.trust
    is_same_ca = hubkeys.certificate(trust.ca).strip() == info.ca.strip()
    if info.adopted and trust.hubs == (adoption.site,) and is_same_ca:
        return
    signer = fleet.root(adoption.root_key)
    version = fleet.memory.next_version("trust")
    ca = trust.ca if is_same_ca else info.ca
    document = trust_chain.with_hub(trust, adoption.site, ca, version, fleet.now())
    sealed = documents.sign(document, signer)
    # A hub that was never adopted needs the whole chain.
    before = () if info.adopted else tuple(fleet.memory.chain)
    fleet.memory.reserve(document)
    hub.post((*before, sealed), adoption.code)
    fleet.keep(sealed)


def _back_up_keys(fleet: Fleet, hub: Hub, root_key: Path | None) -> None:
    """Store the hub's keys, sealed to root, in the trust document if not yet done."""
    box = hub.word().box
    if not box:
        return
    signer = fleet.root(root_key)
    keys = hubkeys.unseal(box, signer)
    if keys is None or keys.public != fleet.trust.hubs[0].key:
        raise WireError(f"cannot back up the keys of {hub.address}: they do not match")
    version = fleet.memory.next_version("trust")
    document = trust_chain.with_keys(fleet.trust, keys, version, fleet.now())
    sealed = documents.sign(document, signer)
    fleet.memory.reserve(document)
    hub.post((sealed,))
    fleet.keep(sealed)
