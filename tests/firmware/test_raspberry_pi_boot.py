"""The Raspberry Pi image on QEMU's Pi 4, from `edgectl image build` to a running container.

Needs root and QEMU 10. docs/reference/untested.md lists what the emulator cannot show.
"""

from collections.abc import Iterator

import pytest

from tests.support import firmware, raspberry_pi
from tests.support.raspberry_pi import Pi

pytestmark = [pytest.mark.long, pytest.mark.timeout(3 * raspberry_pi.STEP_TIMEOUT)]


@pytest.fixture(scope="module")
def pi(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pi]:
    with raspberry_pi.enrolled(tmp_path_factory.mktemp("pi")) as device:
        yield device


def test_enrols_without_manual_steps(pi: Pi) -> None:
    (row,) = firmware.members(pi.lab)
    node = pi.lab.rows("describe", "node", row["name"])["node"]
    assert node["facts"]["architecture"] == "arm64"
    assert node["facts"]["model"] == "Raspberry Pi 4 Model B"


def test_runs_a_container(pi: Pi) -> None:
    pi.deploy_web()
    assert pi.fetch_page().split()[0] == "aarch64"


def test_serial_port_shows_the_status(pi: Pi) -> None:
    (row,) = firmware.members(pi.lab)
    pi.wait(lambda: row["name"] in pi.console() and pi.address in pi.console(), "the status")


def test_no_unit_has_failed(pi: Pi) -> None:
    assert pi.run("systemctl --failed --no-legend list-units") == ""
    assert pi.run("systemctl show -P NRestarts edge-node") == "0"


def test_power_off_ends_the_emulator(pi: Pi) -> None:
    """A Pi powers off through a reset, which must not start it again."""
    pi.run("systemd-run --on-active=2 systemctl poweroff")
    assert pi.emulator.wait(raspberry_pi.STEP_TIMEOUT) == 0
