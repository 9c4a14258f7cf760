"""Which operators may create dashboard links, metrics tokens and read-only MQTT certificates.

All three show every site, so they are valid only while the operator who created them is in the
fleet and has fleet-wide permissions (no scope). They stay valid if that operator's key expires.
"""

from collections.abc import Collection

from edge.trust import Ledger, authority


def fleet_wide_operator_keys(ledger: Ledger) -> frozenset[str]:
    """Return the public keys of the current operators that have fleet-wide permissions."""
    operators = ledger.trust.operators if ledger.trust else ()
    return frozenset(o.key for o in operators if authority.is_fleet_wide_scope(o.scope))


def may_grant_read_access(ledger: Ledger, signers: Collection[str]) -> bool:
    """Return whether the operators with these keys may still grant read access to every site."""
    has_unscoped = not fleet_wide_operator_keys(ledger).isdisjoint(signers)
    return has_unscoped and authority.are_current_operators(ledger, signers)


def operator_name(ledger: Ledger, key: str) -> str:
    """Return the name of a current or former operator or restricted key; "" if unknown."""
    operator = ledger.operators.get(key) or ledger.restricted_keys.get(key)
    return operator.name if operator else ""
