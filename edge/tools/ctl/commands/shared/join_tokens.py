"""Creates a join token, with its join file or join command."""

import secrets
import sys
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from edge import joinfile, sealing
from edge.documents import Revocation, Voucher
from edge.errors import ConfigError
from edge.joinfile import JoinFile
from edge.tools.ctl.commands.shared import join_file_output
from edge.tools.ctl.fleet import join_command
from edge.tools.ctl.fleet.fleet import Fleet, normalise_hub_url
from edge.tools.ctl.output import terminal
from edge.trust import shared_port
from edge.trust.ledger import root_fingerprint
from edge.util import files
from edge.util.units import KIB
from edge.web.proxy_setting import ProxySetting

TOKEN_ID_BYTES = 6  # 48 bits keep the token ids of one fleet unique
TOKEN_BACKDATE_SECONDS = 300.0
"""A join token is valid from this long before its creation, in case the hub's clock is slow."""
CHECKSUMS_FILE = "SHA256SUMS"
MAX_CHECKSUMS_BYTES = 64 * KIB
INSTALLED_PACKAGES_FOLDER = Path(sys.prefix) / "share" / "packages"
"""The folder where edgectl's Debian package installs the checksums of the edge-node packages."""


class TokenRequest(Struct, frozen=True, kw_only=True):
    """The terms of a new join token, and how devices get it."""

    site: str
    labels: Mapping[str, str] = {}
    lifetime: float
    uses: int = 1
    needs_approval: bool
    replaces: str = ""
    hubs: tuple[str, ...] = ()
    as_command: bool = False
    packages: Path | None = None
    proxy: ProxySetting | None = None


def issue_token(
    fleet: Fleet, request: TokenRequest, file: Path | None, revocation: Revocation | None = None
) -> tuple[Voucher, str]:
    """Create a join token on the hub; return it with the text of its join file or join command.

    The text is also written to ``file``. ``revocation`` revokes the device that the token replaces.
    It is submitted last, so that no device is revoked if the token cannot be created.
    """
    voucher, join = sign_token(fleet, request, revocation)
    text = joinfile.render(join)
    if request.as_command:
        offered = _hub_packages(fleet, request.packages)
        text = join_command.render(text, join.hubs[0], offered, request.proxy) + "\n"
    with join_file_output.provisional_join_file(file, text, voucher.id):
        fleet.submit_signed_documents([voucher], [join.voucher])
        if revocation:
            fleet.submit(revocation)
    return voucher, text


def sign_token(
    fleet: Fleet, request: TokenRequest, revocation: Revocation | None = None
) -> tuple[Voucher, JoinFile]:
    """Return a new join token and its join file, without submitting the token."""
    seed = secrets.token_bytes(sealing.SEED_BYTES)
    now = fleet.now()
    voucher = Voucher(
        fleet=fleet.context.fleet,
        id=f"v-{secrets.token_hex(TOKEN_ID_BYTES)}",
        key=sealing.SigningKey(seed).public,
        site=request.site,
        uses=request.uses,
        opens_at=now - TOKEN_BACKDATE_SECONDS,
        closes_at=now + request.lifetime,
        issued_at=now,
        labels=dict(request.labels),
        approve=request.needs_approval,
        scope=fleet.local_operator.scope.name,
        replaces=request.replaces,
    )
    signed_urls = shared_port.api_urls(fleet.trusted_keys.hubs, has_proxy=bool(request.proxy))
    hubs = tuple(map(normalise_hub_url, request.hubs)) or signed_urls
    return voucher, _join_file(fleet, voucher, seed, hubs, revocation or fleet.ledger.revocation)


def _hub_packages(fleet: Fleet, folder: Path | None) -> Mapping[str, tuple[str, str]]:
    """Return the edge-node packages that the join command may download from the hub.

    Raises `ConfigError` if the hub lacks a package in the local checksum file, so that no unusable
    token is created.
    """
    path = (folder or INSTALLED_PACKAGES_FOLDER) / CHECKSUMS_FILE
    sums = files.read(path, at_most=MAX_CHECKSUMS_BYTES)
    if sums is None and folder is None:  # installed by pip, as devices may be
        terminal.print_message("the join command requires edge-node to be installed on the device")
        return {}
    if sums is None:
        raise ConfigError(f"cannot build the join command: there is no file {path}")
    known = join_command.parse_checksums(sums.decode(errors="replace"))
    on_hub = fleet.hub.list_device_packages()
    if missing := sorted({name for name, _ in known.values()} - set(on_hub)):
        problem = f"cannot build the join command: the hub has no {missing[0]}"
        advice = "copy the package to /var/lib/tutti-hub/packages, or use matching releases"
        raise ConfigError(f"{problem} (has: {', '.join(on_hub) or 'none'}); {advice}")
    return known


def _join_file(
    fleet: Fleet,
    voucher: Voucher,
    seed: bytes,
    hubs: tuple[str, ...],
    revocation: Revocation | None,
) -> JoinFile:
    floors = {"trust": fleet.trusted_keys.version}
    if revocation is not None:
        floors["revocation"] = revocation.version
    return JoinFile(
        fleet=voucher.fleet,
        root=root_fingerprint(fleet.trusted_keys.root),
        hubs=hubs,
        seed=seed,
        voucher=fleet.sign(voucher),
        floors=floors,
    )
