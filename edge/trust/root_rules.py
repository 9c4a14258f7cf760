"""Verification rules for the fleet's signed list of root, operator and hub keys.

Version N+1 must be signed by N's root keys and by its own. A document that its owner can
only have signed by mistake is rejected too, because devices could not recover from it.
"""

from typing import cast

import msgspec

from edge.documents import RestrictedKeys, Scope, Trust
from edge.names import is_label
from edge.trust import authority
from edge.trust.ledger import Ledger, root_fingerprint
from edge.trust.rule_input import VerificationInput
from edge.trust.verdict import Refused, unauthorised
from edge.trust.versions import VERSION_JUMP_MAX


def verify_trust_document(context: VerificationInput) -> Refused | None:
    """Verify an update of the fleet's list of authorised keys against the previous version.

    The first version is verified against the expected fingerprint of the root keys.
    """
    document = cast("Trust", context.document)
    current = context.ledger.trust
    if not authority.meets_signature_threshold(document.root, context.signers):
        return unauthorised("the fleet's key list is not signed by the root keys that it names")
    if current is None:
        return _check_anchor(document, context.ledger) or _check_plausible(document, 0)
    if document.version < current.version:  # such as an earlier rotation, which the broker retains
        problem = f"cannot accept trust {document.version}: already at {current.version}"
        return Refused(reason="rolled-back", problem=problem)
    if lost_root := context.ledger.lost_root:
        is_authorised = root_fingerprint(document.root) == lost_root
    else:
        is_authorised = authority.meets_signature_threshold(current.root, context.signers)
    if not is_authorised:
        return unauthorised("the fleet's key list is not signed by the current root keys")
    if document.generation < current.generation:
        problem = "the fleet's key list would return to an earlier hub generation"
        return Refused(reason="rolled-back", problem=problem)
    return _check_plausible(document, current.generation)


def verify_restricted_keys(context: VerificationInput) -> Refused | None:
    """Verify the list of deploy keys and read-only operators, which the root keys sign."""
    ledger = context.ledger
    roots = ledger.roots if context.was_accepted else ledger.roots[-1:]
    if not any(authority.meets_signature_threshold(each, context.signers) for each in roots):
        return unauthorised("the list of restricted keys is not signed by the current root keys")
    if ledger.is_hidden("trust") and not context.was_accepted:
        return unauthorised("the fleet's newest list of authorised keys is missing; send it first")
    keys = [each.key for each in cast("RestrictedKeys", context.document).keys]
    if len(set(keys)) < len(keys):
        return Refused(reason="malformed", problem="the list of restricted keys has a key twice")
    return None


def _check_anchor(document: Trust, ledger: Ledger) -> Refused | None:
    fingerprint = root_fingerprint(document.root)
    if fingerprint == ledger.anchor:
        return None
    return unauthorised(f"the root key fingerprint is {fingerprint}, expected {ledger.anchor}")


def _check_plausible(document: Trust, generation: int) -> Refused | None:
    """Reject a key list that the root key's owner can only have signed by mistake."""
    if document.generation - generation > VERSION_JUMP_MAX:
        problem = "the fleet's key list raises the hub generation number too far in one update"
        return Refused(reason="counter-jump", problem=problem)
    operators = document.operators
    if operators and all(each.expires_at <= document.issued_at for each in operators):
        problem = "all operator keys had expired when the key list was signed; check the clock"
        return Refused(reason="expired", problem=problem)
    problem = _duplicate_key_problem(document) or _scope_problem([each.scope for each in operators])
    return Refused(reason="malformed", problem=problem) if problem else None


def _duplicate_key_problem(document: Trust) -> str:
    """Return an error if a key is listed twice, which could give a hub an operator's rights."""
    keys = [*document.root.keys, *(each.key for each in document.operators)]
    keys += [hub.key for hub in document.hubs]
    return "" if len(set(keys)) == len(keys) else "the fleet's key list contains a key twice"


def _scope_problem(scopes: list[Scope]) -> str:
    """Return an error if an operator scope is invalid, or one name has two sets of limits.

    Host access may differ between the operators of one scope.
    """
    limits: dict[str, Scope] = {"": Scope()}
    for scope in scopes:
        comparable = msgspec.structs.replace(scope, host=False) if scope.name else scope
        if limits.setdefault(scope.name, comparable) != comparable:
            if scope.name:
                return f"two different operator scopes are called {scope.name!r}"
            return "an operator scope with site or label limits needs a name"
        if not all(is_label(key, value) for key, value in scope.labels.items()):
            return f"operator scope {scope.name!r} has an invalid label"
    return ""
