"""The backup of the hub's keys in the trust document."""

import pytest

from edge import documents, tls
from edge.documents import KeySet
from edge.errors import TrustError
from edge.trust import hubkeys
from edge.trust.hubkeys import HubKeys
from hub.keys import authority
from tests.support import builders as a
from tests.support.verification import reason

KEYS = HubKeys(sign=a.HUB.seed, ca=bytes(range(32)))
ROOT = KeySet(keys=(a.ROOT.public,))


def test_root_can_unseal_the_keys():
    unsealed = hubkeys.decrypt_hub_key_backup(
        "PEM\n" + hubkeys.encrypt_hub_key_backup(KEYS, ROOT), a.ROOT
    )
    assert unsealed == KEYS
    assert unsealed.public == a.HUB.public


def test_each_root_key_can_unseal_the_keys():
    both = KeySet(keys=(a.ROOT.public, a.STRANGER.public))
    box = hubkeys.encrypt_hub_key_backup(KEYS, both)
    assert (
        hubkeys.decrypt_hub_key_backup(box, a.ROOT)
        == hubkeys.decrypt_hub_key_backup(box, a.STRANGER)
        == KEYS
    )


def test_other_keys_cannot_unseal_the_keys():
    box = hubkeys.encrypt_hub_key_backup(KEYS, ROOT)
    for key in (a.OPERATOR, a.HUB):
        with pytest.raises(TrustError, match="sealed to another root"):
            hubkeys.decrypt_hub_key_backup(box, key)


def test_a_document_without_sealed_keys_returns_none():
    """The first release signed such documents."""
    assert hubkeys.decrypt_hub_key_backup("PEM", a.ROOT) is None
    assert not hubkeys.has_hub_key_backup("PEM")


@pytest.mark.parametrize("inside", ["", "AAAA\n", "%%%\n"])
def test_damaged_keys_raise_trust_error(inside: str):
    with pytest.raises(TrustError, match="damaged"):
        hubkeys.decrypt_hub_key_backup(f"{hubkeys.PEM_BEGIN}{inside}{hubkeys.PEM_END}", a.ROOT)


def test_keys_round_trip_as_text():
    assert hubkeys.parse_hub_keys(KEYS.text) == KEYS
    for wrong in ("", "x", KEYS.text[:-2]):
        with pytest.raises(TrustError):
            hubkeys.parse_hub_keys(wrong)


def test_repr_hides_the_keys():
    assert repr(KEYS) == "HubKeys()"


def test_a_trust_document_with_sealed_keys_stays_schema_1_and_usable_for_tls(ca_pem: str):
    with_keys = f"{ca_pem}{hubkeys.encrypt_hub_key_backup(KEYS, ROOT)}"
    trust = a.trusted(ca=with_keys)
    assert documents.type_of(trust) == documents.payload_type(documents.Trust)
    assert reason(trust, a.empty_ledger()) == "accepted"
    context = tls.client_context(with_keys.encode())
    assert context.cert_store_stats()["x509_ca"] == 1
    assert hubkeys.ca_certificate(with_keys) == ca_pem


@pytest.fixture(scope="module")
def ca_pem() -> str:
    """A CA's certificate."""
    return authority.create_ca_certificate(authority.generate_key(), "shop", a.NOW).decode()
