"""Gives versions to the values that an operator sets, and generates random values.

A generated value is version 1, or the first after the removal of its site. The hub accepts the
operators' copies before any device's is signed. If a value exists that this machine cannot see,
after a race or a restore of the hub, the result is a conflict: no device replaces a password that
its database was initialised with.
"""

import secrets
from collections.abc import Collection, Mapping
from contextlib import suppress

from edge.documents import Member
from edge.errors import TrustError
from edge.secrets import secret_values
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.secrets import sealed, targets
from edge.tools.ctl.secrets.distribution import SecretDistributor
from edge.tools.ctl.secrets.sealed import PlainSecret

GENERATED_BYTES = 16
"""Written as 32 hexadecimal digits, which need no quoting in a URL or a shell."""


def next_versions(fleet: Fleet, contents: Mapping[str, bytes], scope: str) -> list[PlainSecret]:
    """Return the next version of each value; ``contents`` is keyed by full name."""
    versions = fleet.store.next_secret_versions()
    return [
        _plain_secret(fleet, name, versions.get(name, 1), content, scope)
        for name, content in contents.items()
    ]


def keep_if_unchanged(distributor: SecretDistributor, value: PlainSecret) -> PlainSecret:
    """Return the stored version in place of a new one with the same content."""
    with suppress(TrustError):  # a value that cannot be decrypted is set again
        stored = distributor.decrypt_value(value.name, value.scope)
        if (stored.content, stored.version) == (value.content, value.version - 1):
            return stored
    return value


def replaces_value(distributor: SecretDistributor, value: PlainSecret) -> bool:
    """Return whether setting a secret may overwrite a different value that is stored."""
    if not sealed.newest_in_scope(distributor.holders.fleet.ledger, value.name, value.scope):
        return False
    with suppress(TrustError):
        return distributor.decrypt_value(value.name, value.scope).content != value.content
    return True


def generate_unset(fleet: Fleet, names: Collection[str], scope: str) -> list[str]:
    """Store a random value, for operators only, under each name that has none; return those."""
    unset = [name for name in names if not sealed.newest_in_scope(fleet.ledger, name, scope)]
    _require_never_set(fleet, unset)
    now = fleet.now()
    keys = sealed.operator_keys(fleet.trusted_keys, scope, now)
    contents = {name: secrets.token_hex(GENERATED_BYTES).encode() for name in unset}
    values = next_versions(fleet, contents, scope)
    signer = fleet.operator_key.signer
    if copies := [e for value in values for e in sealed.seal_secret(value, keys, signer, now)]:
        fleet.submit(*copies)
    own = sealed.OPERATOR_PREFIX + fleet.operator_public_key
    fleet.snapshot.boxes.update({each.name: each for each in copies if each.recipient == own})
    return unset


def _require_never_set(fleet: Fleet, names: Collection[str]) -> None:
    reported = (stream for row in fleet.snapshot.nodes() for stream in row.held)
    streams = {*fleet.ledger.heads, *reported}
    known = {each.rpartition("/")[0] for each in streams if not _is_obsolete(fleet, each)}
    known.update(each.rpartition("/")[0] for each in fleet.store.used_versions)
    if lost := [name for name in names if f"secret/{name}" in known]:
        raise CommandExit(
            ExitCode.FAILURE,
            f"cannot generate {targets.describe_values(lost)}: an earlier value was removed or"
            f" cannot be read, and may still be in use; run `{secret_values.set_command(*lost)}`",
        )


def _is_obsolete(fleet: Fleet, stream: str) -> bool:
    """Return whether a removed copy of a site's or device's value can have no more users.

    A device's copy counts until its join token is revoked too, as by `edgectl site remove`.
    Otherwise its replacement may restore data that needs the value.
    """
    name, _, recipient = stream.removeprefix("secret/").rpartition("/")
    if name in fleet.ledger.secrets or name == secret_values.secret_of(name):
        return False
    revoked = fleet.snapshot.rejected.get(f"member/{recipient}")
    if revoked and isinstance(revoked.document, Member):
        return revoked.document.voucher in fleet.ledger.closed
    return recipient.startswith(sealed.OPERATOR_PREFIX)


def _plain_secret(fleet: Fleet, name: str, version: int, content: bytes, scope: str) -> PlainSecret:
    return PlainSecret(
        fleet=fleet.context.fleet, name=name, version=version, content=content, scope=scope
    )
