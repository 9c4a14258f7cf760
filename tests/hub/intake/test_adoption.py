import pytest

from edge.documents import KeySet
from edge.trust import Refused
from edge.trust.ledger import root_fingerprint as ledger_root_fingerprint
from hub.intake import adoption
from hub.intake.adoption import (
    META_ADOPTION_CODE,
    META_ROOT_FINGERPRINT,
    AttachHubRequest,
    AttachHubResult,
    HubAwaitingFleet,
)
from tests.support import builders
from tests.support.builders import HUB, NOW, STRANGER, signed
from tests.support.offline_hub import root_fingerprint

CA = "-----BEGIN CERTIFICATE-----\n"
BY_CODE = {META_ADOPTION_CODE: "secret", META_ROOT_FINGERPRINT: ""}
BY_ROOT = {META_ADOPTION_CODE: "", META_ROOT_FINGERPRINT: root_fingerprint()}


def trust(version: int = 1, **changes: object) -> bytes:
    """A trust document that names this hub and carries its CA."""
    return signed(builders.trusted(version, **{"ca": CA, **changes}))


def adopt(
    *envelopes: bytes, code: str = "secret", meta: dict[str, str] = BY_CODE
) -> AttachHubResult | Refused:
    """Try to adopt a new hub with these documents."""
    request = AttachHubRequest(envelopes=envelopes, code=code, now=NOW)
    return adoption.attach_hub_to_fleet(request, HubAwaitingFleet(key=HUB.public, ca=CA, meta=meta))


def problem(result: AttachHubResult | Refused) -> str:
    """Return the reason for a refusal."""
    assert isinstance(result, Refused)
    assert result.reason in {"not-authorised", "malformed"}
    return result.problem


def test_correct_code_adopts_the_hub_and_is_erased() -> None:
    adopted = adopt(trust())
    assert isinstance(adopted, AttachHubResult)
    assert adopted.meta == {"fleet": "shop", "anchor": root_fingerprint(), META_ADOPTION_CODE: ""}


def test_expected_root_needs_no_code() -> None:
    assert isinstance(adopt(trust(), code="", meta=BY_ROOT), AttachHubResult)


@pytest.mark.parametrize("code", ["", "Secret", "secret "])
def test_rejects_a_wrong_code(code: str) -> None:
    assert "one-time code is wrong" in problem(adopt(trust(), code=code))


def test_rejects_an_empty_code_after_the_code_was_used() -> None:
    meta = {META_ADOPTION_CODE: "", META_ROOT_FINGERPRINT: ""}
    assert "one-time code is wrong" in problem(adopt(trust(), code="", meta=meta))


def test_rejects_another_root_even_with_the_code() -> None:
    other = KeySet(keys=(STRANGER.public,))
    document = builders.trusted(root=other, ca=CA)
    meta = {META_ADOPTION_CODE: "secret", META_ROOT_FINGERPRINT: root_fingerprint()}
    refused = adopt(signed(document, STRANGER), meta=meta)
    assert f"root key is {ledger_root_fingerprint(other)}" in problem(refused)


def test_accepts_a_whole_chain_that_ends_with_this_hub() -> None:
    chain = (trust(1, hubs=()), trust(2))
    adopted = adopt(*chain)
    assert isinstance(adopted, AttachHubResult)
    assert [each.document.counter for each in adopted.chain] == [(1,), (2,)]


def test_rejects_a_chain_that_does_not_name_this_hub() -> None:
    stranger = builders.hub_site(key=STRANGER.public)
    assert "does not name this hub" in problem(adopt(trust(hubs=(stranger,))))
    assert "does not name this hub" in problem(adopt(trust(1), trust(2, hubs=())))


def test_rejects_a_chain_without_the_ca_of_this_hub() -> None:
    """Devices could not verify the hub otherwise."""
    assert "this hub's CA" in problem(adopt(trust(ca="other")))


def test_rejects_a_broken_chain() -> None:
    """Version 2 must carry the signatures of version 1's root."""
    other = KeySet(keys=(STRANGER.public,))
    second = builders.trusted(2, root=other, ca=CA)
    refused = adopt(trust(1), signed(second, STRANGER))
    assert isinstance(refused, Refused)


def test_rejects_documents_other_than_trust() -> None:
    assert "edgectl hub adopt" in problem(adopt(signed(builders.deployment())))
    mixed = adopt(trust(), signed(builders.voucher()))
    assert "only trust documents" in problem(mixed)


@pytest.mark.parametrize("envelopes", [(), (b"",), (b"{}",)])
def test_rejects_malformed_bundles(envelopes: tuple[bytes, ...]) -> None:
    result = adopt(*envelopes)
    assert isinstance(result, Refused)
    assert result.reason == "malformed"


def test_rejects_a_forged_root_signature() -> None:
    forged = signed(builders.trusted(ca=CA), STRANGER)
    assert isinstance(adopt(forged), Refused)
