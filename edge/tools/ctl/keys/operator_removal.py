"""Lists what a removed or expired operator signed, and countersigns it after confirmation.

That is their devices, join tokens and secrets. The hub is asked once. Only the documents of that
answer are signed, so it cannot add any later.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from edge import trust
from edge.documents import SiteRecord
from edge.errors import ConfigError, TrustError
from edge.secrets import secret_values
from edge.tools.ctl.fleet import countersigning
from edge.tools.ctl.fleet.countersigning import Review
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.revocations import build_next_revocation_list
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.secrets import sharing
from edge.tools.ctl.secrets.inventory import SecretCopy, StoredValue
from edge.tools.ctl.secrets.sharing import DecryptionKey
from edge.trust import authority, succession
from edge.trust.succession import CountersignedDocument
from edge.util.text_utils import pluralise

QUESTION = "Sign these? Approved devices can receive secrets."
SITE_RECORDS_LISTED_MAX = 20
"""More records are summarised, except by `edgectl operator countersign`."""


class Takeover(Struct, frozen=True, kw_only=True):
    """The documents of one operator that need another signature."""

    operator: str
    review: Review
    documents: Sequence[CountersignedDocument]
    values: Sequence[StoredValue]
    """The secrets and registry logins, with only the copies to sign."""
    is_listed_in_full: bool = False
    """Whether every site record gets its own line, however many there are."""

    @property
    def count(self) -> int:
        return len(self.documents) + len(self.values)

    def lines(self) -> Iterator[str]:
        """Yield the lines that list the documents to countersign, for the user to confirm."""
        yield f"new devices and operators reject what {self.operator} signed:"
        yield from self._site_record_lines()  # first, so that the devices stay on the screen
        for document in self.documents:
            if not isinstance(document, SiteRecord):
                yield f"  {self.review.describe(document)}"
        groups: dict[tuple[str, str], list[StoredValue]] = {}
        for value in self.values:
            secret, _, _ = secret_values.split_value_name(value.name)
            groups.setdefault((secret, value.scope), []).append(value)
        for values in groups.values():
            yield f"  {self._describe_values(values)}"
        if any(each.stream in self.review.open_tokens for each in self.documents):
            command = f"edgectl operator countersign {self.operator} --close-tokens"
            yield f"If these join files may be in the wrong hands, use `{command}` instead."

    def _site_record_lines(self) -> Iterator[str]:
        records = [each for each in self.documents if isinstance(each, SiteRecord)]
        if self.is_listed_in_full or len(records) <= SITE_RECORDS_LISTED_MAX:
            yield from (f"  {self.review.describe(each)}" for each in records)
            return
        yield f"  {countersigning.describe_site_records(records)}"
        command = f"edgectl operator countersign {self.operator}"
        yield f"    to see every site's values before you sign, decline and run `{command}`"

    def _describe_values(self, values: Sequence[StoredValue]) -> str:
        """Describe the values of one secret in one scope, with all devices that can read them."""
        first = values[0]
        members = self.review.ledger.members
        devices = {members[e].member.name for each in values for e in each.copies if e in members}
        holders = f", for {', '.join(sorted(devices))}" if devices else ""
        scope = f"scope {first.scope}" if first.scope else "fleet-wide"
        if len(values) == 1:
            return f"{first.title}: version {first.version}, {scope}{holders}"
        secret, _, _ = secret_values.split_value_name(first.name)
        newest = max(each.version for each in values)
        return f"secret {secret}: {len(values)} values up to version {newest}, {scope}{holders}"


def prepare(fleet: Fleet, operator: str, *, is_yes: bool, keep_tokens: bool | None) -> Takeover:
    """Fetch the documents that an operator's removed or expired keys signed, to countersign them.

    The operator's join tokens admit no devices until they are countersigned. ``keep_tokens`` says
    whether to include them. None includes only those that an earlier countersigning did not
    deliberately leave out. With ``is_yes``, secrets that were signed after the removal are skipped.
    """
    review, stored = _fetch(fleet)
    reopened = []
    if keep_tokens:
        reopened = list(succession.closed_tokens(review.ledger, operator, fleet.now()))
        review = replace(review, open_tokens=review.open_tokens | {e.stream for e in reopened})
    elif keep_tokens is not None:
        _report_tokens(fleet, review, operator)
        review = replace(review, open_tokens=frozenset())
    removals = _removal_times(fleet)
    values = []
    for value in stored:
        copies = {k: e for k, e in value.copies.items() if e.is_lapsed and e.operator == operator}
        if late := {key for key, copy in copies.items() if _is_late(copy, removals)}:
            problem = f"{value.title} was signed after the key's removal, so --yes skips it"
            advice = "replace it, or confirm it at a terminal if the signer's clock was wrong"
            fleet.ui.print_message(f"warning: {problem}; {advice}")
            if is_yes:
                copies = {key: copy for key, copy in copies.items() if key not in late}
        if copies and not _is_rewrapped(fleet, value):
            values.append(replace(value, copies=copies))
    documents = [*review.lapsed_documents_of(operator, fleet.now()), *reopened]
    return Takeover(operator=operator, review=review, documents=documents, values=values)


def _removal_times(fleet: Fleet) -> dict[str, float]:
    """Return when each former operator key was removed."""
    current = {each.key for each in fleet.trusted_keys.operators}
    pairs = pairwise(fleet.store.key_lists)
    return {
        e.key: new.issued_at for old, new in pairs for e in old.operators if e.key not in current
    }


def _is_late(copy: SecretCopy, removals: Mapping[str, float]) -> bool:
    """Return whether a secret's copy was signed after its signer was removed from the fleet.

    A hub that was restored from a backup accepts such copies.
    """
    return any(copy.document.issued_at > removals[key] for key in copy.signers & removals.keys())


def _report_tokens(fleet: Fleet, review: Review, operator: str) -> None:
    """Print which of a former operator's join tokens will admit no more devices.

    Also print the tokens that were countersigned earlier, which keep working unless they are
    revoked.
    """
    theirs = {each.stream for each in review.lapsed_documents_of(operator, fleet.now())}
    closed = []
    adopted = []
    for token in succession.unspent_tokens(review.ledger, fleet.now()):
        verdict = review.verdicts.get(token.stream)
        if token.stream in theirs:
            closed.append(token.id)
        elif verdict and succession.is_adoption(verdict.envelope):
            adopted.append(token.id)
    if closed:
        command = f"edgectl operator countersign {operator} --keep-tokens"
        problem = f"these join tokens admit no more devices: {', '.join(closed)}"
        fleet.ui.print_message(f"unless their join files have leaked, run `{command}`; {problem}")
    if adopted:
        problem = f"cannot close join tokens that were already taken over: {', '.join(adopted)}"
        advice = "`edgectl token revoke ID` revokes one with all of its devices"
        fleet.ui.print_message(f"note: {problem}; {advice}")


def _fetch(fleet: Fleet) -> tuple[Review, list[StoredValue]]:
    review = countersigning.fetch_for_review(fleet, countersigning.ALL_PREFIXES)
    return review, sharing.fetch_values(fleet, review.ledger if review.verdicts else None)


def _is_rewrapped(fleet: Fleet, value: StoredValue) -> bool:
    """Return whether a secret's ciphertext was copied from another secret or another scope.

    Such a secret must not be countersigned. A warning is printed if this operator's copy fails to
    decrypt for any reason.
    """
    try:
        if own := value.copy_for(fleet.operator_public_key):
            trust.open_secret(own.document, fleet.operator_key.opener, fleet.ledger, own.authors)
    except TrustError as error:
        fleet.ui.print_message(f"warning: {value.title} must be set again: {error}")
        return error.reason == "re-wrapped"
    return False


def lapsed_operators(fleet: Fleet) -> list[str]:
    """Return the removed or expired operators whose documents still need a countersignature."""
    return _lapsed_operators(*_fetch(fleet), fleet.now())


def _lapsed_operators(review: Review, values: Sequence[StoredValue], now: float) -> list[str]:
    signers = (name for value in values for name in value.lapsed_operators)
    return sorted({*signers, *review.lapsed_documents(now)})


def require_permission(fleet: Fleet) -> None:
    """Raise unless this machine has the key of an operator without a scope."""
    fleet.require_full_operator()
    if fleet.local_operator.scope.name:
        raise CommandExit(ExitCode.NOT_ALLOWED, "only a fleet-wide operator may countersign")


def take_over(fleet: Fleet, operator: str, *, is_yes: bool, keep_tokens: bool | None) -> None:
    """List what a former operator signed and countersign it; raise unless the user confirms."""
    takeover = prepare(fleet, operator, is_yes=is_yes, keep_tokens=keep_tokens)
    takeover = replace(takeover, is_listed_in_full=True)
    if not takeover.count:
        fleet.ui.print_message(f"nothing of {operator} needs a countersignature")
    elif not confirm(fleet, takeover, is_yes=is_yes):
        if fleet.ui.is_interactive():
            raise CommandExit(ExitCode.INTERRUPTED, "nothing was signed")
        raise ConfigError("nothing was signed; check the list, and add --yes")
    if not complete(fleet, takeover):
        raise CommandExit(ExitCode.FAILURE, "the takeover is incomplete; see the warnings above")


def confirm(fleet: Fleet, takeover: Takeover, *, is_yes: bool) -> bool:
    """Print the documents to countersign, and return whether the user accepts them."""
    for line in takeover.lines():
        fleet.ui.print_message(line)
    return is_yes or (fleet.ui.is_interactive() and fleet.ui.confirm(QUESTION))


def complete(fleet: Fleet, takeover: Takeover, key: DecryptionKey | None = None) -> bool:
    """Countersign the confirmed documents, and encrypt the secrets for operators who lack them.

    ``key`` decrypts the secrets that this operator has no copy of. Steps that remain for the user
    are printed as warnings. Returns whether the hub has stored all signatures. It is safe to
    repeat.
    """
    name = takeover.operator
    is_stored = _sign(fleet, takeover) if takeover.count else True
    review, values = _fetch(fleet)
    sharing.share_secrets(fleet, key, values=values)
    for step in review.manual_steps(name, fleet.now()):
        fleet.ui.print_message(f"warning: {name} also signed {step}")
    # Another operator's unused tokens may have been left closed on purpose.
    for other in _lapsed_operators(replace(review, open_tokens=frozenset()), values, fleet.now()):
        if other != name:
            fleet.ui.print_message(f"warning: also run `edgectl operator countersign {other}`")
    return is_stored


def _sign(fleet: Fleet, takeover: Takeover) -> bool:
    review = takeover.review
    name = takeover.operator
    # First, or new machines would recognise the revoked devices of these tokens too.
    if takeover.documents and authority.lapsed_signers(review.ledger, "revocation", fleet.now()):
        fleet.snapshot.documents("revocation", warn=False)
        fleet.submit(build_next_revocation_list(fleet))
    has_tokens = countersigning.sign_again(fleet, review, name, takeover.documents)
    # The same content keeps its digest and version, so no container restarts.
    copies = (copy.document for value in takeover.values for copy in value.copies.values())
    results = fleet.hub.submit_signed_documents(map(fleet.sign, copies))
    fleet.snapshot.refresh()
    if any(each.result != "accepted" for each in results):
        advice = "run the command again"
        fleet.ui.print_message(f"warning: the hub did not store the signed secrets; {advice}")
        return False
    fleet.ui.print_message(f"signed {pluralise(takeover.count, 'document')}")
    if takeover.values:
        advice = "if that is a risk, replace them with `edgectl secret set`"
        fleet.ui.print_message(f"{name} may still know the values of secrets; {advice}")
    return has_tokens
