"""When the answer of a name server is this machine's name."""

import pytest

from hub import hostname

OWN = ("192.168.1.5", "fd00::5")
ANSWER = "192.168.1.5     STREAM hub.lan\n192.168.1.5     DGRAM\n"


def test_a_name_that_leads_here_is_ours() -> None:
    """As a home router gives one to whoever asked it for an address."""
    assert hostname.parse_getent(ANSWER, OWN) == "hub.lan"


@pytest.mark.parametrize(
    "printed",
    [
        "",
        "192.168.1.6     STREAM hub.lan\n",
        "192.168.1.5     STREAM hub.lan\n192.168.1.6     STREAM\n",
        "192.168.1.5     STREAM hub\n",
        "192.168.1.5     STREAM hub.local\n",
        "127.0.1.1       STREAM hub.example\n",
        "192.168.1.5     STREAM\n",
    ],
)
def test_a_name_that_leads_elsewhere_or_only_here_is_none(printed: str) -> None:
    """Another machine's, an old one's, one that is known on this machine alone."""
    assert hostname.parse_getent(printed, OWN) == ""
