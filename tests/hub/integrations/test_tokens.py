from edge.documents import Scope
from edge.trust import Ledger
from hub.integrations import tokens
from tests.support import builders
from tests.support.builders import signed


def ledger(*more: bytes) -> Ledger:
    """A fleet that gave Prometheus the token "prometheus"."""
    trust = signed(builders.trusted())
    return builders.ledger_of([trust, signed(builders.integration()), *more])


def test_accepts_only_the_exact_token() -> None:
    assert tokens.find_integration_by_token("prometheus", ledger()) == "prometheus"
    for other in ("", "Prometheus", "prometheus ", "x" * 10_000, "é"):
        assert tokens.find_integration_by_token(other, ledger()) == ""


def test_integration_without_a_token_accepts_none() -> None:
    none = builders.integration("home", kind="home-assistant", token="")
    assert tokens.find_integration_by_token("", ledger(signed(none))) == ""


def test_token_ends_when_disabled_or_replaced() -> None:
    off = builders.integration(version=2, is_on=False)
    assert tokens.find_integration_by_token("prometheus", ledger(signed(off))) == ""
    other = builders.integration(version=2, token=builders.integration("new").token)
    assert tokens.find_integration_by_token("prometheus", ledger(signed(other))) == ""
    assert tokens.find_integration_by_token("new", ledger(signed(other))) == "prometheus"


def test_token_ends_when_its_operator_is_removed() -> None:
    others = builders.trusted(2, operators=(builders.operator("another"),))
    assert tokens.find_integration_by_token("prometheus", ledger(signed(others))) == ""


def test_a_token_ends_when_its_operator_gets_a_scope() -> None:
    """Metrics cover every site."""
    operator = builders.operator(scope=Scope(name="lab", sites=("lab",)))
    narrowed = ledger(signed(builders.trusted(2, operators=(operator,))))
    assert tokens.find_integration_by_token("prometheus", narrowed) == ""
    assert tokens.revoked_integration_names(narrowed, "") == ("prometheus",)
