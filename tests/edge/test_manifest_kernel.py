"""Validation and normalisation of capabilities and signals."""

import signal

import pytest

from edge.manifest import kernel
from edge.model import SIGNALS


@pytest.mark.parametrize("text", ["NET_ADMIN", "CAP_NET_ADMIN", "cap_net_admin"])
def test_normalises_a_capability(text: str) -> None:
    assert kernel.parse_capability(text) == "NET_ADMIN"


def test_misspelt_capability_gets_a_suggestion() -> None:
    with pytest.raises(ValueError, match="did you mean"):
        kernel.parse_capability("NET_ADMINS")


@pytest.mark.parametrize("value", ["ALL", "cap_all"])
def test_rejects_all_capabilities(value: str) -> None:
    with pytest.raises(ValueError, match="list each capability"):
        kernel.parse_capability(value)


def test_unknown_capability_gets_an_example() -> None:
    with pytest.raises(ValueError, match="a Linux capability such as"):
        kernel.parse_capability("XYZXYZ")


def test_knows_all_linux_capabilities() -> None:
    """CAP_LAST_CAP is 40, counted from 0, since Linux 5.9."""
    assert len(kernel.LINUX_CAPABILITY_NAMES) == 41


@pytest.mark.parametrize("text", ["SIGINT", "INT", "sigint"])
def test_normalises_a_signal(text: str) -> None:
    assert kernel.parse_signal(text) == "SIGINT"


def test_signal_numbers_match_the_kernel() -> None:
    for each in signal.Signals:
        name = each.name.removeprefix("SIG")
        assert SIGNALS.get(name, each) == each
    assert SIGNALS["RTMIN+3"] == 37


@pytest.mark.parametrize("value", ["SIGTERMM", "9", 15])
def test_rejects_an_unknown_signal(value: object) -> None:
    """Signal numbers differ between architectures, so only names are allowed."""
    with pytest.raises(ValueError, match=r"^cannot use"):
        kernel.parse_signal(value)
