"""Where devices will look for a hub, whatever the hub says of itself."""

import pytest

from edge.api.hub import HubWord
from edge.ctl.hub import signed_address

DOCKER = "172.17.0.1"


def choose(
    typed: str, said: str, broker: str = "", *, is_word_good: bool = False
) -> tuple[str, str]:
    """What root signs for a hub that says where it is."""
    word = HubWord(
        key="k", ca="c", url=f"https://{said}:8443", broker=broker or f"mqtts://{said}:8883"
    )
    at = f"https://{typed}:8443"
    url, found = signed_address.choose_urls(at, word, is_advertised_ok=is_word_good)
    return url.removeprefix("https://"), found.removeprefix("mqtts://")


@pytest.mark.parametrize("typed", ["192.168.1.5", "hub.lan", "[fd00::5]"])
def test_what_the_operator_typed_works(typed: str) -> None:
    """The hub may name a bridge that only its own containers reach."""
    assert choose(typed, DOCKER) == (f"{typed}:8443", f"{typed}:8883")


@pytest.mark.parametrize("typed", ["127.0.0.1", "localhost", "[::1]"])
def test_what_only_the_hub_s_own_machine_reaches_is_not_signed(typed: str) -> None:
    """The operator sits at the hub."""
    assert choose(typed, "192.168.1.5") == ("192.168.1.5:8443", "192.168.1.5:8883")


def test_a_name_is_preferred_if_it_leads_there() -> None:
    """It stays when the address changes."""
    found = choose("192.168.1.5", "hub.lan", is_word_good=True)
    assert found == ("hub.lan:8443", "hub.lan:8883")
    found = choose("192.168.1.5", "hub.lan")
    assert found == ("192.168.1.5:8443", "192.168.1.5:8883")


def test_a_broker_elsewhere_stays_where_it_is() -> None:
    """Only one beside the hub is found as the hub is."""
    found = choose("hub.lan", DOCKER, "mqtts://mq.example:9883")
    assert found == ("hub.lan:8443", "mq.example:9883")
