"""Choosing this machine's DNS name from the output of getent."""

import pytest

from hub import hostname

OWN = ("192.168.1.5", "fd00::5")
ANSWER = "192.168.1.5     STREAM hub.lan\n192.168.1.5     DGRAM\n"


def test_accepts_a_name_that_resolves_to_this_machine() -> None:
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
def test_rejects_local_names_and_names_of_other_machines(printed: str) -> None:
    assert hostname.parse_getent(printed, OWN) == ""
