"""Enrolment: uses a join file to add the device to a fleet and obtain its certificate.

Every step is idempotent, and their order makes an interruption harmless:

- The device's keys are on disk before they are sent anywhere.
- The fleet's signed list of keys (the trust document) is fetched over an unverified connection, and
  checked against the root key fingerprint in the join file.
- Only then is the hub's certificate verified, against the CA in that document.
- An encrypted device stores its key slots before the hub learns of it.
- The device's enrolment record is the same on every attempt.
- The certificate, join token and enrolment record are stored once the hub has accepted them.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from edge import documents, envelope, errors, sealing, tls
from edge.documents import CertificateRequest, Member, Trust, Voucher
from edge.errors import ConfigError, RequestError, StoreError, TrustError, Unreachable, WireError
from edge.joinfile import JoinFile
from edge.names import LABEL_MAX, NAME_RULE, NO_DEVICE, is_name
from edge.trust import Accepted, Head, Known, Ledger, Refused, authority, judge
from edge.trust.ledger import root_fingerprint
from edge.util import files
from edge.web.proxy_setting import ProxySetting
from node.device.device import Device
from node.uplink import hub_discovery
from node.uplink.https import HubApi
lazy from node.uplink import hub_slot

INVALID_NAME_CHARACTER = re.compile(r"[^a-z0-9-]")
CERTIFICATE_SERIAL_FILE = "certificate.serial"
CERT_SERIAL_CONFLICT_STEP = 900
"""How much to raise the certificate request's serial number if the hub has seen a higher one.

That happens after a disk restore. The hub rejects much larger jumps (`edge.trust.versions`).
"""
MAX_CERT_SERIAL_RETRIES = 8


def set_minimum_document_versions(ledger: Ledger, join: JoinFile) -> None:
    """Make a new device reject signed documents older than the versions in its join file."""
    for stream, low in join.floors.items():
        if ledger.head(stream) is None and low > 1:
            ledger.heads[stream] = Head(counter=(low - 1,), digest="")


def node_name_from_hostname(host: str) -> str:
    """Derive a node name from a host name; return "" if nothing valid is left.

    It takes the first label in lower case and replaces invalid characters with hyphens:
    ``Store_7.lan`` becomes ``store-7``.
    """
    first = host.lower().partition(".")[0]
    return INVALID_NAME_CHARACTER.sub("-", first)[:LABEL_MAX].strip("-")


def enrol(device: Device, join: JoinFile, name: str, hubs: Iterator[str]) -> str:
    """Try each hub until one accepts the device; return its URL.

    Raises `RequestError` if a hub refuses, and `Unreachable` if none responds.
    """
    set_minimum_document_versions(device.ledger, join)
    if not is_name(name):
        problem = f"cannot enrol as {name!r}: a name is {NAME_RULE}"
        raise ConfigError(f"{problem}; choose another with --name")
    if name in NO_DEVICE:
        problem = f"cannot enrol as {name!r}: that name is reserved for the hub"
        raise ConfigError(f"{problem}; choose another with --name")
    last: errors.EdgeError = Unreachable(
        "cannot enrol: no hub URL is configured and mDNS found no hub"
    )
    for url in hubs:
        try:
            _enrol_at(device, join, name, url)
        except (Unreachable, TrustError) as error:
            last = max(error, last, key=_relevance)
        else:
            return url
    raise last


def _relevance(error: errors.EdgeError) -> int:
    """Rank an enrolment error; of several attempts, the highest-ranked error is reported.

    Errors of the HTTP proxy rank highest. Among them, a refused connection ranks lower, because a
    proxy normally refuses some of the hub's ports.
    """
    if not isinstance(error, errors.ProxyError):
        return 0
    return 1 if error.kind == "proxy-refused" else 2


def _enrol_at(device: Device, join: JoinFile, name: str, url: str) -> None:
    proxy = _proxy_for(device, url, join.hubs)
    _find_trust(device, url, join.floors.get("trust", 0), proxy)
    hub = _verified_hub(device, url, proxy)
    voucher = _verify_voucher(device, join, hub)
    replaced = voucher.document.replaces if isinstance(voucher.document, Voucher) else ""
    document = _sign_member(device, join, voucher, replaced or name)
    if device.is_encrypted and isinstance(voucher.document, Voucher):
        hub_slot.store_first_slots(device, hub, voucher.document)
    try:
        certificate = hub.submit(document)
    except RequestError as error:
        if error.reason != "unknown-voucher":
            raise
        # The hub was replaced or restored. Always sending the token would use up its rate limit.
        certificate = hub.submit(voucher.envelope, document)
    _save_certificate(device, certificate)
    _accept(device, voucher)
    _accept(device, judge(document, device.ledger, device.clock()))
    hub_discovery.save_hub_proxy_address(device.store.folder, url, device.ledger)


def _proxy_for(device: Device, url: str, join_urls: Iterable[str] = ()) -> ProxySetting | None:
    hub_urls = hub_discovery.configured_urls("", join_urls, device.ledger)
    return device.proxy.except_neighbour(url, hub_urls) if device.proxy else None


def _find_trust(device: Device, url: str, floor: int, proxy: ProxySetting | None) -> None:
    """Fetch the fleet's signed key list from a server that is not authenticated yet.

    Its errors are raised as `TrustError`, so that the caller goes on to the next hub.
    """
    try:
        fetch_trusted_keys(device, HubApi(url, tls.unverified_context(), proxy=proxy), floor)
    except (RequestError, WireError) as error:
        raise TrustError("not-authorised", f"cannot trust {url}: {error}") from error


def remove_join_file(path: Path, join: JoinFile | None, ledger: Ledger) -> bool:
    """Delete a used join file, unless it is another fleet's; return whether it was deleted.

    The file is not overwritten first, because flash storage would keep the old block anyway. Its
    join token's permissions and expiry limit the harm of a leak. Raises `StoreError` if it cannot
    be deleted.
    """
    if join is None or join.fleet != ledger.fleet or not ledger.has_had_root(join.root):
        return False
    secret = path.resolve()  # delete the target, not a symlink
    if not secret.is_file():  # a pipe leaves nothing to delete
        return False
    try:
        files.remove(secret)
    except StoreError as error:
        advice = "delete the join file by hand, because anyone who has it can add devices"
        raise StoreError(f"{error}; {advice}") from error
    return True


def renew_certificate(device: Device, url: str, learned: list[bytes]) -> None:
    """Request a new certificate with the device's signing key, even after expiry.

    Newer versions of the fleet's signed key list are fetched first, because the hub may have been
    replaced or moved. A hub that does not know the device gets its enrolment documents. New
    documents are appended to ``learned`` but not stored: only the daemon writes them.

    Raises `RequestError`, `TrustError` or `Unreachable`.
    """
    proxy = _proxy_for(device, url)
    _refresh_trust(device, HubApi(url, tls.unverified_context(), proxy=proxy), learned)
    hub = _verified_hub(device, url, proxy)
    member = device.ledger.members[device.identity.device].member
    for _ in range(MAX_CERT_SERIAL_RETRIES):
        try:
            _renew_with(device, hub, member, _next_serial(device.store.folder))
        except RequestError as error:
            if error.reason == "unknown-device":
                _rejoin(device, hub, member)
                return
            if error.reason == "revoked":
                _record_documents(device, hub.fetch_revocation_list(), learned)
            if error.reason not in {"rolled-back", "conflict"}:
                raise
            _next_serial(device.store.folder, skip=CERT_SERIAL_CONFLICT_STEP)
        else:
            return


def _refresh_trust(device: Device, hub: HubApi, learned: list[bytes]) -> None:
    current = device.ledger.trust.version if device.ledger.trust else 0
    with suppress(RequestError, WireError):  # an impostor fails the next step anyway
        _record_documents(device, hub.fetch_trusted_key_lists(current), learned)


def _record_documents(device: Device, fetched: Iterable[bytes], learned: list[bytes]) -> None:
    """Add the valid fetched documents to the verified documents, in memory only."""
    for data in fetched:
        verdict = judge(data, device.ledger, device.clock())
        if isinstance(verdict, Accepted):
            device.ledger.record(verdict)
            learned.append(data)


def _rejoin(device: Device, hub: HubApi, member: Member) -> None:
    """Rejoin a hub that lost its database, or was recreated with the same root key.

    The join token may have expired; the old certificate proves that we joined in time.
    """
    store = device.store
    streams = (f"voucher/{member.voucher}", member.stream)
    documents = [data for stream in streams for data in store.envelopes(stream)]
    pem = files.read(device.certificate, at_most=tls.CERTIFICATE_MAX)
    proof = sealing.to_text(tls.der(pem)) if pem else ""
    _save_certificate(device, hub.submit(*documents, certificate=proof))


def fetch_trusted_keys(device: Device, hub: HubApi, floor: int) -> None:
    """Fetch the fleet's newest signed key list; raise `TrustError` if it cannot be verified.

    Its signatures must lead back to the fleet's root key, and its version must reach ``floor``.
    """
    current = device.ledger.trust.version if device.ledger.trust else 0
    problem = f"cannot trust {hub.url}: the server did not send the fleet's signed key list"
    key_lists = hub.fetch_trusted_key_lists(current)
    if not current and _needs_whole_chain(device, key_lists, floor):
        device.ledger.heads.pop("trust", None)
    for data in key_lists:
        verdict = judge(data, device.ledger, device.clock())
        if isinstance(verdict, Refused):
            problem = f"cannot trust {hub.url}: {verdict.problem}"
            continue
        _accept(device, verdict)
    if device.ledger.trust is None or device.ledger.trust.version < floor:
        raise TrustError("not-authorised", problem)


def _needs_whole_chain(device: Device, key_lists: Iterable[bytes], floor: int) -> bool:
    """Return whether enrolment must verify all of the fleet's key lists, from the very first one.

    ``key_lists`` are the signed lists, oldest first, and ``floor`` is the lowest version that the
    device accepts. The whole chain is needed if the join file names the fleet's first root keys,
    and list ``floor`` has other root keys. Join files from edgectl 0.4.0 and earlier always name
    the first root keys.
    """
    ledger = Ledger(fleet=device.ledger.fleet, anchor=device.ledger.anchor, me=device.ledger.me)
    for data in key_lists:
        verdict = judge(data, ledger, device.clock())
        if not (isinstance(verdict, Accepted) and isinstance(verdict.document, Trust)):
            return False
        if ledger.trust is None and verdict.document.version > 1:
            return False
        ledger.record(verdict)
        if verdict.document.version >= floor:
            return ledger.anchor != root_fingerprint(verdict.document.root)
    return False


def _verified_hub(device: Device, url: str, proxy: ProxySetting | None) -> HubApi:
    trust = device.ledger.trust
    if trust is None or not trust.ca:
        problem = f"cannot trust {url}: the fleet's root key has not authorised a CA yet"
        raise TrustError("not-authorised", problem)
    context = tls.client_context(trust.ca.encode())
    return HubApi(url, context, device.verify_peer_certificate, _expected_name(url, trust), proxy)


def _expected_name(url: str, trust: Trust) -> str:
    """Return the host name to expect in the hub's certificate.

    If the URL does not name a known hub, it is a neighbour's proxy or a LAN address, and the first
    known hub's name is expected.
    """
    hosts = [urlsplit(hub.url).hostname or "" for hub in trust.hubs]
    own = urlsplit(url).hostname or ""
    return own if own in hosts else next(iter(hosts), own)


def _verify_voucher(device: Device, join: JoinFile, hub: HubApi) -> Accepted | Known:
    """Verify the join token, or raise `TrustError`.

    If its signer's key was removed or has expired, the hub's copy of the token is verified instead,
    because another operator may have countersigned that.
    """
    verdict = judge(join.voucher, device.ledger, device.clock())
    if isinstance(verdict, Refused) and verdict.reason in authority.LAPSED_KEY_REASONS:
        copy = judge(hub.fetch_token_copy(join.voucher), device.ledger, device.clock())
        if isinstance(copy, Refused) or copy.digest != envelope.decode(join.voucher).digest:
            advice = "run `edgectl operator countersign --keep-tokens`, or use another join file"
            problem = f"cannot use the join file: {verdict.problem}; {advice}"
            raise TrustError("unknown-voucher", problem)
        verdict = copy
    if isinstance(verdict, Refused) or not isinstance(verdict.document, Voucher):
        problem = verdict.problem if isinstance(verdict, Refused) else "the file has no join token"
        raise TrustError("unknown-voucher", f"cannot use the join file: {problem}")
    return verdict


def _sign_member(device: Device, join: JoinFile, voucher: Accepted | Known, name: str) -> bytes:
    document = Member(
        fleet=join.fleet,
        device=device.identity.device,
        name=name,
        version=1,
        voucher=voucher.document.stream.partition("/")[2],
        keys=device.identity.public,
    )
    join_key = sealing.SigningKey(join.seed)
    return documents.sign(document, join_key, device.identity.sign)


def _renew_with(device: Device, hub: HubApi, member: Member, serial: int) -> None:
    request = CertificateRequest(
        fleet=member.fleet, subject=member.name, key=device.identity.public.tls, serial=serial
    )
    _save_certificate(device, hub.submit(documents.sign(request, device.identity.sign)))


def _next_serial(folder: Path, *, skip: int = 1) -> int:
    path = folder / CERTIFICATE_SERIAL_FILE
    content = files.read(path, at_most=32) or b"0"
    number = (int(content) if content.isdigit() else 0) + skip
    files.write(path, b"%d" % number)
    return number


def _save_certificate(device: Device, certificate: str) -> None:
    pem = certificate.encode()
    tls.validity(pem)  # refuses what is not a certificate
    files.write(device.certificate, pem)


def _accept(device: Device, verdict: Accepted | Known | Refused) -> None:
    if isinstance(verdict, Refused):
        raise TrustError(verdict.reason, f"cannot enrol: {verdict.problem}")
    if isinstance(verdict, Accepted):
        device.ledger.record(verdict)
    device.store.save_documents([verdict], device.ledger)
