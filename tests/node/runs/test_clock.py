"""Whether the clock may be believed."""

import pytest

from node.runs import clock


def test_after_five_minutes_any_clock_has_to_do():
    """There is no better one."""
    assert clock.is_synchronised(clock.NTP_WAIT)


@pytest.mark.parametrize("has_file", [True, False])
def test_systemd_says_so_where_the_kernel_may_not_be_asked(has_file, tmp_path, monkeypatch):
    """As in our own unit."""
    sign = tmp_path / "synchronized"
    if has_file:
        sign.touch()
    monkeypatch.setattr(clock, "TIMESYNC_FLAG_FILE", sign)
    monkeypatch.setattr(clock, "adjtimex_status", lambda: clock.NOT_PERMITTED)
    assert clock.is_synchronised(5.0) == has_file
