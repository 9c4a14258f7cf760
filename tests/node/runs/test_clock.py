"""Whether the wall clock is synchronised."""

import pytest

from node.runs import clock


def test_clock_is_trusted_five_minutes_after_boot():
    assert clock.is_clock_synchronised(clock.MAX_NTP_WAIT_SECONDS)


@pytest.mark.parametrize("has_file", [True, False])
def test_uses_the_timesyncd_flag_if_adjtimex_is_forbidden(has_file, tmp_path, monkeypatch):
    """The systemd unit of older releases forbids it, and so may a drop-in."""
    flag = tmp_path / "synchronized"
    if has_file:
        flag.touch()
    monkeypatch.setattr(clock, "TIMESYNC_FLAG_FILE", flag)
    monkeypatch.setattr(clock, "adjtimex_status", lambda: clock.ADJTIMEX_NOT_PERMITTED)
    assert clock.is_clock_synchronised(5.0) == has_file
