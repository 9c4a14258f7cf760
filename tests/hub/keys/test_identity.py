import ssl
from pathlib import Path

import pytest
from cryptography import x509

from edge import tls
from edge.errors import ConfigError
from hub.keys import authority, identity
from hub.keys.identity import HubIdentity
from tests.support import offline_hub
from tests.support.builders import DAY, NOW, Device
from tests.support.pem import common_name, is_issued_by, key_fingerprint

N1 = Device("n1")


@pytest.fixture
def hub(tmp_path: Path) -> HubIdentity:
    """A new hub."""
    return offline_hub.init_hub(tmp_path)


def test_identity_survives_a_restart(hub: HubIdentity) -> None:
    again = identity.load(hub.folder)
    assert again.key.public == hub.key.public
    assert identity.server_cert_fingerprint(again) == identity.server_cert_fingerprint(hub)


def test_does_not_overwrite_an_existing_hub(hub: HubIdentity) -> None:
    with pytest.raises(ConfigError, match="already contains a hub"):
        identity.create_certificates(hub.folder, offline_hub.HOSTS, NOW)


def test_interrupted_init_can_be_repeated(tmp_path: Path) -> None:
    identity.create_certificates(tmp_path, offline_hub.HOSTS, NOW)
    assert not identity.hub_identity_exists(tmp_path)
    identity.create_certificates(tmp_path, offline_hub.HOSTS, NOW)
    identity.write_signing_key(tmp_path)
    assert identity.hub_identity_exists(tmp_path)


@pytest.mark.parametrize(
    "name", [identity.HUB_KEY_FILE, identity.CA_KEY_FILE, identity.SERVER_CERT_FILE]
)
def test_error_names_a_missing_file(hub: HubIdentity, name: str) -> None:
    """With newly generated keys it would be a different hub."""
    (hub.folder / name).unlink()
    with pytest.raises(ConfigError, match=name):
        identity.load(hub.folder)


def test_error_names_a_damaged_key(hub: HubIdentity) -> None:
    (hub.folder / identity.HUB_KEY_FILE).write_text("x")
    with pytest.raises(ConfigError, match=r"hub\.key: it is damaged"):
        identity.load(hub.folder)


def test_key_files_are_private(hub: HubIdentity) -> None:
    modes = {path.stat().st_mode & 0o777 for path in hub.folder.glob("*.key")}
    assert modes == {0o600}


def test_keeps_a_valid_server_certificate(hub: HubIdentity) -> None:
    """An operator has compared its fingerprint."""
    same = identity.renew_server_certificate(hub, offline_hub.HOSTS[:1], NOW + DAY)
    assert same is hub


def test_new_host_reissues_the_certificate_for_the_same_key(hub: HubIdentity) -> None:
    other = identity.renew_server_certificate(hub, (*offline_hub.HOSTS, "10.0.0.7"), NOW)
    assert other.server != hub.server
    assert key_fingerprint(other.server) == key_fingerprint(hub.server)
    assert identity.renew_server_certificate(other, (*offline_hub.HOSTS, "10.0.0.7"), NOW) is other


def test_reissues_in_the_last_third_of_the_lifetime(hub: HubIdentity) -> None:
    late = NOW + identity.SERVER_CERT_LIFETIME * 2 / 3 + DAY
    assert identity.renew_server_certificate(hub, offline_hub.HOSTS, late).server != hub.server


def test_server_certificate_is_valid_from_the_epoch(hub: HubIdentity) -> None:
    """A device's clock may be years behind when it boots."""
    validity = tls.validity(hub.server)
    assert validity.not_before == authority.CA_VALID_FROM
    assert validity.not_after > NOW + 4 * authority.SECONDS_PER_YEAR


def test_issues_a_device_certificate(hub: HubIdentity) -> None:
    issued = identity.issue_client_certificate(hub, "n1", N1.tls.public, NOW, 90 * DAY)
    assert common_name(issued.pem) == "n1"
    assert is_issued_by(hub.ca, issued.pem)
    assert issued.serial == authority.certificate_serial(issued.pem)
    assert tls.validity(issued.pem).not_after == issued.not_after == NOW + 90 * DAY


def test_viewer_certificate_keeps_its_prefix(hub: HubIdentity) -> None:
    issued = identity.issue_client_certificate(hub, "view.wall", N1.tls.public, NOW, DAY)
    assert common_name(issued.pem) == "view.wall"


def test_api_requires_tls_13_and_the_broker_key_stays_in_memory(hub: HubIdentity) -> None:
    assert identity.server_tls_context(hub).minimum_version == ssl.TLSVersion.TLSv1_3
    before = set(hub.folder.iterdir())
    assert identity.broker_client_tls_context(hub, NOW).verify_mode == ssl.CERT_REQUIRED
    assert set(hub.folder.iterdir()) == before


def test_unusable_server_key_is_reported(hub: HubIdentity) -> None:
    (hub.folder / identity.SERVER_KEY_FILE).write_text("x")
    with pytest.raises(ConfigError, match=r"server\.pem: it is damaged"):
        identity.server_tls_context(hub)


def test_imported_keys_take_over_a_lost_hub(tmp_path: Path) -> None:
    lost, fresh = (tmp_path / name for name in ("lost", "fresh"))
    for folder in (lost, fresh):
        identity.create_certificates(folder, offline_hub.HOSTS, NOW)
        identity.write_signing_key(folder)
    hub = identity.load(lost)
    identity.import_keys(fresh, identity.export_keys(hub), hub.ca_pem.decode())
    again = identity.renew_server_certificate(identity.load(fresh), offline_hub.HOSTS, NOW)
    assert again.key.public == hub.key.public
    assert again.ca_pem == hub.ca_pem
    certificate = x509.load_pem_x509_certificate(again.server)
    certificate.verify_directly_issued_by(hub.ca.certificate)


def test_rejects_imported_keys_of_another_ca(hub: HubIdentity, tmp_path: Path) -> None:
    other = authority.create_ca_certificate(authority.generate_key(), "other", NOW)
    before = (hub.folder / identity.HUB_KEY_FILE).read_bytes()
    with pytest.raises(ConfigError, match="do not match"):
        identity.import_keys(hub.folder, identity.export_keys(hub), other.decode())
    assert (hub.folder / identity.HUB_KEY_FILE).read_bytes() == before


def test_server_certificate_keeps_earlier_addresses(hub: HubIdentity) -> None:
    """After a move, the old machine forwards connections."""
    moved = identity.renew_server_certificate(hub, ("10.0.0.7",), NOW)
    again = identity.renew_server_certificate(moved, (*offline_hub.HOSTS, "10.0.0.7"), NOW)
    assert again is moved
