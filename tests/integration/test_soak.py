"""A few fixed events of the soak test; `./dev soak` runs a long random sequence."""

import pytest

from tests.soak import lab_fleet, runner

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
EVENTS = ("update:db", "daemon-restart:db", "link-break:db", "rename:broker", "power-cut:db")


@pytest.mark.parametrize("is_split", [False, True], ids=["whole", "split"])
def test_a_real_application_keeps_working_through_ordinary_events(tmp_path, is_split):
    with lab_fleet.start(tmp_path) as fleet:
        assert runner.run(fleet, EVENTS, is_split=is_split) == len(EVENTS)
