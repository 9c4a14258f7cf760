"""The join file, with which a new device finds, verifies and joins its fleet.

It is a TOML file with the seed of a join key: anyone with the file can add devices until its
join token (voucher) expires. `parse` rejects a file that is damaged or combines two fleets: the
voucher must belong to the same fleet and name the seed's public key. `edge.trust` verifies later,
against the root fingerprint, that an operator signed the voucher.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from urllib.parse import urlsplit

import tomli

from edge import documents, envelope, names, sealing
from edge.documents import Voucher
from edge.encryption import labels
from edge.errors import ConfigError, WireError
from edge.util.text_utils import explain_toml_error, pluralise

JOIN_MAX = 64 * 1024  # bytes; the largest voucher, in base64, and the rest
HUBS_MAX = 16  # as many as a trust document may name
FLOORS_MAX = 64
FIELDS = frozenset({"fleet", "root", "hubs", "seed", "voucher", "floors"})
ENCRYPT_FIELD = "encrypt"
"""Repeats the token's label. Releases up to 0.6.0 refuse this key, instead of enrolling plain."""
DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
STREAM = re.compile(r"[A-Za-z0-9_/:-]{1,256}")
NEW_ONE = "create a new join file with `edgectl token create`"


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinFile:
    """The file with which a new device joins a fleet.

    `edgectl token create` writes it, and `edge-node run --join` reads it.
    """

    fleet: str
    root: str
    """The fingerprint of the fleet's root keys, with which a new device verifies the fleet."""
    hubs: tuple[str, ...]
    """Hub URLs (``https://host:port``), tried in order; if empty, only mDNS is used."""
    seed: bytes = field(repr=False)
    """The join token's private key, as a 32-byte seed."""
    voucher: bytes
    """The join token, as an encoded document signed by an operator."""
    floors: Mapping[str, int] = field(default_factory=dict)
    """Name of a signed document → the lowest version of it that a new device accepts."""


def parse(text: str) -> JoinFile:
    """Parse a join file; raise `ConfigError` if it is invalid."""
    if len(text.encode(errors="replace")) > JOIN_MAX:
        raise _unusable(f"the file is larger than {JOIN_MAX} bytes")
    try:
        table = tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        raise _unusable(f"it is damaged ({explain_toml_error(text, error)})") from error
    except RecursionError as error:
        raise _unusable(f"it is damaged ({error})") from error
    encrypt = table.pop(ENCRYPT_FIELD, False)
    unexpected = sorted(table.keys() ^ FIELDS)
    if unexpected:
        raise _unusable(f"the file has an unknown or missing key ({unexpected[0]!r})")
    join = JoinFile(
        fleet=_fleet(table["fleet"]),
        root=_root(table["root"]),
        hubs=_hubs(table["hubs"]),
        seed=_seed(table["seed"]),
        voucher=_text(table["voucher"], "voucher").encode(),
        floors=_floors(table["floors"]),
    )
    _check(join, voucher(join))
    if encrypt is not is_encrypted(join):
        raise _unusable(f"{ENCRYPT_FIELD!r} differs from the join token, which alone decides it")
    return join


def render(join: JoinFile) -> str:
    """Return the text of a join file, with a header comment on the join token's limits.

    Raises `ConfigError` for a file that `parse` would reject.
    """
    terms = voucher(join)
    closes = datetime.fromtimestamp(terms.closes_at, UTC).strftime("%Y-%m-%d %H:%M")
    hubs = ", ".join(f'"{each}"' for each in join.hubs)
    floors = ", ".join(f'"{key}" = {low}' for key, low in sorted(join.floors.items()))
    lines = (
        "# Whoever has this file can add devices to the fleet. Keep it secret.",
        f"# Site {terms.site}, {pluralise(terms.uses, 'device')}, until {closes} UTC.",
        f'fleet = "{join.fleet}"',
        f'root = "{join.root}"',
        f"hubs = [{hubs}]",
        f'seed = "{sealing.to_text(join.seed)}"',
        f"voucher = '{join.voucher.decode()}'",
        f"floors = {{ {floors} }}" if floors else "floors = {}",
        *([f"{ENCRYPT_FIELD} = true"] if is_encrypted(join) else []),
    )
    text = "\n".join(lines) + "\n"
    parse(text)
    return text


def voucher(join: JoinFile) -> Voucher:
    """Return the join file's join token, unverified; raise `ConfigError` if unreadable."""
    try:
        sealed = envelope.decode(join.voucher)
        document = documents.parse(sealed.payload_type, sealed.body)
    except WireError as error:
        raise _unusable(
            f"the file's voucher is damaged, so its join token is unreadable ({error})"
        ) from error
    if not isinstance(document, Voucher):
        raise _unusable(
            f"the file carries no voucher (join token) but {sealed.payload_type[:60]!r}"
        )
    return document


def is_encrypted(join: JoinFile) -> bool:
    """Return whether the devices that join with this file must encrypt their data."""
    return labels.is_encrypted(voucher(join).labels)


def _check(join: JoinFile, terms: Voucher) -> None:
    if terms.fleet != join.fleet:
        raise _unusable(f"the file has a join token of fleet {terms.fleet!r}, not {join.fleet!r}")
    if terms.key != sealing.SigningKey(join.seed).public:
        raise _unusable("the file's join token was issued for another seed (private key)")


def _fleet(value: object) -> str:
    text = _text(value, "fleet")
    if not names.is_name(text):
        raise _unusable(f"'fleet' is {text[:80]!r}, which is no name: use {names.NAME_RULE}")
    return text


def _root(value: object) -> str:
    text = _text(value, "root")
    if not DIGEST.fullmatch(text):
        raise _unusable("'root' contains no fingerprint (expected sha256: and 64 hex digits)")
    return text


def _hubs(value: object) -> tuple[str, ...]:
    if not isinstance(value, list) or len(value) > HUBS_MAX:
        raise _unusable(f"'hubs' is no list, or has more than {HUBS_MAX} addresses")
    return tuple(_hub(each) for each in value)


def _hub(value: object) -> str:
    text = _text(value, "hubs")
    try:
        parts = urlsplit(text)
        is_hub = parts.scheme == "https" and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_hub = False
    if not is_hub or not re.fullmatch(r"[!#-&(-~]+", text):
        raise _unusable(f"'hubs' entry {text[:80]!r} is invalid: it has no https:// address")
    return text.rstrip("/")


def _seed(value: object) -> bytes:
    try:
        seed = sealing.from_text(_text(value, "seed"))
    except ValueError as error:
        raise _unusable("the join key's seed is damaged") from error
    if len(seed) != sealing.SEED_BYTES:
        raise _unusable(f"the join key's seed has {len(seed)} bytes, not {sealing.SEED_BYTES}")
    return seed


def _floors(value: object) -> dict[str, int]:
    if not isinstance(value, dict) or len(value) > FLOORS_MAX:
        raise _unusable(f"'floors' contains no table of at most {FLOORS_MAX} minimum versions")
    for stream, low in value.items():
        if not STREAM.fullmatch(stream):
            raise _unusable(f"'floors' key {stream[:80]!r} is no stream (signed document) name")
        if type(low) is not int or not 0 <= low <= names.COUNTER_MAX:
            raise _unusable(f"'floors' entry {stream!r} has no counter: expected a number from 0")
    return value


def _text(value: object, key: str) -> str:
    if not isinstance(value, str):
        raise _unusable(f"{key!r} contains no text: it must be a string")
    return value


def _unusable(problem: str) -> ConfigError:
    return ConfigError(f"cannot use the join file: {problem}; {NEW_ONE}")
