"""The hub's key slot behind an HTTP proxy, and at an address that two sites share.

The tests share a lab with two sites of one device each, and run in order.
"""

import socket
import ssl
from collections.abc import Iterator

import pytest

from edge import tls
from edge.encryption.reasons import Reason
from edge.tools.lab.network import switch
from node.settings import Settings
from tests.support import labs
from tests.support.encrypted_lab import ELSEWHERE, SHOP, EncryptedLab, away_from_hub, shrink_subnet

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
OUTSIDE = "198.18.0.66"


@pytest.fixture(scope="module")
def sites(tmp_path_factory) -> Iterator[EncryptedLab]:
    options = ("--encrypt", "--site=proxied:1,direct:1", "--proxy=proxied")
    with labs.lab(tmp_path_factory.mktemp("routes"), *options) as lab, away_from_hub(lab) as sites:
        sites.move(SHOP, "proxy")
        sites.move(ELSEWHERE, "n2")
        for machine in lab.layout.nodes:
            shrink_subnet(lab.layout, machine)
            sites.fleet.restart(machine.name)
        for device in ("n1", "n2"):
            sites.wait_for(device, has_hub=True)
        yield sites


def test_a_single_device_unlocks_through_the_sites_http_proxy(sites):
    sites.power_cycle("n1")
    sites.wait_for("n1", is_locked=False, has_hub=True, last_address=SHOP)


def test_a_device_does_not_lend_its_address_to_a_client_outside_the_site(sites):
    layout = sites.hardware.layout

    def is_proxied(source: str) -> bool:
        address = (sites.lab.address("n2"), Settings().mesh_port)
        with socket.create_connection(address, 30, (source, 0)) as connection:
            try:
                tls.unverified_context().wrap_socket(connection).close()
            except ssl.SSLError, ConnectionError:
                return False
        return True

    switch.run_ip_batch(f"address add {OUTSIDE}/32 dev {layout.switch_namespace}")
    assert is_proxied(layout.host_address)
    assert not is_proxied(OUTSIDE)


def test_a_stolen_device_cannot_lock_out_the_site_where_it_connects(sites):
    sites.move(SHOP, "n2")
    sites.power_cycle("n2")
    sites.assert_stay_locked("n2", hub_problem=Reason.OTHER_ADDRESS)
    sites.power_cycle("n1")
    sites.wait_for("n1", is_locked=False, has_hub=True)
    sites.move(ELSEWHERE, "n2")
    sites.hardware.power_off("n2")
    sites.fleet.boot("n2")  # so that the lab can restart its daemon
    sites.wait_for("n2", is_locked=False, has_hub=True)


def test_the_hub_unlocks_nothing_at_an_address_that_two_sites_share(sites):
    sites.move(SHOP, "n2")
    sites.fleet.restart("n2")
    sites.wait_for("n2", hub_problem=Reason.SHARED_ADDRESS)
    assert "hub" not in sites.unlockers("n2")
    sites.power_cycle("n1")
    sites.assert_stay_locked("n1", hub_problem=Reason.SHARED_ADDRESS)
