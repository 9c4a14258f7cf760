"""Leases and replication on two packaged devices, in the sandboxes of the real systemd units."""

from collections.abc import Iterator

import pytest

from tests.bench.board.restarts import TILL
from tests.stock.device import Device
from tests.support import packaged_fleet
from tests.support.packaged_replication import DATA, NOTES, wait_for_new_copy

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
UNIT = "edge-replication.service"
LEASE = 8
DROP_INS = "/run/systemd/system/edge-node.service.d"
SLOW_START = (
    r"[Service]\nExecStart=\n"
    rf'ExecStart=/bin/sh -c "sleep {LEASE}; exec edge-node run"\n'
)
LIST_PIDS = "podman ps --format '{{.Pid}}'"
READ_LEASE = "cut -d' ' -f1 /run/tutti-node/leases/*.lease /proc/uptime"


@pytest.fixture(scope="module")
def devices(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Device]]:
    folder = tmp_path_factory.mktemp("lab")
    deb = packaged_fleet.build_package(folder)
    with packaged_fleet.packaged_fleet(folder, 2) as (lab, devices):
        for device in devices:
            packaged_fleet.apt_install(device, deb)
            device.join()
        lab.edgectl("node", "approve", *(each.name for each in devices))
        yield devices


def test_a_restart_extends_the_leases_and_a_stop_does_not(devices: list[Device]) -> None:
    for device in devices:
        device.run(f"mkdir -p {DROP_INS} && printf '{SLOW_START}' >{DROP_INS}/slow.conf")
        device.run("systemctl daemon-reload && systemctl restart edge-node")
    devices[0].deploy(TILL)
    (holder,) = (each for each in devices if each.containers("till"))
    before = holder.run(LIST_PIDS)

    def lease_left() -> float:
        deadline, now = holder.run(READ_LEASE).split()
        return float(deadline) - float(now)

    holder.run("systemctl restart edge-node")
    holder.wait(lambda: lease_left() < LEASE, "the extension ends")
    assert holder.run(LIST_PIDS) == before
    holder.run("systemctl stop edge-node")
    assert lease_left() < LEASE
    holder.wait(lambda: not holder.containers("till"), "the lease guard kills the containers")
    for device in devices:
        device.run(f"rm {DROP_INS}/slow.conf && systemctl daemon-reload")
    holder.run("systemctl start edge-node")
    holder.wait(lambda: "fenced" in holder.run("edge-node events"), "the event")
    holder.delete("till")


def test_data_is_copied_backed_up_and_moved_with_its_owners(devices: list[Device]) -> None:
    assert not any(each.succeeds(f"systemctl is-active {UNIT}") for each in devices)
    devices[0].deploy(NOTES)
    lab = devices[0].lab
    (row,) = lab.rows("ps", "notes")
    source, target = sorted(devices, key=lambda each: each.name != row["node"])
    source.run(f"mkdir -m 2750 {DATA}/own && echo x >{DATA}/own/f && chown -R 77:78 {DATA}/own")
    wait_for_new_copy(target)
    source.run(f"systemctl kill --signal=KILL {UNIT}")
    wait_for_new_copy(target)
    lab.edgectl("volumes", "backup", "notes/data", str(lab.folder / "notes.tar"))
    before = source.run(f"cat {DATA}/notes")
    lab.edgectl("node", "drain", source.name, "--wait")
    assert target.run(f"cat {DATA}/notes").startswith(before)
    assert target.run(f"stat -c '%u:%g %a' {DATA}/own") == "77:78 2750"


def test_removing_the_package_stops_the_service(devices: list[Device]) -> None:
    for device in devices:
        device.run("apt-get purge -qy tutti-node")
        assert not device.run("systemctl list-units --no-legend --state=active 'edge-*'")
