import pytest

from hub.container import healthcheck
from tests.support import hubs


def is_healthy() -> bool:
    try:
        healthcheck.main()
    except SystemExit:
        return False
    return True


def test_an_empty_volume_is_unhealthy(tmp_path, monkeypatch):
    monkeypatch.setenv("EDGE_HUB_STATE", str(tmp_path))
    assert not is_healthy()


@pytest.mark.long
def test_a_hub_needs_its_broker_once_it_has_a_fleet(tmp_path, monkeypatch):
    with hubs.site(tmp_path) as site:
        monkeypatch.setenv("EDGE_HUB_STATE", str(site.state))
        monkeypatch.setenv("EDGE_HUB_BROKER", f"mqtts://127.0.0.1:{site.broker_port}")
        hub = ("--hub", site.url, "--fingerprint", site.init())
        site.start()
        site.until("the new hub is healthy", is_healthy)
        site.edgectl("fleet", "init", "shop", *hub, "--no-passphrase")
        site.until("the missing broker is noticed", lambda: not is_healthy())
        assert site.process.poll() is None
