"""The fleet's certificate authority."""

import ssl

import nacl.signing
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from hypothesis import given
from hypothesis import strategies as st

from edge import tls
from edge.errors import ConfigError
from edge.tls import Validity
from hub.keys import authority
from tests.support.pem import common_name, is_issued_by, key_fingerprint

NOW = 1_790_000_000.0
DAY = 24 * 3600.0
WINDOW = Validity(not_before=authority.CA_VALID_FROM, not_after=NOW + 90 * DAY)
CA_KEY = authority.generate_key()
CA_PEM = authority.create_ca_certificate(CA_KEY, "shop", NOW)
CA = authority.load_ca(CA_PEM, CA_KEY)
SERVER_KEY = authority.generate_key()
PUBLIC = bytes(nacl.signing.SigningKey(bytes(32)).verify_key)
DEVICE = authority.issue_device_certificate(CA, "n1", PUBLIC, WINDOW)


def extension(pem: bytes, kind):
    """One extension of a certificate."""
    return x509.load_pem_x509_certificate(pem).extensions.get_extension_for_class(kind)


def listed(pem: bytes) -> set[int]:
    """The serial numbers on a revocation list."""
    return {entry.serial_number for entry in x509.load_pem_x509_crl(pem)}


def test_ca_is_valid_for_decades():
    result = tls.validity(CA_PEM)
    assert result.not_before == authority.CA_VALID_FROM
    assert result.not_after - NOW >= 20 * authority.SECONDS_PER_YEAR


def test_ca_created_with_the_clock_at_1970_is_valid():
    """`edge-hub init` may run on a board without a real-time clock."""
    result = tls.validity(authority.create_ca_certificate(CA_KEY, "shop", 0.0))
    assert result.not_after >= authority.CA_VALID_FROM + 20 * authority.SECONDS_PER_YEAR


def test_ca_issues_only_leaf_certificates():
    constraints = extension(CA_PEM, x509.BasicConstraints)
    assert (constraints.critical, constraints.value.ca) == (True, True)
    assert constraints.value.path_length == 0
    assert extension(CA_PEM, x509.KeyUsage).value.key_cert_sign
    assert not extension(DEVICE, x509.BasicConstraints).value.ca
    assert not extension(DEVICE, x509.KeyUsage).value.key_cert_sign


def test_rejects_the_key_of_another_ca():
    """A restore may have mixed two backups."""
    with pytest.raises(ConfigError, match="do not match"):
        authority.load_ca(CA_PEM, authority.generate_key())


@pytest.mark.parametrize("key", [b"", b"junk", tls.ed25519_private_pem(bytes(32))])
def test_rejects_a_key_that_is_not_p256(key):
    with pytest.raises(ConfigError, match="private key"):
        authority.load_ca(CA_PEM, key)


def test_device_certificate_has_its_name_and_key():
    """The CN is also the MQTT user name and client ID."""
    assert common_name(DEVICE) == "n1"
    key = x509.load_pem_x509_certificate(DEVICE).public_key()
    assert isinstance(key, Ed25519PublicKey)
    assert key.public_bytes_raw() == PUBLIC
    assert tls.validity(DEVICE) == WINDOW


NOT_DEVICES = ["", "Hub", "view.grafana", "n1\n", "n 1", "a+b", "a/b", "#", "x" * 64]


@pytest.mark.parametrize("name", NOT_DEVICES)
def test_rejects_invalid_device_names(name):
    """No device may pass as the hub, a dashboard or an ACL wildcard."""
    with pytest.raises(ConfigError, match="cannot issue a certificate for device"):
        authority.issue_device_certificate(CA, name, PUBLIC, WINDOW)


@given(st.text(max_size=70))
def test_every_issued_name_is_a_single_mqtt_topic_level(name):
    try:
        pem = authority.issue_device_certificate(CA, name, PUBLIC, WINDOW)
    except ConfigError:
        return
    assert set(common_name(pem)) <= set("abcdefghijklmnopqrstuvwxyz0123456789-")


def test_hub_and_viewers_have_reserved_names():
    hub = authority.issue_hub_client_certificate(CA, PUBLIC, WINDOW)
    viewer = authority.issue_read_only_certificate(CA, "grafana", PUBLIC, WINDOW)
    names = common_name(hub), common_name(viewer)
    assert names == ("Hub", "view.grafana")


def test_each_certificate_has_one_critical_key_usage():
    server = authority.issue_server_certificate(CA, ["hub"], SERVER_KEY, WINDOW)
    for pem, purpose in ((DEVICE, authority.CLIENT_AUTH_OID), (server, authority.SERVER_AUTH_OID)):
        usage = extension(pem, x509.ExtendedKeyUsage)
        assert (usage.critical, list(usage.value)) == (True, [purpose])


def test_server_certificate_lists_names_and_addresses():
    pem = authority.issue_server_certificate(
        CA, ["hub.local", "10.0.0.1", "::1"], SERVER_KEY, WINDOW
    )
    result = extension(pem, x509.SubjectAlternativeName).value
    assert result.get_values_for_type(x509.DNSName) == ["hub.local"]
    addresses = result.get_values_for_type(x509.IPAddress)
    assert [str(address) for address in addresses] == ["10.0.0.1", "::1"]


@pytest.mark.parametrize("hosts", [[], ["hüb"]])
def test_rejects_missing_or_non_ascii_hosts(hosts):
    with pytest.raises(ConfigError, match="cannot"):
        authority.issue_server_certificate(CA, hosts, SERVER_KEY, WINDOW)


def test_rejects_a_validity_that_ends_before_it_starts():
    backwards = Validity(not_before=NOW, not_after=NOW - 1)
    with pytest.raises(ConfigError, match="expires before it starts"):
        authority.issue_device_certificate(CA, "n1", PUBLIC, backwards)


@pytest.mark.parametrize("raw", [b"", bytes(31), bytes(33)])
def test_rejects_a_public_key_of_the_wrong_size(raw):
    with pytest.raises(ConfigError, match=f"key of {len(raw)} bytes"):
        authority.issue_device_certificate(CA, "n1", raw, WINDOW)


def test_crl_has_its_serials_number_and_signature():
    serial = authority.certificate_serial(DEVICE)
    pem = authority.build_crl(CA, [serial, 7, serial], NOW, number=3)
    assert listed(pem) == {serial, 7}
    result = x509.load_pem_x509_crl(pem)
    assert result.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number == 3
    assert result.is_signature_valid(CA.key.public_key())


@pytest.mark.parametrize("now", [0.0, NOW])
def test_crl_is_valid_from_the_epoch_for_years(now):
    """A list that is expired or not yet valid would lock out every device."""
    result = x509.load_pem_x509_crl(authority.build_crl(CA, [], now, number=1))
    assert result.last_update_utc.timestamp() == authority.CA_VALID_FROM
    assert result.next_update_utc is not None
    left = result.next_update_utc.timestamp() - max(now, authority.CA_VALID_FROM)
    assert left == pytest.approx(authority.CRL_LIFETIME, abs=1)


def test_eviction_certificate_has_the_same_name_and_a_short_life():
    """It needs a new serial number, because the old one is on the revocation list."""
    evicting = authority.issue_disconnect_certificate(CA, "n1", NOW)
    assert common_name(evicting.certificate) == "n1"
    assert authority.certificate_serial(evicting.certificate) != authority.certificate_serial(
        DEVICE
    )
    assert tls.validity(evicting.certificate).not_after == NOW + 300


def test_eviction_certificate_matches_its_key():
    evicting = authority.issue_disconnect_certificate(CA, "view.grafana", NOW)
    context = tls.identified_context(CA_PEM, evicting.certificate, evicting.key)
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert common_name(evicting.certificate) == "view.grafana"


def test_cannot_issue_an_eviction_certificate_for_the_hub():
    with pytest.raises(ConfigError, match="cannot issue"):
        authority.issue_disconnect_certificate(CA, "Hub", NOW)


def test_certificate_verifies_only_against_its_own_ca():
    key = authority.generate_key()
    foreign = authority.load_ca(authority.create_ca_certificate(key, "shop", NOW), key)
    assert is_issued_by(CA, DEVICE)
    assert not is_issued_by(foreign, DEVICE)


def test_key_fingerprint_survives_a_renewal():
    again = authority.issue_device_certificate(CA, "n1", PUBLIC, WINDOW)
    assert again != DEVICE
    assert key_fingerprint(again) == key_fingerprint(DEVICE)
    assert key_fingerprint(CA_PEM) != key_fingerprint(DEVICE)


def test_rejects_a_certificate_that_is_not_pem():
    with pytest.raises(ConfigError, match="cannot read a certificate"):
        authority.certificate_serial(b"garbage")


def test_ca_key_round_trips_through_its_scalar():
    """The scalar is small enough for a trust document."""
    secret = authority.export_private_key_scalar(CA)
    assert len(secret) == authority.P256_PRIVATE_KEY_BYTES
    again = authority.load_ca(CA_PEM, authority.private_key_from_scalar(secret))
    assert authority.export_private_key_scalar(again) == secret
    with pytest.raises(ConfigError, match="not a valid P-256 key"):
        authority.private_key_from_scalar(bytes(32))


def test_identifies_the_holder_of_a_certificate_from_a_known_ca():
    other = authority.create_ca_certificate(authority.generate_key(), "other", NOW)
    der = tls.der(DEVICE)
    assert authority.identify_certificate_holder(der, [other, CA_PEM]) == ("n1", PUBLIC)
    assert authority.identify_certificate_holder(der, [other]) is None
    assert authority.identify_certificate_holder(tls.der(CA_PEM), [CA_PEM]) is None
    assert authority.identify_certificate_holder(b"x", [CA_PEM]) is None
