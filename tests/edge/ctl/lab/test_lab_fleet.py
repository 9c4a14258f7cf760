"""What a lab does with the end of an edgectl that it runs itself."""

import sys

import pytest

from edge.ctl import main
from edge.ctl.lab.lab_fleet import LabFleet
from edge.errors import LabError
from edge.lab import layout
from edge.lab.controller import LabController


@pytest.fixture
def fleet(tmp_path) -> LabFleet:
    """A lab of which nothing is there yet."""
    places = layout.parse_nodes(1, None)
    planned = layout.plan_lab("t", "10.77.0.0/24", places, tmp_path)
    return LabFleet(LabController(planned), lambda _: None)


def test_ctrl_c_ends_the_lab_s_own_waiting(fleet, monkeypatch):
    """It reaches the edgectl that asks whether all are ready."""
    monkeypatch.setattr(main, "main", lambda _: sys.exit(130))
    with pytest.raises(KeyboardInterrupt):
        fleet.wait_ready()


def test_what_edgectl_complains_of_is_told(fleet, monkeypatch):
    """With the command, so that a person can type it."""

    def fail(_):
        sys.stderr.write("no such fleet")
        sys.exit(1)

    monkeypatch.setattr(main, "main", fail)
    with pytest.raises(LabError, match="edgectl get nodes: no such fleet"):
        fleet.wait_ready()
