"""The order in which a device looks for its hub."""

import socket

from node.device import systemd
from node.uplink import hub_discovery
from tests.support import builders as a


def test_setting_comes_before_join_file_and_trust():
    ledger = a.ledger_of(a.enrolled())
    result = hub_discovery.configured_urls(
        "https://set:1", ["https://join:1", "https://set:1"], ledger
    )
    assert result == ("https://set:1", "https://join:1", "https://127.0.0.1:8443")


def test_new_device_has_no_configured_urls():
    assert hub_discovery.configured_urls("", (), a.empty_ledger()) == ()


def test_proxy_used_for_enrolment_is_saved(tmp_path):
    ledger = a.ledger_of(a.enrolled())
    hub_discovery.save_hub_proxy_address(tmp_path, "https://127.0.0.1:8443", ledger)
    assert hub_discovery.saved_hub_proxy_address(tmp_path) == ()
    hub_discovery.save_hub_proxy_address(tmp_path, "https://till-1.lan:8445", ledger)
    assert hub_discovery.saved_hub_proxy_address(tmp_path) == (("till-1.lan", 8446),)


def test_known_urls_are_tried_before_mdns():
    first = next(hub_discovery.candidate_urls("shop", ["https://join:1"]))
    assert first == "https://join:1"


def test_each_url_pings_the_watchdog(tmp_path, monkeypatch):
    """Sixteen dead hubs take longer than systemd's watchdog timeout."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as init:
        init.bind(str(tmp_path / "notify"))
        init.settimeout(5)
        monkeypatch.setenv(systemd.NOTIFY_SOCKET_ENV_VAR, str(tmp_path / "notify"))
        tried = hub_discovery.candidate_urls("shop", ["https://a:1", "https://b:1"])
        for _ in range(2):
            next(tried)
            assert init.recv(100) == b"WATCHDOG=1"
