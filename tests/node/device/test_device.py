"""Opening and locking a device's state folder."""

import os
import time

import pytest

from edge import documents, joinfile
from edge.errors import ConfigError, Damaged, TrustError
from node.device import device as devices
from node.settings import Settings
from tests.support import builders as a


def join(fleet: str = a.FLEET) -> joinfile.JoinFile:
    voucher = documents.sign(a.voucher(fleet=fleet), a.OPERATOR)
    return joinfile.JoinFile(
        fleet=fleet, root=a.empty_ledger().anchor, hubs=(), seed=a.JOIN.seed, voucher=voucher
    )


def open_in(folder, file):
    return devices.open_device_state(Settings(state=folder), file, os.urandom, lambda: a.NOW)


def test_new_device_needs_a_join_file(tmp_path):
    with pytest.raises(ConfigError, match="--join"):
        open_in(tmp_path, None)


def test_identity_survives_a_restart_before_enrolment(tmp_path):
    first = open_in(tmp_path, join())
    again = open_in(tmp_path, None)
    assert again.identity.device == first.identity.device
    assert not again.is_enrolled


def test_join_file_can_be_replaced_before_enrolment(tmp_path):
    open_in(tmp_path, join("other"))
    assert open_in(tmp_path, join()).ledger.fleet == a.FLEET


def test_enrolled_device_refuses_another_fleet(tmp_path):
    open_in(tmp_path, join())
    (tmp_path / devices.CERTIFICATE_FILE).write_text("pem")
    with pytest.raises(ConfigError, match="this device is in fleet 'shop'"):
        open_in(tmp_path, join("other"))


@pytest.mark.parametrize("content", [b"", b"\0" * 80, b"shop", b"shop sha256:", None])
@pytest.mark.parametrize("file", [None, join(), join("other")])
def test_enrolled_device_with_a_damaged_anchor_fails(tmp_path, content, file):
    """No join file may decide which fleet it belonged to."""
    open_in(tmp_path, join())
    (tmp_path / devices.CERTIFICATE_FILE).write_text("pem")
    (tmp_path / devices.TRUST_ANCHOR_FILE).unlink()
    if content is not None:
        (tmp_path / devices.TRUST_ANCHOR_FILE).write_bytes(content)
    with pytest.raises(Damaged, match="which identifies the fleet, is damaged"):
        open_in(tmp_path, file)


def test_join_file_repairs_the_anchor_before_enrolment(tmp_path):
    first = open_in(tmp_path, join())
    (tmp_path / devices.TRUST_ANCHOR_FILE).write_bytes(b"\0" * 80)
    again = open_in(tmp_path, join())
    assert again.identity.device == first.identity.device


def test_second_daemon_cannot_lock_the_folder(tmp_path):
    with (
        devices.lock_state_folder(tmp_path),
        pytest.raises(ConfigError, match="another edge-node"),
        devices.lock_state_folder(tmp_path),
    ):
        pass


def test_lock_is_released(tmp_path):
    with devices.lock_state_folder(tmp_path):
        pass
    with devices.lock_state_folder(tmp_path):
        assert tmp_path.exists()


def test_server_certificate_is_checked_against_the_time_floor(tmp_path):
    """A clock without a battery can report any year."""
    device = open_in(tmp_path, join())
    dates = {"notBefore": "Jan  1 00:00:00 1970 GMT"}
    device.ledger.floor = a.NOW
    device.verify_peer_certificate({**dates, "notAfter": openssl_date(a.NOW + 1)})
    with pytest.raises(TrustError, match="its certificate expired"):
        device.verify_peer_certificate({**dates, "notAfter": openssl_date(a.NOW - 1)})


def openssl_date(at: float) -> str:
    return time.strftime("%b %d %H:%M:%S %Y GMT", time.gmtime(at))
